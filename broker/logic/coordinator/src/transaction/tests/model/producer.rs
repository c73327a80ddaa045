//! A transactional producer with its application. It knows only what the responses have told it.
//!
//! Source: Java's `TransactionManager`, and librdkafka's `rdkafka_txnmgr.c`.

use kafka_protocol::ResponseError as Error;
use milena_protocol::ProducerId;
use milena_protocol::control_record::TransactionResult::{self, Abort, Commit};

use super::super::driver::{ID, topic};
use super::TIMEOUT_MS;
use crate::shard::ProducerIdAndEpoch;
use crate::transaction::request::TransactionRequest;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Java with `transaction.version` 2: a write adds its partition, and each transaction has its own epoch.
    Java2,
    Java1,
    Librdkafka,
}

/// What the application does with a transaction, after it has written to this number of partitions.
#[derive(Clone, Copy, Debug)]
pub(super) enum Plan {
    Commits(i32),
    Aborts(i32),
    /// A further batch times out, which is an abortable error.
    Fails(i32),
}

impl Plan {
    pub(super) fn partitions(self) -> i32 {
        let (Self::Commits(partitions) | Self::Aborts(partitions) | Self::Fails(partitions)) = self;
        partitions
    }
}

/// The request that the producer sends next, or waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Starting,
    Adding(i32),
    /// The partition's leader has the batch, and asks the coordinator.
    Writing(i32),
    Ending(TransactionResult),
    /// The producer raises its own epoch (KIP-360).
    Bumping,
    Closed,
}

/// What the application knows about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Belief {
    NotCommitted,
    InDoubt,
    Committed,
}

#[derive(Debug)]
pub(super) struct Producer {
    pub(super) kind: Kind,
    pub(super) phase: Phase,
    pub(super) id: Option<ProducerIdAndEpoch>,
    pub(super) plans: Vec<Plan>,
    /// One for each transaction that has begun.
    pub(super) beliefs: Vec<Belief>,
    /// Whether the coordinator has confirmed a partition of this transaction.
    has_added: bool,
    needs_bump: bool,
}

impl Producer {
    pub(super) fn new(kind: Kind, plans: &[Plan]) -> Self {
        let plans = plans.to_vec();
        Self { kind, phase: Phase::Starting, id: None, plans, beliefs: Vec::new(), has_added: false, needs_bump: false }
    }

    /// The request that the coordinator gets in this phase.
    pub(super) fn request(&self, unused_id: ProducerId) -> TransactionRequest {
        let transactional_id = ID.into();
        let new_producer_id = Some(unused_id);
        let client_transaction_version = if self.kind == Kind::Java2 { 2 } else { 0 };
        match (self.phase, self.id) {
            (Phase::Starting | Phase::Bumping, expected) => TransactionRequest::InitProducerId {
                transactional_id,
                transaction_timeout_ms: TIMEOUT_MS,
                expected,
                new_producer_id,
            },
            (Phase::Writing(partition), Some(producer)) if self.kind != Kind::Java2 => {
                TransactionRequest::VerifyPartitions { transactional_id, producer, partitions: topic(&[partition]) }
            }
            (Phase::Adding(partition) | Phase::Writing(partition), Some(producer)) => {
                let partitions = topic(&[partition]);
                TransactionRequest::AddPartitions { transactional_id, producer, partitions, client_transaction_version }
            }
            (Phase::Ending(result), Some(producer)) => TransactionRequest::EndTransaction {
                transactional_id,
                producer,
                result,
                client_transaction_version,
                new_producer_id,
            },
            (Phase::Closed, _) | (_, None) => panic!("{self:?} has no request"),
        }
    }

    /// `next` is the id and epoch in the response, if it has any.
    pub(super) fn on_success(&mut self, next: Option<ProducerIdAndEpoch>) {
        self.id = next.or(self.id);
        match self.phase {
            Phase::Adding(partition) => {
                self.has_added = true;
                self.phase = Phase::Writing(partition);
            }
            Phase::Writing(partition) => self.continue_at(partition + 1),
            Phase::Ending(Abort) if self.needs_bump => self.phase = Phase::Bumping,
            Phase::Ending(Commit) => {
                self.believe(Belief::Committed);
                self.begin();
            }
            Phase::Starting | Phase::Bumping | Phase::Ending(Abort) | Phase::Closed => self.begin(),
        }
    }

    /// Handles an error that is not retriable.
    pub(super) fn on_error(&mut self, error: Error) {
        let is_librdkafka = self.kind == Kind::Librdkafka;
        match (self.phase, error) {
            (Phase::Writing(_), Error::TransactionAbortable) => self.fail(),
            // Produce reports PRODUCER_FENCED as INVALID_PRODUCER_EPOCH.
            (Phase::Writing(_), Error::ProducerFenced) if !is_librdkafka => self.fail(),
            (Phase::Ending(Abort), Error::InvalidProducerIdMapping) if is_librdkafka => self.phase = Phase::Bumping,
            (_, Error::InvalidProducerIdMapping) if is_librdkafka => self.fail(),
            _ => self.phase = Phase::Closed,
        }
    }

    /// Whether a batch can time out now. Java awaits the response to AddPartitionsToTxn in any case.
    pub(super) fn can_time_out(&self) -> bool {
        matches!((self.phase, self.kind), (Phase::Writing(_), _) | (Phase::Adding(_), Kind::Librdkafka))
    }

    /// After an abortable error the application aborts. A producer that keeps its epoch then raises it.
    pub(super) fn fail(&mut self) {
        self.needs_bump = self.kind != Kind::Java2;
        self.phase = if self.needs_bump && !self.has_added { Phase::Bumping } else { Phase::Ending(Abort) };
    }

    fn begin(&mut self) {
        self.has_added = false;
        self.needs_bump = false;
        if self.beliefs.len() == self.plans.len() {
            self.phase = Phase::Closed;
        } else {
            self.beliefs.push(Belief::NotCommitted);
            self.continue_at(0);
        }
    }

    fn continue_at(&mut self, partition: i32) {
        match self.plans[self.beliefs.len() - 1] {
            plan if partition < plan.partitions() => {
                self.phase =
                    if self.kind == Kind::Java2 { Phase::Writing(partition) } else { Phase::Adding(partition) };
            }
            Plan::Commits(_) => {
                self.believe(Belief::InDoubt);
                self.phase = Phase::Ending(Commit);
            }
            Plan::Aborts(_) => self.phase = Phase::Ending(Abort),
            Plan::Fails(_) => self.fail(),
        }
    }

    fn believe(&mut self, belief: Belief) {
        *self.beliefs.last_mut().unwrap() = belief;
    }
}
