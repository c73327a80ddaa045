//! Logs that may be older copies. The other replicas may have removed tombstones that such a log lacks, so it must not be continued
//! across a gap.
//!
//! Only the start that finds the loss can tell. So each log dir has a note of these logs until they are in sync, with a line for
//! each: the topic's id, a space, and the partition. An outdated line costs only a second copy. Such a log is no witness in an election.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_metadata::PartitionRegistration;
use milena_protocol::kafka_uuid;
use parking_lot::Mutex;

use super::finding::Key;
use super::{Partition, Replicas};

const NOTE: &str = "milena-logs.older";

#[derive(Debug, Default)]
pub(super) struct OlderLogs(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Each log, and whether its partition has been told.
    logs: BTreeMap<Key, bool>,
    /// The logs in the notes.
    noted: BTreeSet<Key>,
}

impl OlderLogs {
    pub(super) fn contains(&self, key: Key) -> bool {
        self.0.lock().logs.contains_key(&key)
    }

    /// The replica is in sync, or has left this broker.
    pub(super) fn remove(&self, key: Key) {
        self.0.lock().logs.remove(&key);
    }
}

impl Replicas {
    /// Takes over the notes of earlier starts.
    pub(super) fn read_older_logs(&self) {
        let (image, mut state) = (self.image(), self.older_logs.0.lock());
        for text in (0..self.directories.len()).filter_map(|log_dir| self.directories.read_note(log_dir, NOTE)) {
            state.noted.extend(text.lines().filter_map(|line| {
                let (topic_id, index) = line.split_once(' ')?;
                Some((kafka_uuid::decode(topic_id)?, index.parse().ok()?))
            }));
        }
        let still_lags = |key: &&Key| image.topics.partition_by_id(key.0, key.1).is_some_and(|it| self.lags(it));
        state.logs = state.noted.iter().filter(still_lags).map(|key| (*key, false)).collect();
    }

    /// Adds those of these partitions that have a loss, or were corrupt. Returns false if no log dir has taken the note.
    pub(super) fn doubt_older_logs(&self, partitions: &[Arc<Partition>]) -> bool {
        for partition in partitions {
            let Some(registration) = self.registration(partition) else { continue };
            let key = (partition.topic_id, partition.topic_partition.partition);
            // An empty log matters only to an election.
            let matters = partition.reader().size_in_bytes() > 0 || !registration.has_leader();
            if self.losses.contains(key.0, key.1) && matters && self.lags(&registration) {
                self.older_logs.0.lock().logs.entry(key).or_default();
            } else if partition.was_corrupt() && self.lags(&registration) {
                // The rest of this log is no older copy, so its partition is not told.
                self.older_logs.0.lock().logs.entry(key).or_insert(true);
            }
            self.tell_older_log(partition, &registration);
        }

        let mut state = self.older_logs.0.lock();
        if state.logs.keys().eq(&state.noted) {
            return true;
        }
        let lines: Vec<String> =
            state.logs.keys().map(|(id, index)| format!("{} {index}\n", kafka_uuid::encode(*id))).collect();
        let is_written = self.write_notes(&lines.concat());
        if is_written {
            state.noted = state.logs.keys().copied().collect();
        }
        is_written
    }

    /// Tells a partition once that its log may be older. It may then empty that log, so no election must count on it.
    pub(super) fn tell_older_log(&self, partition: &Partition, registration: &PartitionRegistration) {
        let is_trusted = registration.isr.iter().chain(&registration.elr).any(|id| *id == self.host.id);
        let key = (partition.topic_id, partition.topic_partition.partition);
        if !is_trusted
            && self.older_logs.0.lock().logs.get_mut(&key).is_some_and(|is_told| !std::mem::replace(is_told, true))
        {
            partition.doubt();
        }
    }

    /// Removes the notes once no older log is left.
    pub(super) fn end_older_logs(&self) {
        let mut state = self.older_logs.0.lock();
        if state.logs.is_empty() && !std::mem::take(&mut state.noted).is_empty() {
            self.write_notes("");
        }
    }

    /// Whether this broker has a replica that must still catch up with others.
    fn lags(&self, registration: &PartitionRegistration) -> bool {
        let id = self.host.id;
        registration.replicas.len() > 1
            && registration.replicas.contains(&id)
            && !(registration.has_leader() && registration.isr.contains(&id))
    }

    /// Every log dir gets the whole list, because logs move between them.
    fn write_notes(&self, text: &str) -> bool {
        (0..self.directories.len()).filter(|log_dir| self.directories.write_note(*log_dir, NOTE, text)).count() > 0
    }
}
