//! One partition on one broker as a pure state machine: its role, epochs, log position, in-sync replicas and high watermark.
//!
//! ```text
//!  metadata ──┐                      ┌── Effects: start an epoch, move the high watermark, sync, AlterPartition
//!  the log  ──┼──> PartitionCore ────┼── Published: the one copy that readers and waiting requests look at
//!  fetches  ──┘                      └── FollowerAction: append, truncate or start anew
//! ```
//!
//! The caller owns the log. It calls the core under the log's append lock, and after every change of the log it reports the
//! new position with [`PartitionCore::on_log`]. The core never reads the log, so nothing can wait here.
//!
//! Source: `kafka.cluster.Partition`, `kafka.cluster.Replica`, `AbstractFetcherThread`; KIP-101, 279, 320, 497, 595, 841,
//! 903, 966. Absent: IO, clocks, threads, sockets. `broker/testing/sim-partition` runs several cores against each other.

mod acks;
mod alter_partition;
mod batch_order;
mod context;
mod fetched_partition;
mod follower;
mod in_sync;
mod inherited;
mod leader;
mod log_tail;
mod partition_core;
mod published;
mod reading;
mod remote_replica;

pub use acks::Acks;
pub use alter_partition::{AlterPartition, AlterPartitionOutcome, InSyncReplica};
pub use batch_order::{BrokerRefusals, ConnectionRefusals, ReachedTopic, SentBatch, SequenceGap};
pub use context::{Context, Settings};
pub use fetched_partition::{FetchPosition, FetchedPartition};
pub use follower::{FetchOutcome, FetchedBatches, FollowerAction, FollowerFetch};
pub use inherited::{
    InheritedTransaction, InheritedTransactions, Progress, TransactionStatus, UndecidedTransaction,
    may_have_lost_marker,
};
pub use leader::ClientMetadata;
pub use log_tail::log_tail;
pub use partition_core::{Effects, PartitionCore};
pub use published::{AccessError, AckWait, Published, Standing};
pub use reading::{ReadPosition, read_position};
pub use remote_replica::FollowerLog;
