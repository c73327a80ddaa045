//! Nodes on this machine, for `milena cluster` and `milena dev`.
//!
//! Each node is a process with its own properties file, so that it can be killed and started again. Its standard input is a socket to
//! this launcher: see `link`. The launcher reserves the ports of its nodes for as long as it runs.

mod directory;
pub(super) mod launched;
mod layout;
mod leaders;
mod link;
mod members;
mod orders;

use std::{
    ffi::OsString,
    fs::File,
    future::pending,
    io::{self, Read as _, Seek as _, SeekFrom},
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    sync::Arc,
    time::Duration,
};

pub(super) use directory::Directory;
use futures_util::future::select_all;
pub(super) use layout::{Layout, Port, is_chosen_by_launcher};
use link::Link;
pub(super) use link::{Led, Setup, Topic};
use milena_net::Reservation;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::{net::UnixStream, time::timeout};

use crate::faults::rule::Rules;

/// Maximum time for nodes to start or to stop. It allows for large logs on a busy machine.
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// Maximum time for a node to execute an order.
const ORDER_TIMEOUT: Duration = Duration::from_mins(1);
/// How often a node looks for a change that its launcher awaits.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum bytes that a report quotes from one log.
const QUOTED_BYTES_MAX: u64 = 256 * 1024;

/// The nodes. Dropping this stops them, and then releases their directory.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    /// The whole environment of each node.
    variables: Vec<(OsString, OsString)>,
    /// Whether the nodes apply `rules`.
    has_rules: bool,
    rules: Arc<Mutex<Rules>>,
    directory: Directory,
}

/// One node, which may not be running.
pub(super) struct Node {
    pub(super) id: u16,
    pub(super) file: PathBuf,
    pub(super) log: PathBuf,
    /// In the order of [`Port`].
    ports: Vec<Reservation>,
    process: Option<Process>,
}

struct Process {
    child: Child,
    link: Link,
    is_starting: bool,
    is_paused: bool,
}

/// What a test can do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
    /// A clean shutdown.
    Stop,
    Start,
    Pause,
    Resume,
}

enum Event {
    Serves,
    Fails(String),
    Ended(ExitStatus),
}

impl Cluster {
    /// Returns when each node knows all others, and a leader for each partition of the topics. Cancel-safe.
    pub(super) async fn start(
        layout: &Layout,
        directory: Directory,
        variables: Vec<(OsString, OsString)>,
        setup: Setup,
    ) -> io::Result<Self> {
        let dir = directory.path();
        let node = |(id, ports)| Node {
            id,
            file: layout::file_of(dir, id),
            log: dir.join(format!("node-{id}.log")),
            ports,
            process: None,
        };
        let nodes = (1..).zip(layout.write(dir)?).map(node).collect();

        let mut cluster = Self { nodes, variables, has_rules: setup.rules.is_some(), rules: Arc::default(), directory };
        for node in &mut cluster.nodes {
            node.spawn(&setup, &cluster.rules, &cluster.variables)?;
        }
        cluster.until_serving().await?;
        Ok(cluster)
    }

    /// Where the nodes have their files.
    pub(super) fn dir(&self) -> &Path {
        self.directory.path()
    }

    /// Returns when the action is done. A started node serves by then, unless it must wait for a majority of the nodes.
    pub(super) async fn act(&mut self, action: Action, id: u16) -> io::Result<&Node> {
        let refusal = |reason: &str| io::Error::other(format!("node {id} {reason}"));
        let index = self.index_of(id)?;
        let node = &mut self.nodes[index];
        node.process.take_if(|process| !matches!(process.child.try_wait(), Ok(None)));
        match (action, &mut node.process) {
            (Action::Start, None) => {
                let rules = self.has_rules.then(|| self.rules.lock().active());
                node.spawn(&Setup { brokers: 1, rules, ..Setup::default() }, &self.rules, &self.variables)?;
            }
            (Action::Start, Some(_)) => return Err(refusal("is already running")),
            (_, None) => return Err(refusal("is not running")),
            (Action::Kill, Some(process)) => {
                process.signal(Signal::KILL);
                node.reap();
            }
            (Action::Stop, Some(process)) => {
                process.signal(Signal::TERM);
                process.signal(Signal::CONT);
                process.is_paused = false;
                let exit = async { while !matches!(node.next_event().await, Event::Ended(_)) {} };
                let late = |_| refusal(&format!("did not stop in {} s", START_TIMEOUT.as_secs()));
                timeout(START_TIMEOUT, exit).await.map_err(late)?;
                self.until_known_as_stopped(id).await?;
            }
            (Action::Pause, Some(process)) => process.pause()?,
            (Action::Resume, Some(process)) => {
                process.signal(Signal::CONT);
                process.is_paused = false;
                // The node must have read the rules that were added during its pause.
                self.send_rules().await?;
            }
        }
        if matches!(action, Action::Start | Action::Resume) {
            self.until_serving().await?;
        }
        Ok(&self.nodes[index])
    }

    /// Keeps the logs after the launcher has exited. Returns the path and the last lines of each.
    pub(super) fn keep_logs(&mut self, lines: usize) -> io::Result<String> {
        self.directory.keep_logs()?;
        let quote = |node: &Node| {
            let heading = format!("The log of node {} is kept in {}. It ends with:", node.id, node.log.display());
            [heading].into_iter().chain(node.end_of_log(lines)).collect::<Vec<_>>().join("\n")
        };
        Ok(self.nodes.iter().map(quote).collect::<Vec<_>>().join("\n\n"))
    }

