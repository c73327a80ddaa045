//! `milena dev`: a fresh cluster for a test, beside a command or under the control of a fixture (docs/in-your-tests.md).

mod arguments;
mod control;

use std::{
    env,
    ffi::OsString,
    io,
    os::unix::process::ExitStatusExt as _,
    process::{Command, ExitCode, ExitStatus},
};

pub(super) use arguments::Arguments;
use control::Style;
use milena_system::signals::{Interrupts, end_by_interrupt};
use rustix::process::{Pid, Signal, getpgid, getpgrp, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::{
    fail,
    local::{self, Cluster, Directory, Node, Port},
    signals::Signals,
    warn,
};

const HOST: &str = "127.0.0.1";
/// The only variables that the nodes get. The others belong to the application, and some of them would configure a broker.
const VARIABLES: [&str; 5] = ["HOME", "PATH", "RUST_BACKTRACE", "TMPDIR", "TZ"];

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    local::block_on(serve(arguments)).unwrap_or_else(|error| fail(&format!("milena dev cannot start: {error}")))
}

async fn serve(arguments: &Arguments) -> io::Result<ExitCode> {
    let layout = arguments.layout().map_err(io::Error::other)?;
    let (interrupts, mut signals) = (Signals::watch_interrupts()?, Signals::install()?);
    let directory = if let Some(dir) = &arguments.dir {
        Directory::kept(&std::path::absolute(dir)?)?
    } else {
        let parent = Some(env::temp_dir()).filter(|dir| !dir.as_os_str().is_empty());
        Directory::temporary(&std::path::absolute(parent.unwrap_or("/tmp".into()))?)?
    };
    let variables = VARIABLES.into_iter().filter_map(|name| Some((name.into(), env::var_os(name)?))).collect();
    let start = Cluster::start(&layout, directory, variables, &arguments.topics);

    let [program, words @ ..] = &arguments.command[..] else {
        let style = if arguments.json { Style::Json } else { Style::Text };
        return tokio::select! {
            served = control::serve(start, &layout, style) => served.map(|()| ExitCode::SUCCESS),
            ended = signals.next() => Ok(ExitCode::from(ended.exit_code)),
        };
    };
    let cluster = tokio::select! {
        cluster = start => cluster?,
        ended = signals.next() => return Ok(ExitCode::from(ended.exit_code)),
    };
    run_beside(cluster, program, words, signals, interrupts).await
}

/// Runs the command, and returns its exit code. Signals are forwarded to the command, and the cluster runs until the
/// command exits.
async fn run_beside(
    mut cluster: Cluster,
    program: &OsString,
    words: &[OsString],
    mut signals: Signals,
    interrupts: Option<Interrupts>,
) -> io::Result<ExitCode> {
    let mut child_ends = signal(SignalKind::child())?;
    let mut command = Command::new(program);
    command.args(words).env("KAFKA_BOOTSTRAP_SERVERS", bootstrap_servers(&cluster));
    let mut child = match command.env("SCHEMA_REGISTRY_URL", url(&cluster.nodes[0], Port::Registry)).spawn() {
        Ok(child) => child,
        Err(error) => {
            warn(&format!("cannot run {}: {error}", program.display()));
            // As in a shell.
            return Ok(ExitCode::from(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 }));
        }
    };

    loop {
        if let Some(status) = child.try_wait()? {
            drop(cluster);
            if status.signal() == Some(Signal::INT.as_raw()) {
                end_by_interrupt();
            }
            return Ok(ExitCode::from(status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1) as u8));
        }
        tokio::select! {
            _ = child_ends.recv() => {}
            (node, status) = cluster.next_end() => warn_of_end(node, status),
            ended = signals.next() => {
                // Ctrl-C reaches all processes of this group. A second signal would interrupt the command's cleanup.
                let pid = Pid::from_child(&child);
                let is_ctrl_c = ended.signal == Signal::INT && interrupts.as_ref().is_some_and(Interrupts::is_from_terminal);
                if !(is_ctrl_c && getpgid(Some(pid)) == Ok(getpgrp())) {
                    _ = kill_process(pid, ended.signal);
                }
            }
        }
    }
}

fn warn_of_end(node: &Node, status: ExitStatus) {
    warn(&format!("Node {} has exited ({status}). Its log is {}", node.id, node.log.display()));
}

fn address(node: &Node) -> String {
    format!("{HOST}:{}", node.port(Port::Broker))
}

fn bootstrap_servers(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(address).collect::<Vec<_>>().join(",")
}

fn url(node: &Node, port: Port) -> String {
    format!("http://{HOST}:{}", node.port(port))
}
