//! The interface that every coordinator implements.
//!
//! ```text
//!  request -> decide(&self) -> Outcome { records, soft, reply … }
//!                                  | one append of all records; if it fails the request is refused and nothing has changed
//!                                  v
//!             apply(record) for each record if needs_apply, then apply_soft(change) for each change
//!                                  | the high watermark passes the shard's last appended offset
//!                                  v
//!             reply, replies to parked requests, effects
//! ```
//!
//! State that must survive the coordinator is in records. Other state, such as parked requests and session deadlines,
//! is soft. After a new leader has replayed the partition, it calls [`Shard::loaded`], which starts the timers and
//! resumes unfinished work. A decision works on a copy of a group and puts it back as one soft change, so no code has
//! to undo anything. Source of the idea: `org.apache.kafka.coordinator.common.runtime.CoordinatorRuntime`.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::authorizer::Requester;
use milena_metadata::image::{MetadataDelta, MetadataImage};
use milena_protocol::control_record::TransactionResult;
use milena_protocol::{BrokenInvariant, Offset, ProducerEpoch, ProducerId, Timestamp};

use crate::record::CoordinatorRecord;

/// Milliseconds on a clock that never jumps, from an arbitrary beginning: for sessions and timeouts.
pub type Millis = i64;

/// The inputs of a decision: the time, the metadata, the configuration and the free memory.
#[derive(Debug)]
pub struct Moment<'a, S> {
    /// The monotonic time, for the timeouts of sessions and rebalances.
    pub now: Millis,
    /// The wall clock, for timestamps in records, and for ages that span restarts.
    pub wall: Timestamp,
    /// The wall clock for the expiry of offsets and transactional ids. It follows a forward step only after an hour.
    pub expiry_time: Timestamp,
    /// The metadata that this broker acts on.
    pub image: &'a MetadataImage,
    /// The coordinator's part of the configuration, as it is now.
    pub settings: &'a S,
    /// The bytes by which all shards of this broker together may still grow ([`Shard::weight`]).
    pub memory_available: usize,
}

impl<S> Clone for Moment<'_, S> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<S> Copy for Moment<'_, S> {}

/// Identifies a request. A request that gets no reply at once is parked under its ticket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket {
    /// Rises with every request of a shard.
    pub id: u64,
    /// Randomness for this request: member ids come from it.
    pub seed: u64,
}

/// The client that sent a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// `client.id`, empty if there is none.
    pub id: Arc<str>,
    /// The peer's address as Kafka shows it: `/127.0.0.1`.
    pub host: Arc<str>,
    /// The API version of the request.
    pub version: i16,
    /// Decides which topics it may see; `None` without an authorizer.
    pub requester: Option<Requester>,
}

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerIdAndEpoch {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
}

/// The offset and the transaction of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordContext {
    /// Its offset in the shard's partition.
    pub offset: Offset,
    /// The producer of a transactional record. The record takes effect when its transaction commits
    /// ([`Shard::complete_transaction`]).
    pub producer: Option<ProducerIdAndEpoch>,
}

/// The result of a decision on a request, a timeout or a metadata change.
#[derive(Debug)]
pub struct Outcome<S: Shard> {
    /// The reply to the request. `None` parks the request until a later outcome replies to its ticket.
    pub reply: Option<S::Reply>,
    /// The records to append first, in one batch.
    pub records: Vec<S::Record>,
    /// The records belong to this producer's open transaction.
    pub producer: Option<ProducerIdAndEpoch>,
    /// Whether the records may be split over several batches if they do not fit into one. Each record must then be
    /// valid alone.
    pub is_divisible: bool,
    /// The reply need not wait for the replication of earlier records. Only for outcomes that change nothing.
    pub is_immediate: bool,
    /// The request to decide instead if the log rejects the records as too large. Without it, the client gets an error
    /// and nothing changes. The outcome of this fallback must not have a fallback itself.
    pub if_refused: Option<S::Request>,
    /// The client's error if the log rejects the records as too large, where their size is the client's own fault.
    pub if_too_large: Option<ResponseError>,
    /// Changes that need not survive the coordinator.
    pub soft: Vec<S::Soft>,
    /// Replies to parked requests.
    pub replies: Vec<(Ticket, S::Reply)>,
    /// Work for the runtime, once all records so far are committed.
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
            if_too_large: None,
            soft: Vec::new(),
            replies: Vec::new(),
            effects: Vec::new(),
        }
    }
}

impl<S: Shard> Outcome<S> {
    /// An outcome with only a reply.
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

    /// Whether the outcome has no reply, record, change or effect.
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
    type Request: Send + 'static;
    type Reply: Send + 'static;
    type Record: CoordinatorRecord;
    /// A change that is not written.
    type Soft: Send + 'static;
    /// Work for the runtime.
    type Effect: Send + 'static;
    /// The configuration it needs.
    type Settings: Send + Sync + 'static;

    /// An empty shard. `leader_epoch` is that of the partition: the coordinator's epoch.
    fn new(leader_epoch: i32) -> Self;

    /// Decides a request without changing the shard.
    fn decide(&self, at: Moment<'_, Self::Settings>, ticket: Ticket, request: Self::Request) -> Outcome<Self>;

    /// Checks a decision against the present state, before any of it is written.
    ///
    /// # Errors
    /// If the decision breaks an invariant, which is a bug. The shard's partition then goes offline.
    fn check(&self, _outcome: &Outcome<Self>) -> Result<(), BrokenInvariant> {
        Ok(())
    }

    /// Whether this reply would harm its client if a replaced coordinator had decided it from stale state: a fatal
    /// error, or an assignment. Unless the decision writes a record, the broker must prove its leadership first.
    /// Otherwise the client gets NOT_COORDINATOR.
    fn needs_leadership_proof(_reply: &Self::Reply) -> bool {
        false
    }

    /// The approximate bytes of memory that the state of clients takes. The call is cheap.
    fn weight(&self) -> usize;

    /// Applies a record that is in the log. This cannot fail.
    fn apply(&mut self, at: RecordContext, record: Self::Record);

    /// Whether the soft changes of an outcome replace everything that [`Shard::apply`] would make of its records.
    fn supersedes_records(&self, _outcome: &Outcome<Self>) -> bool {
        false
    }

    /// The records below this offset are on all in-sync replicas. Called before each request, and never during the load.
    fn on_high_watermark(&mut self, _high_watermark: Offset) {}

    /// Applies a change that is not in the log.
    fn apply_soft(&mut self, soft: Self::Soft);

    /// A marker in the shard's own partition ended the producer's transaction.
    fn complete_transaction(&mut self, producer: ProducerIdAndEpoch, result: TransactionResult);

    /// The metadata changed; `at.image` is the new one.
    fn on_image(&self, at: Moment<'_, Self::Settings>, delta: &MetadataDelta) -> Outcome<Self>;

    /// The partition has been replayed, and this broker leads it.
    fn loaded(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;

    /// When to call [`Shard::expire`] next. An earlier call is harmless.
    fn deadline(&self) -> Option<Millis>;

    /// Decides a bounded amount of the work that is due. If more work remains, the deadline stays due.
    fn expire(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;

    /// Called when the log rejects the records of [`Shard::expire`] as too large. Reschedules that work without writing
    /// a record, so that other due work can run.
    fn postpone(&self, at: Moment<'_, Self::Settings>) -> Outcome<Self>;
}
