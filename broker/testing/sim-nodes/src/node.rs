//! One node: the broker as users run it, on a simulated disk. It is started again whenever it has ended and is not down.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use milena_config::ServerConfig;
use milena_metadata::image::MetadataImage;
use milena_protocol::Timestamp;
use milena_replica::replica::Replicas;
use milena_server::node::Node;
use milena_server::{Broker, StartError, StoppedNode};
use milena_storage::disk::{Crash, SimDisk};
use milena_storage::env::{Clock, DiskJob, DiskThreads, Env};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::host::{self, Host};
use crate::trouble::{self, Lasting, Trouble};
use crate::world::nearly;
use crate::{checks, process, trap};

/// Until a job looks again whether its disk still hangs.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// What outlives the process of a node.
#[derive(Debug)]
pub(crate) struct Machine {
    pub(crate) id: i32,
    /// Its number among the hosts of all sites.
    pub(crate) host: i32,
    sync_max: Duration,
    disk: Mutex<SimDisk>,
    /// The disk was replaced, and no process has served from it yet.
    is_empty: AtomicBool,
    has_served: AtomicBool,
    is_starting: AtomicBool,
    /// `server.properties`
    properties: Mutex<String>,
    /// How far its wall clock is off.
    clock_error_ms: AtomicI64,
    stop: watch::Sender<bool>,
    process: Mutex<Option<Host>>,
    /// Of the process, while it serves.
    node: Mutex<Weak<Node>>,
    /// Of the process, also while it stops.
    replicas: Mutex<Weak<Replicas>>,
    /// Why its last process has ended after an accident. It stays down until the operator has read that.
    complaint: Mutex<Option<(String, Lasting)>>,
}

impl Machine {
    pub(crate) fn new(id: i32, sync_max: Duration, properties: String) -> Arc<Self> {
        Arc::new(Self {
            id,
            host: host::of(id),
            sync_max,
            disk: Mutex::new(SimDisk::new(rand::random())),
            is_empty: AtomicBool::new(false),
            has_served: AtomicBool::new(false),
            is_starting: AtomicBool::new(false),
            properties: Mutex::new(properties),
            clock_error_ms: AtomicI64::new(0),
            stop: watch::Sender::new(false),
            process: Mutex::new(None),
            node: Mutex::default(),
            replicas: Mutex::default(),
            complaint: Mutex::default(),
        })
    }

    /// Lets `tick` pass.
    pub(crate) fn step(self: &Arc<Self>, tick: Duration) {
        let mut process = self.process.lock();
        if process.is_none() && !Trouble::Down(self.host).is_present() {
            self.stop.send_replace(false);
            self.is_starting.store(true, Ordering::Relaxed);
            checks::promises::on_start(self.host);
            *process = Some(Host::start(self.host, Arc::clone(self).run()));
        }
        let Some(host) = &mut *process else { return };
        if Trouble::Paused(self.host).is_present() {
            return host.skip(tick);
        }
        host.step(tick);
        if trap::take_kill() || host.has_ended() {
            drop(process);
            self.crash(Crash::Process);
        }
    }

    /// Ends the process at once.
    pub(crate) fn crash(&self, how: Crash) {
        *self.node.lock() = Weak::new();
        *self.replicas.lock() = Weak::new();
        let disk = self.disk();
        // First, so that the files of the process are dead when its tasks are dropped.
        disk.crash(how);
        if let Some(host) = self.process.lock().take() {
            host.kill();
        }
    }

    /// Asks the process to end in order.
    pub(crate) fn terminate(&self) {
        self.stop.send_replace(true);
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.lock().is_some()
    }

    /// Whether its process runs and is not asked to end.
    pub(crate) fn is_up(&self) -> bool {
        self.is_running() && !*self.stop.borrow()
    }

    /// Whether its process has not served yet.
    pub(crate) fn is_starting(&self) -> bool {
        self.is_running() && self.is_starting.load(Ordering::Relaxed)
    }

    /// Whether the others can count on it.
    pub(crate) fn is_well(&self) -> bool {
        self.is_up() && !self.is_empty.load(Ordering::Relaxed) && trouble::of(self.host).is_empty()
    }

    /// Whether any of its processes has served.
    pub(crate) fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    pub(crate) fn disk(&self) -> SimDisk {
        self.disk.lock().clone()
    }

    pub(crate) fn replace_disk(&self) {
        *self.disk.lock() = SimDisk::new(rand::random());
        self.is_empty.store(true, Ordering::Relaxed);
    }

