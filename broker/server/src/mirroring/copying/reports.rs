//! Tells the controller what the partitions have found, and which topics have failed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::mirror::{ChangeMirror, MirrorChange, PartitionReport};
use milena_mirror::copy::Now;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::led::Led;
use crate::mirroring::{LOGGER, Link, RETRY};

/// Maximum reports or failures in one request.
const BATCH_MAX: usize = 2_000;
/// How long the controller may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts a task if there is something to tell.
pub(super) fn start(link: &Arc<Link>, all: &[&Arc<Led>], task: &mut JoinSet<()>, now: Now) {
    let (mut reports, mut reasons, mut failed) = (Vec::new(), BTreeMap::new(), Vec::new());
    for led in all {
        let (topic_id, name, local) = (led.partition.topic_id, &led.partition.topic_partition, led.local());
        let mut copy = led.copy.lock();
        if let Some(reason) = copy.failure() {
            reasons.entry(topic_id).or_insert_with(|| Arc::<str>::from(format!("{name}: {reason}")));
            failed.push(Arc::clone(led));
        } else if let Some(finding) = copy.finding(local, now) {
            let (partition_id, leader_epoch) = (name.partition, copy.leader_epoch());
            reports.push(PartitionReport { topic_id, partition_id, leader_epoch, finding });
        }
    }
    if !reports.is_empty() || !failed.is_empty() {
        task.spawn(Box::pin(tell(Arc::clone(link), reports, reasons.into_iter().collect(), failed)));
    }
}

async fn tell(link: Arc<Link>, reports: Vec<PartitionReport>, reasons: Vec<(Uuid, Arc<str>)>, failed: Vec<Arc<Led>>) {
    let mut is_stored = true;
    for some in reasons.chunks(BATCH_MAX) {
        is_stored = is_stored && submit(&link, MirrorChange::Fail(some.to_vec())).await;
    }
    if is_stored {
        for (_, reason) in &reasons {
            tracing::error!(target: LOGGER, "Mirror {} has stopped copying a topic, and keeps its records: {reason}", link.name);
        }
        // An operator may resume the topic before the next look sees it as failed.
        for led in failed {
            led.copy.lock().restart();
        }
    }

    let (broker_id, broker_epoch) = (link.node.id, link.node.broker_epoch);
    for some in reports.chunks(BATCH_MAX) {
        let change = MirrorChange::Report { broker_id, broker_epoch, reports: some.to_vec() };
        is_stored = is_stored && submit(&link, change).await;
    }
    if !is_stored {
        tokio::time::sleep(RETRY).await;
    }
}

async fn submit(link: &Link, change: MirrorChange) -> bool {
    let change = ChangeMirror { mirror: Arc::clone(&link.name), change };
    let error = match Box::pin(link.node.submit(change, TIMEOUT)).await {
        Ok(outcome) => outcome.error.map(|(_, message)| message),
        Err(error) => Some(error.to_string()),
    };
    if let Some(error) = &error {
        tracing::info!(target: LOGGER, "Mirror {} cannot report to the controller, and will try again: {error}", link.name);
    }
    error.is_none()
}
