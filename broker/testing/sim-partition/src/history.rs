//! What the run has promised and shown to its clients.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use milena_metadata::MetadataImage;
use milena_partition_core::Published;
use milena_protocol::{LeaderEpoch, Offset};

use crate::contents::Record;
use crate::controller::TOPIC;

#[derive(Debug, Default)]
pub(crate) struct History {
    /// Every record below some replica's high watermark, by offset: from then on it is final.
    pub(crate) committed: Vec<Record>,
    /// The offset of each key's last committed record.
    pub(crate) latest: BTreeMap<u64, Offset>,
    /// Whether any broker has compacted its log.
    pub(crate) is_compacted: bool,
    pub(crate) healings: u32,
    /// Records acknowledged with `acks=all` since the last step.
    pub(crate) acknowledged: Vec<(Offset, u64)>,
    /// First records of batches that a leader took without knowing their producer, with whatever number they have.
    taken_as_first: BTreeSet<(LeaderEpoch, u64)>,
    /// Who led in each leader epoch, as the controller decided.
    leaders: BTreeMap<LeaderEpoch, i32>,
    /// DeleteRecords or retention has reached this far.
    pub(crate) deleted_up_to: Offset,
    /// The committed tier ends here.
    pub(crate) tiered_up_to: Offset,
    /// The largest latest offset that a consumer was told.
    pub(crate) latest_offset: Offset,
    /// What an event found wrong by itself.
    pub(crate) violations: Vec<String>,
}

impl History {
    pub(crate) fn commit(&mut self, record: Record) {
        self.latest.insert(Record::key(record.value), self.committed.len() as Offset);
        self.committed.push(record);
    }

    /// Whether compaction may have removed the committed record at `offset`.
    pub(crate) fn may_be_compacted(&self, offset: Offset, record: &Record) -> bool {
        self.is_compacted && (Record::is_tombstone(record.value) || self.latest[&Record::key(record.value)] > offset)
    }

    /// Takes note of who leads.
    pub(crate) fn note_leader(&mut self, image: &MetadataImage) {
        if let Some(partition) = image.topics.partition(TOPIC, 0) {
            self.leaders.insert(partition.leader_epoch, partition.leader);
        }
    }

    /// Whether this broker alone led in these leader epochs.
    pub(crate) fn has_led(&self, broker: i32, mut epochs: RangeInclusive<LeaderEpoch>) -> bool {
        epochs.all(|epoch| self.leaders.get(&epoch) == Some(&broker))
    }

    /// Records that this broker appended in `leader_epoch` are acknowledged with `acks=all`, while it is in this state.
    pub(crate) fn acknowledge(
        &mut self,
        broker: i32,
        leader_epoch: LeaderEpoch,
        now: &Published,
        first: Offset,
        values: &[u64],
    ) {
        if !self.has_led(broker, leader_epoch..=now.leader_epoch) {
            let now = now.leader_epoch;
            self.violations.push(format!("terms: {first} of epoch {leader_epoch} is acknowledged in epoch {now}"));
        }
        self.acknowledged.extend((first..).zip(values.iter().copied()));
    }

    /// A leader that has no record of the producer takes a batch which begins with `value`.
    pub(crate) fn take_as_first(&mut self, leader_epoch: LeaderEpoch, value: u64) {
        self.taken_as_first.insert((leader_epoch, value));
    }

    pub(crate) fn is_taken_as_first(&self, record: &Record) -> bool {
        self.taken_as_first.contains(&(record.leader_epoch, record.value))
    }

    /// A producer cannot go on: a batch is refused for good. That may only happen when its records are in the log and deleted
    /// or tiered, or when a leader had no record of the producer and took another batch as its first.
    pub(crate) fn give_up(&mut self, producer: u64, sequence: i32, last_sequence: i32) {
        let (sequence, last_sequence) = (sequence as u64, i64::from(last_sequence));
        let refused = Record::value(producer, sequence);
        let is_deleted = self.committed.iter().take(self.needed_from() as usize).any(|record| record.value == refused);
        let is_after_another = self.taken_as_first.iter().any(|&(_, value)| {
            let (of, number) = Record::origin(value);
            of == producer && (sequence < number || sequence as i64 > last_sequence + 1)
        });
        if !is_deleted && !is_after_another {
            let violation = format!("sequences: {sequence} of producer {producer} is refused after {last_sequence}");
            self.violations.push(violation);
        }
    }

    /// No replica needs the records below this offset.
    pub(crate) fn needed_from(&self) -> Offset {
        self.deleted_up_to.max(self.tiered_up_to)
    }

    /// Whether the tier has a record of the producer below `end` that is not deleted.
    pub(crate) fn has_tiered_record_of(&self, producer: u64, end: Offset) -> bool {
        let mut offsets = self.deleted_up_to..end.min(self.tiered_up_to);
        offsets.any(|offset| Record::origin(self.committed[offset as usize].value).0 == producer)
    }

    pub(crate) fn delete(&mut self, up_to: Offset) {
        self.deleted_up_to = self.deleted_up_to.max(up_to);
    }

    /// A reader at `fetch_offset` is told where the epochs diverge by a log that starts at `log_start_offset`.
    pub(crate) fn note_divergence(&mut self, fetch_offset: Offset, log_start_offset: Offset) {
        if fetch_offset < log_start_offset {
            let violation = format!("ranges: {fetch_offset} is below the log start {log_start_offset}, and diverges");
            self.violations.push(violation);
        }
    }
}
