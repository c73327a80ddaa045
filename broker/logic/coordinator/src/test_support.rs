//! A runtime in miniature: appends at once, applies, and keeps a clock that only tests move.
//!
//! ```text
//! let mut driver = Driver::<GroupShard>::new(GroupSettings::default());
//! let ticket = driver.submit(request);     // driver.take(ticket): the answer, if there is one yet
//! driver.advance(3_000);                // time passes, deadlines are met in their order
//! driver.reload();                      // another broker reads the partition
//! ```

use std::collections::BTreeMap;

use bytes::BytesMut;
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_protocol::Timestamp;
use milena_protocol::control_record::TransactionResult;

use crate::record::{CoordinatorRecord as _, ValueVersions};
use crate::shard::{Client, Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};

/// What the wall clock shows when the steady one shows 0.
pub(crate) const WALL_AT_ZERO: Timestamp = 1_700_000_000_000;

/// What stands in the partition.
#[derive(Clone, Debug)]
pub(crate) enum LogEntry<R> {
    Record(RecordContext, R),
    Marker(ProducerIdAndEpoch, TransactionResult),
}

/// One shard with its partition.
pub(crate) struct Driver<S: Shard> {
    pub(crate) shard: S,
    pub(crate) settings: S::Settings,
    pub(crate) image: MetadataImage,
    /// Batches that are larger are refused.
    pub(crate) batch_bytes_max: usize,
    /// Memory for everything that clients bring.
    pub(crate) memory: usize,
    pub(crate) now: Millis,
    pub(crate) log: Vec<LogEntry<S::Record>>,
    pub(crate) effects: Vec<S::Effect>,
    /// Tickets that wait for an answer.
    pub(crate) parked: BTreeMap<u64, Millis>,
    replies: BTreeMap<u64, S::Reply>,
    submitted: u64,
    /// The leader epoch of the next load.
    next_leader_epoch: i32,
}

/// Adds up from scratch what [`Shard::weight`] keeps up to date.
pub(crate) trait Recount {
    fn recount(&self) -> usize;
}

impl<S: Shard<Record: Clone> + Recount> Driver<S> {
    pub(crate) fn new(settings: S::Settings) -> Self {
        let mut driver = Self {
            shard: S::new(0),
            settings,
            image: MetadataImage::default(),
            batch_bytes_max: usize::MAX,
            memory: usize::MAX,
            now: 0,
            log: Vec::new(),
            effects: Vec::new(),
            parked: BTreeMap::new(),
            replies: BTreeMap::new(),
            submitted: 0,
            next_leader_epoch: 0,
        };
        driver.reload();
        driver
    }

    /// Asks, and returns the ticket under which the answer will be.
    pub(crate) fn submit(&mut self, request: S::Request) -> Ticket {
        self.submitted += 1;
        let ticket = Ticket { id: self.submitted, seed: self.submitted.wrapping_mul(0x9e37_79b9_7f4a_7c15) };
        self.parked.insert(ticket.id, self.now);
        let outcome = self.shard.decide(self.at(), ticket, request);
        self.execute(outcome, Some(ticket));
        ticket
    }

    /// Asks what is answered at once.
    pub(crate) fn call(&mut self, request: S::Request) -> S::Reply {
        let ticket = self.submit(request);
        self.take(ticket).expect("an answer at once")
    }

    /// The answer under a ticket, once.
    pub(crate) fn take(&mut self, ticket: Ticket) -> Option<S::Reply> {
        self.replies.remove(&ticket.id)
    }

    /// Time passes, from deadline to deadline.
    pub(crate) fn advance(&mut self, time_ms: Millis) {
        let until = self.now + time_ms;
        let mut rounds_at_once = 0;
        while let Some(deadline) = self.shard.deadline().filter(|deadline| *deadline <= until) {
            rounds_at_once = if deadline > self.now { 0 } else { rounds_at_once + 1 };
            assert!(rounds_at_once < 10_000, "the deadline {deadline} stays due at {}", self.now);
            self.now = self.now.max(deadline);
            let outcome = self.shard.expire(self.at());
            if !self.execute(outcome, None) {
                let outcome = self.shard.postpone(self.at());
                self.execute(outcome, None);
            }
        }
        self.now = until;
    }

