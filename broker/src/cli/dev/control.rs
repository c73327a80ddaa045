//! The lines that `milena dev` exchanges with a fixture or a person. Each command gets one response, when it is done.

use std::io::{self, BufRead as _};

use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::{address, bootstrap_servers, url, warn_of_end};
use crate::cli::{
    local::{Action, Cluster, Node, Port},
    say,
};

pub(super) const COMMANDS: &str = "kill N, start N, pause N or resume N";

/// Who reads the responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// A fixture. The end of its input means that it has ended.
    Json,
    /// A person. The command may run in the background, without any input.
    Text,
}

/// The line that says that the cluster is ready.
pub(super) fn describe(cluster: &Cluster) -> Value {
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

/// Carries out the commands of standard input. Returns at its end, for a fixture.
pub(super) async fn serve(cluster: &mut Cluster, style: Style) -> io::Result<()> {
    let mut lines = read_lines(style)?;
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            (node, status) = cluster.next_end() => {
                warn_of_end(node, status);
                continue;
            }
        };
        let Some(line) = line else { return Ok(()) };
        if line.trim().is_empty() {
            continue;
        }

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

/// Reads on a separate thread, because a read from a terminal cannot be cancelled.
fn read_lines(style: Style) -> io::Result<mpsc::Receiver<String>> {
    let (sender, lines) = mpsc::channel(1);
    if style == Style::Text {
        milena_system::signals::fail_reads_in_background();
        // The channel stays open when the input ends.
        std::mem::forget(sender.clone());
    }
    std::thread::Builder::new().spawn(move || {
        for line in io::stdin().lock().split(b'\n').map_while(Result::ok) {
            _ = sender.blocking_send(String::from_utf8_lossy(&line).into_owned());
        }
    })?;
    Ok(lines)
}

fn parse(line: &str) -> Option<(Action, u16)> {
    let (word, id) = line.trim().split_once(char::is_whitespace)?;
    let actions =
        [("kill", Action::Kill), ("start", Action::Start), ("pause", Action::Pause), ("resume", Action::Resume)];
    Some((actions.into_iter().find(|(name, _)| *name == word)?.1, id.trim().parse().ok()?))
}
