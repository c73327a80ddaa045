//! Replicas of this broker keep up with their leaders, and its own followers stay in sync or do not.
//!
//! ```text
//!  partitions that follow ──> fetcher, one for each leader ──> that broker's `handlers/fetch/follower.rs`
//!  partitions that lead ────> in_sync ──> AlterPartition ──> the controller
//! ```
//!
//! What is asked for and what an answer means is decided by the partition's core (`broker/partition`); here is what waits
//! for the network, and `messages` has its bytes.

mod fetcher;
mod in_sync;
mod messages;
mod throttled;

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::brokers::Brokers;
use crate::node::Node;
use fetcher::Fetcher;

/// Runs until `stop` turns true. Owned by `Broker`.
pub(crate) async fn run(node: Arc<Node>, brokers: Arc<Brokers>, mut stop: watch::Receiver<bool>) {
    let mut duties = JoinSet::new();
    duties.spawn(in_sync::send_changes(Arc::clone(&node)));
    duties.spawn(in_sync::look_after_followers(Arc::clone(&node)));
    let (host, mut fetchers) = (node.replicas.host(), Vec::new());
    let fetch = |leader, followed: &Arc<_>| {
        Fetcher { node: Arc::clone(&node), brokers: Arc::clone(&brokers), leader, followed: Arc::clone(followed) }.run()
    };
    loop {
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => break,
            (leader, followed) = host.following.next_leader() => {
                let task = duties.spawn(fetch(leader, &followed));
                fetchers.push((leader, followed, task));
            }
            // A fetcher may be stuck in a write. A new one asks for the partitions of all log dirs that do not hang.
            () = host.hanging_changed.notified() => {
                while duties.try_join_next().is_some() {}
                for (leader, followed, task) in &mut fetchers {
                    std::mem::replace(task, duties.spawn(fetch(*leader, followed))).abort();
                }
            }
        }
    }
    duties.shutdown().await;
}
