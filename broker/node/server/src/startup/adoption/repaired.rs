//! Keeps a release from giving Kafka a log from which `milena repair` has removed records that another replica may have.
//! Kafka would never copy them back.

use milena_adoption::Blocker;
use milena_metadata::MetadataImage;
use milena_replica::replica::{INTEGRITY, repaired_replicas};

use super::dirs::Dirs;

/// The reason to refuse the release, if there is one.
pub(super) fn check(dirs: &Dirs, image: &MetadataImage) -> Option<Blocker> {
    let notes = dirs.log_dirs().iter().filter_map(|dir| dirs.disk.read(&dir.path().join(INTEGRITY)).ok());
    let mut repaired = notes.flat_map(|note| repaired_replicas(&String::from_utf8_lossy(&note)));
    let name = repaired.find_map(|id| {
        let topic = image.topics.by_id(id.topic_id)?;
        let name = format!("{}-{}", topic.name, id.partition);
        let has_log = dirs.log_dirs().iter().any(|dir| dirs.disk.exists(&dir.path().join(&name)).unwrap_or(true));
        (has_log && topic.partitions.get(&id.partition)?.replicas.len() > 1).then_some(name)
    })?;

    let remedy = if image.is_joined() {
        "If another broker leads that partition, move its directory out of the log dirs"
    } else {
        "Start this node and the brokers of the other replicas, so that it copies them back"
    };
    Some(Blocker::new(
        format!("milena repair has removed records of {name} that another replica may have"),
        format!("{remedy}. To give the log to Kafka without them, remove the file {INTEGRITY} from each log dir"),
    ))
}
