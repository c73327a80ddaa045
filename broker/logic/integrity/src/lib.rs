//! What is known against a replica's log, and all decisions on it. `docs/decisions/0016-scrubbing.md` has the rules in one table.
//!
//! ```text
//! state     the one value, and what a replica in that state may do
//! divergence  whether a compacted log must be rebuilt to follow its leader
//! peer      what the other replicas say of their logs
//! repair    which repair runs, from which source, and with how much disk space
//! recovery  the way out for a partition that waits for an operator
//! old_log   whether a log that a reassignment has taken from its broker may be deleted
//! ```
//!
//! The controller elects by what brokers report from here (`milena_metadata::integrity`). Absent: files, requests and clocks.

mod divergence;
mod old_log;
mod peer;
pub mod recovery;
mod repair;
mod state;

pub use divergence::{DivergenceCheck, Judgement, LocalLog};
pub use old_log::{Check, OldLog, needs_check};
pub use peer::{Epochs, Peer, PeerLog};
pub use repair::{LANES, Obstacle, Repair, Situation, check_space, lane};
pub use state::{Difference, Integrity, Stale};
