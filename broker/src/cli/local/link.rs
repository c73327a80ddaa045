//! The protocol between a launcher and a node, and the launcher's end of it.
//!
//! The node's standard input is a socket. Each message is one line of JSON, and the launcher's first line is a
//! [`Setup`]. When the launcher's end closes, the node exits at once.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
    sync::{mpsc, oneshot},
    task::AbortHandle,
};

use crate::faults::rule::{Rule, Rules};

/// The response to [`Order::Expel`] from a node that is not the group's coordinator.
pub(super) const NOT_COORDINATOR: i32 = -1;

/// What a node must do before it reports that it has started.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(in crate::cli) struct Setup {
    /// The number of brokers that must be running.
    pub(in crate::cli) brokers: usize,
    /// The topics that must exist, with a leader for each partition.
    pub(in crate::cli) topics: Vec<Topic>,
    /// The names and passwords of SCRAM users.
    pub(in crate::cli) users: Vec<(String, String)>,
    /// The active rules. With `None`, the node never applies a rule.
    pub(in crate::cli) rules: Option<Vec<Rule>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::cli) struct Topic {
    /// `NAME[:PARTITIONS[:REPLICAS[:POLICY]]]`
    pub(in crate::cli) entry: String,
    pub(in crate::cli) configs: BTreeMap<String, String>,
}

/// A partition whose leader can be moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) enum Led {
    Partition(String, i32),
    /// The partition that stores this group.
    Group(String),
    /// The partition that stores this transactional id.
    Transaction(String),
}

/// A request of the launcher. The node responds with a number, which is 0 unless it is described here.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::cli) enum Order {
    /// Replaces the active rules.
    SetRules(Vec<Rule>),
    /// Removes all rules, and ends the running delays.
    ClearRules,
    /// Closes the connections of one client id or of all clients, and returns their number.
    Disconnect(Option<String>),
    /// Removes the members with one client id or all members from a group. Returns their number, or `NOT_COORDINATOR`.
    Expel { group: String, client_id: Option<String> },
    /// Moves the leadership to one of the `targets`, and returns the new leader's id. The current leader stays only if it
    /// is the only target. The move is refused if no in-sync replica is among the `running` nodes.
    Move { led: Led, targets: Vec<i32>, running: Vec<i32> },
    /// Waits until the node knows this leader. The leader itself also loads its coordinator.
    AwaitLeader(Led, i32),
    /// Waits until the node knows that this broker has stopped.
    AwaitStop(i32),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToNode {
    Order {
        id: u64,
        order: Order,
    },
    /// The response to a claim, and the rules that are active after it.
    Fired {
        claim: u64,
        rule: Option<u64>,
        active: Vec<Rule>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromNode {
    /// The node serves clients, or says why it never will.
    Started(Result<(), String>),
    /// The response to an order.
    Done { id: u64, result: Result<i32, String> },
    /// These rules match a request. The node waits to hear which one fires.
    Claim { id: u64, rules: Vec<u64> },
}

pub(super) fn line_of(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("all keys of a message are strings") + "\n"
}

/// The callers that wait for responses, by the ids of their messages.
pub(super) struct Waiting<T> {
    last_id: u64,
    callers: BTreeMap<u64, oneshot::Sender<T>>,
}

impl<T> Waiting<T> {
    pub(super) const fn new() -> Self {
        Self { last_id: 0, callers: BTreeMap::new() }
    }

    pub(super) fn add(&mut self) -> (u64, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        self.last_id += 1;
        self.callers.insert(self.last_id, sender);
        (self.last_id, receiver)
    }

    pub(super) fn respond(&mut self, id: u64, response: T) {
        if let Some(caller) = self.callers.remove(&id) {
            _ = caller.send(response);
        }
    }
}

/// The launcher's end. Its own task responds to claims, also while the launcher waits for another node.
pub(super) struct Link {
    /// It holds one line for each command while the node is paused, and one for each connection that waits.
    lines: mpsc::UnboundedSender<String>,
    waiting: Arc<Mutex<Waiting<Result<i32, String>>>>,
    /// Has one report about the startup, and closes when the node exits.
    pub(super) reports: mpsc::Receiver<Result<(), String>>,
    task: AbortHandle,
}

impl Link {
    pub(super) fn new(socket: UnixStream, setup: &Setup, rules: Arc<Mutex<Rules>>) -> Self {
        let ((lines, mut unsent), (report, reports)) = (mpsc::unbounded_channel::<String>(), mpsc::channel(1));
        _ = lines.send(line_of(setup));
        let waiting = Arc::new(Mutex::new(Waiting::new()));
        let (input, mut output) = socket.into_split();

        let write = async move {
            while let Some(line) = unsent.recv().await {
                // The reader notices that the node has exited.
                _ = output.write_all(line.as_bytes()).await;
            }
        };
        let (responses, callers) = (lines.clone(), Arc::clone(&waiting));
        let read = async move {
            let mut input = BufReader::new(input).lines();
            while let Ok(Some(line)) = input.next_line().await {
                match serde_json::from_str(&line) {
                    Ok(FromNode::Started(result)) => _ = report.try_send(result),
                    Ok(FromNode::Done { id, result }) => callers.lock().respond(id, result),
                    Ok(FromNode::Claim { id, rules: matching }) => {
                        let mut rules = rules.lock();
                        let rule = rules.fire(&matching);
                        _ = responses.send(line_of(&ToNode::Fired { claim: id, rule, active: rules.active() }));
                    }
                    // A killed node may leave half a line.
                    Err(_) => {}
                }
            }
        };
        let task = tokio::spawn(async move {
            tokio::select! {
                () = write => {}
                () = read => {}
            }
        });
        Self { lines, waiting, reports, task: task.abort_handle() }
    }

    /// Sends an order at once. The future has the response, or `None` if the node exits first.
    pub(super) fn send(&self, order: Order) -> impl Future<Output = Option<Result<i32, String>>> + use<> {
        let (id, response) = self.waiting.lock().add();
        let lines = self.lines.clone();
        _ = lines.send(line_of(&ToNode::Order { id, order }));
        async move {
            tokio::select! {
                biased;
                response = response => response.ok(),
                () = lines.closed() => None,
            }
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}
