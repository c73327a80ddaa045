//! Lets one event wake a few connections without waking a thread.
//!
//! Tokio runs the task that was woken last on the waker's thread. For any other task it wakes an idle thread, which
//! costs more than a small response. Inside `gather` only the last connection is woken, and each connection wakes the
//! previous one when its poll begins. So a connection that then waits for its peer, or ends, has already passed the
//! wake on.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of woken tasks that Tokio runs consecutively before it wakes another thread.
const CHAIN_MAX: usize = 3;
/// A connection whose last poll took longer than this is not put in front of others in a chain.
const BRIEF_POLL: Duration = Duration::from_micros(200);

thread_local! {
    /// `Some` inside [`gather`].
    static CHAIN: RefCell<Option<Chain>> = const { RefCell::new(None) };
}

/// Tasks that wake each other. The first is woken when the chain is dropped.
#[derive(Default)]
struct Chain {
    first: Option<Arc<Link>>,
    len: usize,
}

impl Drop for Chain {
    fn drop(&mut self) {
        if let Some(first) = self.first.take() {
            first.task.wake_by_ref();
        }
    }
}

/// The waker of one task.
struct Link {
    task: Waker,
    state: Mutex<State>,
}

enum State {
    /// The task is being polled, and has not been woken since the poll began.
    Polled,
    /// The task waits. `is_brief` says whether its last poll was shorter than [`BRIEF_POLL`].
    Idle { is_brief: bool },
    /// The task is woken or has ended. Dropping the rest of its chain passes the wake on.
    Woken { _rest: Chain },
}

impl Link {
    fn set(&self, state: State) {
        let before = std::mem::replace(&mut *self.state.lock(), state);
        drop(before);
    }

    /// Puts an idle task first in this thread's chain. Returns false if it must be woken at once.
    fn joins(self: &Arc<Self>, chain: Option<&mut Chain>) -> bool {
        let mut state = self.state.lock();
        match (&*state, chain) {
            (State::Woken { .. }, _) => false,
            (&State::Idle { is_brief }, Some(chain)) if chain.len == 0 || (is_brief && chain.len < CHAIN_MAX) => {
                let longer = Chain { first: Some(Arc::clone(self)), len: chain.len + 1 };
                *state = State::Woken { _rest: std::mem::replace(chain, longer) };
                true
            }
            _ => {
                *state = State::Woken { _rest: Chain::default() };
                false
            }
        }
    }
}

impl Wake for Link {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !CHAIN.try_with(|chain| self.joins(chain.borrow_mut().as_mut())).unwrap_or(false) {
            self.task.wake_by_ref();
        }
    }
}

/// Passes the wake on if the task ends without another poll.
struct Linked(Arc<Link>);

impl Drop for Linked {
    fn drop(&mut self) {
        self.0.set(State::Woken { _rest: Chain::default() });
    }
}

/// Runs `wake`, and chains the connections that it wakes. It must not block.
pub(crate) fn gather(wake: impl FnOnce()) {
    let outer = CHAIN.replace(Some(Chain::default()));
    wake();
    drop(CHAIN.replace(outer));
}

/// Runs a connection so that it can be part of a chain. It must stay on one task.
pub async fn link<T>(mut connection: Pin<&mut impl Future<Output = T>>) -> T {
    let task = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let linked = Linked(Arc::new(Link { task, state: Mutex::new(State::Polled) }));
    let waker = Waker::from(Arc::clone(&linked.0));
    poll_fn(|_| {
        linked.0.set(State::Polled);
        let began = Instant::now();
        let polled = connection.as_mut().poll(&mut Context::from_waker(&waker));
        let (is_brief, mut state) = (began.elapsed() < BRIEF_POLL, linked.0.state.lock());
        if matches!(*state, State::Polled) {
            *state = State::Idle { is_brief };
        }
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::Notify;

    use super::*;

    /// A task that is polled by hand. It waits for one event, and then for a peer that never reads.
    struct Task {
        event: Arc<Notify>,
        woken: Arc<Woken>,
        future: Pin<Box<dyn Future<Output = ()>>>,
    }

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl Task {
        fn new() -> Self {
            let event = Arc::new(Notify::new());
            let awaited = Arc::clone(&event);
            let future = Box::pin(async move {
                let connection = std::pin::pin!(async {
                    awaited.notified().await;
                    std::future::pending::<()>().await;
                });
                link(connection).await;
            });
            let mut task = Self { event, woken: Arc::default(), future };
            task.poll();
            task
        }

        fn poll(&mut self) {
            self.woken.0.store(false, Ordering::Relaxed);
            let waker = Waker::from(Arc::clone(&self.woken));
            assert!(self.future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
    }

    fn woken_together(count: usize) -> Vec<Task> {
        let tasks: Vec<Task> = (0..count).map(|_| Task::new()).collect();
        gather(|| tasks.iter().for_each(|task| task.event.notify_one()));
        tasks
    }

    fn woken(tasks: &[Task]) -> Vec<bool> {
        tasks.iter().map(|task| task.woken.0.load(Ordering::Relaxed)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_whose_peer_does_not_read_passes_the_wake_on() {
        let mut tasks = woken_together(3);
        assert_eq!(woken(&tasks), [false, false, true]);
        tasks[2].poll();
        assert_eq!(woken(&tasks), [false, true, false]);
        tasks[1].poll();
        assert_eq!(woken(&tasks), [true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_ends_passes_the_wake_on() {
        let mut tasks = woken_together(2);
        tasks.pop();
        assert_eq!(woken(&tasks), [true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_chain_stays_short() {
        assert_eq!(woken(&woken_together(5)), [false, false, true, true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_outside_of_a_chain_comes_at_once() {
        let tasks = [Task::new(), Task::new()];
        for task in &tasks {
            task.event.notify_one();
        }
        assert_eq!(woken(&tasks), [true, true]);
    }
}
