//! Transactions: the shard of one partition of `__transaction_state`.
//!
//! ```text
//!           AddPartitions            EndTxn                 markers written
//!  Empty ------------------> Ongoing ------> PrepareCommit ----------------> CompleteCommit
//!                               |    ------> PrepareAbort  ----------------> CompleteAbort
//!                               '- timeout, InitProducerId: fenced, then PrepareAbort
//! ```
//!
//! The Prepare record fixes a transaction's result. From then on, this coordinator or its successor writes markers
//! until every partition has one. A transition takes effect when its record is appended, so no transition is pending
//! and none is undone.
//!
//! Source: `TransactionCoordinator`, `TransactionMetadata`, `TransactionStateManager`, KIP-98, KIP-360, KIP-890. Absent: two-phase
//! commit (KIP-939), which Kafka 4.3 does not serve either.
//!
//! A producer with `transaction.version` 2:
//!
//! ```text
//!  producer                    transaction coordinator                 partitions
//!  │ InitProducerId ─────────> │ Empty, epoch 0                        │
//!  │ Produce ──────────────────┼─────────────────────────────────────> │ is the partition in the transaction?
//!  │                           │ <──────── adds it: Ongoing ────────── │ then the batch is appended; the last
//!  │                           │                                       │ stable offset stays before it
//!  │ TxnOffsetCommit ──────────┼─────────────────────────────────────> │ __consumer_offsets: pending offsets
//!  │ EndTxn(commit) ─────────> │ PrepareCommit: the decision           │
//!  │ <── epoch 1 ──────────────│                                       │
//!  │                           │ ── markers, until all are written ──> │ COMMIT with epoch 1: the old epoch is fenced,
//!  │                           │                                       │ offsets count, the last stable offset moves
//!  │                           │ CompleteCommit <───────────────────── │
//! ```
//!
//! * Some producers, such as librdkafka, keep their epoch across transactions, so a new AddPartitionsToTxn,
//!   AddOffsetsToTxn or EndTxn can look like a retry. In Kafka, a coordinator that was replaced without noticing can
//!   then wrongly report success. Milena writes a record even for such an apparent retry. A replaced coordinator cannot
//!   replicate that record, so the request fails.
//! * An InitProducerId with a stale epoch changes nothing. In Kafka, it aborts the current producer's transaction. With
//!   `transaction.version` 0, a record cannot store the last epoch, so a bump that is repeated after a failover is
//!   fenced.
//! * With `transaction.version` 2, a commit without partitions succeeds. So it does if the coordinator's log has lost
//!   the transaction's records, as in an unclean election or a power cut of all replicas.
//! * An InitProducerId that times out can still raise the producer epoch, because its record may be committed later. In
//!   Kafka, that happens only after a coordinator reload.

mod add_partitions;
mod end_transaction;
mod fate;
pub mod hold;
mod init_producer_id;
mod invariants;
mod list;
mod partitions;
pub mod record;
pub mod request;
pub mod settings;
mod state;
#[cfg(test)]
mod tests;
mod timers;
mod transition;

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataDelta;
use milena_protocol::BrokenInvariant;
use milena_protocol::control_record::TransactionResult;

use crate::shard::{Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
use fate::History;
use partitions::Partitions;
use record::TransactionRecord;
use request::{TransactionEffect, TransactionReply, TransactionRequest};
use settings::TransactionSettings;
use state::TransactionState;
use timers::{Ages, Timers};
use transition::Transaction;

use crate::weight::{Weigh, WeighedMap, fits};

/// From this `transaction.version` on, the end of a transaction raises the epoch of its producer.
const EPOCH_BUMP_VERSION: i16 = 2;

/// The transactions of one partition of `__transaction_state`.
#[derive(Debug)]
pub struct TransactionShard {
    coordinator_epoch: i32,
    transactions: WeighedMap<Transaction>,
    /// The number of transactions in PrepareCommit.
    prepared_commits: usize,
    ages: Ages,
    timers: Timers,
}

/// A change that is not written to the transaction log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionSoft {
    /// These partitions have their marker.
    MarkersWritten(Arc<str>, Partitions),
    /// The time of the next check for timed-out transactions.
    AbortAt(Millis),
    /// The time of the next check for expired transactional ids.
    ExpireAt(Millis),
}

impl TransactionShard {
    /// Whether every commit in the log has all its markers. That includes commits that are not replicated yet, and
    /// those of earlier coordinators.
    pub fn has_finished_commits(&self) -> bool {
        self.prepared_commits == 0
    }

    /// Rejects an outcome that would take too much of the free memory. The client retries, as it does when the
    /// coordinator's disk is full.
    fn enforce_memory_limit(&self, at: Moment<'_, TransactionSettings>, outcome: Outcome<Self>) -> Outcome<Self> {
        let fits_in_memory = outcome.records.iter().all(|TransactionRecord { transactional_id, value }| {
            let after = value.as_ref().map_or(0, |value| transactional_id.len() + value.weight());
            fits(self.transactions.weight_of(transactional_id), after, at.memory_available)
        });
        if fits_in_memory { outcome } else { refuse(ResponseError::CoordinatorNotAvailable) }
    }
}

impl Shard for TransactionShard {
    type Request = TransactionRequest;
    type Reply = TransactionReply;
    type Record = TransactionRecord;
    type Soft = TransactionSoft;
    type Effect = TransactionEffect;
    type Settings = TransactionSettings;

