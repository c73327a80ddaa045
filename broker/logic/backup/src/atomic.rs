//! Decides whether a point is atomic, and whether it waits for another round.
//!
//! * A point is atomic only if all its partitions and groups were read, no mirror writes its transactions, and no
//!   partition has appeared meanwhile. With transactions, it also needs an intact hold and unchanged leaders.
//! * Every wait and every kind of repetition has a limit.
//! * A hold that expires has delayed all commits for a second. After two in a row, the point holds no more, and each
//!   later point stops at its first expiry, until a hold succeeds.
//! * The reason of a point names the failure, and not the rate limit that has followed it.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::manifest::Manifest;
use crate::partition::FAILURE_TIMEOUT_MS;

/// Maximum rounds that a point repeats because of a failed hold, or of changed topics.
const RETRIES_MAX: u32 = 3;
/// Maximum times that a point waits for the brokers' rate limit.
const WAITS_MAX: u32 = 3;
/// Holding stops after this many expiries without a successful hold between them.
const EXPIRIES_MAX: u32 = 2;
const GROUPS_TIMEOUT: Duration = Duration::from_millis(FAILURE_TIMEOUT_MS as u64);
const OUTDATED: &str = "topics or leaders changed while the offsets were read";

/// The outcome of a round's hold. Each failure has its reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Hold {
    /// The round has no transactions, or has an [`obstacle`].
    #[default]
    NotTried,
    Held,
    /// The cluster cannot hold commits, or the user may not.
    Refused(String),
    /// The brokers' rate limit has refused it.
    TooSoon(String),
    Expired(String),
    /// A broker has failed, or a coordinator has changed.
    Interrupted(String),
}

/// The facts of one reading of the group offsets and the ends, after the records up to these ends are fetched.
#[derive(Debug, Clone, Default)]
pub struct Cut {
    pub hold: Hold,
    /// See [`obstacle`].
    pub obstacle: Option<String>,
    /// Why group offsets may be old or missing.
    pub groups_error: Option<String>,
    pub has_transactions: bool,
    /// A new partition may have the results of a transaction whose offsets were read, or the schema of a saved record.
    pub has_new_partitions: bool,
    /// The ends must come from the brokers that led during the hold.
    pub has_other_leaders: bool,
}

/// What follows a cut.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Atomic,
    /// The point is written with this reason.
    NotAtomic(String),
    AnotherRound,
    /// Another round, after a pause in which the groups may recover.
    WaitForGroups,
}

/// The attempts to make one point atomic.
#[derive(Debug, Default)]
pub struct Attempts {
    /// The holds that have expired since the last successful one, including those of earlier points.
    expiries: u32,
    retries: u32,
    waits: u32,
    /// The last hold that has expired or was interrupted.
    failure: Option<Hold>,
    groups_failing_since: Option<Duration>,
}

impl Attempts {
    pub fn begin_point(&mut self) {
        *self = Self { expiries: self.expiries, ..Self::default() };
    }

    /// The expiry after which this point holds no more. It stands for the hold of each further round.
    pub fn final_expiry(&self) -> Option<Hold> {
        self.failure.clone().filter(|hold| matches!(hold, Hold::Expired(_)) && self.expiries >= EXPIRIES_MAX)
    }

    /// Counts a wait for the rate limit, and returns whether the point still waits.
    pub fn waits_for_hold(&mut self) -> bool {
        self.waits += 1;
        self.waits <= WAITS_MAX
    }

    /// Call it after each request for a hold, even if the round ends before its verdict.
    pub fn on_hold(&mut self, hold: &Hold) {
        match hold {
            Hold::Held => (self.expiries, self.failure) = (0, None),
            Hold::Expired(_) => (self.expiries, self.failure) = (self.expiries.saturating_add(1), Some(hold.clone())),
            Hold::Interrupted(_) => self.failure = Some(hold.clone()),
            Hold::NotTried | Hold::Refused(_) | Hold::TooSoon(_) => {}
        }
    }

    /// Notes that the groups have failed, and returns whether they may still recover in time. `now` is monotonic.
    pub fn waits_for_groups(&mut self, now: Duration) -> bool {
        now.saturating_sub(*self.groups_failing_since.get_or_insert(now)) < GROUPS_TIMEOUT
    }

    pub fn judge(&mut self, cut: Cut, now: Duration) -> Verdict {
        if cut.groups_error.is_some() && self.waits_for_groups(now) {
            return Verdict::WaitForGroups;
        }
        if let Some(reason) = cut.obstacle {
            return Verdict::NotAtomic(reason);
        }
        if let Some(error) = cut.groups_error {
            return Verdict::NotAtomic(format!("group offsets may be old or missing: {}", error.trim_end_matches('.')));
        }

        let is_outdated = cut.has_new_partitions
            || if cut.hold == Hold::NotTried { cut.has_transactions } else { cut.has_other_leaders };
        let (reason, may_pass) = match cut.hold {
            Hold::NotTried | Hold::Held if !is_outdated => return Verdict::Atomic,
            Hold::NotTried | Hold::Held => (OUTDATED.to_owned(), true),
            Hold::Refused(reason) => (reason, false),
            Hold::TooSoon(reason) => match &self.failure {
                Some(Hold::Expired(earlier) | Hold::Interrupted(earlier)) => (earlier.clone(), false),
                _ => (reason, false),
            },
            Hold::Expired(reason) => (reason, self.expiries < EXPIRIES_MAX),
            Hold::Interrupted(reason) => (reason, true),
        };
        if (may_pass || is_outdated) && self.retries < RETRIES_MAX {
            self.retries += 1;
            return Verdict::AnotherRound;
        }
        Verdict::NotAtomic(reason)
    }
}

