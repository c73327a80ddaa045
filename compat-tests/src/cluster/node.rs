//! What both clusters share: a directory, ports, a configuration file and a child process.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{self, File},
    io::Write as _,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use kafka_protocol::messages::MetadataRequest;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{Config, SOURCES, free_port};
use crate::{Outcome, raw::Connection};

/// Before this, a broker that does not answer is still starting: on a busy machine a JVM needs a minute.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// Before this, a broker that was asked to stop is still stopping.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);

/// What stands in every `server.properties` here, beside ports and directories.
///
/// A Kafka that hears its own heartbeat too late fences itself, and all its leader epochs rise. Scenarios write records of
/// long ago: retention comes when one asks for it, not at some moment of a long run.
pub(crate) const USUAL_SETTINGS: &str = "process.roles=broker,controller\n\
    node.id=1\n\
    controller.listener.names=CONTROLLER\n\
    offsets.topic.replication.factor=1\n\
    offsets.topic.num.partitions=5\n\
    transaction.state.log.replication.factor=1\n\
    transaction.state.log.min.isr=1\n\
    share.coordinator.state.topic.replication.factor=1\n\
    share.coordinator.state.topic.min.isr=1\n\
    group.initial.rebalance.delay.ms=0\n\
    group.consumer.assignment.interval.ms=0\n\
    group.consumer.min.heartbeat.interval.ms=100\n\
    group.consumer.heartbeat.interval.ms=200\n\
    log.initial.task.delay.ms=86400000\n\
    log.retention.check.interval.ms=86400000\n\
    broker.session.timeout.ms=600000\n";

/// One broker's directory, addresses and process.
pub(crate) struct Node {
    dir: TempDir,
    scratch: PathBuf,
    /// `host:port` for clients.
    address: String,
    /// `host:port` for controllers.
    controller: String,
    /// `host:port` of further listeners, by name.
    listeners: BTreeMap<&'static str, String>,
    child: Option<Child>,
}

impl Node {
    /// A directory with a `server.properties` on free ports. In values `(dir)` stands for the directory, and
    /// `(sources)` for the workspace. The key `(listeners)` adds listeners: `NAME:PROTOCOL,NAME:PROTOCOL`.
    pub(crate) fn create(config: Config) -> Outcome<Self> {
        let (address, controller) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
        let mut settings = format!("controller.quorum.bootstrap.servers={controller}\n{USUAL_SETTINGS}");
        let mut listeners = BTreeMap::new();
        for (key, value) in config {
            if *key == "(listeners)" {
                let mut all = format!("PLAINTEXT://{address},CONTROLLER://{controller}");
                for (name, _) in value.split(',').filter_map(|listener| listener.split_once(':')) {
                    listeners.insert(name, format!("127.0.0.1:{}", free_port()?));
                    write!(all, ",{name}://{}", listeners[name])?;
                }
                writeln!(settings, "listeners={all}\nadvertised.listeners={all}")?;
                writeln!(settings, "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{value}")?;
                continue;
            }
            writeln!(settings, "{key}={}", value.replace("(sources)", SOURCES))?;
        }
        let mut node = Self::create_at(address, controller, &settings)?;
        node.listeners = listeners;
        Ok(node)
    }

    /// As `create`, on these addresses and with nothing but these settings beside them.
    pub(crate) fn create_at(address: String, controller: String, settings: &str) -> Outcome<Self> {
        let dir = tempfile::Builder::new().prefix("milena-compat-").tempdir()?;
        let (data, scratch) = (dir.path().join("data"), dir.path().join("scratch"));
        fs::create_dir(&data)?;
        fs::create_dir(&scratch)?;
        let listeners = format!("PLAINTEXT://{address},CONTROLLER://{controller}");
        let text = format!(
            "listeners={listeners}\nadvertised.listeners={listeners}\nlog.dirs={}\n{}",
            data.display(),
            settings.replace("(dir)", &dir.path().to_string_lossy()).replace("(stores)", super::STORES)
        );
        fs::write(dir.path().join("server.properties"), text)?;
        Ok(Self { dir, scratch, address, controller, listeners: BTreeMap::new(), child: None })
    }

    /// Adds lines to `server.properties`; the last line about a key counts.
    pub(crate) fn add_settings(&self, lines: &str) -> Outcome {
        Ok(File::options().append(true).open(self.properties())?.write_all(lines.as_bytes())?)
    }

