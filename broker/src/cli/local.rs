//! Nodes on this machine, for `milena cluster` and `milena dev`.
//!
//! Each node is a process with its own properties file, so that it can be killed and started again. Its standard input is a socket to
//! this launcher: see `launched`. The launcher reserves the ports of its nodes for as long as it runs.

mod directory;
pub(super) mod launched;
mod layout;

use std::{
    ffi::OsString,
    fs::{self, File},
    future::pending,
    io,
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    time::Duration,
};

pub(super) use directory::Directory;
use futures_util::future::select_all;
pub(super) use layout::{Layout, Port, is_chosen_by_launcher};
use milena_net::Reservation;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    net::UnixStream,
    time::timeout,
};

/// Maximum time for nodes to start. It allows for the recovery of large logs on a busy machine.
const START_TIMEOUT: Duration = Duration::from_mins(2);

/// The nodes. Dropping this stops them, and then releases their directory.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    /// The whole environment of each node.
    variables: Vec<(OsString, OsString)>,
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
    reports: Lines<BufReader<UnixStream>>,
    is_starting: bool,
    is_paused: bool,
}

/// What a test can do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Kill,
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
    /// Returns when each node knows all others, and a leader for each partition of `topics`. Cancel-safe.
    pub(super) async fn start(
        layout: &Layout,
        directory: Directory,
        variables: Vec<(OsString, OsString)>,
        topics: &[String],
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

        let mut cluster = Self { nodes, variables, directory };
        for node in &mut cluster.nodes {
            File::create(&node.log)?;
            node.spawn(layout.nodes, topics, &cluster.variables)?;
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
        let index = self.nodes.iter().position(|node| node.id == id).ok_or_else(|| refusal("does not exist"))?;
        let node = &mut self.nodes[index];
        node.process.take_if(|process| !matches!(process.child.try_wait(), Ok(None)));
        match (action, &mut node.process) {
            (Action::Start, None) => node.spawn(1, &[], &self.variables)?,
            (Action::Start, Some(_)) => return Err(refusal("is already running")),
            (_, None) => return Err(refusal("is not running")),
            (Action::Kill, Some(process)) => {
                process.signal(Signal::KILL);
                node.reap();
            }
            (Action::Pause, Some(process)) => process.pause()?,
            (Action::Resume, Some(process)) => {
                process.signal(Signal::CONT);
                process.is_paused = false;
            }
        }
        if matches!(action, Action::Start | Action::Resume) {
            self.until_serving().await?;
        }
        Ok(&self.nodes[index])
    }

    /// Waits until a node exits by itself, or is killed by another process. Cancel-safe.
    pub(super) async fn next_end(&mut self) -> (&Node, ExitStatus) {
        loop {
            if let (index, Event::Ended(status)) = self.next_event().await {
                return (&self.nodes[index], status);
            }
        }
    }

    async fn until_serving(&mut self) -> io::Result<()> {
        loop {
            let awake = || self.nodes.iter().filter(|node| node.process.as_ref().is_some_and(|it| !it.is_paused));
            let has_majority = awake().count() > self.nodes.len() / 2;
            let starting = awake().filter(|node| node.process.as_ref().is_some_and(|it| it.is_starting));
            let starting: Vec<usize> = starting.map(|node| usize::from(node.id) - 1).collect();
            let Some(&first) = starting.first().filter(|_| has_majority) else { return Ok(()) };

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
        let Node { id, log, .. } = &self.nodes[index];
        let printed = fs::read(log).unwrap_or_default();
        let printed = String::from_utf8_lossy(&printed);
        let last = printed.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("its log is empty");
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

    /// Starts the process. It reports readiness when it sees this number of `brokers`, and the topics exist.
    fn spawn(&mut self, brokers: u16, topics: &[String], variables: &[(OsString, OsString)]) -> io::Result<()> {
        let (ours, its) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let reports = BufReader::new(UnixStream::from_std(ours)?).lines();
        let log = File::options().append(true).create(true).open(&self.log)?;
        self.ports.iter_mut().for_each(Reservation::admit_listener);

        let child = Command::new(std::env::current_exe()?)
            .arg(format!("--launched={brokers}"))
            .args(topics.iter().map(|topic| format!("--launched-topic={topic}")))
            .arg(std::path::absolute(&self.file)?)
            .env_clear()
            .envs(variables.iter().cloned())
            .stdin(OwnedFd::from(its))
            .stderr(log.try_clone()?)
            .stdout(log)
            // Ctrl-C does not reach the nodes, so that the launcher decides when they stop.
            .process_group(0)
            .spawn()?;
        self.process = Some(Process { child, reports, is_starting: true, is_paused: false });
        Ok(())
    }

    /// Cancel-safe.
    async fn next_event(&mut self) -> Event {
        let Some(process) = &mut self.process else { return pending().await };
        match process.reports.next_line().await {
            Ok(Some(report)) if report.is_empty() => {
                process.is_starting = false;
                Event::Serves
            }
            Ok(Some(reason)) => Event::Fails(reason),
            Ok(None) | Err(_) => Event::Ended(self.reap()),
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
