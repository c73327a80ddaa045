//! Stands in for the runtime: applies outcomes, keeps the log, hands out producer ids, lets time pass.

use std::collections::VecDeque;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataImage;
use milena_metadata::record::{FeatureLevelRecord, Record};
use milena_protocol::control_record::TransactionResult;
use milena_protocol::{ProducerEpoch, ProducerId};

use super::super::partitions::Partitions;
use super::super::record::{TransactionLogValue, TransactionRecord};
use super::super::request::{TransactionEffect, TransactionReply, TransactionRequest};
use super::super::settings::TransactionSettings;
use super::super::{TransactionShard, transition::Transaction};
use crate::shard::{Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
use crate::weight::Weigh;

/// The id of most tests.
pub(super) const ID: &str = "orders";
/// Far from the steady clock, so that nobody mixes them up.
const WALL: i64 = 1_700_000_000_000;

pub(super) struct Driver {
    pub(super) shard: TransactionShard,
    pub(super) log: Vec<TransactionRecord>,
    pub(super) effects: VecDeque<TransactionEffect>,
    pub(super) settings: TransactionSettings,
    pub(super) now: Millis,
    /// The wall clock when `now` is 0.
    pub(super) wall_start: i64,
    pub(super) next_producer_id: ProducerId,
    /// Memory that is left.
    pub(super) memory_available: usize,
    coordinator_epoch: i32,
    image: MetadataImage,
}

impl Driver {
    /// A loaded coordinator of a cluster with this `transaction.version`.
    pub(super) fn new(transaction_version: i16) -> Self {
        let feature = FeatureLevelRecord { name: "transaction.version".into(), feature_level: transaction_version };
        let (image, _) = MetadataImage::empty().apply(&[Record::FeatureLevel(feature)], 0, 1);
        let mut driver = Self {
            shard: TransactionShard::new(0),
            log: Vec::new(),
            effects: VecDeque::new(),
            settings: TransactionSettings::default(),
            now: 0,
            wall_start: WALL,
            next_producer_id: 1000,
            memory_available: usize::MAX,
            coordinator_epoch: 0,
            image,
        };
        driver.reload();
        driver
    }

    /// A new coordinator that knows the log only.
    pub(super) fn reload(&mut self) {
        self.coordinator_epoch += 1;
        self.shard = TransactionShard::new(self.coordinator_epoch);
        self.effects.clear();
        for (offset, record) in (0..).zip(&self.log) {
            self.shard.apply(RecordContext { offset, producer: None }, record.clone());
        }
        self.decide(TransactionShard::loaded);
    }

    pub(super) fn wall(&self) -> i64 {
        self.wall_start + self.now
    }

    fn decide(
        &mut self,
        decide: impl FnOnce(&TransactionShard, Moment<'_, TransactionSettings>) -> Outcome<TransactionShard>,
    ) -> Option<TransactionReply> {
        let at = Moment {
            now: self.now,
            wall: self.wall(),
            expiry_time: self.wall(),
            image: &self.image,
            settings: &self.settings,
            memory_available: self.memory_available,
        };
        let outcome = decide(&self.shard, at);
        self.shard.check(&outcome).unwrap();
        for record in outcome.records {
            self.log.push(record.clone());
            self.shard.apply(RecordContext { offset: self.log.len() as i64 - 1, producer: None }, record);
        }
        outcome.soft.into_iter().for_each(|soft| self.shard.apply_soft(soft));
        self.effects.extend(outcome.effects);
        // Where there are many, others look.
        if self.shard.transactions.len() < 100 {
            let recount = self.shard.transactions.recount(Weigh::weight);
            assert_eq!(self.shard.weight(), recount, "the running sum is not the sum");
        }
        outcome.reply
    }

    /// Asks, and once more with a producer id if one is needed.
    pub(super) fn submit(&mut self, request: TransactionRequest) -> TransactionReply {
        let ticket = Ticket { id: 0, seed: 0 };
        let reply = self.decide(|shard, at| shard.decide(at, ticket, request.clone())).expect("nothing is parked");
        if reply != TransactionReply::NeedsProducerId {
            return reply;
        }
        let request = request.with_new_producer_id(self.next_producer_id);
        self.next_producer_id += 1;
        self.decide(|shard, at| shard.decide(at, ticket, request)).expect("nothing is parked")
    }

    pub(super) fn init(&mut self, expected: Option<ProducerIdAndEpoch>) -> Result<ProducerIdAndEpoch, ResponseError> {
        let request = TransactionRequest::InitProducerId {
            transactional_id: ID.into(),
            transaction_timeout_ms: 60_000,
            expected,
            new_producer_id: None,
        };
        producer_of(self.submit(request))
    }

    /// `version` is the client's `transaction.version`.
    pub(super) fn add(
        &mut self,
        producer: ProducerIdAndEpoch,
        partitions: &[i32],
        version: i16,
    ) -> Result<(), ResponseError> {
        let request = TransactionRequest::AddPartitions {
            transactional_id: ID.into(),
            producer,
            partitions: topic(partitions),
            client_transaction_version: version,
        };
        match self.submit(request) {
            TransactionReply::Done => Ok(()),
            TransactionReply::Error(error) => Err(error),
            reply => panic!("{reply:?}"),
        }
    }

    pub(super) fn end(
        &mut self,
        producer: ProducerIdAndEpoch,
        result: TransactionResult,
        version: i16,
    ) -> Result<ProducerIdAndEpoch, ResponseError> {
        let request = TransactionRequest::EndTransaction {
            transactional_id: ID.into(),
            producer,
            result,
            client_transaction_version: version,
            new_producer_id: None,
        };
        producer_of(self.submit(request))
    }

    /// Lets time pass, and the shard do what is due.
    pub(super) fn sleep(&mut self, millis: Millis) {
        self.now += millis;
        while self.shard.deadline().is_some_and(|deadline| deadline <= self.now) {
            self.decide(TransactionShard::expire);
        }
    }

    /// Does what the shard wants done: writes all markers, aborts what takes too long. Gives the effects back.
    pub(super) fn settle(&mut self) -> Vec<TransactionEffect> {
        let mut done = Vec::new();
        while let Some(effect) = self.effects.pop_front() {
            let request = match effect.clone() {
                TransactionEffect::WriteMarkers {
                    transactional_id, producer, coordinator_epoch, partitions, ..
                } => TransactionRequest::MarkersWritten { transactional_id, producer, coordinator_epoch, partitions },
                TransactionEffect::AbortTimedOut { transactional_id, producer } => {
                    TransactionRequest::AbortTimedOut { transactional_id, producer, new_producer_id: None }
                }
            };
            assert_eq!(self.submit(request), TransactionReply::Done);
            done.push(effect);
        }
        done
    }

    /// The transactional id as it is now.
    pub(super) fn value(&self) -> &TransactionLogValue {
        &self.transaction().value
    }

    pub(super) fn state(&self) -> &'static str {
        self.transaction().state.name()
    }

    fn transaction(&self) -> &Transaction {
        &self.shard.transactions[ID]
    }

    /// As if the producer had used up its epochs so far.
    pub(super) fn set_epoch(&mut self, producer_epoch: ProducerEpoch) -> ProducerIdAndEpoch {
        let value = TransactionLogValue { producer_epoch, ..self.value().clone() };
        let producer = value.producer();
        self.log.push(TransactionRecord { transactional_id: ID.into(), value: Some(value) });
        self.reload();
        producer
    }
}

/// Partitions of the one topic.
pub(super) fn topic(partitions: &[i32]) -> Partitions {
    [(Arc::from("first"), partitions.iter().copied().collect())].into()
}

fn producer_of(reply: TransactionReply) -> Result<ProducerIdAndEpoch, ResponseError> {
    match reply {
        TransactionReply::Producer(producer) => Ok(producer),
        TransactionReply::Error(error) => Err(error),
        reply => panic!("{reply:?}"),
    }
}