    /// Waits until a node exits by itself, or is killed by another process. Cancel-safe.
    pub(super) async fn next_end(&mut self) -> (&Node, ExitStatus) {
        loop {
            if let (index, Event::Ended(status)) = self.next_event().await {
                return (&self.nodes[index], status);
            }
        }
    }

    fn index_of(&self, id: u16) -> io::Result<usize> {
        let index = self.nodes.iter().position(|node| node.id == id);
        index.ok_or_else(|| io::Error::other(format!("node {id} does not exist")))
    }

    fn has_majority(&self) -> bool {
        self.nodes.iter().filter_map(Node::awake).count() > self.nodes.len() / 2
    }

    async fn until_serving(&mut self) -> io::Result<()> {
        loop {
            let starting = self.nodes.iter().position(|node| node.awake().is_some_and(|it| it.is_starting));
            let Some(first) = starting.filter(|_| self.has_majority()) else { return Ok(()) };

            match timeout(START_TIMEOUT, self.next_event()).await {
                Ok((_, Event::Serves)) => {}
                Ok((_, Event::Fails(reason))) => return Err(io::Error::other(reason)),
                Ok((index, Event::Ended(status))) => return Err(self.failure(index, &format!("has exited ({status})"))),
                Err(_) => return Err(self.failure(first, &format!("did not start in {} s", START_TIMEOUT.as_secs()))),
            }
        }
    }

    /// Quotes the end of the node's log, because a temporary one is about to be removed.
    fn failure(&self, index: usize, what: &str) -> io::Error {
        let node @ Node { id, log, .. } = &self.nodes[index];
        let last = node.end_of_log(1).pop().unwrap_or_else(|| "its log is empty".to_owned());
        let log_hint = if self.directory.is_temporary() { String::new() } else { format!(" (see {})", log.display()) };
        io::Error::other(format!("node {id} {what}: {last}{log_hint}"))
    }

    /// Waits for the next event of any node, and returns it with the node's index. Cancel-safe.
    async fn next_event(&mut self) -> (usize, Event) {
        let (event, index, _) = select_all(self.nodes.iter_mut().map(|node| Box::pin(node.next_event()))).await;
        (index, event)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Temporary data needs no sync.
        let signal = if self.directory.is_temporary() { Signal::KILL } else { Signal::TERM };
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            process.signal(signal);
            process.signal(Signal::CONT);
        }
        for node in &mut self.nodes {
            node.reap();
        }
    }
}

impl Node {
    pub(super) fn port(&self, port: Port) -> u16 {
        self.ports[port as usize].port()
    }

    /// `None` while it is not running.
    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.child.id())
    }

    /// The process, unless it is paused.
    fn awake(&self) -> Option<&Process> {
        self.process.as_ref().filter(|process| !process.is_paused)
    }

    /// The last lines of the log that are not empty.
    fn end_of_log(&self, lines: usize) -> Vec<String> {
        let mut end = Vec::new();
        _ = File::open(&self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(QUOTED_BYTES_MAX)))?;
            file.take(QUOTED_BYTES_MAX).read_to_end(&mut end)
        });
        let end = String::from_utf8_lossy(&end);
        let all: Vec<_> = end.lines().filter(|line| !line.trim().is_empty()).collect();
        all[all.len().saturating_sub(lines)..].iter().map(|line| (*line).to_owned()).collect()
    }

    fn spawn(
        &mut self,
        setup: &Setup,
        rules: &Arc<Mutex<Rules>>,
        variables: &[(OsString, OsString)],
    ) -> io::Result<()> {
        let (ours, its) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let link = Link::new(UnixStream::from_std(ours)?, setup, Arc::clone(rules));
        let log = File::options().append(true).create(true).open(&self.log)?;
        self.ports.iter_mut().for_each(Reservation::admit_listener);

        let child = Command::new(std::env::current_exe()?)
            .arg("--launched")
            .arg(std::path::absolute(&self.file)?)
            .env_clear()
            .envs(variables.iter().cloned())
            .stdin(OwnedFd::from(its))
            .stderr(log.try_clone()?)
            .stdout(log)
            // Ctrl-C does not reach the nodes, so that the launcher decides when they stop.
            .process_group(0)
            .spawn()?;
        self.process = Some(Process { child, link, is_starting: true, is_paused: false });
        Ok(())
    }

    /// Cancel-safe.
    async fn next_event(&mut self) -> Event {
        let Some(process) = &mut self.process else { return pending().await };
        match process.link.reports.recv().await {
            Some(Ok(())) => {
                process.is_starting = false;
                Event::Serves
            }
            Some(Err(reason)) => Event::Fails(reason),
            None => Event::Ended(self.reap()),
        }
    }

    /// Waits for the end of the process.
    fn reap(&mut self) -> ExitStatus {
        self.process.take().and_then(|mut process| process.child.wait().ok()).unwrap_or_default()
    }
}

impl Process {
    fn signal(&self, signal: Signal) {
        // The id is still this child's, because it has not been waited for.
        _ = kill_process(Pid::from_child(&self.child), signal);
    }

    /// Returns when all its threads have stopped.
    fn pause(&mut self) -> io::Result<()> {
        self.signal(Signal::STOP);
        let stopped_or_ended = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(Pid::from_child(&self.child)), stopped_or_ended)?;
        self.is_paused = true;
        Ok(())
    }
}

/// Runs a launcher on the calling thread, whose end also ends the nodes.
pub(super) fn block_on<T>(launcher: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(launcher)
}
