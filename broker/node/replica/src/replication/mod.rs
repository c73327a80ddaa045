//! Replication: this broker's followers fetch from their leaders, and its leaders maintain their ISRs.
//!
//! ```text
//!  partitions that follow ──> fetchers of each leader ──────> that broker's `leader::fetch`
//!  partitions that lead ────> leader::in_sync ──> AlterPartition ──> the controller
//! ```
//!
//! The partition's core (`broker/logic/partition-core`) decides what to request and what a response means. This module
//! does the network IO, and `follower::messages` encodes and decodes the messages.

mod follower;
pub mod leader;

use std::collections::BTreeMap;
use std::sync::Arc;

use milena_protocol::fetch_request::Lane;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

use crate::brokers::Brokers;
use crate::node::ReplicaNode;
use follower::fetcher::Fetcher;
use follower::lanes::{self, Load, Machine};
use leader::in_sync;

/// Runs until `stop` turns true. Owned by `Broker`.
pub async fn run(node: Arc<ReplicaNode>, brokers: Arc<Brokers>, mut stop: watch::Receiver<bool>) {
    let mut duties = JoinSet::new();
    duties.spawn(in_sync::send_changes(Arc::clone(&node)));
    duties.spawn(in_sync::check_followers(Arc::clone(&node)));
    let (host, mut settings, mut metadata) = (node.replicas.host(), node.live.changes(), node.replicas.changes());
    let mut fetchers: BTreeMap<i32, (Arc<Load>, Vec<AbortHandle>)> = BTreeMap::new();
    let load_changed = Arc::new(Notify::new());
    let machine = Machine::of_this_process();
    loop {
        let mut may_be_stuck = false;
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => break,
            leader = host.following.next_leader() => {
                fetchers.entry(leader).or_insert_with(|| (Load::new(&load_changed), Vec::new()));
            }
            // A fetcher may be stuck in a write. A new one fetches the partitions of all log dirs that do not hang.
            () = host.hanging_changed.notified() => may_be_stuck = true,
            () = load_changed.notified() => {}
            Ok(()) = settings.changed() => {}
            Ok(()) = metadata.changed() => {}
        }

        while duties.try_join_next().is_some() {}
        for (&leader, (load, tasks)) in &mut fetchers {
            let count = lanes::count(&node, machine, load);
            if tasks.len() == usize::from(count) && !may_be_stuck {
                continue;
            }
            tasks.drain(..).for_each(|task| task.abort());
            for (followed, index) in host.following.divide(leader, count).into_iter().zip(0..count) {
                let (node, brokers, lane) = (Arc::clone(&node), Arc::clone(&brokers), Lane { index, count });
                tasks.push(
                    duties.spawn(Fetcher { node, brokers, leader, lane, followed, load: Arc::clone(load) }.run()),
                );
            }
        }
    }
    duties.shutdown().await;
}
