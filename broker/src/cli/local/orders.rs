//! What the launcher asks of its running nodes: rules, disconnects, expulsions and moves. Each function returns when all nodes
//! that are not paused have applied the change.

use std::{io, num::NonZeroU64};

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{
    Cluster, Node, ORDER_TIMEOUT,
    link::{Led, NOT_COORDINATOR, Order},
};
use crate::faults::rule::Rule;

impl Cluster {
    /// Adds a rule that fires `count` times, or without a limit. Returns its id.
    pub(in crate::cli) async fn add_rule(&self, rule: Rule, count: Option<NonZeroU64>) -> io::Result<u64> {
        rule.node.map(|id| self.index_of(id)).transpose()?;
        let id = self.rules.lock().add(rule, count).map_err(io::Error::other)?;
        self.send_rules().await.inspect_err(|_| self.rules.lock().end_from(id))?;
        Ok(id)
    }

    /// How often a rule has fired.
    pub(in crate::cli) fn fired(&self, id: u64) -> io::Result<u64> {
        self.rules.lock().fired(id).ok_or_else(|| io::Error::other(format!("rule {id} does not exist")))
    }

    pub(in crate::cli) async fn clear_rules(&self) -> io::Result<()> {
        self.rules.lock().end_from(0);
        ask_each(self.nodes.iter(), Order::ClearRules).await.map(drop)
    }

    pub(super) async fn send_rules(&self) -> io::Result<()> {
        let rules = self.rules.lock().active();
        ask_each(self.nodes.iter(), Order::SetRules(rules)).await.map(drop)
    }

    /// Closes the connections of clients, and returns their number.
    pub(in crate::cli) async fn disconnect(&self, node: Option<u16>, client_id: Option<String>) -> io::Result<i32> {
        let closed = ask_each(self.serving(node)?.into_iter(), Order::Disconnect(client_id)).await?;
        Ok(closed.iter().sum())
    }

    /// Removes members from a group, and returns their number.
    pub(in crate::cli) async fn expel(&self, group: String, client_id: Option<String>) -> io::Result<i32> {
        let counts = ask_each(self.serving(None)?.into_iter(), Order::Expel { group, client_id }).await?;
        let count = counts.into_iter().filter(|count| *count != NOT_COORDINATOR).max();
        count.ok_or_else(|| io::Error::other("no running node is the coordinator of the group"))
    }

    /// Moves a leader to this node, or to any other node than the current leader. Returns the new leader.
    pub(in crate::cli) async fn move_leader(&self, led: Led, to: Option<u16>) -> io::Result<&Node> {
        let targets = self.serving(to)?;
        if !self.has_majority() {
            return Err(io::Error::other("a move needs a majority of the nodes"));
        }
        if to.is_none() && targets.len() < 2 {
            return Err(io::Error::other("a move needs a second node; use --nodes 3"));
        }

        let ids = |nodes: &[&Node]| nodes.iter().map(|node| node.id.into()).collect();
        let order = Order::Move { led: led.clone(), targets: ids(&targets), running: ids(&self.serving(None)?) };
        let moved = ask_each(targets.iter().copied().take(1), order).await?;
        let leader = targets.into_iter().find(|node| moved.contains(&node.id.into()));
        let leader = leader.ok_or_else(|| io::Error::other("a node has exited during the move"))?;
        ask_each(self.serving(None)?.into_iter(), Order::AwaitLeader(led, leader.id.into())).await?;
        Ok(leader)
    }

    /// Waits until the other nodes know that this one has stopped. Without a majority, they cannot.
    pub(super) async fn until_known_as_stopped(&self, id: u16) -> io::Result<()> {
        if self.has_majority() {
            ask_each(self.serving(None)?.into_iter(), Order::AwaitStop(id.into())).await?;
        }
        Ok(())
    }

    /// The node with this id, which must serve clients, or else all nodes that do.
    fn serving(&self, id: Option<u16>) -> io::Result<Vec<&Node>> {
        let serves = |node: &&Node| node.awake().is_some_and(|process| !process.is_starting);
        let Some(id) = id else { return Ok(self.nodes.iter().filter(serves).collect()) };
        let node = Some(&self.nodes[self.index_of(id)?]).filter(serves);
        Ok(vec![node.ok_or_else(|| io::Error::other(format!("node {id} is not running")))?])
    }
}

/// Sends an order to each node that has a process. Returns the responses, except those of nodes that are paused or exit.
async fn ask_each<'a>(nodes: impl Iterator<Item = &'a Node>, order: Order) -> io::Result<Vec<i32>> {
    let mut responses = Vec::new();
    for node in nodes {
        let response = node.process.as_ref().map(|process| process.link.send(order.clone()));
        let silent = |_| format!("node {} did not respond in {} s", node.id, ORDER_TIMEOUT.as_secs());
        if let Some(response) = response.filter(|_| node.awake().is_some()) {
            responses.push(async move { timeout(ORDER_TIMEOUT, response).await.map_err(silent)?.transpose() });
        }
    }
    let responses = join_all(responses).await.into_iter().filter_map(Result::transpose);
    responses.collect::<Result<_, String>>().map_err(io::Error::other)
}
