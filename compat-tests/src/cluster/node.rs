//! One node of Milena or Kafka: its directory, ports, configuration file and process.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{self, File},
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use kafka_protocol::messages::MetadataRequest;
use milena_test_nodes::{Process, shell_code, tied_command};
use tempfile::TempDir;

use super::{SOURCES, free_port};
use crate::{Outcome, raw::Connection};

/// Before this, a broker that does not answer is still starting: on a busy machine a JVM needs a minute.
const START_TIMEOUT: Duration = Duration::from_mins(5);
/// Before this, a broker that was asked to stop is still stopping.
const STOP_TIMEOUT: Duration = Duration::from_mins(5);

const NOT_RUNNING: &str = "not running";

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
    /// It comes first, so that it is killed before its directory is removed.
    process: Option<Process>,
    dir: TempDir,
    scratch: PathBuf,
    /// `host:port` for clients.
    address: String,
    /// `host:port` for controllers.
    controller: String,
    /// `host:port` of further listeners, by name.
    listeners: BTreeMap<String, String>,
}

impl Node {
    /// A directory with a `server.properties` on free ports. In values `(dir)` stands for the directory, and
    /// `(sources)` for the workspace. The key `(listeners)` adds listeners: `NAME:PROTOCOL,NAME:PROTOCOL`.
    pub(crate) fn create(config: &[(&str, &str)]) -> Outcome<Self> {
        let (address, controller) = (format!("127.0.0.1:{}", free_port()?), format!("127.0.0.1:{}", free_port()?));
        let mut settings = format!("controller.quorum.bootstrap.servers={controller}\n{USUAL_SETTINGS}");
        let mut listeners = BTreeMap::new();
        for (key, value) in config {
            if *key == "(listeners)" {
                let mut all = format!("PLAINTEXT://{address},CONTROLLER://{controller}");
                for (name, _) in value.split(',').filter_map(|listener| listener.split_once(':')) {
                    listeners.insert(name.to_owned(), format!("127.0.0.1:{}", free_port()?));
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
        Ok(Self { process: None, dir, scratch, address, controller, listeners: BTreeMap::new() })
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

    /// The command of these words, followed by the node's file. It runs in the node's directory, and ends with this program.
    pub(crate) fn command(&self, words: &[String]) -> Command {
        let mut command = tied_command(words);
        command.arg(self.properties()).current_dir(self.path());
        command
    }

    /// Runs the broker with its output appended to the log, and waits until it answers.
    pub(crate) fn start(&mut self, command: &mut Command) -> Outcome {
        self.launch(command)?;
        self.until_it_answers()
    }

    /// Runs the broker with its output appended to the log.
    pub(crate) fn launch(&mut self, command: &mut Command) -> Outcome {
        let name = format!("the node at {}", self.address);
        self.process = Some(Process::try_spawn_with_log(&name, command, &self.log_path())?);
        Ok(())
    }

    /// Waits until the running broker answers with itself as an alive broker.
    pub(crate) fn until_it_answers(&mut self) -> Outcome {
        let process = self.process.as_mut().ok_or(NOT_RUNNING)?;
        let answer = |_: &Process| answers(&self.address).then_some(());
        let outcome = process.try_until("it answers", START_TIMEOUT, Duration::from_millis(20), answer);
        if outcome.is_err() && !process.is_running() {
            self.process = None;
        }
        Ok(outcome?)
    }

    /// Stops it with SIGTERM, and returns its exit code as a shell shows it. It is killed if it does not stop.
    pub(crate) fn stop(&mut self) -> Outcome<i32> {
        Ok(shell_code(self.process.take().ok_or(NOT_RUNNING)?.try_stop(STOP_TIMEOUT)?))
    }

    pub(crate) fn kill(&mut self) -> Outcome {
        Ok(self.process.take().ok_or(NOT_RUNNING)?.try_kill()?)
    }

    /// Asks it to stop, and does not wait.
    pub(crate) fn terminate(&self) -> Outcome {
        Ok(self.process()?.try_signal("TERM")?)
    }

    /// Whether its process is gone. [`wait`](Self::wait) still gives the exit code.
    pub(crate) fn has_ended(&mut self) -> bool {
        !self.process.as_mut().is_some_and(Process::is_running)
    }

    /// Stops it where it stands; only a kill or [`thaw`](Self::thaw) ends that.
    pub(crate) fn freeze(&self) -> Outcome {
        Ok(self.process()?.try_signal("STOP")?)
    }

    /// Waits until a frozen broker is in no system call any more.
    pub(crate) fn until_still(&self) -> Outcome {
        Ok(self.process()?.try_until_still(STOP_TIMEOUT)?)
    }

    /// Lets a frozen broker go on.
    pub(crate) fn thaw(&self) -> Outcome {
        Ok(self.process()?.try_signal("CONT")?)
    }

    /// The process id of the running broker.
    pub(crate) fn pid(&self) -> Outcome<u32> {
        Ok(self.process()?.pid())
    }

    /// Waits until the broker ends by itself, and returns its exit code as a shell shows it.
    pub(crate) fn wait(&mut self) -> Outcome<i32> {
        let status = self.process.as_mut().ok_or(NOT_RUNNING)?.try_until_ended(STOP_TIMEOUT)?;
        self.process = None;
        Ok(shell_code(status))
    }

    fn process(&self) -> Outcome<&Process> {
        Ok(self.process.as_ref().ok_or(NOT_RUNNING)?)
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.dir.path().join("broker.log")
    }
}

fn answers(address: &str) -> bool {
    let ask = || -> Outcome<usize> {
        let mut connection = Connection::open(address)?;
        connection.set_answer_timeout(Duration::from_secs(5))?;
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let answer = connection.call(1, &request)?.response().ok_or("no answer")?;
        Ok(answer.brokers.len())
    };
    ask().is_ok_and(|brokers| brokers > 0)
}
