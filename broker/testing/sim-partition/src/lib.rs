//! Simulates the replication of one partition: four brokers, the controller, producers and a consumer in one loop.
//!
//! The parts under test are the real ones: `milena-partition-core` decides, `milena-storage` keeps the logs on simulated disks,
//! `milena-metadata` decides for the controller. Everything around them is made up here and follows from a seed: the time,
//! a network that delays, loses and reorders, crashes that lose what was not synced, pauses, controller failovers,
//! reassignments of the three replicas, for some seeds compaction and retention, and for others tiered storage.
//!
//! After every step all `invariants` are checked. At the end every fault is healed, and the partition must become whole.
//! The same seed gives the same bytes of trace. [`Planted`] bugs show that the invariants would notice.
//!
//! Absent: Raft (the metadata log is one list of images; a failover loses requests and answers), transactions, groups.
//!
//! Throttles, very high offsets and rebuilds of compacted logs are not simulated either. The node simulator checks the
//! assumptions of this one, which `broker/testing/sim-nodes/src/checks/promises.rs` lists.

mod broker;
mod clients;
mod contents;
mod controller;
mod faults;
mod history;
mod invariants;
mod messages;
mod network;
mod planted;
mod profile;
mod scrubs;
mod simulation;
mod store;
mod trace;
mod world;

pub use planted::Planted;
pub use profile::Profile;
pub use simulation::{Failure, Outcome, run, trace};
