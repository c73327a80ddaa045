//! A process with a runtime of its own, whose clock moves only when the simulation steps it.
//!
//! Each cluster has a site, and numbers its nodes from 1. A host's number is its site plus its `node.id`. Code that names a node
//! means the one at its own site. A simulation of one cluster has only the site 0.

use std::future::poll_fn;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tracing::Span;

/// The host of all clients of the site 0.
pub(crate) const CLIENTS: i32 = 0;
/// The site of a mirror's source.
pub(crate) const SOURCE: i32 = 10;
/// The site of the cluster that mirrors it.
pub(crate) const COPY: i32 = 20;
/// Sites are multiples of this number, and every `node.id` is below it.
const SITE_SIZE: i32 = 10;

static CURRENT: AtomicI32 = AtomicI32::new(CLIENTS);

/// The host whose code runs now.
pub(crate) fn current() -> i32 {
    CURRENT.load(Ordering::Relaxed)
}

/// The site whose code runs now.
pub(crate) fn site() -> i32 {
    site_of(current())
}

/// The site of a host. It is also the host of that site's clients.
pub(crate) fn site_of(host: i32) -> i32 {
    host / SITE_SIZE * SITE_SIZE
}

/// The host of a node at this site. The number of a host at any site stays as it is.
pub(crate) fn of(id: i32) -> i32 {
    if id < SITE_SIZE { site() + id } else { id }
}

/// Calls a function as a client at `site`.
pub(crate) fn within<T>(site: i32, call: impl FnOnce() -> T) -> T {
    let before = CURRENT.swap(site, Ordering::Relaxed);
    let result = call();
    CURRENT.store(before, Ordering::Relaxed);
    result
}

/// Runs `work` as a client at `site`. The tasks that it spawns run at the site of their host.
pub(crate) fn at<F: Future>(site: i32, work: F) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(work);
    poll_fn(move |task| within(site, || work.as_mut().poll(task)))
}

/// One process.
#[derive(Debug)]
pub(crate) struct Host {
    id: i32,
    runtime: Runtime,
    main: JoinHandle<()>,
    span: Span,
    /// The time that has passed since it was paused.
    missed: Duration,
}

impl Host {
    pub(crate) fn start(id: i32, main: impl Future<Output = ()> + Send + 'static) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without IO needs nothing from the system");
        let span = if id % SITE_SIZE == CLIENTS { Span::none() } else { tracing::info_span!("node", id) };
        Self { id, main: runtime.spawn(main), runtime, span, missed: Duration::ZERO }
    }

    /// Runs all tasks until `tick` has passed.
    pub(crate) fn step(&mut self, tick: Duration) {
        CURRENT.store(self.id, Ordering::Relaxed);
        let _entered = (self.span.enter(), self.runtime.enter());
        if !self.missed.is_zero() {
            self.runtime.block_on(tokio::time::advance(std::mem::take(&mut self.missed)));
        }
        self.runtime.block_on(tokio::time::sleep(tick));
    }

    /// Lets `tick` pass without running a task. At the next step, all timers that are due by then fire at once.
    pub(crate) fn skip(&mut self, tick: Duration) {
        self.missed += tick;
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.main.is_finished()
    }

    /// Drops all tasks. A task of another host may call this.
    pub(crate) fn kill(self) {
        self.runtime.shutdown_background();
    }
}
