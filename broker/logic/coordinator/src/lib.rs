//! Coordinators: groups with their committed offsets, transactions and the state of share groups, as state machines over Kafka's own records.
//!
//! A coordinator owns one partition of an internal topic, such as `__consumer_offsets`, and all keys that hash to it.
//! It is a [`Shard`]: a decision reads the state without changing it. Durable state changes only through records in
//! that partition, so a replay restores it. The broker's runtime appends the records, waits for the high watermark, and
//! releases the responses.
//!
//! Absent on purpose: IO, clocks, global randomness, hash order. The time and a seed are arguments.
//!
//! All coordinators follow these rules:
//!
//! * A request fails if Kafka could not load its records. A string above 32,767 bytes gives `UNKNOWN_SERVER_ERROR`, and
//!   is never cut. A new member id has only as much of the client id as fits. When a streams group becomes a classic
//!   one, its offsets are written again, so that Kafka can also load the compacted log. `group/kafka_replay.rs` finds
//!   older records that Kafka cannot load.
//! * A response, even an error, waits until the coordinator's records are replicated, so no client relies on state that
//!   a new coordinator would lack. OffsetFetch without `require_stable` does not wait: it returns the offsets that are
//!   already replicated. Requests that list or describe groups and transactions do not wait either, so they also work
//!   while replicas are offline. Unlike in Kafka, they may return state that is not replicated yet.
//! * A coordinator proves its leadership before it sends committed offsets, an assignment or a fatal error. A replaced
//!   one returns `NOT_COORDINATOR` instead. Its other responses may be stale.
//! * Sessions and rebalances use a monotonic clock. When a paused machine resumes, queued requests, such as heartbeats,
//!   are handled before any timeout fires.
//! * If a request's records are too large for the log, the coordinator's state does not change. An oversized commit
//!   gets `INVALID_COMMIT_OFFSET_SIZE`. An oversized assignment fails for all group members. If the records came from a
//!   timer, such as an expired session, the group coordinator tries to write them again every 30 seconds.

pub mod group;
#[cfg(test)]
mod model;
mod re2;
pub mod record;
pub mod shard;
pub mod share_state;
mod small_map;
#[cfg(test)]
#[allow(dead_code, reason = "each coordinator's tests take what they need")]
pub(crate) mod test_support;
pub mod transaction;
mod weight;

pub use record::{CoordinatorRecord, RecordError, ValueVersions};
pub use shard::{Client, Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
