//! A node with the listeners BROKER and CONTROLLER, and the tools as its clients.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use milena_controller::METADATA_DIRECTORY;
pub(crate) use milena_test_nodes::PATIENCE;
use milena_test_nodes::{Process, free_port};
use tempfile::{NamedTempFile, TempDir};

/// The working directory of nodes and tools.
pub(crate) const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/base/tls/testdata");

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
    process: Option<Process>,
    dir: TempDir,
}

/// The voters of one cluster, not started yet.
pub(crate) fn nodes<const COUNT: usize>() -> [Node; COUNT] {
    let address = || format!("127.0.0.1:{}", free_port());
    let controllers = [(); COUNT].map(|()| address());
    let voters = (0..COUNT).map(|id| format!("{id}@{}", controllers[id])).collect::<Vec<_>>().join(",");
    std::array::from_fn(|id| {
        let (controller, broker, dir) = (controllers[id].clone(), address(), tempfile::tempdir().unwrap());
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
        let mut command = milena();
        command.arg(self.file(settings)).envs(self.variables.clone());
        self.process = Some(Process::spawn(&self.broker, &mut command));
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
        if let Some(process) = &mut self.process {
            process.end("KILL");
        }
    }

    /// The node's copy of its dynamic configs.
    pub(crate) fn kept_configs(&self) -> PathBuf {
        self.dir.path().join("data").join(METADATA_DIRECTORY).join("security.properties")
    }

    pub(crate) fn log(&self) -> String {
        self.process.as_ref().map(Process::log).unwrap_or_default()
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
        assert_ne!(self.process.as_mut().unwrap().until_ended(), Some(0));
    }

    /// Runs a tool against the broker's listener.
    pub(crate) fn tool(&self, client: &str, line: &str) -> Result<String, String> {
        tool(&format!("--bootstrap-server={}", self.broker), client, line, "")
    }

    /// Creates the mirror `old`, which logs in with these SASL keys.
    pub(crate) fn create_mirror(&self, source: &Self, login: &str) -> Result<String, String> {
        let file = self.dir.path().join("mirror.properties");
        let keys = format!("bootstrap.servers={} | security.protocol=SASL_PLAINTEXT | {login}", source.broker);
        fs::write(&file, keys.replace(" | ", "\n")).unwrap();
        self.tool(ADMIN, &format!("cluster-mirrors --mirror old --create --mirror-config {}", file.display()))
    }

    /// Asks on the controller's listener who leads the quorum.
    pub(crate) fn leader(&self, client: &str) -> Result<usize, String> {
        let at = format!("--bootstrap-controller={}", self.controller);
        let status = tool(&at, client, "metadata-quorum describe --status", "")?;
        Ok(status.split_whitespace().skip_while(|word| *word != "LeaderId:").nth(1).unwrap().parse().unwrap())
    }
}

/// The settings of a node that lets mirrors read a directory.
pub(crate) fn granting(dir: &str) -> String {
    format!(
        "config.providers=dir | config.providers.dir.class=DirectoryConfigProvider | \
         config.providers.dir.param.allow.mirrors=true | config.providers.dir.param.allowed.paths={dir}"
    )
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

#[track_caller]
pub(crate) fn until(event: &str, mut has_happened: impl FnMut() -> bool) {
    milena_test_nodes::until(event, || has_happened().then_some(()));
}

pub(crate) fn milena() -> Command {
    let mut command = crate::support::milena();
    command.current_dir(STORES);
    command
}
