//! A broker whose metadata is replaced by that of restored or recovered controllers, which may be older than its logs.
//!
//! Older metadata must not remove records. So the broker registers as after a crash, and the best log leads, not the one that
//! was in sync at the backup. And it pauses retention and compaction of each topic whose settings for them have changed.
//!
//! Both files are in the metadata log dir, and have a line for each topic: its name, a space, its id and its settings.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use milena_metadata::image::{ConfigMap, MetadataImage};
use milena_protocol::kafka_uuid;
use milena_storage::LogConfig;
use milena_storage::disk::Disk;

/// The topics of the metadata that was replaced. It is removed when the broker has registered and has the new metadata.
const REPLACED: &str = "milena-metadata.replaced";
/// The topics that are paused while they have these settings.
const PAUSED: &str = "milena-retention.paused";
/// Parts of the names of all keys of topics and brokers that say which records are removed.
const KEYS: [&str; 3] = ["retention", "cleanup.policy", "compaction.lag"];

type Topics = BTreeMap<String, String>;

/// Notes what a broker knows before its metadata is replaced. An earlier note that is still there has the newer knowledge.
pub(crate) fn note(disk: &dyn Disk, dir: &Path, image: &MetadataImage) -> io::Result<()> {
    if is_noted(disk, dir) {
        return Ok(());
    }
    let topics = image.topics.iter().filter_map(|topic| Some((topic.name.to_string(), settings(image, &topic.name)?)));
    write(disk, &dir.join(REPLACED), &topics.collect())
}

/// Whether this broker has not registered since its metadata was replaced.
pub(crate) fn is_noted(disk: &dyn Disk, dir: &Path) -> bool {
    disk.metadata(&dir.join(REPLACED)).is_ok()
}

/// Topics from which no record is removed until their settings change.
#[derive(Debug)]
pub(crate) struct Paused(Topics);

impl Paused {
    /// Compares a note with `image`, which has this start's registration, and adds the topics that earlier starts have paused.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, image: &MetadataImage) -> io::Result<Self> {
        let (file, note) = (dir.join(PAUSED), dir.join(REPLACED));
        let before = read(disk, &file)?;
        let mut paused = before.clone();
        paused.retain(|topic, paused| settings(image, topic).as_ref() == Some(paused));
        for (topic, former) in read(disk, &note)? {
            // A topic with another id has none of the records.
            let differs = |now: &String| *now != former && now.split(' ').next() == former.split(' ').next();
            if let Some(now) = settings(image, &topic).filter(differs) {
                tracing::warn!(target: "kafka.log.LogManager", "Topic {topic} was \"{former}\", and is \"{now}\" now");
                paused.insert(topic, now);
            }
        }

        if paused != before {
            write(disk, &file, &paused)?;
        }
        if is_noted(disk, dir) {
            disk.remove_file(&note)?;
            disk.sync_dir(dir)?;
        }
        for topic in paused.keys() {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "Retention and compaction of {topic} are paused: their settings have changed with the replaced metadata. \
                 Correct them, or remove {} and restart to accept them",
                file.display()
            );
        }
        Ok(Self(paused))
    }

    /// Makes `config` keep every record if the topic is paused.
    pub(crate) fn apply(&self, image: &MetadataImage, topic: &str, config: &mut LogConfig) {
        if self.0.get(topic).is_some_and(|paused| settings(image, topic).as_ref() == Some(paused)) {
            (config.retention_ms, config.retention_bytes) = (-1, -1);
            // The cleaner takes the highest value for no lag at all.
            (config.min_compaction_lag_ms, config.max_compaction_lag_ms) = (i64::MAX / 2, i64::MAX);
            config.delete_retention_ms = i64::MAX / 2;
        }
    }
}

/// The id of a topic, and what the metadata says about the removal of its records.
fn settings(image: &MetadataImage, topic: &str) -> Option<String> {
    let brokers = image.brokers.iter().map(|broker| image.configs.broker(broker.id));
    let layers = [image.configs.topic(topic), image.configs.default_broker()].into_iter().chain(brokers);
    let relevant = layers.flat_map(ConfigMap::iter).filter(|(key, _)| KEYS.iter().any(|part| key.contains(part)));
    let pairs = relevant.map(|(key, value)| format!("{key}={}", value.escape_debug()));
    let id = kafka_uuid::encode(image.topics.by_name(topic)?.id);
    Some([id].into_iter().chain(pairs).collect::<Vec<_>>().join(" "))
}

fn read(disk: &dyn Disk, file: &Path) -> io::Result<Topics> {
    let bytes = match disk.read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    Ok(lines.map(|(topic, settings)| (topic.to_owned(), settings.to_owned())).collect())
}

fn write(disk: &dyn Disk, file: &Path, topics: &Topics) -> io::Result<()> {
    let lines: Vec<&str> =
        topics.iter().flat_map(|(topic, settings)| [topic.as_str(), " ", settings.as_str(), "\n"]).collect();
    disk.replace(file, lines.concat().as_bytes())
}

#[cfg(test)]
mod tests {
    use milena_metadata::Record;
    use milena_metadata::record::{ConfigRecord, TopicRecord};
    use milena_storage::disk::SimDisk;
    use uuid::Uuid;

    use super::*;

    /// Two topics, of which the first has this `retention.ms`.
    fn image(retention_ms: &str) -> MetadataImage {
        let topic = |name: &str, id| Record::Topic(TopicRecord { name: name.into(), topic_id: Uuid::from_u128(id) });
        let (name, value) = ("retention.ms".into(), Some(retention_ms.into()));
        let config = Record::Config(ConfigRecord { resource_type: 2, resource_name: "changed".into(), name, value });
        MetadataImage::from_records(&[topic("changed", 7), topic("same", 8), config], 3, 1)
    }

    #[test]
    fn a_topic_with_other_retention_is_paused_over_restarts_until_that_is_changed() {
        let (disk, dir) = (SimDisk::new(0), Path::new("/"));
        let start = |retention_ms| Paused::open(&disk, dir, &image(retention_ms)).unwrap();
        let is_paused = |paused: &Paused, topic, retention_ms| {
            let mut config = LogConfig::default();
            paused.apply(&image(retention_ms), topic, &mut config);
            config != LogConfig::default()
        };
        note(&disk, dir, &image("-1")).unwrap();
        note(&disk, dir, &image("1000")).unwrap();

        for _ in 0..2 {
            let paused = start("1000");
            assert!(!is_noted(&disk, dir));
            assert!(is_paused(&paused, "changed", "1000") && !is_paused(&paused, "same", "1000"));
            assert!(!is_paused(&paused, "changed", "2000"));
        }
        start("2000");
        assert!(!is_paused(&start("1000"), "changed", "1000"));
    }
}
