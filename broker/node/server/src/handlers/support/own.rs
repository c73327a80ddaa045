//! The requests that Kafka does not have. ApiVersions does not list them.
//!
//! Each has only version 0, with header version 1. Each response has header version 0 and begins with an error code.
//!
//! | request | permission | body | response |
//! |---|---|---|---|
//! | DescribeActivity | DESCRIBE on the cluster | none | JSON (`milena_metrics::activity`) |
//! | HighWatermarks | CLUSTER_ACTION | topic ids and partitions | an offset for each, or -1 where this broker does not lead |
//! | ClusterMirrors | DESCRIBE or ALTER on the cluster | JSON (`milena_mirror::api`) | JSON, or a message after an error |
//! | SchemaLog | CLUSTER_ACTION | JSON and a batch (`registry/api.rs`) | JSON and batches |
//! | ReplicaCheck | CLUSTER_ACTION | JSON (`milena_replica::scrubbing`) | JSON and batches |
//! | TransactionFates | CLUSTER_ACTION | JSON (`coordinators/fates.rs`) | a byte for each transaction |
//! | VerifyPartition | ALTER on the cluster, DESCRIBE on the topic | JSON (`milena_metrics::verification`) | JSON, or a message after an error |
//! | RecoverPartitions | ALTER on the cluster, DESCRIBE on the topic | JSON (`milena_integrity::recovery::api`) | JSON, or a message after an error |
//! | HoldCommits | WRITE on the transactional id `milena-backup` | `milena_coordinator::transaction::hold` | the same module |
//! | RestoreTopic | CREATE and WRITE on each topic; for disks, DESCRIBE or CLUSTER_ACTION on the cluster | topics, or saved batches (`milena_mirror::restore`) | their states, or a message after an error |
//! | DeletedTopics | see `deleted_topics`; CLUSTER_ACTION between brokers | JSON (`milena_mirror::undelete`) | JSON, or a message after an error |

use std::collections::BTreeSet;
use std::convert::Infallible;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::ResponseError;
use milena_coordinator::transaction::hold;
use milena_metadata::acl::AclOperation::{Alter, ClusterAction, Describe};
use milena_metrics::activity::{
    self, Activity, BlockedLetters, Connection, QuarantineUsage, Subject, Tiering, TopicRates,
};
use milena_metrics::verification::{self, Scrubbing};
use milena_replica::brokers::{DELETED_TOPICS, HIGH_WATERMARKS, REPLICA_CHECK, SCHEMA_LOG, TRANSACTION_FATES};
use milena_replica::metrics::traffic::Counted;
use milena_replica::scrubbing::recovery_api;
use uuid::Uuid;

use super::permission::{OnCluster, OnGroup, OnTopic, OnTransactionalId};
use super::{cluster_mirrors, deleted_topics, hold_commits, own_audit, recover_partitions, restore_topic, throttling};
use crate::handlers::context::Context;
use crate::handlers::{Reply, encode_with};

/// Key, version and correlation id.
const BEFORE_CLIENT_ID: usize = 8;
const CONNECTIONS_MAX: usize = 1000;
const BLOCKED_LETTERS_MAX: usize = 1000;
const PARTITIONS_MAX: usize = 1000;

/// The key and the name of each request, and the function that audits it.
const REQUESTS: &[(i16, &str, own_audit::Begin)] = &[
    (activity::KEY, "DescribeActivity", own_audit::not_audited),
    (hold::KEY, "HoldCommits", own_audit::hold_commits),
    (HIGH_WATERMARKS, "HighWatermarks", own_audit::not_audited),
    (milena_mirror::api::KEY, "ClusterMirrors", own_audit::cluster_mirrors),
    (SCHEMA_LOG, "SchemaLog", own_audit::not_audited),
    (REPLICA_CHECK, "ReplicaCheck", own_audit::not_audited),
    (TRANSACTION_FATES, "TransactionFates", own_audit::not_audited),
    (verification::KEY, "VerifyPartition", own_audit::verify_partition),
    (recovery_api::KEY, "RecoverPartitions", own_audit::recover_partitions),
    (milena_mirror::restore::KEY, "RestoreTopic", own_audit::restore_topic),
    (DELETED_TOPICS, "DeletedTopics", own_audit::deleted_topics),
];

