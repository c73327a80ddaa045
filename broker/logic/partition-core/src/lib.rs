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
//!
//! # Rules that a change can easily break
//!
//! * The high watermark is computed over the *maximal* ISR: the committed ISR and the replicas that are joining it.
//! * A follower joins the ISR only if it has all committed records, and all records of earlier leader epochs. Only
//!   fetches sent since its broker last registered count as proof (module `leader`).
//! * A follower truncates where the epochs diverge, never at its high watermark (module `follower`).
//! * The leader checks a fetch offset against its log start offset before it checks for diverging epochs (module
//!   `reading`).
//! * A follower that has no record in common with its leader empties its log, and continues at the leader's log start
//!   offset (module `follower`). Kafka 4.3.1 does so only if the follower's log ends below that offset, and may
//!   otherwise keep uncommitted records.
//! * A follower may fetch at the leader's log start offset while it still has older records. The leader cannot check
//!   those for divergence, so such a fetch does not count as progress, and cannot bring the follower into the ISR
//!   (module `partition_core`).
//! * A request that waits for replication fails with `NOT_LEADER_OR_FOLLOWER` when the broker stops leading, even if it
//!   leads again later (module `published`).
//! * With `flush.messages=1`, a follower fetches again only after its sync, so only synced records count as replicated
//!   (module `partition_core`).
//!
//! # Compaction and absent replicas
//!
//! A returning replica never brings back a deleted key or serves an aborted record as committed (decision 13):
//!
//! 1. Each follower reports in its fetches up to which offset it has compacted its log.
//! 2. The leader sends its followers the lowest compacted offset of all assigned replicas, including absent and new
//!    ones.
//! 3. A replica removes expired tombstones and transaction markers only below that lowest offset.
//!
//! Replicas learn leader epochs from the batches that they copy, so the cleaner keeps at least the header of each
//! epoch's first batch. Kafka's cleaner can remove such a batch whole. A replica that copies such a log does not know
//! exactly where each epoch began. If it becomes the leader, it may report too low an end offset for an epoch, and
//! followers truncate there. A follower that would lose committed records copies the leader's whole log instead.
//!
//! # When offsets decrease
//!
//! While a broker runs, a replica's log start and last stable offset decrease in only two cases:
//!
//! * The high watermark decreases: the log is emptied, or truncated after an unclean election.
//! * A restarted replica truncates an unreplicated transaction marker. Like Kafka, it had considered that transaction
//!   finished at startup. The transaction is now open again, so the last stable offset falls back to the transaction's
//!   first record until the marker is rewritten.
//!
//! A restart can also lower the high watermark and log start offset, because the broker reads them from checkpoint
//! files that may be outdated. A new leader's high watermark may be below the previous leader's. Requests for the
//! latest offset get `OFFSET_NOT_AVAILABLE` until the new leader's high watermark has caught up.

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
