//! A partition's published state, and the tasks that wait for it to change.
//!
//! A change wakes only the tasks that can proceed: those whose offset it has reached, or all of them when a leadership
//! begins or ends. So the cost of an append does not depend on how many producers wait.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Poll, Waker};

use milena_partition_core::{Published, Standing};
use milena_protocol::Offset;
use parking_lot::{Mutex, RwLock};

/// The change that a task waits for. A change of the leadership also ends each wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Awaited {
    /// The high watermark reaches this offset.
    HighWatermark(Offset),
    /// The log is synced below this offset.
    Flushed(Offset),
    Leadership,
}

/// The readers' side of the state.
#[derive(Debug)]
pub(super) struct Publication {
    current: RwLock<Published>,
    /// Locked before `current`.
    waits: Mutex<Waits>,
}

#[derive(Debug, Default)]
struct Waits {
    /// The number tells equal waits apart, and keeps them in the order of their arrival.
    wakers: BTreeMap<(Awaited, u64), Waker>,
    last_number: u64,
}

/// The partition's side of the state. When it is dropped, no wait can succeed any more, so all of them end.
#[derive(Debug)]
pub(super) struct Publisher(Arc<Publication>);

impl Publisher {
    pub(super) fn new(published: Published) -> Self {
        Self(Arc::new(Publication { current: RwLock::new(published), waits: Mutex::default() }))
    }

    pub(super) fn get(&self) -> Published {
        *self.0.current.read()
    }

    pub(super) fn publication(&self) -> &Arc<Publication> {
        &self.0
    }

    /// Replaces the state, and returns the previous one.
    pub(super) fn publish(&self, now: Published) -> Published {
        let wakers = &mut self.0.waits.lock().wakers;
        let before = std::mem::replace(&mut *self.0.current.write(), now);

        let leadership = |state: Published| (state.standing, state.leader_epoch, state.leads_since);
        if leadership(before) != leadership(now) {
            std::mem::take(wakers).into_values().for_each(Waker::wake);
        } else if !wakers.is_empty() {
            for (lowest, reached) in [
                (Awaited::HighWatermark(Offset::MIN), Awaited::HighWatermark(now.high_watermark)),
                (Awaited::Flushed(Offset::MIN), Awaited::Flushed(now.flushed)),
            ] {
                wakers.extract_if((lowest, 0)..=(reached, u64::MAX), |_, _| true).for_each(|(_, waker)| waker.wake());
            }
        }
        before
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        let last = self.get();
        if last.standing == Standing::Led {
            self.publish(Published { standing: Standing::Stopped, ..last });
        }
    }
}

impl Publication {
    /// Waits until `check` breaks with a result. Until then, `check` names the change that it needs next. Cancel-safe.
    pub(super) async fn wait<T>(&self, check: impl Fn(&Published) -> ControlFlow<T, Awaited>) -> T {
        let mut wait = Wait { waits: &self.waits, key: None };
        poll_fn(|task| {
            let mut waits = self.waits.lock();
            let earlier = wait.key.take().inspect(|key| drop(waits.wakers.remove(key)));
            let awaited = match check(&self.current.read()) {
                ControlFlow::Break(result) => return Poll::Ready(result),
                ControlFlow::Continue(awaited) => awaited,
            };

            waits.last_number += 1;
            let key = (awaited, earlier.map_or(waits.last_number, |(_, number)| number));
            waits.wakers.insert(key, task.waker().clone());
            wait.key = Some(key);
            Poll::Pending
        })
        .await
    }
}

/// Removes the waker of a cancelled wait.
struct Wait<'a> {
    waits: &'a Mutex<Waits>,
    key: Option<(Awaited, u64)>,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if let Some(key) = &self.key {
            self.waits.lock().wakers.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const LED: Published = Published {
        standing: Standing::Led,
        leader_epoch: 1,
        leads_since: 1,
        epoch_start_offset: 0,
        high_watermark: 0,
        flushed: 0,
        cleaned_everywhere: 0,
        has_enough_in_sync: true,
    };

    fn while_led(now: &Published) -> ControlFlow<Standing, Awaited> {
        match now.standing {
            Standing::Led => ControlFlow::Continue(Awaited::Leadership),
            other => ControlFlow::Break(other),
        }
    }

    #[test]
    fn a_cancelled_wait_leaves_nothing_behind() {
        let publisher = Publisher::new(LED);
        assert_eq!(publisher.publication().wait(while_led).now_or_never(), None);
        assert!(publisher.0.waits.lock().wakers.is_empty());
    }

    #[tokio::test]
    async fn a_wait_ends_when_the_partition_is_dropped() {
        let publisher = Publisher::new(LED);
        let publication = Arc::clone(publisher.publication());
        let waiting = tokio::spawn(async move { publication.wait(while_led).await });
        tokio::task::yield_now().await;
        drop(publisher);
        assert_eq!(waiting.await.unwrap(), Standing::Stopped);
    }
}