/// Why not even a hold makes the point atomic. A mirror goes on copying markers during a hold.
pub fn obstacle(manifest: &Manifest, mirrored: &BTreeSet<String>) -> Option<String> {
    manifest.partitions().find_map(|(topic, index, partition)| {
        if partition.stale.is_some() {
            return Some(format!("{topic}-{index} could not be read"));
        }
        (partition.has_transactions() && mirrored.contains(topic)).then(|| format!("a mirror writes {topic}"))
    })
}

#[cfg(test)]
mod tests {
    use super::Verdict::{AnotherRound, Atomic, WaitForGroups};
    use super::*;

    fn cut(hold: Hold) -> Cut {
        Cut { has_transactions: hold != Hold::NotTried, hold, ..Cut::default() }
    }

    fn expired() -> Hold {
        Hold::Expired("expired".to_owned())
    }

    fn not_atomic(reason: &str) -> Verdict {
        Verdict::NotAtomic(reason.to_owned())
    }

    fn round(attempts: &mut Attempts, cut: &Cut, now: Duration) -> Verdict {
        attempts.on_hold(&cut.hold);
        attempts.judge(cut.clone(), now)
    }

    /// Repeats a cut every ten seconds. Returns the number of rounds, and the last verdict.
    fn point(attempts: &mut Attempts, cut: &Cut) -> (u64, Verdict) {
        attempts.begin_point();
        let mut rounds = (1..100).map(|count| (count, round(attempts, cut, Duration::from_secs(10 * count))));
        rounds.find(|(_, verdict)| !matches!(verdict, AnotherRound | WaitForGroups)).unwrap()
    }

    #[test]
    fn each_cut_has_its_verdict_after_a_limited_number_of_rounds() {
        let text = |text: &str| Some(text.to_owned());
        let refused = || cut(Hold::Refused("refused".to_owned()));
        let no_groups = "group offsets may be old or missing: moved";
        for (cut, rounds, verdict) in [
            (cut(Hold::NotTried), 1, Atomic),
            (Cut { has_other_leaders: true, ..cut(Hold::NotTried) }, 1, Atomic),
            (Cut { has_new_partitions: true, ..cut(Hold::NotTried) }, 4, not_atomic(OUTDATED)),
            (Cut { has_transactions: true, ..cut(Hold::NotTried) }, 4, not_atomic(OUTDATED)),
            (cut(Hold::Held), 1, Atomic),
            (Cut { has_other_leaders: true, ..cut(Hold::Held) }, 4, not_atomic(OUTDATED)),
            (Cut { has_new_partitions: true, ..cut(Hold::Held) }, 4, not_atomic(OUTDATED)),
            (Cut { obstacle: text("mirror"), ..cut(Hold::Held) }, 1, not_atomic("mirror")),
            (Cut { groups_error: text("moved."), ..cut(Hold::Held) }, 4, not_atomic(no_groups)),
            (Cut { groups_error: text("moved"), obstacle: text("mirror"), ..cut(Hold::Held) }, 4, not_atomic("mirror")),
            (refused(), 1, not_atomic("refused")),
            (Cut { has_new_partitions: true, ..refused() }, 4, not_atomic("refused")),
            (cut(Hold::TooSoon("soon".to_owned())), 1, not_atomic("soon")),
            (cut(Hold::Interrupted("failed".to_owned())), 4, not_atomic("failed")),
            (cut(expired()), 2, not_atomic("expired")),
            (Cut { has_new_partitions: true, ..cut(expired()) }, 4, not_atomic("expired")),
        ] {
            assert_eq!(point(&mut Attempts::default(), &cut), (rounds, verdict), "{cut:?}");
        }
    }

    #[test]
    fn after_two_expiries_each_point_holds_once_until_a_hold_succeeds() {
        let attempts = &mut Attempts::default();
        attempts.on_hold(&expired());
        assert_eq!(attempts.final_expiry(), None);
        attempts.on_hold(&expired());
        assert_eq!(attempts.final_expiry(), Some(expired()));

        attempts.begin_point();
        assert_eq!(attempts.final_expiry(), None);
        assert_eq!(point(attempts, &cut(expired())), (1, not_atomic("expired")));
        assert_eq!(point(attempts, &cut(Hold::Held)), (1, Atomic));
        assert_eq!(point(attempts, &cut(expired())), (2, not_atomic("expired")));
    }

    /// A point whose holds had expired said that a broker had held commits less than ten seconds ago.
    #[test]
    fn the_rate_limit_does_not_hide_the_failure_before_it() {
        let attempts = &mut Attempts::default();
        assert_eq!(round(attempts, &cut(expired()), Duration::ZERO), AnotherRound);
        assert_eq!([(); 4].map(|()| attempts.waits_for_hold()), [true, true, true, false]);
        assert_eq!(round(attempts, &cut(Hold::TooSoon("soon".to_owned())), Duration::ZERO), not_atomic("expired"));
    }
}
