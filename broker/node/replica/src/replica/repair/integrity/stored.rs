//! The files that keep the integrity of replicas across restarts. Every log dir has the whole list, because logs move between them.
//!
//! ```text
//! milena-logs.integrity   a line of JSON for each replica with a known defect
//! milena-logs.older       a line for each stale log: the topic's id, a space, and the partition
//! milena-logs.doubted     all logs of this log dir are on a disk that has returned
//! ```
//!
//! Only older releases write the last two files. They are read, and removed once the first file has their content.
//!
//! An outdated line costs only a second check, copy or rebuild. A joined broker makes no second check, so a release to Kafka removes
//! the files.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::ops::Range;

use milena_integrity::{Integrity, Stale};
use milena_metadata::PartitionRegistration;
use milena_protocol::TopicIdPartition;
use milena_protocol::kafka_uuid;
use milena_storage::LogDir;
use milena_storage::error::DiskError;
use milena_storage::repair::Repair;
use serde::{Deserialize, Serialize};

use crate::replica::Replicas;

/// The file that lists the replicas with a known defect.
pub const INTEGRITY: &str = "milena-logs.integrity";
const OLDER: &str = "milena-logs.older";
const DOUBTED: &str = "milena-logs.doubted";
/// When each partition was last scrubbed. `scrubbing` writes it.
pub(crate) const SCRUB_NOTE: &str = "milena-scrub";

/// The files in a log dir that describe its logs as Milena has left them. They are outdated once Kafka has run.
pub const NOTES: [&str; 4] = [INTEGRITY, OLDER, DOUBTED, SCRUB_NOTE];

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    topic_id: String,
    partition: i32,
    integrity: Integrity,
}

impl Replicas {
    /// Loads the files that earlier runs have written. Returns the log dirs of disks that have returned.
    pub(in crate::replica) fn restore_integrity(&self) -> BTreeSet<usize> {
        let mut returned = BTreeSet::new();
        let unconfirmed = || Integrity { stale: Some(Stale::Unconfirmed), ..Integrity::default() };
        for log_dir in 0..self.directories.len() {
            let read = |name| {
                let text = self.directories.read_note(log_dir, name)?;
                // An empty `DOUBTED` must be removed, too.
                self.host.integrity.stored.lock().insert((log_dir, name), format!("{text}\n"));
                Some(text)
            };
            returned.extend(read(DOUBTED).map(|_| log_dir));
            for partition_id in read(OLDER).iter().flat_map(|text| text.lines()).filter_map(parse_older) {
                self.restore(partition_id, unconfirmed());
            }

            let lines = read(INTEGRITY).unwrap_or_default().lines().map(parse).collect::<Vec<_>>();
            if lines.iter().any(Option::is_none) {
                let path = self.directories.path(log_dir).join(INTEGRITY);
                tracing::warn!(
                    target: "kafka.log.LogManager",
                    "The file {} is corrupt, so the broker cannot tell which of its replicas are corrupt or outdated. \
                     All replicas on this broker are treated as possibly outdated until they are in sync. Check the \
                     disk, and run \"milena doctor\"", path.display()
                );
                for topic in self.image().topics.iter() {
                    topic
                        .partitions
                        .keys()
                        .for_each(|index| self.restore(TopicIdPartition::new(topic.id, *index), unconfirmed()));
                }
            }
            lines.into_iter().flatten().for_each(|(partition_id, stored)| self.restore(partition_id, stored));
        }
        returned
    }

    fn restore(&self, partition_id: TopicIdPartition, mut stored: Integrity) {
        let image = self.image();
        let registration = image.topics.partition_by_id(partition_id.topic_id, partition_id.partition);
        let Some(registration) = registration.filter(|it| it.replicas.contains(&self.host.id)) else { return };
        stored.stale = stored.stale.filter(|_| self.must_catch_up(registration));
        // A joined broker rebuilds no log, so nothing would end a divergence. The next fetch finds it again.
        stored.difference = stored.difference.filter(|_| !image.is_joined());
        self.host.change_findings(partition_id, |findings| findings.integrity.restore(stored));
    }

    /// Whether the partition has other replicas, and this broker's replica is not in sync with a leader.
    pub(in crate::replica) fn must_catch_up(&self, registration: &PartitionRegistration) -> bool {
        registration.replicas.len() > 1 && !(registration.has_leader() && registration.isr.contains(&self.host.id))
    }

