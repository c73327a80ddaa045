//! Invariants of a partition or of the voters, checked in every build.
//!
//! A test build panics where an invariant breaks. A user's build returns a [`BrokenInvariant`]: the broker then takes that
//! partition offline and writes nothing more to it, and its other partitions go on. The controller leaves out that one change.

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
