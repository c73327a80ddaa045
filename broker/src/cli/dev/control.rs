//! The lines that `milena dev` exchanges with a fixture or a person. Each command gets one response, when it is done.

use std::{
    convert::Infallible,
    future::pending,
    io::{self, BufRead as _},
    time::Duration,
};

use serde_json::Value;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use super::{Started, command};
use crate::cli::{cluster::introduce, local::Layout, say, warn};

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

/// Starts the cluster, and executes the commands from standard input. With [`Style::Json`], it returns at the end of
/// the input.
pub(super) async fn serve(
    start: impl Future<Output = io::Result<Started>>,
    layout: &Layout,
    style: Style,
) -> io::Result<()> {
    let (lines, input_ends) = read_lines(style)?;
    let run = async {
        let mut started = start.await?;
        if style == Style::Json {
            say(&started.description.ready.to_string());
        } else {
            introduce(&started.cluster.nodes, layout);
            say("Variables for other terminals:");
            for (name, value) in &started.description.variables {
                say(&format!("  export {name}='{}'", value.replace('\'', r"'\''")));
            }
            say("Type kill N, stop N, start N, pause N or resume N. Ctrl-C stops all nodes.");
        }
        execute_commands(&mut started, lines, style).await;
        if style == Style::Json { Ok(()) } else { match execute_calls(&mut started).await {} }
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

/// Executes the commands from the socket.
pub(super) async fn execute_calls(started: &mut Started) -> Infallible {
    let (_never_closed, lines) = mpsc::channel(1);
    execute_commands(started, lines, Style::Text).await;
    pending().await
}

/// Executes the commands from `lines` and from the socket, one at a time, until `lines` closes.
async fn execute_commands(started: &mut Started, mut lines: mpsc::Receiver<String>, style: Style) {
    let Started { cluster, socket, .. } = started;
    loop {
        tokio::select! {
            // A command must not find a node that has exited unnoticed.
            biased;
            (node, status) = cluster.next_end() => {
                warn(&format!("Node {} has exited ({status}). Its log is {}", node.id, node.log.display()));
            }
            Some((line, caller)) = socket.calls.recv() => drop(caller.send(command::respond(cluster, &line).await)),
            line = lines.recv() => match line {
                None => return,
                Some(line) if line.trim().is_empty() => {}
                Some(line) => {
                    let response = command::respond(cluster, &line).await;
                    say(&if style == Style::Json { response.to_string() } else { in_words(&response) });
                }
            },
        }
    }
}

fn in_words(response: &Value) -> String {
    let number =
        ["rule", "fired", "connections", "members"].into_iter().find_map(|field| Some((field, response.get(field)?)));
    match (response["error"].as_str(), response["report"].as_str(), number) {
        (Some(error), ..) => format!("Failed: {error}"),
        (_, Some(report), _) => report.to_owned(),
        (.., Some((field, number))) => format!("Done. {field}={number}"),
        _ => "Done.".to_owned(),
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
