//! Runs real nodes for tests. Each is a process on free ports of 127.0.0.1.
//!
//! [`Nodes::started`] is enough for most tests. Others call [`Nodes::new`], change single nodes, and call
//! [`Nodes::start_all`]. Node ids begin at 1. Properties are `key=value` lines; a later value replaces an earlier one.
//!
//! Every function blocks, and panics if it fails, unless its name begins with `try`. Dropping [`Nodes`] kills the processes, and prints the ends of their
//! logs if the test has failed.
//!
//! [`Process`] also runs the nodes and other programs of the compatibility tests and the benchmark.
//!
//! The binary is the one in `MILENA_BIN`, or else the one that Cargo has built for the tests of the package `milena`. A test that needs
//! more names the tools of `cargo xtask tools`, as in `#[ignore = "needs kcat and root"]`. The gate or a part then runs it.

pub mod phrases;
mod ports;
mod process;

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

pub use ports::{free_port, try_free_port};
pub use process::{Process, last_lines, shell_code, signal, tied_command};

/// How long a test waits for an event before it fails.
pub const PATIENCE: Duration = Duration::from_mins(2);

/// The longest pause between two checks for an event.
const PAUSE_MAX: Duration = Duration::from_millis(25);

const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const STARTED: &str = "Kafka Server started";

/// How the controllers find each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voters {
    /// `controller.quorum.voters`
    Fixed,
    /// `controller.quorum.bootstrap.servers`, with `kraft.version` 1.
    Changeable,
}

/// The nodes of one cluster.
#[derive(Debug)]
pub struct Nodes {
    binary: Option<PathBuf>,
    voters: Voters,
    /// The ports of the controllers, by node id.
    controllers: BTreeMap<i32, u16>,
    /// The properties that a new node gets.
    shared: BTreeMap<String, String>,
    by_id: BTreeMap<i32, Node>,
    /// It comes last, so that it is removed after the processes have ended.
    dir: TempDir,
}

#[derive(Debug)]
struct Node {
    port: u16,
    properties: BTreeMap<String, String>,
    ended: Vec<Process>,
    process: Option<Process>,
}