/// The name of the request with this key.
pub(crate) fn name(key: i16) -> Option<&'static str> {
    REQUESTS.iter().find(|request| request.0 == key).map(|request| request.1)
}

pub(crate) async fn dispatch(context: Context<'_>, frame: Bytes) -> Reply {
    let Some((client_id, body)) = client_id_and_body(&frame) else {
        return Reply::Close(format!("invalid header of {}", context.api_name()));
    };
    let context = &Context { client_id, ..context };
    let handler = async {
        let end_audit = REQUESTS.iter().find(|request| request.0 == context.key).and_then(|it| it.2(context, body));
        let response = match context.key {
            milena_mirror::api::KEY => Box::pin(cluster_mirrors::handle(context, body)).await,
            hold::KEY => with_code(Box::pin(hold_commits::handle(context, body)).await),
            milena_mirror::restore::KEY => Box::pin(restore_topic::handle(context, body)).await,
            DELETED_TOPICS => Box::pin(deleted_topics::handle(context, body)).await,
            HIGH_WATERMARKS => with_code(high_watermarks(context, body)),
            SCHEMA_LOG => with_code(Box::pin(schema_log(context, body)).await),
            REPLICA_CHECK => with_code(Box::pin(replica_check(context, body)).await),
            TRANSACTION_FATES => with_code(Box::pin(transaction_fates(context, body)).await),
            verification::KEY => match Box::pin(verify_partition(context, body)).await {
                Ok(json) => (0, json),
                Err((error, message)) => (error.code(), message.into_bytes()),
            },
            recovery_api::KEY => match Box::pin(recover_partitions::handle(context, body)).await {
                Ok(json) => (0, json),
                Err((error, message)) => (error.code(), message.into_bytes()),
            },
            _ => with_code(Box::pin(activity(context)).await),
        };
        if let Some(end_audit) = end_audit {
            end_audit(&response);
        }

        let (code, body) = response;
        encode_with(context.head(), body.len(), [code].into_iter().collect(), |frame| {
            frame.put_i16(code);
            frame.put_slice(&body);
            Ok::<(), Infallible>(())
        })
    };
    throttling::charge(context, frame.len(), handler).await
}

fn with_code(result: Result<Vec<u8>, ResponseError>) -> (i16, Vec<u8>) {
    result.map_or_else(|error| (error.code(), Vec::new()), |body| (0, body))
}

fn client_id_and_body(frame: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = frame.get(BEFORE_CLIENT_ID..)?.split_first_chunk()?;
    let (client_id, body) = rest.split_at_checked(i16::from_be_bytes(*length).max(0) as usize)?;
    Some((str::from_utf8(client_id).ok()?, body))
}

fn high_watermarks(context: &Context<'_>, mut body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    OnCluster::listed(ClusterAction).check(context)?;
    let mut response = Vec::new();
    while let (Ok(topic_id), Ok(index)) = (body.try_get_u128(), body.try_get_i32()) {
        response.put_i64(context.node.led_high_watermark(Uuid::from_u128(topic_id), index).unwrap_or(-1));
    }
    Ok(response)
}

async fn schema_log(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    OnCluster::listed(ClusterAction).check(context)?;
    crate::registry::leader::serve(context.node, body).await
}

async fn replica_check(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    OnCluster::listed(ClusterAction).check(context)?;
    context.node.scrubber.serve(body).await
}

