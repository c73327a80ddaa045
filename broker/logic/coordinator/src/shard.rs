//! The one contract for coordinators.
//!
//! ```text
//!  request -> decide(&self) -> Outcome { records, soft, reply … }
//!                                  | one append of all records; if it fails the request is refused and nothing has changed
//!                                  v
//!             apply(record) for each record if needs_apply, then apply_soft(change) for each change
//!                                  | the high watermark passes the shard's last appended offset
//!                                  v
//!             reply, replies to those who were parked, effects
//! ```
//!
//! What must survive the coordinator is in records; what need not (who waits, when a session ends) is soft. After a new
//! leader has replayed the partition it calls [`Shard::loaded`], which arms sessions and finishes what was begun.
//! A decision on a copy of a group, put back as one soft change, needs no code that undoes anything.
//! Source of the idea: `org.apache.kafka.coordinator.common.runtime.CoordinatorRuntime`.

use std::sync::Arc;

use milena_metadata::authorizer::Requester;
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_protocol::control_record::TransactionResult;
use milena_protocol::{BrokenInvariant, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::record::CoordinatorRecord;

/// Milliseconds on a clock that never jumps, from an arbitrary beginning: for sessions and timeouts.
pub type Millis = i64;

/// What a decision stands on.
#[derive(Debug)]
pub struct Moment<'a, S> {
    /// The steady time: sessions and rebalances end by it.
    pub now: Millis,
    /// The wall clock: what is written into records, and what ages over restarts.
    pub wall: Timestamp,
    /// The metadata that this broker acts on.
    pub image: &'a MetadataImage,
    /// The coordinator's part of the configuration, as it is now.
    pub settings: &'a S,
    /// By how many bytes what coordinators keep in memory may still grow, all shards of the broker together ([`Shard::weight`]).
    pub memory_available: usize,
}

impl<S> Clone for Moment<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Moment<'_, S> {}

/// A request on its way: whoever cannot be answered at once is parked under its ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// Rises with every request of a shard.
    pub id: u64,
    /// Randomness for this request: member ids come from it.
    pub seed: u64,
}

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// `client.id`, empty if there is none.
    pub id: Arc<str>,
    /// The peer's address as Kafka shows it: `/127.0.0.1`.
    pub host: Arc<str>,
    /// The version of the API that it speaks.
    pub version: i16,
    /// Decides which topics it may see; `None` without an authorizer.
    pub requester: Option<Requester>,
}

/// A producer at one moment of its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerIdAndEpoch {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
}

/// Where a record stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordContext {
    /// Its offset in the shard's partition.
    pub offset: Offset,
    /// The transaction it belongs to: it counts when that is committed ([`Shard::complete_transaction`]).
    pub producer: Option<ProducerIdAndEpoch>,
}

/// What comes of a request, of time passing or of new metadata.
#[derive(Debug)]
pub struct Outcome<S: Shard> {
    /// The answer to who asked; `None` parks the request until another outcome answers its ticket.
    pub reply: Option<S::Reply>,
    /// What must be written first, in one batch.
    pub records: Vec<S::Record>,
    /// The records belong to this producer's open transaction.
    pub producer: Option<ProducerIdAndEpoch>,
    /// Whether the records may be spread over several batches when one is too small: each must be true by itself.
    pub is_divisible: bool,
    /// The reply need not wait for the replication of earlier records. Only for outcomes that change nothing.
    pub is_immediate: bool,
    /// What is decided instead if the log refuses the records for good, since they are too large. Without it who asked hears of an error, and
    /// nothing changes. What comes of it has no such way out itself.
    pub if_refused: Option<S::Request>,
    /// Changes that need not survive the coordinator.
    pub soft: Vec<S::Soft>,
    /// Answers to parked requests.
    pub replies: Vec<(Ticket, S::Reply)>,
    /// What the runtime has to do once everything before is committed.
    pub effects: Vec<S::Effect>,
}

