//! One transactional id, and the values that its next records hold.
//!
//! No producer gets the epoch `i16::MAX`, because the coordinator must be able to raise any epoch once more to fence
//! its producer. After the last epoch, the producer continues with a new id and epoch 0.

use milena_protocol::control_record::TransactionResult;
use milena_protocol::types::{NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_TIMESTAMP};
use milena_protocol::{ProducerEpoch, ProducerId, Timestamp};

use super::EPOCH_BUMP_VERSION;
use super::fate::History;
use super::partitions::Partitions;
use super::record::TransactionLogValue;
use super::state::TransactionState;
use crate::shard::ProducerIdAndEpoch;
use crate::weight::Weigh;

/// The last epoch that a producer is given.
pub(super) const LAST_EPOCH: ProducerEpoch = ProducerEpoch::MAX - 1;

/// A transactional id as the coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Transaction {
    pub(super) state: TransactionState,
    /// As in the log; while markers are written, without the partitions that have theirs.
    pub(super) value: TransactionLogValue,
    pub(super) history: History,
}

impl Transaction {
    /// `None` for a status that no coordinator writes.
    pub(super) fn of(value: TransactionLogValue) -> Option<Self> {
        let state = TransactionState::from_id(value.transaction_status)
            .filter(|state| !matches!(state, TransactionState::Dead | TransactionState::PrepareEpochFence))?;
        Some(Self { state, value, history: History::default() })
    }

    /// The previous epoch of the current producer, if a retry of InitProducerId may still use it (KIP-360).
    pub(super) fn last_producer_epoch(&self) -> ProducerEpoch {
        let value = &self.value;
        match self.state {
            // The producer uses its new epoch, so a request with the previous one is late.
            TransactionState::Ongoing => NO_PRODUCER_EPOCH,
            TransactionState::Empty => value.last_producer_epoch,
            _ if value.client_transaction_version < EPOCH_BUMP_VERSION => value.last_producer_epoch,
            // KIP-890: every end raises the epoch by one, or restarts at 0 after the last epoch.
            _ if value.producer_epoch == 0 => LAST_EPOCH,
            _ => value.producer_epoch - 1,
        }
    }

    pub(super) fn producer(&self) -> ProducerIdAndEpoch {
        self.value.producer()
    }

    /// Whether the producer cannot be given another epoch.
    pub(super) fn is_exhausted(&self) -> bool {
        self.value.producer_epoch >= LAST_EPOCH
    }

    /// The partitions of the transaction that is under way.
    pub(super) fn partitions(&self) -> Option<&Partitions> {
        self.value.transaction_partitions.as_ref()
    }

    /// When the transaction times out.
    pub(super) fn ends_at(&self) -> Timestamp {
        self.value.transaction_start_timestamp_ms.saturating_add(self.value.transaction_timeout_ms.into())
    }

    /// The value with `more` partitions. A transaction begins if none is ongoing.
    pub(super) fn extended(&self, more: &Partitions, version: i16, wall: Timestamp) -> TransactionLogValue {
        let is_ongoing = self.state == TransactionState::Ongoing;
        let mut partitions = self.partitions().cloned().unwrap_or_default();
        super::partitions::add(&mut partitions, more);
        TransactionLogValue {
            previous_producer_id: self.value.producer_id,
            transaction_status: TransactionState::Ongoing.id(),
            transaction_partitions: Some(partitions),
            transaction_last_update_timestamp_ms: wall,
            transaction_start_timestamp_ms: if is_ongoing { self.value.transaction_start_timestamp_ms } else { wall },
            client_transaction_version: version,
            ..self.value.clone()
        }
    }

    /// The value that fixes the transaction's result. `next_producer_id` is set only if the producer's epochs are
    /// exhausted.
    pub(super) fn prepared(
        &self,
        result: TransactionResult,
        producer_epoch: ProducerEpoch,
        next_producer_id: ProducerId,
        version: i16,
        wall: Timestamp,
    ) -> TransactionLogValue {
        let is_ongoing = self.state == TransactionState::Ongoing;
        TransactionLogValue {
            previous_producer_id: self.value.producer_id,
            next_producer_id,
            producer_epoch,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            transaction_status: match result {
                TransactionResult::Commit => TransactionState::PrepareCommit.id(),
                TransactionResult::Abort => TransactionState::PrepareAbort.id(),
            },
            transaction_partitions: Some(self.partitions().cloned().unwrap_or_default()),
            transaction_last_update_timestamp_ms: wall,
            transaction_start_timestamp_ms: if is_ongoing { self.value.transaction_start_timestamp_ms } else { wall },
            client_transaction_version: version,
            ..self.value.clone()
        }
    }
}

impl Weigh for Transaction {
    fn weight(&self) -> usize {
        self.value.weight()
    }
}

/// Bytes of a transactional id, including its entry in the timers' index.
const TRANSACTION_WEIGHT: usize = 300;
/// Bytes of a topic in a transaction, without its name.
const TOPIC_WEIGHT: usize = 400;
const PARTITION_WEIGHT: usize = 8;

impl Weigh for TransactionLogValue {
    fn weight(&self) -> usize {
        let topics = self.transaction_partitions.iter().flatten();
        let topics = topics.map(|(topic, indexes)| TOPIC_WEIGHT + topic.len() + PARTITION_WEIGHT * indexes.len());
        TRANSACTION_WEIGHT + topics.sum::<usize>()
    }
}

impl TransactionLogValue {
    /// The first value of a transactional id.
    pub(super) fn initial(producer: ProducerIdAndEpoch, timeout_ms: i32, version: i16, wall: Timestamp) -> Self {
        Self {
            producer_id: producer.producer_id,
            previous_producer_id: producer.producer_id,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: producer.producer_epoch,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            next_producer_epoch: NO_PRODUCER_EPOCH,
            transaction_timeout_ms: timeout_ms,
            transaction_status: TransactionState::Empty.id(),
            transaction_partitions: None,
            transaction_last_update_timestamp_ms: wall,
            transaction_start_timestamp_ms: NO_TIMESTAMP,
            client_transaction_version: version,
        }
    }

    /// The value after all markers of a prepared transaction are written.
    pub(super) fn completed(&self, wall: Timestamp) -> Self {
        let producer = match self.next_producer_id {
            NO_PRODUCER_ID => self.producer(),
            producer_id => ProducerIdAndEpoch { producer_id, producer_epoch: 0 },
        };
        Self {
            producer_id: producer.producer_id,
            previous_producer_id: self.producer_id,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: producer.producer_epoch,
            transaction_status: if self.transaction_status == TransactionState::PrepareCommit.id() {
                TransactionState::CompleteCommit.id()
            } else {
                TransactionState::CompleteAbort.id()
            },
            transaction_partitions: Some(Partitions::new()),
            transaction_last_update_timestamp_ms: wall,
            ..self.clone()
        }
    }

    /// The current producer id and epoch.
    pub(super) fn producer(&self) -> ProducerIdAndEpoch {
        ProducerIdAndEpoch { producer_id: self.producer_id, producer_epoch: self.producer_epoch }
    }
}