async fn transaction_fates(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, ResponseError> {
    OnCluster::listed(ClusterAction).check(context)?;
    context.node.coordinators.fates.serve(body).await
}

async fn verify_partition(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, (ResponseError, String)> {
    OnCluster::listed(Alter)
        .check(context)
        .map_err(|error| (error, "You need the Alter permission on the cluster.".to_owned()))?;
    let request = serde_json::from_slice::<verification::Request>(body);
    let request = request.map_err(|_| {
        (ResponseError::InvalidRequest, "The request is not JSON in a format that this broker supports.".to_owned())
    })?;
    if !OnTopic::listed(Describe).allows(context, &request.topic) {
        return Err((
            ResponseError::TopicAuthorizationFailed,
            "You need the Describe permission on the topic.".to_owned(),
        ));
    }

    let verification = context.node.scrubber.verify_for_client(&request).await?;
    if let Some(broker) = request.prefer.filter(|_| verification.is_some()) {
        let (principal, topic) = (context.connection.principal.as_str().escape_debug(), &request.topic);
        tracing::info!(
            target: "kafka.log.LogScrubber",
            "{principal} chose broker {broker} as the correct replica of {topic}-{}",
            request.partition
        );
    }
    serde_json::to_vec(&verification).map_err(|error| (ResponseError::UnknownServerError, error.to_string()))
}

fn scrubbing(context: &Context<'_>) -> Scrubbing {
    let (mut scrubbing, is_visible) =
        (context.node.scrubber.describe(), |topic: &str| OnTopic::listed(Describe).allows(context, topic));
    scrubbing.partitions.retain(|it| is_visible(&it.topic));
    scrubbing.corrupt.retain(|it| is_visible(&it.topic));
    scrubbing.kept.retain(|it| is_visible(&it.topic));
    scrubbing.repairs.retain(|it| is_visible(&it.topic));
    scrubbing
}

async fn activity(context: &Context<'_>) -> Result<Vec<u8>, ResponseError> {
    OnCluster::listed(Describe).check(context)?;
    let (node, counters) = (context.node, &context.node.counters);
    let certificates = node.certificates().await;

    let mut refusals = counters.clients.refusals();
    for denied in refusals.iter_mut().filter_map(|refusal| refusal.denied.as_mut()) {
        let is_visible = match denied.resource_type.as_str() {
            "Topic" => OnTopic::listed(Describe).allows(context, &denied.name),
            "Group" => OnGroup::listed(Describe).allows(context, &denied.name),
            "TransactionalId" => OnTransactionalId::listed(Describe).allows(context, &denied.name),
            other => other == "Cluster",
        };
        if !is_visible {
            denied.name.clear();
        }
    }
    for refusal in &mut refusals {
        let is_hidden = |subject: &mut Subject| match subject {
            Subject::Topic(topic) => !OnTopic::listed(Describe).allows(context, topic),
            Subject::Group(group) => !OnGroup::listed(Describe).allows(context, group),
        };
        if refusal.subject.take_if(is_hidden).is_some() {
            refusal.detail.clear();
        }
    }
    let mut groups = counters.groups.all();
    groups.retain(|past| OnGroup::listed(Describe).allows(context, &past.group));

    let (connection_count, connections) = connections(context);
    let history = counters.history.lock().iter().copied().collect();
    let hanging = node.replicas.directories().iter().filter(|directory| directory.health.progress.hangs());
    let is_admin = OnCluster::listed(Alter).allows(context);
    let activity = Activity {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        is_joined: node.image().is_joined(),
        now_ms: node.now(),
        clock_ahead_ms: node.clock_ahead_ms(),
        started_ms: counters.started,
        history,
        topics: topics(context),
        connection_count,
        connections,
        refusals,
        groups,
        certificates,
        tiering: tiering(context),
        quarantined: quarantined(context),
        hanging: hanging.map(|directory| directory.path.display().to_string()).collect(),
        without_log_dir: without_log_dir(context),
        unopened: unopened(context),
        waiting: waiting(context),
        is_retention_paused: node.image().is_retention_paused(),
        paused_topics: paused_topics(context),
        refuses_reads: node.successors.refuses_reads(),
        unreachable_leaders: node.brokers.unreachable_leaders.lock().clone(),
        default_passwords: if is_admin { node.sasl.with_default_password(&node.image()) } else { Vec::new() },
        blocked_letters: blocked_letters(context),
        schema_registry: node.schema_registry.lock().clone(),
        scrubbing: scrubbing(context),
    };
    serde_json::to_vec(&activity).map_err(|_| ResponseError::UnknownServerError)
}

/// The partitions without a leader that wait for other brokers. Only the first online replica of a partition reports
/// it.
fn waiting(context: &Context<'_>) -> Vec<(String, i32, Vec<i32>)> {
    let image = context.node.image();
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (&topic.name, it)));
    let waiting = partitions.filter(|(_, (_, it))| !it.has_leader()).filter_map(|(topic, (index, partition))| {
        let first = partition.replicas.iter().find(|id| !image.brokers.is_replica_offline(partition, **id))?;
        let awaited = image.brokers.awaited_by(partition);
        let is_named =
            *first == context.node.id && !awaited.is_empty() && OnTopic::listed(Describe).allows(context, topic);
        is_named.then(|| (topic.to_string(), *index, awaited))
    });
    waiting.take(PARTITIONS_MAX).collect()
}

