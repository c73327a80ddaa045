//! Finds corruption in a log, computes digests for a comparison with other replicas, and repairs the log with their
//! batches.
//!
//! ```text
//! digest    reads a range from the device, verifies it, and hashes it       walk, indexes, live_keys, key_table
//! source    gives another replica the valid batches of a range              survey
//! repair    builds new segments from valid batches, its own and theirs      survey, transactions
//! ```
//!
//! Everything here blocks, and takes no append lock. Only `Log::repair` changes a log. Absent: the network, clocks and
//! the choice of a replica, which are in the broker. `docs/internals/decisions/0016-scrubbing.md` has the reasons.

mod closed_log;
mod device;
mod digest;
mod error;
mod indexes;
mod key_table;
mod live_keys;
mod repair;
mod source;
mod survey;
mod transactions;
mod walk;

pub use closed_log::ClosedLog;
pub use digest::{Digest, Method, Question};
pub use error::ScrubError;
pub use key_table::KeyTable;
pub use repair::{Aim, RepairSummary, SegmentRepair};
pub use source::{Piece, Wanted};
pub use walk::Corruption;
