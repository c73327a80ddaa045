//! Protects a broker's records when its metadata is replaced by that of restored or recovered controllers. That
//! metadata may be older than the broker's logs.
//!
//! Older metadata must not remove records. So the broker registers as it does after a crash, and the replica with the
//! best log becomes the leader, not the replica that was in sync at the time of the backup.
//!
//! After a restore, `milena storage recover` pauses retention and compaction in the metadata, for the whole cluster. Metadata
//! without that pause may be outdated, too: the operator may have skipped the command. The broker then pauses each topic whose
//! settings for retention or compaction have changed.
//!
//! Both files are in the metadata log dir, and have a line for each topic: its name, a space, its id and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use milena_metadata::image::{ConfigMap, MetadataImage, REMOTE_STORAGE_ENABLE, RETENTION_PAUSED};
use milena_protocol::kafka_uuid;
use milena_storage::disk::Disk;

/// The file with the topics of the replaced metadata. It is removed when the broker has registered and has the new
/// metadata.
const REPLACED: &str = "milena-metadata.replaced";
/// The file with the settings that the replacement has changed. A topic is paused while it has one of these values.
const PAUSED: &str = "milena-retention.paused";
/// Substrings of the names of all topic and broker configs that decide which records are removed.
const KEYS: [&str; 4] = ["retention", "cleanup.policy", "compaction.lag", REMOTE_STORAGE_ENABLE];

/// The command that ends the pause of the whole cluster.
pub const RESUME_COMMAND: &str = "milena configs --bootstrap-server HOST:PORT --alter --entity-type brokers \
    --entity-default --delete-config log.retention.paused";

type Topics = BTreeMap<String, String>;

/// Saves the topics' settings before the metadata is replaced. An existing file is kept, because it describes newer
/// metadata.
pub(crate) fn note(disk: &dyn Disk, dir: &Path, image: &MetadataImage) -> io::Result<()> {
    if is_noted(disk, dir)? {
        return Ok(());
    }
    let topics = image.topics.iter().filter_map(|topic| Some((topic.name.to_string(), settings(image, &topic.name)?)));
    write(disk, &dir.join(REPLACED), &topics.collect())
}

/// Whether this broker has not registered since its metadata was replaced.
pub(crate) fn is_noted(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    disk.exists(&dir.join(REPLACED))
}

/// Removes the file that [`note`] has written. Call it when the lists of paused topics and of doubted logs are on the
/// disk.
pub(crate) fn forget(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    disk.remove_file(&dir.join(REPLACED))?;
    disk.sync_dir(dir)
}

/// Whether retention is paused on this broker, or may be at its next start.
pub(crate) fn protects_records(disk: &dyn Disk, dir: &Path) -> bool {
    is_noted(disk, dir).unwrap_or(true) || !read(disk, &dir.join(PAUSED)).is_ok_and(|topics| topics.is_empty())
}

/// Logs the beginning or the end of the whole cluster's pause.
pub(crate) fn log_pause(before: &MetadataImage, after: &MetadataImage) {
    match (before.is_retention_paused(), after.is_retention_paused()) {
        (false, true) => tracing::warn!(
            target: "kafka.log.LogManager",
            "Retention and compaction of all topics are paused because the metadata may have been restored from a \
             backup. The disks fill up meanwhile. Check the retention and the cleanup.policy of each topic, and then \
             resume with: {RESUME_COMMAND}"
        ),
        (true, false) => tracing::info!(
            target: "kafka.log.LogManager",
            "The cluster's pause of retention and compaction has ended"
        ),
        _ => {}
    }
}

/// Topics from which this broker removes no record until their settings change.
#[derive(Debug)]
pub(crate) struct Paused(Topics);

impl Paused {
    /// Compares the saved settings with `image`, which includes this startup's registration. Also loads the topics that
    /// earlier startups have paused.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path, image: &MetadataImage) -> io::Result<Self> {
        let (file, note) = (dir.join(PAUSED), dir.join(REPLACED));
        let before = read(disk, &file)?;
        let mut paused = before.clone();
        paused.retain(|topic, changed| has_any(image, topic, changed));
        let mut is_more = false;
        for (topic, former) in read(disk, &note)? {
            let Some(now) = settings(image, &topic) else { continue };
            if let Some(changed) = changes(&former, &now) {
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "The cluster metadata was replaced by a recovery or a restore. This changed the settings of topic \
                     {topic} from \"{former}\" to \"{now}\""
                );
                if was_tiered(&former) && !image.is_tiered(&topic) {
                    tracing::error!(
                        target: "kafka.log.LogManager",
                        "Topic {topic} used tiered storage, but tiered storage is disabled for it in the restored or \
                         recovered metadata. Consumers skip the topic's records in remote storage until you set \
                         remote.storage.enable=true again"
                    );
                }
                // The cluster's pause covers the topic, and one command must end it.
                if !image.is_retention_paused() {
                    paused.insert(topic, changed);
                    is_more = true;
                }
            }
        }

        if is_more {
            write(disk, &file, &paused)?;
        } else if paused != before {
            // Ignore a failure, because a paused topic may have filled the disk. A stale line can only pause its topic
            // again.
            _ = write(disk, &file, &paused);
        }
        for topic in paused.keys() {
            tracing::warn!(
                target: "kafka.log.LogManager",
                "Retention and compaction of {topic} are paused because a recovery or a restore of the metadata \
                 changed the topic's settings. Correct the settings. Or, to accept them, remove the file {} and \
                 restart the broker",
                file.display()
            );
        }
        log_pause(&MetadataImage::empty(), image);
        Ok(Self(paused))
    }

    /// Whether retention and compaction of this topic are paused, on this broker or in the whole cluster.
    pub(crate) fn covers(&self, image: &MetadataImage, topic: &str) -> bool {
        image.is_retention_paused() || self.0.get(topic).is_some_and(|changed| has_any(image, topic, changed))
    }
}

