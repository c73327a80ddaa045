//! Invariants of a partition or of the voters, checked in every build.
//!
//! A test build panics where an invariant breaks. A user's build returns a [`BrokenInvariant`]: the broker then takes that
//! partition offline and writes nothing more to it, and its other partitions go on. The controller leaves out that one change.
//!
//! A mirror fails the topic, and keeps its records. A backup leaves the partition out of the point. A prune or a
//! restore ends with a panic.
//!
//! | where | invariant |
//! |---|---|
//! | the log | The log start, the recovery point and the active segment are not above the log end. No transaction opens below the last stable offset, except by a truncation. |
//! | segments | A new segment does not begin below the log end. Retention removes nothing at or above the high watermark. A compacted segment has the base offset of the first segment that it replaces. |
//! | truncation and recovery | No leader epoch or producer snapshot remains above the log end. Leader epochs and their start offsets ascend. |
//! | the high watermark | It is between the log start and the log end, and decreases only with the log end. A leader raises it only with enough in-sync replicas, and only to an offset that they all have. A follower's high watermark does not rise above the leader's. |
//! | a leader | Its log has recorded the current leader epoch. An ISR change that it requests has that epoch, keeps the leader, and adds only assigned replicas. |
//! | an append | A new batch fills exactly the offsets by which the log grows. With `acks=all`, it is not acknowledged before it is committed. |
//! | a replica | A retired partition never serves again, and a failed one follows before it leads. A follower applies a response only at the log end for which it was read. |
//! | repairs | A repair gives up no record that another replica can restore, mixes no compacted logs, and copies a whole log only from a complete replica. A repair of segments keeps the log's offsets. A comparison never ends a divergence. |
//! | an election | A new leader is a replica in the ISR. If the leader may lack records, it is the only ISR member, and there are no eligible leader replicas (ELR). ISR and ELR never overlap. The ELR is empty while the ISR is large enough to commit records. |
//! | the voters | Every change of the voters keeps the quorum leader as a voter, and gives no node a second vote. |
//! | tiered storage | An upload keeps all tiered records, leaves no gap, and ends at or below the last stable offset. Local retention drops no record that is not tiered. |
//! | a mirror | It appends only from a source leader that it has checked, and neither replaces nor skips offsets once it has begun. Its log start passes only committed records that the source no longer has. A stop offset is committed. |
//! | a backup | The extents of a chain are ordered and disjoint. A new chain skips offsets only with a reported loss. A point has only offsets that its chain has. A prune keeps the newest point, and only intact ones. |
//! | coordinators | The epochs of groups, producers and share states never decrease. A decided transaction keeps its result. Only an offset reset or a loss of records lowers a share group's start offset. |

use std::cell::Cell;
use std::fmt;

thread_local! {
    static PANICS: Cell<bool> = const { Cell::new(cfg!(debug_assertions)) };
}

/// A state that only a bug in the broker can cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an invariant is broken (this is a bug in Milena, please report it): {0}")]
pub struct BrokenInvariant(Box<str>);

impl BrokenInvariant {
    /// Use [`invariant!`](crate::invariant!).
    #[cold]
    #[track_caller]
    pub fn new(what: fmt::Arguments<'_>) -> Self {
        let broken = Self(what.to_string().into());
        assert!(!PANICS.get(), "{broken}");
        broken
    }
}

/// Returns a [`BrokenInvariant`] with the message from the calling function, unless the condition holds.
#[macro_export]
macro_rules! invariant {
    ($holds:expr, $($message:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err($crate::invariant::BrokenInvariant::new(format_args!($($message)+)));
        }
    };
}

/// Makes this thread treat broken invariants as a user's build does. For the tests of that behaviour.
pub fn return_errors_on_this_thread() {
    PANICS.set(false);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(start: i64, end: i64) -> Result<(), BrokenInvariant> {
        invariant!(start <= end, "{start} is above {end}");
        Ok(())
    }

    #[test]
    #[cfg(debug_assertions)]
    #[should_panic(expected = "an invariant is broken (this is a bug in Milena, please report it): 2 is above 1")]
    fn a_test_build_panics() {
        _ = check(2, 1);
    }

    #[test]
    fn a_users_build_returns_an_error() {
        return_errors_on_this_thread();
        assert_eq!(check(1, 2), Ok(()));
        assert_eq!(
            check(2, 1).unwrap_err().to_string(),
            "an invariant is broken (this is a bug in Milena, please report it): 2 is above 1"
        );
    }
}
