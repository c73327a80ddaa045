//! `milena cluster`: several brokers on this machine, for whoever wants to try a cluster.
//!
//! Each is a process of its own with a properties file as a real node has it, so that one can be killed and started again. A
//! node keeps the ports in its file from start to start. A new node gets free ports from the system.

use std::{
    fmt::Write as _,
    fs::{self, File},
    io::{self, Write as _},
    net::TcpListener,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, ExitCode, Stdio},
    time::Duration,
};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use super::{daemon, fail, say, signals::Signals};

const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The ports of a node, each by the text that stands before its host in the node's file.
const PORTS: [&str; 5] =
    [BROKER, "CONTROLLER://", "metrics.listener=", "console.listener=", "schema.registry.listener="];
const BROKER: &str = "PLAINTEXT://";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// How many brokers
    #[arg(default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// The directory for their files, data and output
    #[arg(long, default_value = "milena-cluster")]
    dir: PathBuf,
    /// The port of the first broker; the others get the next ones. Without it they keep their ports, or get free ones
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Serve a schema registry on every node
    #[arg(long)]
    schema_registry: bool,
}

/// One of the brokers.
struct Node {
    id: u16,
    /// In the order of [`PORTS`].
    ports: [u16; 5],
    file: PathBuf,
    output: PathBuf,
    process: Child,
}

/// Starts the brokers, says where they are, and stops them when this command is stopped.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(serve(arguments))
    };
    run().unwrap_or_else(|error: io::Error| fail(&format!("the cluster cannot start: {error}")))
}

async fn serve(arguments: &Arguments) -> io::Result<ExitCode> {
    let mut signals = Signals::install()?;
    fs::create_dir_all(&arguments.dir)?;
    // Held until the end: another cluster here would overwrite the files of this one.
    let lock = File::create(arguments.dir.join(".lock"))?;
    if lock.try_lock().is_err() {
        let dir = arguments.dir.display();
        return Ok(fail(&format!("a cluster runs in {dir} already; --dir names another directory for a second one")));
    }
    let (mut nodes, started) = start(arguments)?;
    let ready = tokio::task::spawn_blocking(move || started.into_iter().map(daemon::is_ready).collect::<Vec<_>>());
    let code = tokio::select! {
        ready = ready => {
            let ready = ready.map_err(io::Error::other)?;
            if let Some((node, _)) = nodes.iter().zip(ready).find(|(_, ready)| !ready) {
                fail(&format!("node {} did not start; it printed to {}", node.id, node.output.display()))
            } else {
                introduce(&nodes, arguments);
                tokio::select! {
                    ended = signals.next() => ExitCode::from(ended.exit_code),
                    () = watch(&mut nodes) => fail("all brokers have ended"),
                }
            }
        }
        ended = signals.next() => ExitCode::from(ended.exit_code),
    };
    stop(nodes);
    Ok(code)
}

/// Starts all processes. Each has a pipe that tells when it serves.
fn start(arguments: &Arguments) -> io::Result<(Vec<Node>, Vec<io::PipeReader>)> {
    let count = usize::from(arguments.nodes);
    let ports = choose_ports(arguments)?;
    let voters = (1..).zip(&ports).map(|(id, [_, port, ..]): (u16, _)| format!("{id}@localhost:{port}"));
    let voters = voters.collect::<Vec<_>>().join(",");
    let (mut nodes, mut pipes) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for (id, ports) in (1..).zip(ports) {
        let file = file_of(arguments, id);
        let output = arguments.dir.join(format!("node-{id}.log"));
        let data = std::path::absolute(arguments.dir.join(format!("node-{id}")))?;
        fs::write(&file, properties(arguments, id, &voters, ports, &data))?;
        let (ready, to_say_so) = io::pipe()?;
        let stdout = File::create(&output)?;
        let process = Command::new(std::env::current_exe()?)
            .arg("--background")
            .arg(&file)
            .stdin(Stdio::from(to_say_so))
            .stderr(stdout.try_clone()?)
            .stdout(stdout)
            // Ctrl-C reaches this command alone, which then stops them in order.
            .process_group(0)
            .spawn()?;
        nodes.push(Node { id, ports, file, output, process });
        pipes.push(ready);
    }
    Ok((nodes, pipes))
}

fn file_of(arguments: &Arguments, id: u16) -> PathBuf {
    arguments.dir.join(format!("node-{id}.properties"))
}

/// The ports of each node. All are held until the last one is found, so that they differ.
fn choose_ports(arguments: &Arguments) -> io::Result<Vec<[u16; 5]>> {
    let bind = |port| TcpListener::bind(("127.0.0.1", port));
    let mut sockets = Vec::new();
    for listener in PORTS {
        for id in 1..=arguments.nodes {
            sockets.push(if let Some(first) = arguments.port.filter(|_| listener == BROKER) {
                let refuse = |reason: String| io::Error::other(format!("--port {first}: node {id} {reason}"));
                let port =
                    first.checked_add(id - 1).ok_or_else(|| refuse("would need a port above 65535".to_owned()))?;
                Some(bind(port).map_err(|error| refuse(format!("cannot use port {port}: {error}")))?)
            } else if let Some(port) = former_port(&file_of(arguments, id), listener) {
                let tell = |error: &io::Error| {
                    let _ = writeln!(io::stderr(), "Node {id} gets a new port in place of {port}: {error}");
                };
                bind(port).inspect_err(tell).ok()
            } else {
                None
            });
        }
    }

    let sockets = sockets.into_iter().map(|socket| socket.map_or_else(|| bind(0), Ok));
    let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
    let ports = sockets.iter().map(|socket| Ok(socket.local_addr()?.port())).collect::<io::Result<Vec<_>>>()?;
    let count = usize::from(arguments.nodes);
    Ok((0..count).map(|node| std::array::from_fn(|kind| ports[kind * count + node])).collect())
}