/// Returns the topic's id and each changed setting with its new value, or `None` if no setting has changed. A removed
/// setting has an empty value.
fn changes(former: &str, now: &str) -> Option<String> {
    let ((former_id, former), (id, now)) = (parse(former), parse(now));
    let keys: BTreeSet<&str> = former.keys().chain(now.keys()).copied().collect();
    let changed = keys.into_iter().filter(|key| former.get(key) != now.get(key));
    let pairs: Vec<String> = changed.map(|key| format!("{key}={}", now.get(key).unwrap_or(&""))).collect();
    // A topic with another id has none of the records.
    (id == former_id && !pairs.is_empty()).then(|| format!("{id} {}", pairs.join(" ")))
}

fn was_tiered(settings: &str) -> bool {
    let value = parse(settings).1.get(&*format!("topic:{REMOTE_STORAGE_ENABLE}")).copied();
    value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Whether the topic still has one of the `changed` settings.
fn has_any(image: &MetadataImage, topic: &str, changed: &str) -> bool {
    let Some(now) = settings(image, topic) else { return false };
    let ((id, now), (paused_id, changed)) = (parse(&now), parse(changed));
    id == paused_id && changed.iter().any(|(key, value)| now.get(key).unwrap_or(&"") == value)
}

fn parse(settings: &str) -> (&str, BTreeMap<&str, &str>) {
    let mut words = settings.split(' ');
    let id = words.next().unwrap_or_default();
    // The cluster's pause is not a setting of the topic. Otherwise the end of that pause would pause the topic.
    let pairs = words.filter_map(|pair| pair.split_once('=')).filter(|(key, _)| !key.ends_with(RETENTION_PAUSED));
    (id, pairs.collect())
}

/// Returns the id of a topic, and the configs that decide which of its records are removed. Each key has a prefix for
/// its layer: the topic, the default of all brokers, or one broker.
fn settings(image: &MetadataImage, topic: &str) -> Option<String> {
    let brokers = image.brokers.iter().map(|broker| (format!("broker-{}", broker.id), image.configs.broker(broker.id)));
    let layers = [("topic".into(), image.configs.topic(topic)), ("default".into(), image.configs.default_broker())];
    let pairs = layers.into_iter().chain(brokers).flat_map(|(layer, configs): (String, &ConfigMap)| {
        let relevant = configs.iter().filter(|(key, _)| KEYS.iter().any(|part| key.contains(part)));
        relevant.map(move |(key, value)| format!("{layer}:{key}={value}").replace(char::is_whitespace, ""))
    });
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

    /// A change of any other setting ended the pause, and the backup's retention deleted the records.
    #[test]
    fn only_the_settings_that_differ_end_the_pause() {
        let changed = changes("id a=1 b=1 gone=1", "id a=1 b=2 new=2");
        assert_eq!(changed.as_deref(), Some("id b=2 gone= new=2"));
        assert_eq!(changes("id a=1 default:log.retention.paused=true", "id a=1"), None);
        assert_eq!((changes("id a=1", "id a=1"), changes("id a=1", "other a=2")), (None, None));

        let id = kafka_uuid::encode(Uuid::from_u128(7));
        let is_paused = |changed: &str| has_any(&image("1000"), "changed", &format!("{id} {changed}"));
        assert!(is_paused("default:log.retention.ms=5 topic:retention.ms=1000"));
        assert!(is_paused("topic:retention.bytes= topic:retention.ms=5"));
        assert!(!is_paused("default:log.retention.ms=5 topic:retention.ms=5"));
    }

    #[test]
    fn a_topic_with_other_retention_is_paused_over_restarts_until_that_is_changed() {
        let (disk, dir) = (SimDisk::new(0), Path::new("/"));
        let start = |retention_ms| Paused::open(&disk, dir, &image(retention_ms)).unwrap();
        let is_paused = |paused: &Paused, topic, retention_ms| paused.covers(&image(retention_ms), topic);
        note(&disk, dir, &image("-1")).unwrap();
        note(&disk, dir, &image("1000")).unwrap();

        start("1000");
        forget(&disk, dir).unwrap();
        assert!(!is_noted(&disk, dir).unwrap());

        for _ in 0..2 {
            let paused = start("1000");
            assert!(is_paused(&paused, "changed", "1000") && !is_paused(&paused, "same", "1000"));
            assert!(!is_paused(&paused, "changed", "2000"));
        }
        start("2000");
        assert!(!is_paused(&start("1000"), "changed", "1000"));
    }
}