    pub(crate) fn properties(&self) -> PathBuf {
        self.dir.path().join("server.properties")
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.address.clone()
    }

    pub(crate) fn controller(&self) -> String {
        self.controller.clone()
    }

    /// `host:port` of a listener of `(listeners)`.
    pub(crate) fn listener(&self, name: &str) -> String {
        self.listeners[name].clone()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    pub(crate) fn scratch_dir(&self) -> &Path {
        &self.scratch
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Runs the broker with its output appended to the log, and waits until it answers.
    pub(crate) fn start(&mut self, command: &mut Command) -> Outcome {
        self.launch(command)?;
        self.until_it_answers()
    }

    /// Runs the broker with its output appended to the log.
    pub(crate) fn launch(&mut self, command: &mut Command) -> Outcome {
        let log = File::options().create(true).append(true).open(self.log_path())?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().map_err(|error| format!("{command:?}: {error}"))?);
        Ok(())
    }

    /// Waits until the running broker answers with itself as an alive broker.
    pub(crate) fn until_it_answers(&mut self) -> Outcome {
        let give_up = Instant::now() + START_TIMEOUT;
        while !self.answers() {
            if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().transpose()) {
                self.child = None;
                return Err(format!("ended at its start with {}: {}", status?, tail(&self.log())).into());
            }
            if Instant::now() > give_up {
                return Err(format!("does not answer: {}", tail(&self.log())).into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    pub(crate) fn stop(&mut self) -> Outcome<i32> {
        let mut child = self.child.take().ok_or("not running")?;
        kill_process(Pid::from_child(&child), Signal::TERM)?;
        let give_up = Instant::now() + STOP_TIMEOUT;
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1));
            }
            if Instant::now() > give_up {
                child.kill()?;
                child.wait()?;
                return Err(format!("did not stop: {}", tail(&self.log())).into());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub(crate) fn kill(&mut self) -> Outcome {
        let mut child = self.child.take().ok_or("not running")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Asks it to stop, and does not wait.
    pub(crate) fn terminate(&self) -> Outcome {
        self.signal(Signal::TERM)
    }

    /// Whether its process is gone. [`wait`](Self::wait) still gives the exit code.
    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// Stops it where it stands; only a kill or [`thaw`](Self::thaw) ends that.
    pub(crate) fn freeze(&self) -> Outcome {
        self.signal(Signal::STOP)
    }

    /// Waits until a frozen broker is in no system call any more.
    pub(crate) fn until_still(&self) -> Outcome {
        let threads = format!("/proc/{}/task", self.pid()?);
        let is_still = || -> Outcome<bool> {
            for thread in fs::read_dir(&threads)? {
                let stat = fs::read_to_string(thread?.path().join("stat"))?;
                // The state follows the name, which stands in brackets.
                if !stat.rsplit(") ").next().is_some_and(|rest| rest.starts_with('T')) {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        while !is_still()? {
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Lets a frozen broker go on.
    pub(crate) fn thaw(&self) -> Outcome {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Outcome {
        let child = self.child.as_ref().ok_or("not running")?;
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// The process id of the running broker.
    pub(crate) fn pid(&self) -> Outcome<u32> {
        Ok(self.child.as_ref().ok_or("not running")?.id())
    }

    /// Waits until the broker ends by itself: its exit code, as a shell sees it.
    pub(crate) fn wait(&mut self) -> Outcome<i32> {
        let child = self.child.as_mut().ok_or("not running")?;
        let give_up = Instant::now() + STOP_TIMEOUT;
        loop {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status.code().or_else(|| status.signal().map(|signal| 128 + signal)).unwrap_or(-1));
            }
            if Instant::now() > give_up {
                return Err(format!("does not end: {}", tail(&self.log())).into());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn answers(&self) -> bool {
        let ask = || -> Outcome<usize> {
            let mut connection = Connection::open(&self.bootstrap())?;
            connection.set_answer_timeout(Duration::from_secs(5))?;
            let request = MetadataRequest::default().with_topics(Some(Vec::new()));
            let answer = connection.call(1, &request)?.response().ok_or("no answer")?;
            Ok(answer.brokers.len())
        };
        ask().is_ok_and(|brokers| brokers > 0)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("broker.log")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if self.child.is_some() {
            // Nothing can be done about a process that cannot be killed.
            let _ = self.kill();
        }
    }
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}
