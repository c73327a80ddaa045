//! The state of one producer: its epoch, its open transaction and its last batches. Source: `ProducerStateEntry`.

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_PRODUCER_EPOCH, NO_SEQUENCE, NO_TIMESTAMP, Offset, ProducerEpoch, Timestamp};

/// Batches remembered per producer: a client has at most five requests in flight.
pub const BATCHES_RETAINED: usize = 5;
const NO_COORDINATOR_EPOCH: i32 = -1;

/// A batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMetadata {
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// Offset of its last record.
    pub last_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Largest timestamp.
    pub timestamp: Timestamp,
}

impl BatchMetadata {
    pub fn of(header: &BatchHeader) -> BatchMetadata {
        BatchMetadata {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
            timestamp: header.max_timestamp,
        }
    }

    /// Sequence of its first record; wraps below 0.
    pub fn first_sequence(&self) -> i32 {
        if self.last_sequence < 0 {
            return NO_SEQUENCE;
        }
        let first = i64::from(self.last_sequence) - i64::from(self.offset_delta);
        (if first < 0 { first + i64::from(i32::MAX) + 1 } else { first }) as i32
    }

    /// Offset of its first record.
    pub fn first_offset(&self) -> Offset {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// The state of one producer in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerStateEntry {
    /// Epoch of its last batch or marker.
    pub producer_epoch: ProducerEpoch,
    /// Coordinator epoch of its last marker, -1 if none.
    pub coordinator_epoch: i32,
    /// Timestamp of its last batch or marker: expiry counts from here.
    pub last_timestamp: Timestamp,
    /// First offset of its open transaction.
    pub current_txn_first_offset: Option<Offset>,
    /// Its last batches of this epoch, oldest first; at most [`BATCHES_RETAINED`].
    pub(super) batches: Vec<BatchMetadata>,
    /// The broker's time at the first expiration check after its last batch or marker.
    pub(super) idle_since: Option<Timestamp>,
}

impl Default for ProducerStateEntry {
    fn default() -> ProducerStateEntry {
        ProducerStateEntry {
            producer_epoch: NO_PRODUCER_EPOCH,
            coordinator_epoch: NO_COORDINATOR_EPOCH,
            last_timestamp: NO_TIMESTAMP,
            current_txn_first_offset: None,
            batches: Vec::new(),
            idle_since: None,
        }
    }
}

impl ProducerStateEntry {
    /// The last batches of this epoch, oldest first.
    pub fn batches(&self) -> &[BatchMetadata] {
        &self.batches
    }

    /// Sequence of the last record, -1 if no batch of this epoch is known.
    pub fn last_sequence(&self) -> i32 {
        self.batches.last().map_or(NO_SEQUENCE, |batch| batch.last_sequence)
    }

    /// The sequence that the batch must follow; -1 if the batch begins a new epoch.
    pub(super) fn last_sequence_of(&self, header: &BatchHeader) -> i32 {
        if header.producer_epoch == self.producer_epoch { self.last_sequence() } else { NO_SEQUENCE }
    }

    /// Whether the transaction of this epoch is open.
    pub(super) fn has_open(&self, producer_epoch: ProducerEpoch) -> bool {
        self.current_txn_first_offset.is_some() && self.producer_epoch == producer_epoch
    }

    pub(crate) fn push(&mut self, batch: BatchMetadata) {
        if self.batches.len() == BATCHES_RETAINED {
            self.batches.remove(0);
        }
        self.batches.push(batch);
    }

    pub(crate) fn set_batches(&mut self, batches: Vec<BatchMetadata>) {
        self.batches = batches;
    }

    /// The batch that `header` repeats. In a transaction, only the batches of that transaction count, unlike in Kafka: librdkafka
    /// can use the sequences of an aborted batch again, and its new records would be acknowledged without being written.
    pub(super) fn find_duplicate(&self, header: &BatchHeader) -> Option<BatchMetadata> {
        if header.producer_epoch != self.producer_epoch {
            return None;
        }
        let from_offset = if header.attributes.is_transactional() { self.current_txn_first_offset? } else { 0 };
        let sequences = (header.base_sequence, header.last_sequence());
        let mut candidates = self.batches.iter().filter(|batch| batch.last_offset >= from_offset);
        candidates.find(|batch| (batch.first_sequence(), batch.last_sequence) == sequences).copied()
    }
}
