//! The known defects of a replica's log, and all decisions that depend on them.
//! `docs/internals/decisions/0016-scrubbing.md` has the rules in one table.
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
//!
//! # Who waits for whom
//!
//! If a running replica provably has all committed records, the partition gets a leader without an operator. The last
//! column is for the other cases.
//! `milena recover-partitions` shows the operator's way out that loses least.
//!
//! | who waits | for | the wait ends by itself when | otherwise |
//! |---|---|---|---|
//! | an election | a broker that runs, but is still fenced | the broker has recovered its logs, or has been down for a session timeout | stop a broker that keeps crashing |
//! | an election | an absent replica: its broker is down, or cannot read the log | it reports; or a session timeout has passed, and there are enough witnesses | an unclean election |
//! | an election | a missing log dir, if no replica that had all committed records has its log | the disk returns | an unclean election |
//! | a corrupt replica | a source | it has an intact leader, or another replica or remote storage has the records | declare the records lost |
//! | a corrupt replica, and the plan of a recovery | remote storage, if the metadata lists the records there | the store returns them, or responds that their object does not exist | move a corrupt object away, or disable tiering |
//! | a leader without its oldest segments, and its readers | each assigned replica | all have responded. The leader copies the records that reach its own log, and declares the others lost. | declare the records lost |
//! | a follower whose log ends below such a leader's log | that leader's repair | the row above ends | |
//! | an incomplete leader's repair | another leader | a complete replica is in sync | declare the records lost |
//! | a diverged follower | a complete leader to copy from | the leader is repaired or replaced | choose one of the two logs |
//! | a repair | disk space | retention frees it | add space, or reassign the partition |
//! | a reassignment that removes the last complete replica | a repair | another replica is repaired | cancel it |
//!
//! # Rejected designs
//!
//! * Rebuilding every compacted replica that an election has passed over would be simpler. But equal logs would need
//!   twice their space, and a half-full disk would stop writes for good.
//! * Without the rebuild of a replica that has no leader, partitions without a witness would need an operator.
//! * A follower cannot always be rebuilt after a missed election. An incomplete leader is no source, and may need that
//!   follower's records, so the follower then truncates and quarantines its uncommitted records.
//! * A report "I cannot be read" would not end every wait: a broker with a hanging disk would not send it. A broker
//!   already assigns an unreadable replica to no online log dir, and the controller counts the missing report of an
//!   unfenced broker as absence.
//! * Without the preference for the last leader among equal logs, the first broker to be unfenced after an outage would
//!   lead all partitions. The election waits for that leader only while its broker is starting.
//! * Updating a hash of the log on each append would slow every append, and would miss later corruption on disk.
//! * Repairing a log by emptying it first would leave the partition one replica short, and the half-copied replica
//!   could become leader.
//! * A stored tree of segment hashes would become outdated after a rollback to Kafka, which would not update it.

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