/// Reads a listener's port from the properties file that the previous start wrote.
fn former_port(file: &Path, listener: &str) -> Option<u16> {
    let text = fs::read_to_string(file).ok()?;
    let address = text.split_once(listener)?.1.split([',', '\n']).next()?.trim_end();
    address.rsplit(':').next()?.parse().ok()
}

fn properties(arguments: &Arguments, id: u16, voters: &str, ports: [u16; 5], data: &Path) -> String {
    let [broker, controller, metrics, console, registry] = ports;
    // One node may be lost if there are three.
    let nodes = voters.split(',').count();
    let (replicas, in_sync) = (&nodes.min(3).to_string(), if nodes < 3 { "1" } else { "2" });
    let mut text = String::new();
    for (key, value) in [
        ("process.roles", "broker,controller"),
        ("node.id", &id.to_string()),
        ("controller.quorum.voters", voters),
        ("controller.listener.names", "CONTROLLER"),
        ("listeners", &format!("PLAINTEXT://localhost:{broker},CONTROLLER://localhost:{controller}")),
        // A backslash would begin an escape.
        ("log.dirs", &data.display().to_string().replace('\\', "\\\\")),
        ("group.initial.rebalance.delay.ms", "0"),
        ("default.replication.factor", replicas),
        ("offsets.topic.replication.factor", replicas),
        ("transaction.state.log.replication.factor", replicas),
        ("share.coordinator.state.topic.replication.factor", replicas),
        ("min.insync.replicas", in_sync),
        ("transaction.state.log.min.isr", in_sync),
        ("share.coordinator.state.topic.min.isr", in_sync),
        ("metrics.listener", &format!("http://127.0.0.1:{metrics}")),
        ("console.listener", &format!("http://127.0.0.1:{console}")),
    ] {
        // A String takes everything.
        let _ = writeln!(text, "{key}={value}");
    }
    if arguments.schema_registry {
        let _ = writeln!(text, "schema.registry.listener=http://127.0.0.1:{registry}");
    }
    text
}

fn introduce(nodes: &[Node], arguments: &Arguments) {
    let list = |start: &str, kind: usize, end: &str| -> Vec<String> {
        nodes.iter().map(|node| format!("{start}:{}{end}", node.ports[kind])).collect()
    };
    say(&format!("Bootstrap servers: {}", list("localhost", 0, "").join(",")));
    for Node { id, ports: [port, ..], output, process, .. } in nodes {
        say(&format!("Node {id}: localhost:{port}, process id {}, prints to {}", process.id(), output.display()));
    }
    say(&format!("Metrics: {}", list("http://127.0.0.1", 2, "/metrics").join(" ")));
    say(&format!("Console, on any node: {}", list("http://127.0.0.1", 3, "/").join(" ")));
    if arguments.schema_registry {
        say(&format!("Schema registry: {}", list("http://127.0.0.1", 4, "").join(",")));
    }
    say("Ctrl-C stops all of them.");
}

/// Says when a broker ends; returns when none is left.
async fn watch(nodes: &mut [Node]) {
    let mut running = vec![true; nodes.len()];
    while running.contains(&true) {
        tokio::time::sleep(LOOK_EVERY).await;
        for (node, running) in nodes.iter_mut().zip(&mut running) {
            if *running && let Ok(Some(status)) = node.process.try_wait() {
                *running = false;
                let (id, file) = (node.id, node.file.display());
                say(&format!("Node {id} has ended ({status}). This starts it again: milena {file}"));
            }
        }
    }
}

fn stop(mut nodes: Vec<Node>) {
    for node in &mut nodes {
        // Only a process that was not waited for still has its id.
        if matches!(node.process.try_wait(), Ok(None))
            && let Some(pid) = i32::try_from(node.process.id()).ok().and_then(Pid::from_raw)
        {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
    for mut node in nodes {
        let _ = node.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_the_given_one_or_the_former_one_or_a_free_one() {
        let dir = tempfile::tempdir().unwrap();
        let arguments = |nodes, port| Arguments { nodes, dir: dir.path().to_owned(), port, schema_registry: true };
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let taken = socket.local_addr().unwrap().port();
        let former = choose_ports(&arguments(1, None)).unwrap();
        let file = file_of(&arguments(1, None), 1);
        fs::write(&file, properties(&arguments(1, None), 1, "", former[0], dir.path())).unwrap();
        assert_eq!(choose_ports(&arguments(1, None)).unwrap(), former);

        fs::write(&file, properties(&arguments(1, None), 1, "", [taken, former[0][1], 0, 0, 0], dir.path())).unwrap();
        let ports = choose_ports(&arguments(2, None)).unwrap();
        assert!(ports[0][0] != taken && ports[0][1] == former[0][1], "{ports:?}");
        assert_eq!(choose_ports(&arguments(1, Some(former[0][0]))).unwrap()[0][..2], former[0][..2]);
        let refused = choose_ports(&arguments(1, Some(taken))).unwrap_err().to_string();
        assert!(refused.contains(&format!("node 1 cannot use port {taken}")), "{refused}");
    }
}