    /// Writes the files that have changed. Returns false if no log dir has the current files. Blocks for the disk.
    pub(crate) fn store_integrity(&self) -> bool {
        // Held until the files are written, so that the newer text wins.
        let mut stored = self.host.integrity.stored.lock();
        let mut lines = String::new();
        for (partition_id, findings) in self.host.integrity.all() {
            let (mut integrity, topic_id) = (findings.integrity, kafka_uuid::encode(partition_id.topic_id));
            let is_open =
                self.of_topic(partition_id.topic_id).is_some_and(|it| it.contains_key(&partition_id.partition));
            // A missing log needs no line: the next startup sees that it is missing, or finds it again.
            if !is_open && integrity.has_no_log() {
                integrity.stale = None;
            }
            // A startup also detects lost oldest segments. But the release of a joined broker to Kafka opens no log,
            // and needs a line for them.
            if !self.image().is_joined() {
                integrity.lost_head = 0..0;
            }
            if integrity == Integrity::default() {
                continue;
            }

            let line = Line { topic_id, partition: partition_id.partition, integrity };
            _ = writeln!(lines, "{}", serde_json::to_string(&line).unwrap_or_default());
        }

        let mut is_stored = false;
        let usable = self
            .directories
            .iter()
            .enumerate()
            .filter(|(_, it)| !it.health.is_offline() && !it.health.progress.hangs());
        for (log_dir, _) in usable {
            let mut update = |name, text: &str| {
                let known = stored.entry((log_dir, name)).or_default();
                if known != text && self.directories.write_note(log_dir, name, text) {
                    text.clone_into(known);
                }
                known == text
            };
            // Until the new file is on the disk, the old ones may be the only record of a stale log.
            if update(INTEGRITY, &lines) {
                is_stored = true;
                update(OLDER, "");
                update(DOUBTED, "");
            }
        }
        is_stored
    }
}

/// The topic id and index of each replica that this text of the file [`INTEGRITY`] lists. `None` if a line is corrupt.
pub fn listed_replicas(text: &str) -> Option<Vec<TopicIdPartition>> {
    text.lines().map(|line| Some(parse(line)?.0)).collect()
}

/// As [`listed_replicas`], but only the replicas from which `milena repair` has removed offsets.
pub fn repaired_replicas(text: &str) -> BTreeSet<TopicIdPartition> {
    let repaired = text.lines().filter_map(parse).filter(|(_, integrity)| !integrity.removed.offsets.is_empty());
    repaired.map(|(partition_id, _)| partition_id).collect()
}

/// Tells a stopped broker which offsets a repair removes, so that it copies them from another replica. Call it before
/// [`Repair::apply`]: after a crash, a repaired log must not count as complete.
///
/// # Errors
/// A disk operation fails.
pub fn note_removed(log_dir: &LogDir, partition_id: TopicIdPartition, repair: &Repair) -> Result<(), DiskError> {
    let offsets: Vec<_> = repair.losses().map(|loss| loss.offsets.clone()).collect();
    // Corrupt bytes without known offsets may have been the newest records.
    let stale = offsets.iter().any(Range::is_empty).then_some(Stale::Unconfirmed);
    let mut integrity = Integrity { stale, ..Integrity::default() };
    integrity.removed.add(&offsets);
    let topic_id = kafka_uuid::encode(partition_id.topic_id);
    let line = Line { topic_id, partition: partition_id.partition, integrity };

    // A startup merges the lines of one replica.
    let path = log_dir.path().join(INTEGRITY);
    let failure = |operation, source| DiskError { operation, path: path.clone(), source };
    let old = match log_dir.disk().read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read.map_err(|error| failure("read", error))?,
    };
    let line = serde_json::to_string(&line).unwrap_or_default();
    let new = [line.as_bytes(), b"\n".as_slice(), old.as_slice()].concat();
    log_dir.disk().replace(&path, &new).map_err(|error| failure("write", error))
}

fn parse(line: &str) -> Option<(TopicIdPartition, Integrity)> {
    let Line { topic_id, partition, integrity } = serde_json::from_str(line).ok()?;
    Some((TopicIdPartition::new(kafka_uuid::decode(&topic_id)?, partition), integrity))
}

fn parse_older(line: &str) -> Option<TopicIdPartition> {
    let (topic_id, index) = line.split_once(' ')?;
    Some(TopicIdPartition::new(kafka_uuid::decode(topic_id)?, index.parse().ok()?))
}