/// The exit code and the output of a command.
#[derive(Debug)]
pub struct Ran {
    /// The exit code; `None` after a signal.
    pub code: Option<i32>,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Nodes {
    /// Starts `count` combined nodes with fixed voters, and waits until they serve.
    pub fn started(count: i32, properties: &str) -> Self {
        let mut nodes = Self::new(count, Voters::Fixed);
        nodes.set_all(properties);
        nodes.start_all();
        nodes
    }

    /// Configures `count` combined nodes with a PLAINTEXT listener, without starting them. Internal topics get three
    /// partitions, and all topics get up to three replicas.
    pub fn new(count: i32, voters: Voters) -> Self {
        let (replicas, in_sync) = (count.min(3), if count < 3 { 1 } else { 2 });
        let mut nodes = Self::with_kafka_defaults(count, voters);
        nodes.set_all(&format!(
            "group.initial.rebalance.delay.ms=0
             default.replication.factor={replicas}
             min.insync.replicas={in_sync}
             offsets.topic.num.partitions=3
             offsets.topic.replication.factor={replicas}
             transaction.state.log.num.partitions=3
             transaction.state.log.replication.factor={replicas}
             transaction.state.log.min.isr={in_sync}"
        ));
        nodes
    }

    /// As [`new`](Self::new), but sets only roles, ids, addresses and directories.
    pub fn with_kafka_defaults(count: i32, voters: Voters) -> Self {
        let mut nodes = Self::none(voters);
        nodes.controllers = (1..=count).map(|id| (id, free_port())).collect();
        let quorum = match voters {
            Voters::Fixed => format!("voters={}", nodes.voters()),
            Voters::Changeable => {
                format!("bootstrap.servers={}", list(&nodes.controllers, |_, port| format!("127.0.0.1:{port}")))
            }
        };
        nodes.set_all(&format!(
            "controller.quorum.{quorum}
             controller.listener.names=CONTROLLER
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
        ));

        for _ in 0..count {
            nodes.add_broker();
        }
        nodes
    }

    /// Configures one node whose properties name neither roles nor a quorum, without starting it.
    pub fn lone() -> Self {
        let mut nodes = Self::none(Voters::Fixed);
        let id = nodes.add_broker();
        nodes.node(id).properties.remove("process.roles");
        nodes
    }

    /// Runs this binary instead of the one under test.
    #[must_use]
    pub fn with_binary(mut self, binary: impl Into<PathBuf>) -> Self {
        self.binary = Some(binary.into());
        self
    }

    /// Configures one more node, without the controller role, and returns its id. It does not run yet.
    pub fn add_broker(&mut self) -> i32 {
        let (id, port) = (self.by_id.len() as i32 + 1, free_port());
        self.by_id.insert(id, Node { port, properties: self.shared.clone(), ended: Vec::new(), process: None });

        let (roles, controller) = match self.controllers.get(&id) {
            Some(port) => ("broker,controller", format!(",CONTROLLER://127.0.0.1:{port}")),
            None => ("broker", String::new()),
        };
        let properties = format!(
            "node.id={id}\nprocess.roles={roles}\nlisteners=PLAINTEXT://127.0.0.1:{port}{controller}\nlog.dirs={}",
            self.log_dir(id).display()
        );
        self.set(id, &properties);
        id
    }

    /// Sets properties of one node, such as `broker.rack`, for its next start.
    pub fn set(&mut self, id: i32, properties: &str) {
        self.node(id).properties.extend(parsed(properties));
    }

    /// Sets properties of all nodes, including those that are added later.
    pub fn set_all(&mut self, properties: &str) {
        self.shared.extend(parsed(properties));
        for node in self.by_id.values_mut() {
            node.properties.extend(parsed(properties));
        }
    }

    /// Gives a node another listener for its next start, and returns the address.
    pub fn add_listener(&mut self, id: i32, name: &str, security_protocol: &str) -> String {
        let address = format!("127.0.0.1:{}", free_port());
        let node = self.node(id);
        let mut append = |key: &str, entry: String| {
            let list = node.properties.get_mut(key).expect("every node has this key");
            *list = format!("{list},{entry}");
        };
        append("listeners", format!("{name}://{address}"));
        append("listener.security.protocol.map", format!("{name}:{security_protocol}"));
        address
    }

    /// Starts all stopped nodes, and waits until they serve.
    pub fn start_all(&mut self) {
        let stopped: Vec<i32> = self.ids().into_iter().filter(|id| self.by_id[id].process.is_none()).collect();
        for id in &stopped {
            self.launch(*id);
        }
        for id in stopped {
            self.until_started(id);
        }
    }

    /// Starts one node, for the first time or again, and waits until it serves.
    pub fn start(&mut self, id: i32) {
        self.launch(id);
        self.until_started(id);
    }

    /// Starts one node without waiting.
    pub fn launch(&mut self, id: i32) {
        assert!(self.node(id).process.is_none(), "node {id} runs already");
        if self.voters == Voters::Changeable && self.controllers.contains_key(&id) && !self.log_dir(id).exists() {
            // A directory id is 16 bytes in base64.
            let initial = list(&self.controllers, |id, port| format!("{id}@127.0.0.1:{port}:directory{id:012}A"));
            self.format(id, CLUSTER_ID, &["--initial-controllers", &initial]);
        }
        let process = Process::spawn(&format!("node {id}"), self.milena().arg(self.properties_file(id)));
        self.node(id).process = Some(process);
    }

    /// Runs `milena storage format` for a node. [`launch`](Self::launch) does so for a new changeable voter.
    pub fn format(&self, id: i32, cluster_id: &str, options: &[&str]) {
        let mut command = self.milena();
        command.args(["storage", "format", "-t", cluster_id, "-c"]).arg(self.properties_file(id));
        let ran = run(command.args(options));
        assert_eq!(ran.code, Some(0), "{ran:?}");
    }

    /// Waits until a launched node serves.
    pub fn until_started(&mut self, id: i32) {
        self.until_printed(id, STARTED);
    }

    /// Waits until a node's current process prints `text`, and returns the rest of that line.
    pub fn until_printed(&mut self, id: i32, text: &str) -> String {
        self.process(id).until_printed(text)
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: i32) {
        self.process(id).end("KILL");
        self.until_ended(id);
    }

    /// Stops a node with SIGTERM, waits until it exits, and returns its exit code.
    pub fn stop(&mut self, id: i32) -> Option<i32> {
        self.signal(id, "TERM");
        self.until_ended(id)
    }

    /// Stops a node and starts it again.
    pub fn restart(&mut self, id: i32) {
        self.stop(id);
        self.start(id);
    }

    /// Sends a signal such as `STOP` or `CONT` to a node.
    pub fn signal(&self, id: i32, name: &str) {
        self.by_id[&id].process.as_ref().expect("the node runs").signal(name);
    }

    /// Waits until a node's process ends, and returns its exit code.
    pub fn until_ended(&mut self, id: i32) -> Option<i32> {
        let code = self.process(id).until_ended();
        let node = self.node(id);
        node.ended.extend(node.process.take());
        code
    }

    /// Returns the process id of a running node.
    pub fn pid(&self, id: i32) -> u32 {
        self.by_id[&id].process.as_ref().expect("the node runs").pid()
    }

    /// Returns the ids of the nodes that were launched and not stopped.
    pub fn running(&self) -> Vec<i32> {
        self.ids().into_iter().filter(|id| self.by_id[id].process.is_some()).collect()
    }

    /// Returns the ids of all nodes, including stopped ones.
    pub fn ids(&self) -> Vec<i32> {
        self.by_id.keys().copied().collect()
    }

    /// Returns the port of a node's PLAINTEXT listener.
    pub fn port(&self, id: i32) -> u16 {
        self.by_id[&id].port
    }

    /// Returns the port of a node's CONTROLLER listener.
    pub fn controller_port(&self, id: i32) -> u16 {
        self.controllers[&id]
    }

    /// Returns all controllers in the form of `controller.quorum.voters`.
    pub fn voters(&self) -> String {
        list(&self.controllers, |id, port| format!("{id}@127.0.0.1:{port}"))
    }

    /// Returns the `host:port` of a node's PLAINTEXT listener.
    pub fn address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.port(id))
    }

    /// Returns the `host:port` of a node's CONTROLLER listener.
    pub fn controller_address(&self, id: i32) -> String {
        format!("127.0.0.1:{}", self.controller_port(id))
    }

    /// Returns the addresses of all nodes, for `--bootstrap-server`.
    pub fn bootstrap(&self) -> String {
        self.ids().into_iter().map(|id| self.address(id)).collect::<Vec<_>>().join(",")
    }

    /// Returns a directory for the test's own files. It is removed with the nodes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns a node's default `log.dirs`.
    pub fn log_dir(&self, id: i32) -> PathBuf {
        self.dir().join(format!("node-{id}"))
    }

    /// Returns everything that a node has printed, across restarts.
    pub fn log(&self, id: i32) -> String {
        let node = &self.by_id[&id];
        node.ended.iter().chain(&node.process).map(Process::log).collect()
    }

    /// Writes a node's properties to its file, and returns the path.
    pub fn properties_file(&self, id: i32) -> PathBuf {
        let file = self.log_dir(id).with_extension("properties");
        let lines: Vec<_> = self.by_id[&id].properties.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
        fs::write(&file, lines.concat()).expect("the properties are written");
        file
    }

    /// Builds the command `milena SUBCOMMAND --bootstrap-server … OPTIONS`. `words` is split at whitespace.
    pub fn command(&self, words: &str) -> Command {
        let mut command = self.milena();
        let mut words = words.split_whitespace();
        // Some tools accept `--bootstrap-server` only before their action.
        command.args(words.next()).arg("--bootstrap-server").arg(self.bootstrap()).args(words);
        command
    }

    /// Runs [`command`](Self::command), and waits until it exits.
    pub fn try_run(&self, words: &str) -> Ran {
        run(&mut self.command(words))
    }

    /// Runs [`command`](Self::command), which must succeed, and returns its standard output.
    #[track_caller]
    pub fn run(&self, words: &str) -> String {
        let ran = self.try_run(words);
        assert_eq!(ran.code, Some(0), "milena {words}:\n{}{}", ran.stdout, ran.stderr);
        ran.stdout
    }

    fn none(voters: Voters) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self {
            binary: None,
            voters,
            controllers: BTreeMap::new(),
            shared: BTreeMap::new(),
            by_id: BTreeMap::new(),
            dir,
        }
    }

    fn milena(&self) -> Command {
        self.binary.as_ref().map_or_else(milena, command_of)
    }

    fn node(&mut self, id: i32) -> &mut Node {
        self.by_id.get_mut(&id).expect("the node is configured")
    }

    fn process(&mut self, id: i32) -> &mut Process {
        self.node(id).process.as_mut().expect("the node runs")
    }
}

