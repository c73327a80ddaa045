//! Detects that this process was paused. Other brokers may lead its partitions by now, so appends wait until this
//! broker has contacted the controller and applied the metadata that the controller had then. If no controller
//! responds, the broker continues with its old metadata.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture};
use milena_replica::replica::host::Mandate;
use tokio::time::{sleep, timeout};

/// How long appends wait for the controller. It is longer than an election, and shorter than a producer's
/// `request.timeout.ms`.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times the clock is checked within `pause_max`.
const CHECKS_PER_PAUSE: u32 = 4;

/// Keeps renewing the mandate for `pause_max`. After a longer pause, it runs `catch_up` before the next renewal.
pub(super) async fn watch<F: Future>(
    mandate: &Mandate,
    pause_max: Duration,
    catch_up: impl Fn(Duration) -> F,
) -> Infallible {
    let mut catching_up = pin!(Fuse::terminated());
    let mut last_check = mandate.now();
    loop {
        let now = mandate.now();
        let pause = now.saturating_sub(std::mem::replace(&mut last_check, now));
        if pause > pause_max {
            // Start again, because a response from before the pause says nothing about the time after it.
            catching_up.set(timeout(CATCH_UP_TIMEOUT, catch_up(pause)).fuse());
        }
        if catching_up.is_terminated() {
            mandate.renew(Some(now + pause_max));
        }

        tokio::select! {
            () = sleep(pause_max / CHECKS_PER_PAUSE) => {}
            _ = &mut catching_up => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_protocol::Timestamp;
    use milena_storage::env::Clock;
    use tokio::time::{Instant, advance};

    use super::*;

    const PAUSE_MAX: Duration = Duration::from_secs(4);
    const SECOND: Duration = Duration::from_secs(1);

    #[derive(Debug)]
    struct RuntimeClock(Instant);

    impl Clock for RuntimeClock {
        fn now(&self) -> Timestamp {
            0
        }

        fn monotonic(&self) -> Duration {
            self.0.elapsed()
        }
    }

    /// A broker that has run for a minute, and whose controller takes `response_time` to respond.
    async fn running(response_time: Duration) -> Arc<Mandate> {
        let mandate = Arc::new(Mandate::new(Arc::new(RuntimeClock(Instant::now()))));
        let watched = Arc::clone(&mandate);
        tokio::spawn(async move { watch(&watched, PAUSE_MAX, |_| sleep(response_time)).await });
        sleep(60 * SECOND).await;
        assert!(!mandate.has_lapsed());
        mandate
    }

    /// How long an append waits after a pause.
    async fn wait_after(pause: Duration, mandate: &Mandate) -> Duration {
        advance(pause).await;
        let start = Instant::now();
        mandate.renewed().await;
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn appends_wait_for_the_controller_after_a_long_pause_only() {
        let mandate = running(2 * SECOND).await;
        assert_eq!(wait_after(PAUSE_MAX / 2, &mandate).await, Duration::ZERO);
        assert_eq!(wait_after(25 * SECOND, &mandate).await, 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_goes_on_when_no_controller_answers() {
        let mandate = running(3600 * SECOND).await;
        assert_eq!(wait_after(25 * SECOND, &mandate).await, CATCH_UP_TIMEOUT);
        sleep(60 * SECOND).await;
        assert!(!mandate.has_lapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_from_before_a_second_pause_does_not_count() {
        let mandate = running(2 * SECOND).await;
        advance(25 * SECOND).await;
        sleep(SECOND).await;
        assert_eq!(wait_after(25 * SECOND, &mandate).await, 2 * SECOND);
    }
}