    /// Gives a machine that is down a copy of these disks.
    pub(crate) fn restore(&self, backup: &SimDisk) {
        let disk = backup.fork();
        disk.crash(Crash::Process);
        *self.disk.lock() = disk;
    }

    /// It starts again when the result is dropped.
    pub(crate) fn take_complaint(&self) -> Option<(String, Lasting)> {
        self.complaint.lock().take()
    }

    /// For the next start.
    pub(crate) fn set_properties(&self, properties: String) {
        *self.properties.lock() = properties;
    }

    pub(crate) fn set_clock_error(&self, milliseconds: i64) {
        self.clock_error_ms.store(milliseconds, Ordering::Relaxed);
    }

    /// The node, from the end of its start until it begins to stop.
    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.lock().upgrade()
    }

    /// The metadata that its retention acts on. A node that stops still uploads and deletes segments.
    pub(crate) fn newest_image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.replicas.lock().upgrade()?.host().newest_image())
    }

    /// What a process on this machine is given.
    fn setting(self: &Arc<Self>) -> (ServerConfig, Env) {
        let properties = self.properties.lock().clone();
        let config = ServerConfig::from_properties(properties.lines().filter_map(|line| line.split_once('=')));
        let parts = Arc::new(Parts(Arc::clone(self)));
        let env = Env { clock: Arc::<Parts>::clone(&parts), disk_threads: parts, seed: rand::random() };
        (config.expect("valid properties"), env)
    }

    /// For `milena storage recover`, while it is down.
    pub(crate) async fn open_stopped(self: &Arc<Self>) -> StoppedNode {
        let (config, env) = self.setting();
        let node = Box::pin(StoppedNode::open(config, Arc::new(self.disk()), &env)).await;
        node.unwrap_or_else(|error| panic!("node {} cannot be recovered: {error}", self.id))
    }

    /// Only an accident is a reason to end.
    fn complain(&self, reason: String) {
        if trap::has_killed() {
            return;
        }
        assert!(Trouble::Accident(self.id).is_present(), "healthy node {} is refused or fails: {reason}", self.host);
        tracing::warn!("the process ends: {reason}");
        *self.complaint.lock() = Some((reason, Trouble::Down(self.id).begin()));
    }

    /// The life of one process.
    async fn run(self: Arc<Self>) {
        let (config, env) = self.setting();
        let gives_up = process::now() + config.quorum.registration_timeout;
        let mut stop = self.stop.subscribe();

        let broker = match Broker::start_in(config, Arc::new(trap::Watched(self.disk())), env).await {
            Ok(broker) => broker,
            // As in Kafka, a start ends when it finds no controller. The checks notice if it should have found one.
            Err(error @ (StartError::Refused(_) | StartError::Registration(_) | StartError::DuplicateBroker(_)))
                if process::now() + Duration::from_secs(1) >= gives_up =>
            {
                return tracing::warn!("the start is given up: {error}");
            }
            Err(error) => return self.complain(error.to_string()),
        };
        *self.node.lock() = Arc::downgrade(broker.node());
        *self.replicas.lock() = Arc::downgrade(&broker.node().replicas);
        self.is_empty.store(false, Ordering::Relaxed);
        self.has_served.store(true, Ordering::Relaxed);
        self.is_starting.store(false, Ordering::Relaxed);

        tokio::select! {
            reason = broker.failed() => return self.complain(reason),
            _ = stop.wait_for(|stop| *stop) => {}
        }
        *self.node.lock() = Weak::new();
        broker.shutdown().await;
    }
}

/// The clocks and disk threads of a machine.
struct Parts(Arc<Machine>);

impl std::fmt::Debug for Parts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "machine {}", self.0.id)
    }
}

impl Clock for Parts {
    fn now(&self) -> Timestamp {
        process::wall_clock_ms() + self.0.clock_error_ms.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        process::now()
    }
}

/// Disk jobs are tasks, and each takes as long as a sync. A write outside of a job takes no time.
impl DiskThreads for Parts {
    fn run(&self, _log_dir: usize, job: DiskJob) {
        let (id, sync) = (self.0.host, nearly(self.0.sync_max));
        tokio::spawn(async move {
            sleep(sync).await;
            while Trouble::Hanging(id).is_present() {
                sleep(LOOK_AGAIN).await;
            }
            job();
        });
    }

    fn compute(&self, _log_dir: usize, job: DiskJob) {
        let time = nearly(self.0.sync_max);
        tokio::spawn(async move {
            sleep(time).await;
            job();
        });
    }

    fn are_there(&self) -> bool {
        false
    }
}