impl Drop for Nodes {
    /// Shows all logs before any node is killed. Otherwise they would tell of that death.
    fn drop(&mut self) {
        for node in self.by_id.values_mut() {
            node.ended.iter_mut().chain(&mut node.process).for_each(Process::show_after_failure);
        }
    }
}

/// Returns [`command_of`] the binary under test.
pub fn milena() -> Command {
    command_of(binary())
}

/// Runs a line in a shell, as a user does. Its first `milena` is the binary under test.
pub fn run_line(line: &str) -> Ran {
    run(Command::new("sh").arg("-c").arg(line.replacen("milena ", "\"$0\" ", 1)).arg(binary()))
}

fn binary() -> OsString {
    let named = ["MILENA_BIN", "CARGO_BIN_EXE_milena"].into_iter().find_map(env::var_os);
    named.expect("MILENA_BIN names the binary")
}

/// Returns the directory that `cargo xtask tools` fills.
pub fn tools() -> PathBuf {
    let usual = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/tools");
    env::var_os("MILENA_TOOLS").map_or_else(usual, PathBuf::from)
}

/// Returns a command with empty input and an empty environment, apart from the choice of a planted bug.
pub fn command_of(binary: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(binary);
    command.env_clear().stdin(Stdio::null());
    command.envs(env::vars_os().filter(|(name, _)| name == "MILENA_PLANTED_BUG"));
    command
}

