//! The known defects of a replica's log, and all decisions that depend on them. `docs/decisions/0016-scrubbing.md` has
//! the rules in one table.
//!
//! ```text
//! state       the known defects, and what a replica with them may do
//! divergence  whether a compacted log must be rebuilt to follow its leader
//! peer        how the other replicas describe their logs
//! repair      which repair runs, from which source, and with how much disk space
//! removed     how long a replica waits for a copy of the offsets that `milena repair` has removed
//! recovery    the plan for a partition that waits for an operator
//! old_log     whether the log of a replica that a reassignment has removed may be deleted
//! ```
//!
//! Brokers report this state to the controller, which uses it in elections (`milena_metadata::integrity`). Absent:
//! files, requests and clocks.

mod divergence;
mod old_log;
mod peer;
pub mod recovery;
mod removed;
mod repair;
mod state;

pub use divergence::{DivergenceCheck, Judgement, LocalLog};
pub use old_log::{Check, OldLog, needs_check};
pub use peer::{Epochs, Peer, PeerLog};
pub use removed::{Removed, WithoutCopy};
pub use repair::{LANES, Obstacle, Repair, Situation, Source, check_space, lane};
pub use state::{Difference, Integrity, Stale};