impl<S: Shard> Default for Outcome<S> {
    fn default() -> Self {
        Self {
            reply: None,
            records: Vec::new(),
            producer: None,
            is_divisible: false,
            is_immediate: false,
            if_refused: None,
            soft: Vec::new(),
            replies: Vec::new(),
            effects: Vec::new(),
        }
    }
}

impl<S: Shard> Outcome<S> {
    /// An answer, and nothing else.
    pub fn reply(reply: S::Reply) -> Self {
        Self { reply: Some(reply), ..Self::default() }
    }

    /// The same outcome, whose reply does not wait for the replication of earlier records.
    #[must_use]
    pub fn immediate(self) -> Self {
        Self { is_immediate: true, ..self }
    }

    /// Whether the records must be applied after their append. Divisible ones must: the log may take only some of them.
    pub fn needs_apply(&self, shard: &S) -> bool {
        self.is_divisible || !shard.supersedes_records(self)
    }

    /// Whether nothing is to be done.
    pub fn is_empty(&self) -> bool {
        self.reply.is_none()
            && self.records.is_empty()
            && self.soft.is_empty()
            && self.replies.is_empty()
            && self.effects.is_empty()
    }
}

/// The state of one partition of an internal topic.
pub trait Shard: Sized + Send + Sync + 'static {
    /// What can be asked.
    type Request: Send + 'static;
    /// What is answered.
    type Reply: Send + 'static;
    /// What is written.
    type Record: CoordinatorRecord;
    /// A change that is not written.
    type Soft: Send + 'static;
    /// Work for the runtime.
    type Effect: Send + 'static;
    /// The configuration it needs.
    type Settings: Send + Sync + 'static;

    /// An empty shard. `leader_epoch` is that of the partition: the coordinator's epoch.
    fn new(leader_epoch: i32) -> Self;

    /// Decides a request; nothing changes.
    fn decide(&self, at: Moment<'_, Self::Settings>, ticket: Ticket, request: Self::Request) -> Outcome<Self>;

    /// Checks a decision against the present state, before any of it is written.
    ///
    /// # Errors
    /// If only a bug can have decided it. The shard's partition then goes offline.
    fn check(&self, _outcome: &Outcome<Self>) -> Result<(), BrokenInvariant> {
        Ok(())
    }

    /// About how many bytes of memory it takes to keep what clients brought. Costs nothing to ask.
    fn weight(&self) -> usize;

    /// A record stands in the partition: a fact, and cannot fail.
    fn apply(&mut self, at: RecordContext, record: Self::Record);

    /// Whether the soft changes of an outcome replace everything that [`Shard::apply`] would make of its records.
    fn supersedes_records(&self, _outcome: &Outcome<Self>) -> bool {
        false
    }

    /// The records below this offset are on all in-sync replicas. Called before each request, and never during the load.
    fn on_high_watermark(&mut self, _high_watermark: Offset) {}

    /// Takes over a change that is not in the log.
    fn apply_soft(&mut self, soft: Self::Soft);

    /// A marker in the shard's own partition ended the producer's transaction.
    fn complete_transaction(&mut self, producer: ProducerIdAndEpoch, result: TransactionResult);

    /// The metadata changed; `at.image` is the new one.
    fn on_image(&self, at: Moment<'_, Self::Settings>, delta: &MetadataDelta) -> Outcome<Self>;

    /// The partition has been replayed, and this broker leads it.
    fn loaded(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;

    /// When [`Shard::expire`] has something to do next; earlier is harmless.
    fn deadline(&self) -> Option<Millis>;

    /// Time has passed. Decides a bounded amount of work: if there is more, the deadline stays due.
    fn expire(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;

    /// The log refuses what [`Shard::expire`] decides now, however often it is tried: its records are too large. Decides without records that it is tried
    /// later, so that everything else that is due has its turn.
    fn postpone(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;
}
