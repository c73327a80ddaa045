//! A node with the listeners BROKER and CONTROLLER, and the tools as its clients.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use milena_controller::METADATA_DIRECTORY;
use tempfile::{NamedTempFile, TempDir};

/// The working directory of nodes and tools.
pub(crate) const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tls/testdata");
pub(crate) const PATIENCE: Duration = Duration::from_mins(2);

const TRUST: &str = "ssl.truststore.location=ca.jks | ssl.keystore.type=PEM";
pub(crate) const MUTUAL: &str = "listener.security.protocol.map=BROKER:SSL,CONTROLLER:SSL | ssl.client.auth=required";
pub(crate) const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer | \
                                     ssl.principal.mapping.rules=RULE:^CN=(.*),O=shop$/$1/ | super.users=User:broker";
/// The properties of a client with the certificate of the nodes.
pub(crate) const ADMIN: &str = "ssl.keystore.location=broker.pem";

pub(crate) struct Node {
    pub(crate) broker: String,
    pub(crate) controller: String,
    pub(crate) settings: String,
    /// The environment of the next start.
    pub(crate) variables: Vec<(&'static str, String)>,
    dir: TempDir,
    process: Option<Child>,
}

/// The voters of one cluster, not started yet.
pub(crate) fn nodes<const COUNT: usize>() -> [Node; COUNT] {
    // All are bound before one is let go, so that they differ.
    let sockets: Vec<_> = (0..2 * COUNT).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let address = |index: usize| sockets[index].local_addr().unwrap().to_string();
    let voters = (0..COUNT).map(|id| format!("{id}@{}", address(id))).collect::<Vec<_>>().join(",");
    std::array::from_fn(|id| {
        let (controller, broker, dir) = (address(id), address(COUNT + id), tempfile::tempdir().unwrap());
        let settings = format!(
            "process.roles=broker,controller | node.id={id} | controller.quorum.voters={voters} | log.dirs={}/data | \
             listeners=BROKER://{broker},CONTROLLER://{controller} | controller.listener.names=CONTROLLER | \
             inter.broker.listener.name=BROKER | {TRUST} | {ADMIN}",
            dir.path().display()
        );
        Node { broker, controller, settings, variables: Vec::new(), dir, process: None }
    })
}

impl Node {
    /// Later settings replace earlier ones. A `|` separates two of them.
    pub(crate) fn start(&mut self, settings: &[&str]) -> &Self {
        self.kill();
        let file = self.file(settings);
        let log = File::create(self.dir.path().join("log")).unwrap();
        let variables = self.variables.clone();
        self.process =
            Some(milena().arg(file).envs(variables).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        self
    }

    /// Runs `milena check`.
    pub(crate) fn check(&self, settings: &[&str]) -> Result<String, String> {
        printed(milena().arg("check").arg(self.file(settings)))
    }

    /// Runs `milena storage format` with one more option.
    pub(crate) fn format(&self, settings: &[&str], option: &str) {
        let words = ["storage", "format", "-t", "5L6g3nShT-eMCtK--X86sw", option, "-c"];
        printed(milena().args(words).arg(self.file(settings))).unwrap();
    }

    fn file(&self, settings: &[&str]) -> PathBuf {
        let file = self.dir.path().join("server.properties");
        fs::write(&file, format!("{} | {}", self.settings, settings.join(" | ")).replace(" | ", "\n")).unwrap();
        file
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    /// The node's copy of its dynamic configs.
    pub(crate) fn kept_configs(&self) -> PathBuf {
        self.dir.path().join("data").join(METADATA_DIRECTORY).join("security.properties")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn logs(&self, text: &str) {
        until(text, || self.log().contains(text));
    }

    pub(crate) fn serves(&self) {
        self.logs("Kafka Server started");
    }

    /// The start fails for this reason.
    pub(crate) fn refuses(&mut self, settings: &[&str], reason: &str) {
        self.start(settings).logs(reason);
        until("the end", || self.process.as_mut().unwrap().try_wait().unwrap().is_some_and(|end| !end.success()));
    }

    /// Runs a tool against the broker's listener.
    pub(crate) fn tool(&self, client: &str, line: &str) -> Result<String, String> {
        tool(&format!("--bootstrap-server={}", self.broker), client, line, "")
    }

    /// Asks on the controller's listener who leads the quorum.
    pub(crate) fn leader(&self, client: &str) -> Result<usize, String> {
        let at = format!("--bootstrap-controller={}", self.controller);
        let status = tool(&at, client, "metadata-quorum describe --status", "")?;
        Ok(status.split_whitespace().skip_while(|word| *word != "LeaderId:").nth(1).unwrap().parse().unwrap())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        #[expect(clippy::print_stderr, reason = "the log tells why the test failed")]
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.broker, self.log());
        }
    }
}

/// The standard output of a tool with these client properties, or everything that it printed if it failed.
pub(crate) fn tool(at: &str, client: &str, line: &str, input: &str) -> Result<String, String> {
    let (properties, stdin) = (NamedTempFile::new().unwrap(), NamedTempFile::new().unwrap());
    fs::write(&properties, format!("security.protocol=SSL | {TRUST} | {client}").replace(" | ", "\n")).unwrap();
    fs::write(&stdin, input).unwrap();
    let (name, rest) = line.split_once(' ').unwrap();
    let mut command = milena();
    command.args([name, at, "--command-config"]).arg(properties.path()).args(rest.split(' '));
    printed(command.stdin(stdin.reopen().unwrap()))
}

/// The standard output of a command, or everything that it printed if it failed.
pub(crate) fn printed(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    if output.status.success() { Ok(stdout) } else { Err(stdout + &String::from_utf8_lossy(&output.stderr)) }
}

#[track_caller]
pub(crate) fn fails<T: std::fmt::Debug>(outcome: Result<T, String>, reason: &str) {
    let printed = outcome.unwrap_err();
    assert!(printed.contains(reason), "{printed}");
}

pub(crate) fn until(what: &str, mut has_happened: impl FnMut() -> bool) {
    let give_up = Instant::now() + PATIENCE;
    while !has_happened() {
        assert!(Instant::now() < give_up, "waited in vain for: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

pub(crate) fn milena() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_milena"));
    command.current_dir(STORES).env_clear();
    command
}
