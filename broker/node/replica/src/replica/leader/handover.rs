//! Delays NOT_LEADER_OR_FOLLOWER while leadership moves to another broker.
//!
//! A producer retries at once if the error names a newer leader (KIP-951) and that leader accepts the batch. Otherwise it
//! waits for `retry.backoff.ms`, which is far longer than a handover takes.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Maximum delay of errors, counted from the start of a handover. It is the default of `retry.backoff.ms`.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(100);

/// The handovers in progress on this broker.
#[derive(Debug, Clone, Default)]
pub struct Handovers {
    deadlines: watch::Sender<Vec<Instant>>,
}

/// One handover. It ends when this is dropped.
#[derive(Debug)]
pub struct Handover<'a> {
    all: &'a Handovers,
    deadline: Instant,
}

impl Handovers {
    pub fn begin(&self) -> Handover<'_> {
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        self.deadlines.send_modify(|deadlines| deadlines.push(deadline));
        Handover { all: self, deadline }
    }

    /// Waits for the handovers that have begun so far. Cancel-safe.
    pub async fn finished(&self) {
        let Some(last) = self.deadlines.borrow().last().copied() else { return };
        let are_later = |deadlines: &Vec<Instant>| deadlines.iter().all(|deadline| *deadline > last);
        _ = timeout_at(last, self.deadlines.subscribe().wait_for(are_later)).await;
    }
}

impl Drop for Handover<'_> {
    fn drop(&mut self) {
        self.all.deadlines.send_modify(|deadlines| {
            if let Some(index) = deadlines.iter().position(|deadline| *deadline == self.deadline) {
                deadlines.remove(index);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_error_waits_for_earlier_handovers_only() {
        let (handovers, start) = (Handovers::default(), Instant::now());
        handovers.finished().await;
        assert_eq!(start.elapsed(), Duration::ZERO);

        let (first, second) = (handovers.begin(), handovers.begin());
        let ((), _later) = tokio::join!(handovers.finished(), async {
            drop(second);
            sleep(HANDOVER_TIMEOUT / 4).await;
            drop(first);
            handovers.begin()
        });
        assert_eq!(start.elapsed(), HANDOVER_TIMEOUT / 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_handover_that_hangs_delays_errors_once() {
        let (handovers, start) = (Handovers::default(), Instant::now());
        let _hanging = handovers.begin();
        handovers.finished().await;
        handovers.finished().await;
        assert_eq!(start.elapsed(), HANDOVER_TIMEOUT);
    }
}
