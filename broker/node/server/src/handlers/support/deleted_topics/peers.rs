//! Asks all unfenced brokers for a step (`milena_mirror::undelete::peer`), and takes this broker's part of it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Buf as _;
use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::ProducerIdAndEpoch;
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_coordinator::transaction::request::{
    Fate, OpenTransaction, TransactionFilter, TransactionReply, TransactionRequest,
};
use milena_metadata::acl::AclOperation::ClusterAction;
use milena_mirror::undelete::api::File;
use milena_mirror::undelete::peer::{self, PREFIX, Reply, Request, Step, Verdict};
use milena_protocol::control_record::TransactionResult;
use milena_replica::brokers::DELETED_TOPICS;
use tokio::time::timeout;
use uuid::Uuid;

use super::close::close_led;
use super::{Failure, malformed};
use crate::handlers::context::Context;
use crate::handlers::support::permission::OnCluster;
use crate::node::Node;

/// How long another broker may take.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a broker waits for the sender's metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// A transaction that begins this soon after a deletion may have records in the kept logs, because brokers lag and clocks
/// differ. The value decides only whether an undelete waits, never a transaction's result.
const DELETION_LAG_MS: i64 = 5_000;

/// The reply of each unfenced broker, or what it is doing instead.
pub(super) async fn ask(node: &Node, topic_id: Uuid, step: Step) -> BTreeMap<i32, Result<Reply, String>> {
    let image = node.image();
    let request = Request { metadata_offset: image.offset, topic_id: topic_id.as_u128(), step };
    let mut body = PREFIX.to_vec();
    serde_json::to_writer(&mut body, &request).expect("JSON can encode numbers and strings");

    let brokers: Vec<i32> = image.brokers.alive().map(|broker| broker.id).collect();
    let mut calls = Vec::new();
    for broker in &brokers {
        calls.push(Box::pin(ask_one(node, *broker, &request, &body)));
    }
    let replies = join_all(calls).await;
    brokers.into_iter().zip(replies).collect()
}

/// As [`ask`], but waits unless every unfenced broker has finished the step.
pub(super) async fn ask_all(node: &Node, topic_id: Uuid, step: Step) -> Result<BTreeMap<i32, Reply>, Failure> {
    let mut replies = BTreeMap::new();
    for (broker, reply) in ask(node, topic_id, step).await {
        replies.insert(broker, reply.map_err(|reason| Failure::Waiting(format!("broker {broker} {reason}")))?);
    }
    Ok(replies)
}

/// As [`ask_all`], and also waits unless each partition of the coordinators' topic has done the step.
pub(super) async fn ask_coordinators(
    node: &Node,
    coordinators_topic: &str,
    topic_id: Uuid,
    step: Step,
) -> Result<BTreeMap<i32, Reply>, Failure> {
    let replies = ask_all(node, topic_id, step).await?;
    let image = node.image();
    let Some(topic) = image.topics.by_name(coordinators_topic) else { return Ok(replies) };

    // The reply of a former leader does not count.
    let done: BTreeSet<(i32, i32)> =
        replies.iter().flat_map(|(broker, reply)| reply.shards.iter().map(|index| (*index, *broker))).collect();
    for (index, partition) in &topic.partitions {
        if !done.contains(&(*index, partition.leader)) {
            return Err(Failure::Waiting(format!("the coordinator of {coordinators_topic}-{index} is not available")));
        }
    }
    Ok(replies)
}

/// Handles another broker's request.
pub(super) async fn serve(context: &Context<'_>, body: &[u8]) -> Result<Reply, Failure> {
    OnCluster::listed(ClusterAction).check(context).map_err(|error| Failure::new(error, ""))?;
    let request: Request = serde_json::from_slice(body).map_err(|_| malformed())?;
    let reply = Box::pin(take_step(context.node, &request)).await;
    Ok(reply.unwrap_or_else(|reason| Reply { waiting: Some(reason), ..Reply::default() }))
}

async fn ask_one(node: &Node, broker: i32, request: &Request, body: &[u8]) -> Result<Reply, String> {
    if broker == node.id {
        return Box::pin(take_step(node, request)).await;
    }

    let call = Box::pin(node.brokers.call(broker, DELETED_TOPICS, 0, body));
    let Ok(Ok(mut response)) = timeout(RESPONSE_TIMEOUT, call).await else { return Err("does not respond".to_owned()) };
    if let Some(error) = response.try_get_i16().ok().and_then(ResponseError::try_from_code) {
        return Err(format!("refuses the request of broker {} ({error})", node.id));
    }
    let mut reply: Reply = serde_json::from_slice(&response).map_err(|_| "sends an invalid response".to_owned())?;
    reply.waiting.take().map_or(Ok(reply), Err)
}

