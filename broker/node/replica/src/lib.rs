//! The partitions of a broker, and their background tasks.
//!
//! [`replica`] holds the partitions, and [`fetch`] reads them for clients. [`replication`], [`tiering`], [`scrubbing`] and
//! [`maintenance`] are tasks that work on a [`node::ReplicaNode`]. This crate knows no listener, no handler and no
//! coordinator.

pub mod brokers;
pub mod departed;
pub mod env;
pub mod events;
pub mod fetch;
pub mod maintenance;
pub mod metrics;
pub mod mirroring;
pub mod node;
pub mod readers;
pub mod replica;
pub mod replication;
pub mod runtime;
pub mod scrubbing;
pub mod store_access;
pub mod tiering;
pub mod wake_chain;