    fn new(leader_epoch: i32) -> Self {
        Self {
            coordinator_epoch: leader_epoch,
            transactions: WeighedMap::default(),
            prepared_commits: 0,
            ages: Ages::default(),
            timers: Timers::default(),
        }
    }

    fn decide(&self, at: Moment<'_, Self::Settings>, _ticket: Ticket, request: TransactionRequest) -> Outcome<Self> {
        match request {
            TransactionRequest::InitProducerId {
                transactional_id,
                transaction_timeout_ms,
                expected,
                new_producer_id,
            } => {
                let timeout_ms = transaction_timeout_ms;
                let outcome = self.init_producer_id(at, transactional_id, timeout_ms, expected, new_producer_id);
                self.enforce_memory_limit(at, outcome)
            }
            TransactionRequest::AddPartitions {
                transactional_id,
                producer,
                partitions,
                client_transaction_version,
            } => {
                let version = client_transaction_version;
                let outcome = self.add_partitions(at, transactional_id, producer, &partitions, version);
                self.enforce_memory_limit(at, outcome)
            }
            TransactionRequest::VerifyPartitions { transactional_id, producer, partitions } => {
                self.verify_partitions(&transactional_id, producer, &partitions)
            }
            TransactionRequest::EndTransaction {
                transactional_id,
                producer,
                result,
                client_transaction_version,
                new_producer_id,
            } => self.end_transaction(
                at,
                transactional_id,
                producer,
                result,
                client_transaction_version,
                new_producer_id,
            ),
            TransactionRequest::AbortTimedOut { transactional_id, producer, new_producer_id } => {
                self.abort_timed_out(at, transactional_id, producer, new_producer_id)
            }
            TransactionRequest::MarkersWritten { transactional_id, producer, coordinator_epoch, partitions } => {
                self.markers_written(at, transactional_id, producer, coordinator_epoch, partitions)
            }
            TransactionRequest::Describe { transactional_id } => self.describe(&transactional_id).immediate(),
            TransactionRequest::List(filter) => self.list(at.wall, &filter).immediate(),
            TransactionRequest::FindFates(open) => self.find_fates(&open),
        }
    }

    fn check(&self, outcome: &Outcome<Self>) -> Result<(), BrokenInvariant> {
        invariants::check(self, &outcome.records)
    }

    fn needs_leadership_proof(reply: &TransactionReply) -> bool {
        use ResponseError::{InvalidProducerIdMapping, InvalidTxnState, ProducerFenced, TransactionAbortable};
        // Older clients get TRANSACTION_ABORTABLE as INVALID_TXN_STATE.
        let is_fatal = |error: &ResponseError| {
            matches!(error, InvalidProducerIdMapping | InvalidTxnState | ProducerFenced | TransactionAbortable)
        };
        match reply {
            TransactionReply::Error(error) => is_fatal(error),
            TransactionReply::Verified(errors) => errors.values().any(is_fatal),
            TransactionReply::Fates(fates) => !fates.is_empty(),
            _ => false,
        }
    }

    fn weight(&self) -> usize {
        self.transactions.weight()
    }

    fn apply(&mut self, _at: RecordContext, record: TransactionRecord) {
        let TransactionRecord { transactional_id, value } = record;
        let before = self.transactions.remove(&transactional_id);
        if let Some(before) = &before {
            self.ages.remove(&transactional_id, before);
            self.prepared_commits -= usize::from(before.state == TransactionState::PrepareCommit);
        }
        let Some(value) = value else { return };
        let status = value.transaction_status;
        let Some(mut transaction) = Transaction::of(value) else {
            tracing::warn!(
                target: "kafka.coordinator.transaction",
                "The coordinator ignores the transactional id {transactional_id}: its record in __transaction_state \
                 has the unknown status {status}"
            );
            return;
        };
        transaction.history = match &before {
            Some(before) => History::after(before, &transaction),
            None => History::of_oldest(&transaction),
        };
        self.ages.add(&transactional_id, &transaction);
        self.prepared_commits += usize::from(transaction.state == TransactionState::PrepareCommit);
        self.transactions.insert(transactional_id, transaction);
    }

    fn apply_soft(&mut self, soft: Self::Soft) {
        match soft {
            TransactionSoft::MarkersWritten(transactional_id, marked) => {
                self.transactions.change(&transactional_id, |transaction| {
                    if let Some(open) = &mut transaction.value.transaction_partitions {
                        partitions::remove(open, &marked);
                    }
                });
            }
            TransactionSoft::AbortAt(due) => self.timers.abort_at = Some(due),
            TransactionSoft::ExpireAt(due) => self.timers.expire_at = Some(due),
        }
    }

    /// This topic has no transactional records.
    fn complete_transaction(&mut self, _: ProducerIdAndEpoch, _: TransactionResult) {}

    fn on_image(&self, _: Moment<'_, Self::Settings>, _: &MetadataDelta) -> Outcome<Self> {
        Outcome::default()
    }

    fn loaded(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self> {
        self.resume(at)
    }

    fn deadline(&self) -> Option<Millis> {
        self.timers.abort_at.into_iter().chain(self.timers.expire_at).min()
    }

    fn expire(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self> {
        self.on_timer(at)
    }

    /// The timers write no records except the tombstones of expired ids.
    fn postpone(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self> {
        Outcome { soft: vec![timers::next_expiry(at)], ..Outcome::default() }
    }
}

fn refuse(error: ResponseError) -> Outcome<TransactionShard> {
    Outcome::reply(TransactionReply::Error(error))
}
