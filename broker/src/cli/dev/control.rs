//! The lines that `milena dev` exchanges with a fixture or a person. Each command gets one response, when it is done.

use std::{
    future::pending,
    io::{self, BufRead as _},
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{address, bootstrap_servers, url, warn_of_end};
use crate::cli::{
    cluster::introduce,
    local::{Action, Cluster, Layout, Node, Port},
    say,
};

const COMMANDS: &str = "kill N, start N, pause N or resume N";
/// Maximum lines that are read ahead.
const LINES_MAX: usize = 100;
/// How long the start and the commands that were read may take after a fixture's input has ended.
const GRACE: Duration = Duration::from_secs(10);
/// How often a background job tries to read its terminal.
const READ_AGAIN: Duration = Duration::from_millis(200);

/// The format of the responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// For a fixture. The end of standard input means that the fixture has exited.
    Json,
    /// For a person. The command may run in the background, without any input.
    Text,
}

/// The line that says that the cluster is ready.
fn describe(cluster: &Cluster) -> Value {
    json!({
        "bootstrap_servers": bootstrap_servers(cluster),
        "schema_registry_url": url(&cluster.nodes[0], Port::Registry),
        "dir": cluster.dir().to_string_lossy(),
        "nodes": cluster.nodes.iter().map(describe_node).collect::<Vec<_>>(),
    })
}

fn describe_node(node: &Node) -> Value {
    json!({
        "id": node.id,
        "pid": node.pid(),
        "address": address(node),
        "schema_registry_url": url(node, Port::Registry),
        "console_url": url(node, Port::Console),
        "metrics_url": url(node, Port::Metrics) + "/metrics",
        "log": node.log.to_string_lossy(),
    })
}

/// Starts the cluster, and executes the commands from standard input. With [`Style::Json`], it returns at the end of
/// the input.
pub(super) async fn serve(
    start: impl Future<Output = io::Result<Cluster>>,
    layout: &Layout,
    style: Style,
) -> io::Result<()> {
    let (lines, input_ends) = read_lines(style)?;
    let run = async {
        let mut cluster = start.await?;
        if style == Style::Json {
            say(&describe(&cluster).to_string());
        } else {
            introduce(&cluster.nodes, layout);
            say(&format!("Type {COMMANDS}. Ctrl-C stops all nodes."));
        }
        execute_commands(&mut cluster, lines, style).await;
        Ok(())
    };
    let is_abandoned = async {
        _ = input_ends.await;
        if style == Style::Json { sleep(GRACE).await } else { pending().await }
    };
    tokio::select! {
        served = run => served,
        () = is_abandoned => Err(io::Error::other("standard input was closed")),
    }
}

async fn execute_commands(cluster: &mut Cluster, mut lines: mpsc::Receiver<String>, style: Style) {
    loop {
        let line = tokio::select! {
            line = lines.recv(), if style == Style::Json || !(lines.is_closed() && lines.is_empty()) => line,
            (node, status) = cluster.next_end() => {
                warn_of_end(node, status);
                continue;
            }
        };
        let line = match line {
            None if style == Style::Json => return,
            Some(line) if !line.trim().is_empty() => line,
            _ => continue,
        };

        let done = match parse(&line) {
            Some((action, id)) => cluster.act(action, id).await.map_err(|error| error.to_string()),
            None => Err(format!("expected {COMMANDS}")),
        };
        say(&match (style, done) {
            (Style::Json, Ok(node)) => json!({"ok": true, "node": describe_node(node)}).to_string(),
            (Style::Json, Err(error)) => json!({"ok": false, "error": error}).to_string(),
            (Style::Text, Ok(_)) => "Done.".to_owned(),
            (Style::Text, Err(error)) => format!("Failed: {error}"),
        });
    }
}

/// Reads on a separate thread, because a read from a terminal cannot be cancelled. Both channels close when the input ends.
fn read_lines(style: Style) -> io::Result<(mpsc::Receiver<String>, oneshot::Receiver<()>)> {
    let ((sender, lines), (is_reading, input_ends)) = (mpsc::channel(LINES_MAX), oneshot::channel());
    if style == Style::Text {
        milena_system::signals::fail_reads_in_background();
    }
    std::thread::Builder::new().spawn(move || {
        for line in io::stdin().lock().split(b'\n') {
            match line {
                Ok(line) => _ = sender.blocking_send(String::from_utf8_lossy(&line).into_owned()),
                Err(_) if style == Style::Text => std::thread::sleep(READ_AGAIN),
                Err(_) => break,
            }
        }
        drop(is_reading);
    })?;
    Ok((lines, input_ends))
}

fn parse(line: &str) -> Option<(Action, u16)> {
    let (word, id) = line.trim().split_once(char::is_whitespace)?;
    let actions =
        [("kill", Action::Kill), ("start", Action::Start), ("pause", Action::Pause), ("resume", Action::Resume)];
    Some((actions.into_iter().find(|(name, _)| *name == word)?.1, id.trim().parse().ok()?))
}
