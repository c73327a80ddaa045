//! Reports the state of mirrored partitions and the failed topics to the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::mirror::{ChangeMirror, MirrorChange, PartitionReport};
use milena_mirror::copy::Now;
use milena_protocol::LeaderEpoch;
use tokio::task::JoinSet;

use super::led::LedPartition;
use crate::mirroring::{LOGGER, Link, RETRY};

/// Maximum reports or failures in one request.
const BATCH_MAX: usize = 2_000;
/// How long the controller may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a partition's copy has failed in one leader epoch.
struct Failure {
    led: Arc<LedPartition>,
    leader_epoch: LeaderEpoch,
    reason: Arc<str>,
}

/// Starts a task if there is something to report.
pub(super) fn start(link: &Arc<Link>, all: &[&Arc<LedPartition>], task: &mut JoinSet<()>, now: Now) {
    let (mut reports, mut failures) = (Vec::new(), Vec::new());
    for led in all {
        let (topic_id, name, local) = (led.partition.topic_id, &led.partition.topic_partition, led.local());
        let mut copy = led.copy.lock();
        if let Some(reason) = copy.failure() {
            let reason = format!("{name}: {reason}").into();
            failures.push(Failure { led: Arc::clone(led), leader_epoch: copy.leader_epoch(), reason });
        } else if let Some(finding) = copy.finding(local, now) {
            let (partition_id, leader_epoch) = (name.partition, copy.leader_epoch());
            reports.push(PartitionReport { topic_id, partition_id, leader_epoch, finding });
        }
    }
    if !reports.is_empty() || !failures.is_empty() {
        task.spawn(Box::pin(send_all(Arc::clone(link), reports, failures)));
    }
}

async fn send_all(link: Arc<Link>, reports: Vec<PartitionReport>, failures: Vec<Failure>) {
    let mut is_stored = failures.is_empty() || Box::pin(fail(&link, failures)).await;
    for some in reports.chunks(BATCH_MAX) {
        is_stored = is_stored && report(&link, some).await;
    }
    if !is_stored {
        tokio::time::sleep(RETRY).await;
    }
}

/// Reports failures. An isolated leader may have been replaced, and only its own stale log may be behind the source. So a failure
/// counts only if this broker still leads in the same epoch. An empty report first fetches the controller's metadata.
async fn fail(link: &Link, mut failures: Vec<Failure>) -> bool {
    if !report(link, &[]).await {
        return false;
    }
    failures.retain(|Failure { led, leader_epoch, .. }| {
        let (image, partition) = (link.node.image(), &led.partition);
        let known = image.topics.partition_by_id(partition.topic_id, partition.topic_partition.partition);
        known.is_some_and(|it| (it.leader, it.leader_epoch) == (link.node.id, *leader_epoch))
    });

    let by_topic = failures.iter().rev().map(|it| (it.led.partition.topic_id, Arc::clone(&it.reason)));
    let reasons: Vec<_> = by_topic.collect::<BTreeMap<_, _>>().into_iter().collect();
    for some in reasons.chunks(BATCH_MAX) {
        if !submit(link, MirrorChange::Fail(some.to_vec())).await {
            return false;
        }
    }
    for (_, reason) in &reasons {
        tracing::error!(
            target: LOGGER,
            "Mirror {} has stopped copying a topic. The records copied so far are kept. The cause is in partition \
             {reason}. \"milena doctor\" shows the ways to continue",
            link.name
        );
    }
    // An operator may resume the topic before the next scan sees it as failed.
    for failure in failures {
        failure.led.copy.lock().restart();
    }
    true
}

async fn report(link: &Link, reports: &[PartitionReport]) -> bool {
    let (broker_id, broker_epoch) = (link.node.id, link.node.broker_epoch);
    submit(link, MirrorChange::Report { broker_id, broker_epoch, reports: reports.to_vec() }).await
}

async fn submit(link: &Link, change: MirrorChange) -> bool {
    let change = ChangeMirror { mirror: Arc::clone(&link.name), change };
    let error = match Box::pin(link.node.submit(change, TIMEOUT)).await {
        Ok(outcome) => outcome.error.map(|(_, message)| message),
        Err(error) => Some(error.to_string()),
    };
    if let Some(error) = &error {
        tracing::info!(target: LOGGER, "Mirror {} cannot report to the controller; retrying: {error}", link.name);
    }
    error.is_none()
}
