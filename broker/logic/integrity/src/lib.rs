//! What is known against a replica's log, and all decisions on it. `docs/decisions/0016-scrubbing.md` has the rules in one table.
//!
//! ```text
//! state     the one value, and what a replica in that state may do
//! peer      what the other replicas say of their logs
//! repair    which repair runs, from which source, and with how much disk space
//! old_log   whether a log that a reassignment has taken from its broker may be deleted
//! ```
//!
//! The controller elects by what brokers report from here (`milena_metadata::integrity`). Absent: files, requests and clocks.

mod old_log;
mod peer;
mod repair;
mod state;

pub use old_log::{Check, OldLog, needs_check};
pub use peer::{Peer, PeerLog};
pub use repair::{LANES, Obstacle, Repair, Situation, check_space, lane};
pub use state::{Difference, Integrity, Stale};
