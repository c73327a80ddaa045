//! Decides how far to trust the wall clock. Pure.
//!
//! The *offset* of the wall clock is its distance from the uptime. Only a step changes it. Deletions go by the lowest offset
//! of the last hour, so each forward step counts only when it has lasted an hour, and a step back counts at once.

use milena_protocol::types::Timestamp;

/// The wall clock may move by this much without a step. Smaller moves add up.
pub const STEP_MS_MIN: i64 = 60_000;
/// How long a step must last.
const PROBATION_MS: i64 = 3_600_000;

/// The present, by the wall clock and by its recent settings. Both times are equal unless it has stepped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeBounds {
    /// The time for deletions by age.
    pub earliest: Timestamp,
    /// The latest time that may be true. It ignores a step back until that has lasted an hour.
    pub latest: Timestamp,
}

impl TimeBounds {
    pub fn is_certain(self) -> bool {
        self.earliest == self.latest
    }
}

/// The recent steps of a wall clock.
#[derive(Clone, Debug)]
pub struct ClockSteps {
    offset: i64,
    /// The uptime of the last step.
    stepped_at: i64,
    /// The last offset that has lasted an hour, or the first one.
    settled_offset: i64,
    /// Earlier offsets, each with the uptime until which it counts. Both ascend.
    earlier: Vec<(i64, i64)>,
}

impl ClockSteps {
    /// Begins with a clock that is trusted.
    pub fn new(wall: Timestamp, uptime_ms: i64) -> Self {
        let offset = wall.saturating_sub(uptime_ms);
        Self { offset, stepped_at: uptime_ms, settled_offset: offset, earlier: Vec::new() }
    }

    /// Takes a reading of both clocks. Also returns the size of the step since the last reading, if there was one.
    pub fn observe(&mut self, wall: Timestamp, uptime_ms: i64) -> (TimeBounds, Option<i64>) {
        if uptime_ms - self.stepped_at >= PROBATION_MS {
            self.settled_offset = self.offset;
        }
        self.earlier.retain(|(_, until)| *until > uptime_ms);

        let offset = wall.saturating_sub(uptime_ms);
        let moved_ms = offset.saturating_sub(self.offset);
        let is_step = moved_ms.saturating_abs() > STEP_MS_MIN;
        if is_step {
            self.earlier.push((self.offset, uptime_ms + PROBATION_MS));
            self.earlier.retain(|(earlier, _)| *earlier < offset);
            self.offset = offset;
            self.stepped_at = uptime_ms;
        }

        // An offset that is no step away from the present one is the same setting of the clock.
        let by = |other: i64| {
            if other.abs_diff(self.offset) > STEP_MS_MIN as u64 { other.saturating_add(uptime_ms) } else { wall }
        };
        let earliest = self.earlier.first().map_or(wall, |(lowest, _)| by(*lowest).min(wall));
        (TimeBounds { earliest, latest: by(self.settled_offset).max(wall) }, is_step.then_some(moved_ms))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const START: Timestamp = 1_800_000_000_000;
    const MINUTE: i64 = 60_000;
    const DAY: i64 = 1440 * MINUTE;

    /// Each reading has its minute, the error of the wall clock, and the expected errors of both bounds, in days.
    fn check(readings: &[(i64, i64, (i64, i64))]) {
        let mut steps = ClockSteps::new(START, 0);
        for &(minute, error, (earliest, latest)) in readings {
            let time = |days: i64| START + minute * MINUTE + days * DAY;
            let expected = TimeBounds { earliest: time(earliest), latest: time(latest) };
            assert_eq!(steps.observe(time(error), minute * MINUTE).0, expected, "minute {minute}");
        }
    }

    #[test]
    fn a_forward_step_counts_when_it_has_lasted_an_hour() {
        check(&[(1, 8, (0, 8)), (60, 8, (0, 8)), (61, 8, (8, 8))]);
    }

    #[test]
    fn a_step_that_is_undone_leaves_nothing_and_does_not_shorten_the_next() {
        check(&[(1, 8, (0, 8)), (50, 0, (0, 0)), (51, 8, (0, 8)), (110, 8, (0, 8)), (111, 8, (8, 8))]);
    }

    #[test]
    fn each_of_two_steps_waits_for_its_own_hour() {
        check(&[(1, 1, (0, 1)), (31, 9, (0, 9)), (61, 9, (1, 9)), (91, 9, (9, 9))]);
    }

    #[test]
    fn a_step_back_delays_deletions_at_once_and_makes_nothing_look_older() {
        check(&[(1, -8, (-8, 0)), (2, 0, (-8, 0)), (62, 0, (0, 0))]);
        check(&[(1, -8, (-8, 0)), (61, -8, (-8, -8))]);
    }

    #[test]
    fn a_suspended_machine_is_no_step() {
        check(&[(1, 0, (0, 0)), (20_000, 0, (0, 0))]);
    }

    #[test]
    fn small_moves_add_up_to_a_step() {
        let mut steps = ClockSteps::new(START, 0);
        let last = (1..=1000).map(|second| steps.observe(START + second * 41_000, second * 1000).0).last().unwrap();
        assert_eq!(last.earliest, START + 1000 * 1000);
    }

    proptest! {
        #[test]
        fn deletions_go_by_the_lowest_offset_of_the_last_hour(
            readings in prop::collection::vec((0..40_i64, -2..3_i64, -9000..9000_i64), 1..40),
        ) {
            let mut steps = ClockSteps::new(START, 0);
            // Each setting of the clock, and when it was replaced.
            let (mut past, mut setting, mut uptime) = (Vec::new(), 0, 0);
            for (minutes, days, jitter) in readings {
                uptime += minutes * MINUTE;
                past.push((setting, uptime));
                setting = days * DAY;
                let wall = START + uptime + setting + jitter;
                let (bounds, step) = steps.observe(wall, uptime);

                let recent = past.iter().filter(|(_, replaced)| uptime - replaced < PROBATION_MS);
                let lowest = recent.clone().map(|(setting, _)| *setting).fold(setting, i64::min);
                prop_assert!((bounds.earliest - (START + uptime + lowest)).abs() <= 9000);
                prop_assert!((bounds.earliest..=bounds.latest).contains(&wall));
                prop_assert_eq!(step.is_some(), past.last().unwrap().0 != setting);
                prop_assert!(bounds.is_certain() || recent.clone().any(|(other, _)| *other != setting));
            }
        }
    }
}
