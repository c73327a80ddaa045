//! The two brokers as processes: the same `server.properties` for both, each on the broker's core.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use milena_test_nodes::{Process, free_port};

use super::{PATIENCE, REFERENCE, pinned, wire};
use crate::{
    Outcome,
    bench::shell::{empty_dir, say, workspace},
};

/// The options that Apache Kafka's own start script gives the JVM.
const JVM_AS_SHIPPED: [&str; 9] = [
    "-Xmx1G",
    "-Xms1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
    "-Dlog4j2.level=WARN",
];

/// How often a broker that starts is asked whether it answers.
const ASK_INTERVAL: Duration = Duration::from_micros(500);
/// The same where the start time is not measured.
const SLOW_ASK_INTERVAL: Duration = Duration::from_millis(10);

/// Which broker.
#[derive(Clone)]
pub(crate) enum Program {
    /// The binary of the release build.
    Milena { binary: PathBuf, variables: Variables },
    /// The JVM's binary, Kafka's jars, and options of the JVM beside the shipped ones.
    Kafka { java: PathBuf, class_path: String, options: &'static [&'static str], variables: Variables },
}

/// More environment variables of a broker.
type Variables = Vec<(&'static str, PathBuf)>;

impl Program {
    /// Milena's release binary.
    pub(crate) fn milena(binary: &Path) -> Outcome<Self> {
        let binary = binary.canonicalize().map_err(|error| format!("{}: {error}", binary.display()))?;
        Ok(Self::Milena { binary, variables: Vec::new() })
    }

    /// The Apache Kafka of the compatibility tests.
    pub(crate) fn kafka(tools: &Path, options: &'static [&'static str]) -> Outcome<Self> {
        let libs = tools.join(format!("kafka-{}/libs", REFERENCE.version()));
        if !libs.is_dir() {
            return Err(format!("no Apache Kafka in {}: run `cargo xtask tools` first", libs.display()).into());
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        let java = std::env::split_paths(&path).map(|dir| dir.join("java")).find(|java| java.is_file());
        let java = java.ok_or("no java in PATH: run `cargo xtask tools` first")?.canonicalize()?;
        Ok(Self::Kafka { java, class_path: format!("{}/*", libs.display()), options, variables: Vec::new() })
    }

    pub(super) fn with_variables(&self, all: Variables) -> Self {
        let mut program = self.clone();
        let (Self::Milena { variables, .. } | Self::Kafka { variables, .. }) = &mut program;
        *variables = all;
        program
    }

    pub(crate) fn executable(&self) -> &Path {
        match self {
            Self::Milena { binary, .. } => binary,
            Self::Kafka { java, .. } => java,
        }
    }

    /// The command that runs `tool`, a class of Kafka's, or Milena itself.
    pub(super) fn command(&self, class: &str) -> Command {
        self.command_on(pinned::BROKER_CORE, class)
    }

    /// The command that runs one of Kafka's tools on both cores.
    pub(super) fn tool(&self, class: &str) -> Command {
        self.command_on(pinned::BOTH_CORES, class)
    }

    fn command_on(&self, cores: &str, class: &str) -> Command {
        let mut command = pinned::command(cores, self.executable());
        let (Self::Milena { variables, .. } | Self::Kafka { variables, .. }) = self;
        command.envs(variables.iter().cloned());
        if let Self::Kafka { class_path, options, .. } = self {
            command.args(JVM_AS_SHIPPED).args(*options).args(["-cp", class_path, class]);
        }
        command
    }
}

/// How long the start of a broker took.
pub(crate) struct Started {
    /// `storage format`, which Milena does not need.
    pub(crate) format: Option<Duration>,
    /// From the `exec` of the broker's program to its first Metadata answer.
    pub(crate) start: Duration,
}

/// A running broker. It is killed when this is dropped.
pub(crate) struct Broker {
    process: Process,
    dir: PathBuf,
    address: SocketAddr,
    /// The listener with TLS, if there is one.
    tls_port: Option<u16>,
    /// The addresses of all nodes of its cluster.
    cluster: Vec<SocketAddr>,
    cores: &'static str,
}

impl Broker {
    /// Starts a broker on an empty directory.
    pub(crate) fn start(program: &Program, dir: &Path) -> Outcome<(Self, Started)> {
        let ports = free_ports(1);
        let format = prepare(program, dir, &ports, 0, "")?;
        let mut broker = Self::launch(program, dir, &ports, 0, pinned::BROKER_CORE)?;
        let start = broker.await_first_answer(program.executable())?;
        Ok((broker, Started { format, start }))
    }

    /// Starts a broker with a second listener, which has TLS.
    pub(crate) fn start_with_tls(program: &Program, dir: &Path) -> Outcome<Self> {
        let ports = [Ports { tls: Some(free_port()), ..free_ports(1)[0] }];
        prepare(program, dir, &ports, 0, "")?;
        let mut broker = Self::launch(program, dir, &ports, 0, pinned::BROKER_CORE)?;
        broker.await_answer(SLOW_ASK_INTERVAL)?;
        Ok(broker)
    }

    /// Starts the nodes of a new cluster in directories below `dir`. They share the broker's core.
    pub(crate) fn start_cluster(program: &Program, dir: &Path, count: usize) -> Outcome<Vec<Self>> {
        Self::start_cluster_with(program, dir, count, |_| Ok(String::new()))
    }

    /// The same with more properties for each node. `properties` makes them from the node's `listeners`.
    pub(crate) fn start_cluster_with(
        program: &Program,
        dir: &Path,
        count: usize,
        properties: impl Fn(&str) -> Outcome<String>,
    ) -> Outcome<Vec<Self>> {
        Self::start_nodes(program, dir, &free_ports(count), pinned::BROKER_CORE, properties)
    }

    /// Formats all nodes, and then starts them at once on both cores. Also returns when their processes began.
    pub(crate) fn start_together(
        program: &Program,
        dir: &Path,
        count: usize,
        more: &str,
    ) -> Outcome<(Vec<Self>, Instant)> {
        let (ports, dir_of) = (free_ports(count), |index: usize| dir.join(index.to_string()));
        (0..count).try_for_each(|index| prepare(program, &dir_of(index), &ports, index, more).map(drop))?;
        let started = Instant::now();
        let launch = |index| Self::launch(program, &dir_of(index), &ports, index, pinned::BOTH_CORES);
        let mut nodes = (0..count).map(launch).collect::<Outcome<Vec<_>>>()?;
        nodes.iter_mut().try_for_each(|node| node.await_answer(SLOW_ASK_INTERVAL))?;
        Ok((nodes, started))
    }

    /// Starts a cluster on both cores. Each node has a second listener, which has TLS.
    pub(crate) fn start_on_both_cores(program: &Program, dir: &Path, count: usize, more: &str) -> Outcome<Vec<Self>> {
        let ports: Vec<_> = free_ports(count).into_iter().map(|it| Ports { tls: Some(free_port()), ..it }).collect();
        Self::start_nodes(program, dir, &ports, pinned::BOTH_CORES, |_| Ok(more.to_owned()))
    }

    fn start_nodes(
        program: &Program,
        dir: &Path,
        ports: &[Ports],
        cores: &'static str,
        properties: impl Fn(&str) -> Outcome<String>,
    ) -> Outcome<Vec<Self>> {
        let launch = |index: usize| {
            let dir = dir.join(index.to_string());
            prepare(program, &dir, ports, index, &properties(&ports[index].listeners())?)?;
            Self::launch(program, &dir, ports, index, cores)
        };
        let mut nodes = (0..ports.len()).map(launch).collect::<Outcome<Vec<_>>>()?;
        nodes.iter_mut().try_for_each(|node| node.await_answer(SLOW_ASK_INTERVAL))?;
        Ok(nodes)
    }

    /// Starts the process of a node that is [prepared](prepare).
    fn launch(program: &Program, dir: &Path, ports: &[Ports], index: usize, cores: &'static str) -> Outcome<Self> {
        let mut command = program.command_on(cores, "kafka.Kafka");
        command.arg(dir.join("server.properties")).current_dir(dir).env("CLUSTER_ID", cluster_id(ports[0].plain));
        let (name, log) = (format!("the node in {}", dir.display()), dir.join("broker.log"));
        let process = Process::try_spawn_with_log(&name, &mut command, &log)?;

        let cluster: Vec<_> = ports.iter().map(|ports| SocketAddr::from((Ipv4Addr::LOCALHOST, ports.plain))).collect();
        Ok(Self { process, dir: dir.to_owned(), address: cluster[index], tls_port: ports[index].tls, cluster, cores })
    }

    pub(crate) fn tls_port(&self) -> Option<u16> {
        self.tls_port
    }

    pub(crate) fn cluster(&self) -> &[SocketAddr] {
        &self.cluster
    }

    pub(crate) fn cores(&self) -> &'static str {
        self.cores
    }

    pub(crate) fn process(&self) -> &Process {
        &self.process
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the process where it is, so that it costs nothing while the other one is measured.
    pub(crate) fn pause(&self) {
        self.process.try_signal("STOP").expect("the process exists");
    }

    /// Lets a paused process go on, and waits until it answers.
    pub(crate) fn resume(&mut self) -> Outcome {
        self.process.try_signal("CONT")?;
        self.await_answer(SLOW_ASK_INTERVAL)
    }

    /// Its log dir.
    pub(crate) fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Kills the broker and removes its directory. The last nodes of a cluster would wait for a quorum to let them stop.
    pub(crate) fn kill(self) -> Outcome {
        let dir = self.dir.clone();
        drop(self);
        Ok(fs::remove_dir_all(dir)?)
    }

    /// The programs that pin a process come before the broker in the same process: the clock starts when they are gone.
    fn await_first_answer(&mut self, executable: &Path) -> Outcome<Duration> {
        let exe = format!("/proc/{}/exe", self.pid());
        let give_up = Instant::now() + PATIENCE;
        while fs::read_link(&exe).is_ok_and(|running| running != executable) && Instant::now() < give_up {}
        let executed = Instant::now();
        self.await_answer(ASK_INTERVAL)?;
        Ok(executed.elapsed())
    }

    fn await_answer(&mut self, interval: Duration) -> Outcome {
        let knows_all = |_: &Process| wire::brokers_known(self.address).ok().filter(|it| *it == self.cluster.len());
        self.process.try_until("it answers", PATIENCE, interval, knows_all)?;
        Ok(())
    }
}

/// The id of the cluster whose first node has this port.
fn cluster_id(first_port: u16) -> String {
    format!("4L6g3nShT-eMCtK-{first_port:05}w")
}

/// Writes the file of a node. Returns the time that formatting took.
fn prepare(program: &Program, dir: &Path, ports: &[Ports], index: usize, more: &str) -> Outcome<Option<Duration>> {
    empty_dir(dir)?;
    fs::create_dir_all(dir.join("data"))?;
    let properties = dir.join("server.properties");
    fs::write(&properties, properties_text(ports, index, &dir.join("data")) + more)?;
    matches!(program, Program::Kafka { .. }).then(|| format(program, &properties, ports)).transpose()
}

fn format(program: &Program, properties: &Path, ports: &[Ports]) -> Outcome<Duration> {
    let mut command = program.command("kafka.tools.StorageTool");
    command.args(["format", "-t", &cluster_id(ports[0].plain), "-c"]).arg(properties);
    command.args((ports.len() == 1).then_some("--standalone"));
    command.current_dir(properties.parent().ok_or("the properties have no directory")?);
    let started = Instant::now();
    let output = command.output()?;
    if output.status.success() {
        return Ok(started.elapsed());
    }
    say(&String::from_utf8_lossy(&output.stderr));
    Err("Kafka's storage tool failed".into())
}

/// What both brokers run with: the values of Kafka's shipped file, one replica of everything, files of deleted topics
/// removed soon, groups that rebalance at once, and a session that survives being paused.
fn properties_text(ports: &[Ports], index: usize, data: &Path) -> String {
    let (id, Ports { controller: controller_port, tls, .. }) = (index + 1, ports[index]);
    let listeners = ports[index].listeners();
    let keystore = tls.map(|_| format!("ssl.keystore.type=PEM\nssl.keystore.location={}\n", pem_file("broker")));
    let quorum = if ports.len() == 1 {
        format!("bootstrap.servers=127.0.0.1:{controller_port}")
    } else {
        let voters: Vec<_> =
            (1..).zip(ports).map(|(id, ports)| format!("{id}@127.0.0.1:{}", ports.controller)).collect();
        format!("voters={}", voters.join(","))
    };
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners={listeners}\n\
         advertised.listeners={listeners}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.{quorum}\n\
         log.dirs={}\n\
         num.network.threads=3\n\
         num.io.threads=8\n\
         socket.send.buffer.bytes=102400\n\
         socket.receive.buffer.bytes=102400\n\
         socket.request.max.bytes=104857600\n\
         log.segment.bytes=1073741824\n\
         offsets.topic.replication.factor=1\n\
         transaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n\
         share.coordinator.state.topic.replication.factor=1\n\
         share.coordinator.state.topic.min.isr=1\n\
         log.segment.delete.delay.ms=500\n\
         delete.topic.retention.ms=0\n\
         group.initial.rebalance.delay.ms=0\n\
         group.consumer.assignment.interval.ms=0\n\
         broker.session.timeout.ms=3600000\n",
        data.display()
    ) + &keystore.unwrap_or_default()
}

/// The path of a certificate that the tests use, too.
pub(crate) fn pem_file(name: &str) -> String {
    format!("{}/broker/base/tls/testdata/{name}.pem", workspace().display())
}

/// The ports of one node.
#[derive(Clone, Copy)]
struct Ports {
    plain: u16,
    controller: u16,
    tls: Option<u16>,
}

impl Ports {
    fn listeners(self) -> String {
        let tls = self.tls.map(|port| format!(",SSL://127.0.0.1:{port}")).unwrap_or_default();
        format!("PLAINTEXT://127.0.0.1:{},CONTROLLER://127.0.0.1:{}{tls}", self.plain, self.controller)
    }
}

fn free_ports(nodes: usize) -> Vec<Ports> {
    (0..nodes).map(|_| Ports { plain: free_port(), controller: free_port(), tls: None }).collect()
}