/// The error completes a sentence that begins with the broker.
async fn take_step(node: &Node, request: &Request) -> Result<Reply, String> {
    let applied = timeout(METADATA_TIMEOUT, node.replicas.applied(request.metadata_offset)).await;
    applied.map_err(|_| "has not applied the newest metadata".to_owned())?;

    let topic_id = Uuid::from_u128(request.topic_id);
    match &request.step {
        Step::Sizes => {
            let image = node.image();
            let logs = image.deleted.iter().flat_map(|entry| node.replicas.kept_logs(entry.id));
            let sizes = logs.map(|log| (log.topic_id.as_u128(), log.partition, log.bytes)).collect();
            Ok(Reply { sizes, ..Reply::default() })
        }
        Step::Files => files(node, topic_id).await,
        Step::Groups { replaced } => {
            let replaced = replaced.map(Uuid::from_u128);
            let reply = call_groups(node, || GroupRequest::ListKept { topic_id, replaced }).await?;
            Ok(Reply { can_keep: node.replicas.can_keep(), ..reply })
        }
        Step::Logs => {
            until_kept(node, topic_id).await?;
            let logs = node
                .kept_scans
                .verified(node.id, &node.replicas, topic_id)
                .await
                .ok_or("is verifying its kept logs")?;
            Ok(Reply { logs, ..Reply::default() })
        }
        Step::Fates(open) => fates(node, topic_id, open).await,
        Step::RestoreOffsets => call_groups(node, || GroupRequest::RestoreKept { new_topic_id: topic_id }).await,
        Step::Close => Box::pin(close_led(node, topic_id)).await.map(|()| Reply::default()),
    }
}

/// Waits a moment for logs that are still being synced and renamed.
async fn until_kept(node: &Node, topic_id: Uuid) -> Result<(), String> {
    let kept = async {
        while node.replicas.is_keeping(topic_id) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(METADATA_TIMEOUT, kept).await.map_err(|_| "is syncing the logs of the deleted topic".to_owned())
}

async fn files(node: &Node, topic_id: Uuid) -> Result<Reply, String> {
    until_kept(node, topic_id).await?;
    let quarantined = node.kept_scans.quarantined(&node.replicas, topic_id).await.ok_or("cannot list its files")?;
    let file = |path: &Path, bytes, is_quarantined| File {
        broker_id: node.id,
        path: path.display().to_string(),
        bytes,
        is_quarantined,
    };
    let kept = node.replicas.kept_logs(topic_id).into_iter().map(|log| file(&log.path, log.bytes, false));
    let files = kept.chain(quarantined.into_iter().map(|(path, bytes)| file(&path, bytes, true))).collect();
    Ok(Reply { files, ..Reply::default() })
}

async fn call_groups(node: &Node, request: impl Fn() -> GroupRequest) -> Result<Reply, String> {
    let mut reply = Reply::default();
    for (index, result) in node.coordinators.groups.call_each(request).await {
        let Ok(GroupReply::Kept(kept)) = result else { continue };
        if let Some(error) = kept.error {
            return Err(format!("cannot restore the offsets of its groups ({error})"));
        }
        reply.shards.push(index);
        reply.lacks_offsets |= kept.lacks_offsets;
        reply.groups.extend(kept.groups.iter().map(ToString::to_string));
        reply.running.extend(kept.running.iter().map(ToString::to_string));
    }
    Ok(reply)
}

async fn fates(node: &Node, topic_id: Uuid, open: &[peer::OpenTransaction]) -> Result<Reply, String> {
    let entry = node.image().deleted.get(topic_id).cloned().ok_or("no longer knows the deleted topic")?;
    let describe = |open: &peer::OpenTransaction| OpenTransaction {
        producer: ProducerIdAndEpoch { producer_id: open.producer_id, producer_epoch: open.producer_epoch },
        topic: Arc::clone(&entry.name),
        partition: open.partition,
    };
    let open: Arc<[OpenTransaction]> = open.iter().map(describe).collect();

    // The producers whose last transaction began before the deletion, for each shard.
    let age_ms = node.now().saturating_sub(entry.deleted_ms).saturating_sub(DELETION_LAG_MS);
    let producer_ids: Vec<_> = open.iter().map(|open| open.producer.producer_id).collect();
    let filter = TransactionFilter::new([], producer_ids, age_ms, None).map_err(|error| error.to_string())?;
    let (filter, transactions) = (Arc::new(filter.0), &node.coordinators.transactions);
    let mut early = BTreeMap::<i32, BTreeSet<i64>>::new();
    for (index, result) in Box::pin(transactions.call_each(|| TransactionRequest::List(Arc::clone(&filter)))).await {
        if let Ok(TransactionReply::Listed(listed)) = result {
            early.insert(index, listed.iter().map(|it| it.producer_id.0).collect());
        }
    }

    let mut reply = Reply::default();
    for (index, result) in transactions.call_each(|| TransactionRequest::FindFates(Arc::clone(&open))).await {
        let (Ok(TransactionReply::Fates(fates)), Some(early)) = (result, early.get(&index)) else { continue };
        reply.shards.push(index);
        for (position, fate) in fates {
            let began_early = early.contains(&open[position].producer.producer_id);
            reply.verdicts.push((position, verdict(fate, began_early)));
        }
    }
    Ok(reply)
}

/// A producer that keeps its epoch may always be in some later transaction, on a recreated topic with the same name.
fn verdict(fate: Fate, began_early: bool) -> Verdict {
    match fate {
        Fate::MayBeInProgress if !began_early => Verdict::Unknown,
        Fate::InProgress | Fate::MayBeInProgress => Verdict::Pending,
        Fate::Completed(TransactionResult::Commit) => Verdict::Committed,
        Fate::Completed(TransactionResult::Abort) => Verdict::Aborted,
        Fate::Unknown => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_undelete_does_not_wait_for_the_later_transactions_of_a_producer() {
        assert_eq!(verdict(Fate::MayBeInProgress, false), Verdict::Unknown);
        assert_eq!(verdict(Fate::MayBeInProgress, true), Verdict::Pending);
        assert_eq!(verdict(Fate::InProgress, false), Verdict::Pending);
    }
}