fn paused_topics(context: &Context<'_>) -> Vec<String> {
    let paused = context.node.replicas.all().into_iter().filter(|it| it.config().is_retention_paused);
    let topics: BTreeSet<String> = paused.map(|it| it.topic_partition.topic.to_string()).collect();
    let visible = topics.into_iter().filter(|topic| OnTopic::listed(Describe).allows(context, topic));
    visible.take(PARTITIONS_MAX).collect()
}

fn without_log_dir(context: &Context<'_>) -> Vec<(String, i32)> {
    let partitions = context.node.replicas.partitions_that_miss_a_log_dir().into_iter();
    let visible = partitions.filter(|it| OnTopic::listed(Describe).allows(context, &it.topic));
    visible.take(PARTITIONS_MAX).map(|it| (it.topic.to_string(), it.partition)).collect()
}

fn unopened(context: &Context<'_>) -> Vec<(String, i32, String)> {
    let replicas = context.node.replicas.unopened().into_iter();
    let visible = replicas.filter(|(it, _)| OnTopic::listed(Describe).allows(context, &it.topic));
    visible.take(PARTITIONS_MAX).map(|(it, error)| (it.topic.to_string(), it.partition, error)).collect()
}

fn blocked_letters(context: &Context<'_>) -> Vec<BlockedLetters> {
    let is_visible = |it: &BlockedLetters| {
        OnGroup::listed(Describe).allows(context, &it.group)
            && [&it.topic, &it.dead_letter_topic].iter().all(|topic| OnTopic::listed(Describe).allows(context, topic))
    };
    context.node.shares.blocked_letters().into_iter().filter(is_visible).take(BLOCKED_LETTERS_MAX).collect()
}

fn quarantined(context: &Context<'_>) -> Vec<QuarantineUsage> {
    let all = context.node.replicas.directories().iter().map(|directory| {
        let (count, bytes) = directory.quarantined();
        QuarantineUsage { log_dir: directory.path.display().to_string(), count, bytes }
    });
    all.filter(|usage| usage.count > 0).collect()
}

fn tiering(context: &Context<'_>) -> Option<Tiering> {
    let mut tiering = milena_replica::tiering::describe(context.node)?;
    tiering.partitions.retain(|partition| OnTopic::listed(Describe).allows(context, &partition.topic));
    Some(tiering)
}

fn topics(context: &Context<'_>) -> Vec<TopicRates> {
    let (image, topics) = (context.node.image(), context.node.replicas.host().traffic.topics());
    let rates = topics.into_iter().filter_map(|(id, meters)| {
        let [messages_in, bytes_in, bytes_out] =
            [Counted::MessagesIn, Counted::BytesIn, Counted::BytesOut].map(|counted| meters.of(counted).rates().last);
        let topic = &image.topics.by_id(id).filter(|_| bytes_in + bytes_out > 0.0)?.name;
        let rates = || TopicRates { topic: topic.to_string(), messages_in, bytes_in, bytes_out };
        OnTopic::listed(Describe).allows(context, topic).then(rates)
    });
    rates.collect()
}

/// The number of open connections, and the busiest of them.
fn connections(context: &Context<'_>) -> (usize, Vec<Connection>) {
    let mut open = context.node.counters.clients.open();
    open.sort_by_cached_key(|it| std::cmp::Reverse((it.bytes_in.rates().last + it.bytes_out.rates().last) as u64));
    let busiest = open.iter().take(CONNECTIONS_MAX).map(|it| Connection {
        peer: it.peer(),
        allowing_groups: it.allowing_groups(),
        port: it.address.port(),
        opened_ms: it.opened,
        requests: it.requests.rates().last,
        bytes_in: it.bytes_in.rates().last,
        bytes_out: it.bytes_out.rates().last,
    });
    (open.len(), busiest.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_that_is_cut_off_is_refused() {
        let frame = b"MA\0\0\0\0\0\x07\0\x02idbody";
        assert_eq!(client_id_and_body(frame), Some(("id", &b"body"[..])));
        assert!((0..12).all(|length| client_id_and_body(&frame[..length]).is_none()));
        assert_eq!(client_id_and_body(b"MA\0\0\0\0\0\x07\xff\xff"), Some(("", &[][..])));
    }
}