    /// The metadata changes.
    pub(crate) fn publish(&mut self, image: MetadataImage, delta: &MetadataDelta) {
        self.image = image;
        let outcome = self.shard.on_image(self.at(), delta);
        self.execute(outcome, None);
    }

    /// A marker arrives in the shard's partition.
    pub(crate) fn end_transaction(&mut self, producer: ProducerIdAndEpoch, result: TransactionResult) {
        self.log.push(LogEntry::Marker(producer, result));
        self.shard.complete_transaction(producer, result);
    }

    /// The coordinator moves: a new shard replays the partition. Who was parked is gone.
    pub(crate) fn reload(&mut self) {
        self.parked.clear();
        self.shard = S::new(self.next_leader_epoch);
        self.next_leader_epoch += 1;
        for entry in self.log.clone() {
            match entry {
                LogEntry::Record(context, record) => self.shard.apply(context, record),
                LogEntry::Marker(producer, result) => self.shard.complete_transaction(producer, result),
            }
        }
        let outcome = self.shard.loaded(self.at());
        self.execute(outcome, None);
    }

    /// Returns a new coordinator that has loaded a copy of the log. The pending effects move to it.
    pub(crate) fn successor(&mut self) -> Self
    where
        S::Settings: Clone,
    {
        let mut successor = Self {
            shard: S::new(0),
            settings: self.settings.clone(),
            image: self.image.clone(),
            log: self.log.clone(),
            effects: std::mem::take(&mut self.effects),
            parked: BTreeMap::new(),
            replies: BTreeMap::new(),
            ..*self
        };
        successor.reload();
        successor
    }

    /// The records of the log, without their places.
    pub(crate) fn records(&self) -> Vec<S::Record> {
        let record = |entry: &LogEntry<S::Record>| match entry {
            LogEntry::Record(_, record) => Some(record.clone()),
            LogEntry::Marker(..) => None,
        };
        self.log.iter().filter_map(record).collect()
    }

    pub(crate) fn at(&self) -> Moment<'_, S::Settings> {
        Moment {
            now: self.now,
            wall: WALL_AT_ZERO + self.now,
            expiry_time: WALL_AT_ZERO + self.now,
            image: &self.image,
            settings: &self.settings,
            memory_available: self.memory.saturating_sub(self.shard.weight()),
        }
    }

    /// Whether the log took it, or what was decided instead.
    fn execute(&mut self, mut outcome: Outcome<S>, caller: Option<Ticket>) -> bool {
        if !outcome.is_divisible && self.batch_bytes_max < usize::MAX && self.is_too_large(&outcome.records) {
            let Some(request) = outcome.if_refused.take() else { return false };
            let ticket = caller.unwrap_or(Ticket { id: 0, seed: 0 });
            let outcome = self.shard.decide(self.at(), ticket, request);
            return self.execute(outcome, caller);
        }
        self.shard.check(&outcome).unwrap();
        let needs_apply = outcome.needs_apply(&self.shard);
        for record in outcome.records {
            let context = RecordContext { offset: self.log.len() as i64, producer: outcome.producer };
            self.log.push(LogEntry::Record(context, record.clone()));
            if needs_apply {
                self.shard.apply(context, record);
            }
        }
        for soft in outcome.soft {
            self.shard.apply_soft(soft);
        }
        let reply = outcome.reply.map(|reply| (caller.expect("somebody asked"), reply));
        for (ticket, reply) in reply.into_iter().chain(outcome.replies) {
            assert!(self.parked.remove(&ticket.id).is_some(), "{ticket:?} was not waiting");
            self.replies.insert(ticket.id, reply);
        }
        self.effects.extend(outcome.effects);
        assert_eq!(self.shard.weight(), self.shard.recount(), "the running sum is not the sum");
        true
    }

    fn is_too_large(&self, records: &[S::Record]) -> bool {
        let mut bytes = BytesMut::new();
        for record in records {
            record.write_key(&mut bytes).unwrap();
            record.write_value(ValueVersions::LATEST, &mut bytes).unwrap();
        }
        bytes.len() > self.batch_bytes_max
    }
}

/// A client of this version, as tests see it.
pub(crate) fn client(id: &str, version: i16) -> Client {
    Client { id: id.into(), host: "/127.0.0.1".into(), version, requester: None }
}
