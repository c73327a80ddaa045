//! Runs the clients of a load on one thread, counts their steps, and reads what the brokers spend meanwhile.

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    time::Duration,
};

use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::site::Site;
use crate::{
    Outcome,
    bench::{machine, usage::Usage},
};

/// Maximum write rate of a load. At a higher rate, the kernel would throttle the broker for its dirty pages.
const WRITTEN_BYTES_PER_SECOND_MAX: f64 = 200e6;
/// A load fails if no step ends within this time.
const STEP_PATIENCE: Duration = Duration::from_mins(1);
/// At half the highest rate, a backlog should drain in about the time of the pause.
const DRAIN_PATIENCE: Duration = Duration::from_secs(15);
/// A backlog counts as drained when it holds at most this many seconds of work, plus one step.
const DRAINED_SECONDS: f64 = 0.1;

/// Clients that have not started yet. Each repeats a step, which is one or several requests.
#[derive(Default)]
pub(super) struct Load {
    pub(super) meter: Rc<Meter>,
    tasks: Vec<Pin<Box<dyn Future<Output = Outcome>>>>,
}

impl Load {
    /// Adds a client. Every step of a load does the same number of units of work.
    pub(super) fn client(&mut self, units: f64, mut step: impl AsyncFnMut() -> Outcome + 'static) {
        self.meter.units_per_step.set(units);
        let meter = Rc::clone(&self.meter);
        self.background(async move {
            loop {
                let schedule = Rc::clone(&meter.schedule.borrow());
                schedule.next_turn().await;
                step().await?;
                schedule.done.update(|done| done + 1.0);
                meter.steps.update(|steps| steps + 1.0);
                meter.progress.notify_waiters();
            }
        });
    }

    /// Adds a task that is neither counted nor paced. Its error ends the load.
    pub(super) fn background(&mut self, task: impl Future<Output = Outcome> + 'static) {
        self.tasks.push(Box::pin(task));
    }

    /// Limits the write rate of a load. Each of its steps writes `bytes`.
    pub(super) fn writes(&self, bytes: usize) {
        self.meter.seconds_per_step_min.set(bytes as f64 / WRITTEN_BYTES_PER_SECOND_MAX);
    }

    /// Runs the clients until `observe` returns or one of them fails. Then it closes their connections.
    pub(super) async fn run(self, observe: impl AsyncFnOnce(&Meter) -> Outcome) -> Outcome {
        let mut tasks = JoinSet::new();
        for task in self.tasks {
            tasks.spawn_local(task);
        }
        let outcome = tokio::select! {
            observed = observe(&self.meter) => observed,
            Some(ended) = tasks.join_next() => ended?.and(Err("a client has ended".into())),
        };
        tasks.shutdown().await;
        outcome
    }
}

/// The counters of a running load.
#[derive(Default)]
pub(super) struct Meter {
    units_per_step: Cell<f64>,
    seconds_per_step_min: Cell<f64>,
    schedule: RefCell<Rc<Schedule>>,
    steps: Cell<f64>,
    progress: Notify,
    excluded_cpu_seconds: Cell<f64>,
}

/// What a load did and cost between the ends of two steps.
pub(super) struct Window {
    pub(super) units: f64,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    pub(super) compiler_seconds: f64,
}

impl Window {
    pub(super) fn is_compiling(&self) -> bool {
        self.compiler_seconds > 0.05 * self.seconds
    }
}

impl Meter {
    /// Lets the clients run at their highest rate for at least `length`.
    pub(super) async fn window(&self, site: &Site, length: Duration) -> Outcome<Window> {
        self.pace(self.seconds_per_step_min.get());
        self.next_step().await?;
        let (usage, steps, excluded) = (Usage::of(&site.pids())?, self.steps.get(), self.excluded_cpu_seconds.get());
        sleep(length).await;
        self.next_step().await?;

        let spent = usage.spent()?;
        Ok(Window {
            units: (self.steps.get() - steps) * self.units_per_step.get(),
            seconds: spent.seconds,
            cpu_seconds: spent.cpu_seconds - (self.excluded_cpu_seconds.get() - excluded),
            compiler_seconds: spent.compiler_seconds,
        })
    }

    /// Stops the first node while work keeps arriving. Returns the seconds that the backlog then needs to drain.
    pub(super) async fn pause(&self, site: &Site, units_per_second: f64, length: Duration) -> Outcome<f64> {
        let schedule = self.pace(self.units_per_step.get() / units_per_second);
        sleep(length / 8).await;
        site.signal("STOP")?;
        sleep(length).await;
        site.signal("CONT")?;

        let resumed = Instant::now();
        while resumed.elapsed() < DRAIN_PATIENCE {
            self.next_step().await?;
            if schedule.backlog() <= 1.0 + DRAINED_SECONDS / schedule.seconds_per_step {
                return Ok(resumed.elapsed().as_secs_f64());
            }
        }
        let (left, waited) = (schedule.backlog() * self.units_per_step.get(), resumed.elapsed().as_secs());
        Err(format!("at {units_per_second:.0} units a second, {left:.0} still wait {waited} s after the pause").into())
    }

    /// Keeps the CPU time that the brokers spend on `work` out of the result.
    pub(super) async fn exclude(&self, pids: &[u32], work: impl Future<Output = Outcome>) -> Outcome {
        let usage = Usage::of(pids)?;
        work.await?;
        let spent = usage.spent()?;
        self.excluded_cpu_seconds.update(|seconds| seconds + spent.cpu_seconds);
        Ok(())
    }

    /// Prepares the page cache for a second of a load that writes much.
    pub(super) fn prime_memory(&self, site: &Site) -> Outcome {
        if self.seconds_per_step_min.get() > 0.0 {
            machine::prime_memory(&site.dir, WRITTEN_BYTES_PER_SECOND_MAX as u64)?;
        }
        Ok(())
    }

    fn pace(&self, seconds_per_step: f64) -> Rc<Schedule> {
        let schedule = Rc::new(Schedule { seconds_per_step, ..Schedule::default() });
        self.schedule.replace(Rc::clone(&schedule));
        schedule
    }

    async fn next_step(&self) -> Outcome {
        Ok(timeout(STEP_PATIENCE, self.progress.notified()).await.map_err(|_| "the load makes no progress")?)
    }
}

/// An open loop: steps are due at fixed times, however late the earlier ones are. The next free client takes the next step.
struct Schedule {
    start: Instant,
    seconds_per_step: f64,
    taken: Cell<f64>,
    done: Cell<f64>,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { start: Instant::now(), seconds_per_step: 0.0, taken: Cell::default(), done: Cell::default() }
    }
}

impl Schedule {
    async fn next_turn(&self) {
        let turn = self.taken.replace(self.taken.get() + 1.0);
        let due = self.start + Duration::from_secs_f64(turn * self.seconds_per_step);
        if due > Instant::now() {
            sleep_until(due).await;
        }
    }

    /// The steps that are due and have not ended.
    fn backlog(&self) -> f64 {
        (self.start.elapsed().as_secs_f64() / self.seconds_per_step).ceil() - self.done.get()
    }
}
