//! Kafka's segment files: logs, indexes, producer state, recovery, disks.
//!
//! A [`Log`] is one partition. The broker holds it in that partition's append lock, and every method is synchronous.
//! Readers use the [`LogReader`] that it publishes, and never take that lock. The pure parts (producer state, leader
//! epochs, retention, validation) use neither files nor clocks; `now` is an argument everywhere. Absent: sockets,
//! tokio, metadata, clocks, threads. `docs/internals/formats.md` describes the bytes on disk.
//!
//! Synced records always survive, and a batch that was being written is either complete or absent after a crash.
//! Unsynced records survive `kill -9`, but a power cut may lose the newest of them. If the file system reorders
//! renames, a power cut may also remove the oldest segments of a log that was never synced.
//!
//! `partition.metadata` is synced before the first records, so old records never appear in a recreated topic with the
//! same name.

mod append_origin;
pub mod checkpoint;
pub mod compaction;
mod copies;
pub mod descriptors;
pub mod disk;
pub mod env;
pub mod error;
pub mod kept;
pub mod kept_scan;
mod last_markers;
pub mod leader_epochs;
mod log;
mod log_config;
pub mod log_dir;
mod log_file;
pub mod offset_index;
mod open_log;
mod partition_dir;
pub mod producer_state;
pub mod quarantine;
mod recovery;
pub mod removal;
mod renaming;
pub mod repair;
mod replay;
mod restored;
pub mod retention;
mod scan;
pub mod scrub;
mod segment;
pub mod snapshot;
mod sync;
pub mod time_index;
pub mod transaction_index;
pub mod validate;
mod verification;
mod view;

pub use append_origin::AppendOrigin;
pub use descriptors::Descriptors;
#[cfg(feature = "sim-disk")]
pub use disk::SimDisk;
pub use disk::{Disk, DiskFile, OsDisk};
pub use error::{AppendError, ReadError, StorageError};
pub use log::{ActiveProducer, AppendInfo, Log, LogPosition, Prepared, Replacement, Replicated, ScheduledDeletion};
pub use log::{Expiry, ExpiryStep, SyncedExpiry};
pub use log::{FutureLog, FutureReplica, MIRRORED_OFFSET_MAX, Movable, MoveError, Moved, Rebuild};
pub use log_config::{CleanupPolicy, CompressionType, LogConfig, MirrorPhase, TimestampType};
pub use log_dir::{LogDir, LogDirError};
pub use open_log::{OpenLog, RecoveryReport};
pub use removal::Reason;
pub use restored::{Restorable, check_restored};
pub use scan::headers as batch_headers;
pub use sync::{SyncHandle, Synced};
pub use transaction_index::AbortedTransaction;
pub use verification::{TransactionalWriter, Verification, VerificationGuard};
pub use view::{Bounds, ClosedSegment, Cuts, LogReader, RangeCheck, ReadPlan, TimestampOffset, first_record_in};
