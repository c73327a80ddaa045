//! The partitions of a broker, and their background tasks.
//!
//! [`replica`] holds the partitions, and [`fetch`] reads them for clients. [`replication`], [`tiering`], [`scrubbing`] and
//! [`maintenance`] are tasks that work on a [`node::ReplicaNode`]. This crate knows no listener, no handler and no
//! coordinator.
//!
//! | module | job |
//! |---|---|
//! | `replica` | the broker's partitions, which follow the metadata; `partition` has the append lock, reads and syncs |
//! | `replica/log_dirs` | the log dirs: their health, checkpoints and sync workers, and the moves between them |
//! | `replica/loading` | finds and opens the logs at startup |
//! | `replica/leader`, `replica/repair` | the state that `replication/leader` and `scrubbing` work on: waiting followers; known defects of logs |
//! | `fetch` | all reads for clients: long polls, byte limits, sessions, conversion, replication quotas |
//! | `replication/leader` | serves a follower's Fetch, and sends ISR changes to the controller |
//! | `replication/follower` | the fetchers, which copy records from the leaders |
//! | `store_access`, `tiering` | object store requests and caches; uploads and object deletion |
//! | `scrubbing` | compares and repairs replicas, as `broker/logic/integrity` decides |
//! | `mirroring` | moves the log start of a mirrored partition |
//! | `maintenance` | retention, compaction, checkpoints, `flush.ms`, moves between log dirs, reports to the controller |
//! | `node` | `ReplicaNode`: the state that background tasks share |
//! | `brokers`, `departed` | requests to other brokers; Metadata responses just after a broker has died |
//! | `readers` | limits the threads that read from one volume |
//! | `env`, `runtime`, `wake_chain`, `metrics` | clocks, their jumps, and threads; the tokio runtime; waking several connections on one thread; traffic counters |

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