/// Runs a command, and waits until it exits.
pub fn run(command: &mut Command) -> Ran {
    let output = command.output().expect("the command starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ran { code: output.status.code(), stdout: text(&output.stdout), stderr: text(&output.stderr) }
}

/// Calls `look` until it returns a value. Panics with `event` after [`PATIENCE`].
#[track_caller]
pub fn until<T>(event: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let Ok(value) = try_until(PATIENCE, PAUSE_MAX, || look().ok_or(())) else {
        panic!("waited in vain until {event}");
    };
    value
}

/// Repeats `attempt` until it succeeds, with pauses that grow to `pause_max`. Returns its last error after `patience`.
pub fn try_until<T, E>(
    patience: Duration,
    pause_max: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let (give_up, mut pause) = (Instant::now() + patience, Duration::from_millis(1).min(pause_max));
    loop {
        match attempt() {
            Err(_) if Instant::now() < give_up => thread::sleep(pause),
            outcome => return outcome,
        }
        pause = (2 * pause).min(pause_max);
    }
}

fn parsed(properties: &str) -> impl Iterator<Item = (String, String)> {
    properties.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let (key, value) = line.split_once('=').expect("a property is key=value");
        (key.to_owned(), value.to_owned())
    })
}

fn list(controllers: &BTreeMap<i32, u16>, entry: impl Fn(i32, u16) -> String) -> String {
    controllers.iter().map(|(id, port)| entry(*id, *port)).collect::<Vec<_>>().join(",")
}
