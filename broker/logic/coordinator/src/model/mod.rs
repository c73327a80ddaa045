//! The tools of the coordinators' models: a schedule of faults, and a network between clients and a shard.
//!
//! A model is a deterministic run. Its clients keep their own beliefs, and react to errors as Java's and librdkafka's
//! do. The models check what applications need, and not what Kafka responds:
//!
//! | property | meaning |
//! |---|---|
//! | one owner | No two members believe that they own one partition or active task, unless one has been removed. |
//! | an owner | Once only heartbeats flow, each subscribed partition gets an owner, and no other partition has one. |
//! | no needless death | A client that follows the protocol gets no fatal error, unless it was fenced or refused. |
//! | retries | A repeated request has the effect of one, also across a reload. [`Network`] checks this. |

mod network;
mod schedule;

pub(crate) use network::{Disconnected, Network};
pub(crate) use schedule::{Schedule, enumerate, sample};
