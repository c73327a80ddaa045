//! The tasks for the kept logs of deleted topics. They are separate from the other maintenance, so that syncing or
//! removing many logs delays no checkpoint and no retention.

use std::sync::Arc;
use std::time::Duration;

use milena_metadata::deleted::DeletedChange;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::STEP;
use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;

/// Without deleted topics, the disk's space is checked once in this many steps.
const STEPS_PER_IDLE_CHECK: u64 = 10;
/// Maximum topics in one report to the controller.
const TOPICS_MAX: usize = 1000;
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until `stop` turns true. Owned by maintenance.
pub(super) async fn run(node: Arc<ReplicaNode>, mut stop: watch::Receiver<bool>) {
    let mut tasks = JoinSet::new();
    for log_dir in 0..node.replicas.directories().len() {
        tasks.spawn(maintain(Arc::clone(&node), log_dir, stop.clone()));
    }
    tokio::select! {
        () = async { drop(stop.wait_for(|stop| *stop).await) } => {}
        () = report(&node) => {}
    }
    while tasks.join_next().await.is_some() {}
}

async fn maintain(node: Arc<ReplicaNode>, log_dir: usize, mut stop: watch::Receiver<bool>) {
    let mut is_busy = false;
    for step in 0..u64::MAX {
        let pause = if is_busy { Duration::from_millis(1) } else { STEP };
        if tokio::time::timeout(pause, stop.wait_for(|stop| *stop)).await.is_ok() {
            return;
        }

        let is_check_due = step.is_multiple_of(STEPS_PER_IDLE_CHECK) && node.image().features.keeps_deleted_topics();
        is_busy = false;
        if is_check_due || node.replicas.has_deleted_topics() {
            let (replicas, now) = (Arc::clone(&node.replicas), node.clock.bounds().earliest);
            let work = move || replicas.maintain_kept(log_dir, now);
            is_busy = env::spawn_blocking(FewTasks::OfNode, work).await.unwrap_or(false);
        }
    }
}

/// Tells the controller which deleted topics have no files here any more.
async fn report(node: &ReplicaNode) {
    loop {
        tokio::time::sleep(STEP).await;
        let mut topics = node.replicas.released_topics();
        topics.truncate(TOPICS_MAX);
        if !topics.is_empty() {
            let release = DeletedChange::Release { broker_id: node.id, broker_epoch: node.broker_epoch, topics };
            // The next step repeats a report that has failed.
            _ = Box::pin(node.submit(release, REPORT_TIMEOUT)).await;
        }
    }
}
