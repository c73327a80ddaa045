//! A clock that notices the steps of the wall clock, and logs them.

use std::sync::Arc;
use std::time::Duration;

use milena_protocol::Timestamp;
use milena_storage::env::{Clock, ClockSteps, STEP_MS_MIN, TimeBounds};
use parking_lot::Mutex;

const TARGET: &str = "kafka.log.LogManager";

/// Gives another clock its [`Clock::bounds`].
#[derive(Debug)]
pub struct GuardedClock {
    clock: Arc<dyn Clock>,
    steps: Mutex<ClockSteps>,
}

impl GuardedClock {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let steps = Mutex::new(ClockSteps::new(clock.now(), uptime_ms(&*clock)));
        Self { clock, steps }
    }

    /// For a starting node. If its clock is far ahead of the controller's, it counts as having just stepped from there.
    pub fn compare_with_controller(&self, controller_time: Timestamp) {
        let mut steps = self.steps.lock();
        let (now, uptime_ms) = (self.clock.now(), uptime_ms(&*self.clock));
        let ahead_ms = now.saturating_sub(controller_time);
        if ahead_ms > STEP_MS_MIN {
            *steps = ClockSteps::new(controller_time, uptime_ms);
            steps.observe(now, uptime_ms);
            drop(steps);
            tracing::warn!(
                target: TARGET,
                "This node's clock is {} seconds ahead of the controller's. For one hour, deletions by age go by the \
                 controller's time. Correct the wrong clock before then",
                ahead_ms / 1000
            );
        }
    }
}

impl Clock for GuardedClock {
    fn now(&self) -> Timestamp {
        self.clock.now()
    }

    fn monotonic(&self) -> Duration {
        self.clock.monotonic()
    }

    fn uptime(&self) -> Duration {
        self.clock.uptime()
    }

    fn bounds(&self) -> TimeBounds {
        // The clocks are read under the lock, so that the readings arrive in order.
        let mut steps = self.steps.lock();
        let (bounds, step_ms) = steps.observe(self.clock.now(), uptime_ms(&*self.clock));
        drop(steps);

        match step_ms.map(|step_ms| step_ms / 1000) {
            Some(seconds @ 1..) => tracing::warn!(
                target: TARGET,
                "The system clock has jumped {seconds} seconds ahead. For one hour, deletions by age go by the old \
                 clock. If the new time is wrong, correct it before then"
            ),
            Some(seconds) => tracing::warn!(
                target: TARGET,
                "The system clock has jumped {} seconds back. If the new time is wrong, correct it",
                seconds.unsigned_abs()
            ),
            None => {}
        }
        bounds
    }
}

fn uptime_ms(clock: &dyn Clock) -> i64 {
    clock.uptime().as_millis() as i64
}
