//! A process with a runtime of its own, whose clock moves only when the simulation steps it.

use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tracing::Span;

/// The host of all clients. Nodes have their `node.id`.
pub(crate) const CLIENTS: i32 = 0;

static CURRENT: AtomicI32 = AtomicI32::new(CLIENTS);

/// The host whose code runs now.
pub(crate) fn current() -> i32 {
    CURRENT.load(Ordering::Relaxed)
}

/// One process.
#[derive(Debug)]
pub(crate) struct Host {
    id: i32,
    runtime: Runtime,
    main: JoinHandle<()>,
    span: Span,
}

impl Host {
    pub(crate) fn start(id: i32, main: impl Future<Output = ()> + Send + 'static) -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without IO needs nothing from the system");
        let span = if id == CLIENTS { Span::none() } else { tracing::info_span!("node", id) };
        Self { id, main: runtime.spawn(main), runtime, span }
    }

    /// Runs all tasks until `tick` has passed.
    pub(crate) fn step(&self, tick: Duration) {
        CURRENT.store(self.id, Ordering::Relaxed);
        let _entered = (self.span.enter(), self.runtime.enter());
        self.runtime.block_on(tokio::time::sleep(tick));
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.main.is_finished()
    }

    /// Drops all tasks. A task of another host may call this.
    pub(crate) fn kill(self) {
        self.runtime.shutdown_background();
    }
}
