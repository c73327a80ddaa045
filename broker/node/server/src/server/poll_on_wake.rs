//! Futures that a connection watches for its whole life, and that complete at most once: the broker's shutdown and the
//! idle timeout.
//!
//! `select!` polls all its branches whenever one is woken. Polling these futures takes locks that all connections
//! share.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::watch;

/// A future that is polled only after it has woken its task.
pub(super) struct PollOnWake<T> {
    future: Pin<Box<dyn Future<Output = T> + Send>>,
    relay: Arc<Relay>,
}

/// Records a wake-up, and forwards it to the task.
struct Relay {
    is_woken: AtomicBool,
    task: Waker,
}

impl Relay {
    fn new(task: &Waker) -> Arc<Self> {
        Arc::new(Self { is_woken: AtomicBool::new(true), task: task.clone() })
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl<T> PollOnWake<T> {
    pub(super) fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        Self { future: Box::pin(future), relay: Relay::new(Waker::noop()) }
    }
}

impl<T> Future for PollOnWake<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        if !self.relay.task.will_wake(context.waker()) {
            self.relay = Relay::new(context.waker());
        }
        if !(self.relay.is_woken.load(Ordering::Relaxed) && self.relay.is_woken.swap(false, Ordering::Acquire)) {
            return Poll::Pending;
        }
        let waker = Waker::from(Arc::clone(&self.relay));
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }
}

/// Tells one connection that the broker is shutting down.
pub(super) struct Stop(Option<PollOnWake<()>>);

impl Stop {
    pub(super) fn new(mut stop: watch::Receiver<bool>) -> Self {
        // An error means that the broker is gone already.
        Self(Some(PollOnWake::new(async move { _ = stop.wait_for(|stop| *stop).await })))
    }

    /// Waits until the shutdown has begun. Cancel-safe.
    pub(super) async fn begun(&mut self) {
        if let Some(begun) = &mut self.0 {
            begun.await;
            self.0 = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn it_is_polled_once_for_each_wake_and_for_each_task() {
        let (polled, wakers) = mpsc::channel();
        let mut poll_on_wake = PollOnWake::<()>::new(poll_fn(move |context| {
            polled.send(context.waker().clone()).unwrap();
            Poll::Pending
        }));
        let mut poll_thrice = |task: &Arc<Relay>| {
            let waker = Waker::from(Arc::clone(task));
            task.is_woken.store(false, Ordering::Relaxed);
            (0..3)
                .for_each(|_| assert!(Pin::new(&mut poll_on_wake).poll(&mut Context::from_waker(&waker)).is_pending()));
            wakers.try_iter().collect::<Vec<_>>()
        };

        for task in [Relay::new(Waker::noop()), Relay::new(Waker::noop())] {
            let [waker] = poll_thrice(&task).try_into().unwrap();
            waker.wake();
            assert!(task.is_woken.load(Ordering::Relaxed));
            assert_eq!(poll_thrice(&task).len(), 1);
        }
    }
}
