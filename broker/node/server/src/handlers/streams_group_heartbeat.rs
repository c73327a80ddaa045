//! StreamsGroupHeartbeat (key 88): a member of a streams group joins, heartbeats, reports its tasks or leaves
//! (KIP-1071).
//!
//! Versions 0 and 1. Missing internal topics are created in the background, with the client's permissions and against
//! its quota. The response to a later heartbeat reports a failure. Source: `KafkaApis.handleStreamsGroupHeartbeat`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};
use milena_coordinator::group::request::{GroupReply, GroupRequest};
use milena_metadata::decide::{Call, is_internal, validate_topic_name};
use milena_protocol::messages::streams_group::{
    KeyValue, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TopicInfo,
};
use milena_utils::text::short_list;

use super::context::Context;
use super::support::audit;
use super::support::coordinator_calls::call_group_coordinator;
use super::support::errors::default_message;
use super::support::permission::{OnCluster, OnGroup, OnTopic};
use super::support::throttling::mutation_payer;
use super::support::wire::{text, topic_name};
use crate::audit::{AutoCreation, Pending};
use crate::node::Node;

/// The code of the status MISSING_INTERNAL_TOPICS.
const MISSING_INTERNAL_TOPICS: i8 = 3;
/// A version of CreateTopics that refuses topics beyond the client's quota.
const CREATE_TOPICS_VERSION: i16 = 7;
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum failures that a status names.
const FAILURES_SHOWN: usize = 3;

pub(super) async fn handle(
    context: &Context<'_>,
    request: StreamsGroupHeartbeatRequest,
    read: OnGroup,
    describe: OnTopic,
    create_any: OnCluster,
    create: OnTopic,
) -> StreamsGroupHeartbeatResponse {
    let allowed = context.node.check_streams_groups().and_then(|()| read.check(context, &request.group_id));
    if let Err(error) = allowed {
        return refused(error, None);
    }
    if let Err((error, message)) = check_topics(context, &request, describe) {
        return refused(error, message);
    }

    let group = Arc::clone(&request.group_id);
    let group_request = GroupRequest::StreamsGroupHeartbeat { client: context.client(), request: Box::new(request) };
    let extract = |reply| match reply {
        GroupReply::StreamsGroupHeartbeat(response, missing) => Some((response, missing)),
        _ => None,
    };
    let elsewhere = |error| (refused(error, None), Vec::new());
    let (mut response, missing) =
        call_group_coordinator(context, &group, group_request, extract, elsewhere).await.wait().await;

    if let Some(status) = response.status.iter_mut().flatten().find(|it| it.status_code == MISSING_INTERNAL_TOPICS) {
        let may_create_any = create_any.allows(context);
        let names = missing.iter().map(|topic| &*topic.name);
        let denied: Vec<&str> = names.filter(|name| !may_create_any && create.check(context, name).is_err()).collect();
        let creation_error = if denied.is_empty() {
            let retry_after = 2 * Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
            begin_creation(context, &missing, retry_after);
            failures(context.node, &missing)
        } else {
            for name in &denied {
                audit::deny_creation(context, name);
            }
            Some(format!("Unauthorized to CREATE on topics {}", denied.join(", ")))
        };
        if let Some(creation_error) = creation_error {
            status.status_detail = clipped(&format!("{}; {creation_error}.", status.status_detail));
        }
    }
    response
}

fn refused(error: ResponseError, message: Option<String>) -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse {
        error_code: error.code(),
        error_message: message.as_deref().map(clipped),
        status: Some(Vec::new()),
        ..StreamsGroupHeartbeatResponse::default()
    }
}

/// Truncates a text to the maximum length of a protocol string.
fn clipped(text: &str) -> Arc<str> {
    text[..text.floor_char_boundary(i16::MAX as usize)].into()
}

/// The topics of a topology must be legal, and visible to the client.
fn check_topics(
    context: &Context<'_>,
    request: &StreamsGroupHeartbeatRequest,
    describe: OnTopic,
) -> Result<(), (ResponseError, Option<String>)> {
    let topics = request.topology.iter().flat_map(|topology| &topology.subtopologies).flat_map(|part| {
        let internal = part.repartition_source_topics.iter().chain(&part.state_changelog_topics);
        part.source_topics.iter().chain(&part.repartition_sink_topics).chain(internal.map(|topic| &topic.name))
    });
    let mut seen = BTreeSet::new();
    let topics: Vec<&str> = topics.map(|name| &**name).filter(|name| seen.insert(*name)).collect();

    let named = |is_wrong: fn(&str) -> bool| {
        let wrong: Vec<&str> = topics.iter().copied().filter(|name| is_wrong(name)).collect();
        (!wrong.is_empty()).then(|| wrong.join(","))
    };
    let invalid = |message| Err((ResponseError::StreamsInvalidTopology, Some(message)));
    if let Some(names) = named(is_internal) {
        return invalid(format!("Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."));
    }
    if let Some(names) = named(|name| validate_topic_name(name).is_err()) {
        return invalid(format!("Topic names {names} are not valid topic names."));
    }
    topics.iter().try_for_each(|topic| describe.check(context, topic)).map_err(|error| (error, None))
}

/// Starts a task for the topics that no other task is creating. It ends with the controller's response.
fn begin_creation(context: &Context<'_>, missing: &[TopicInfo], retry_after: Duration) {
    let (node, now) = (context.node, context.node.clock.monotonic());
    let mut known = node.streams_topics.lock();
    let mut topics: Vec<_> = missing.iter().filter(|topic| known.begin(&topic.name, now)).map(creatable).collect();
    topics.retain(|topic| {
        let refusal = node.mirrors.check_name_is_free(&node.image(), &topic.name).err();
        refusal.inspect(|reason| known.end(&topic.name, Some(reason), now + retry_after)).is_none()
    });
    drop(known);
    if !topics.is_empty() {
        let names = topics.iter().map(|topic| topic.name.clone()).collect();
        let request = CreateTopicsRequest::default().with_topics(topics);
        let pending = audit::begin(context, AutoCreation::ACTION).of(request.clone());
        let call = Call::from((CREATE_TOPICS_VERSION, request));
        let call = call.sent_by(context.sender()).charged_to(mutation_payer(context));
        tokio::spawn(create_topics(Arc::clone(node), names, call, pending, retry_after));
    }
}

fn creatable(topic: &TopicInfo) -> CreatableTopic {
    let config =
        |it: &KeyValue| CreatableTopicConfig::default().with_name(text(&it.key)).with_value(Some(text(&it.value)));
    CreatableTopic::default()
        .with_name(topic_name(&topic.name))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(if topic.replication_factor == 0 { -1 } else { topic.replication_factor })
        .with_configs(topic.topic_configs.iter().map(config).collect())
}

async fn create_topics(
    node: Arc<Node>,
    names: Vec<TopicName>,
    call: Call<CreateTopicsResponse>,
    pending: Pending<CreateTopicsRequest>,
    retry_after: Duration,
) {
    let message = |error| default_message(error).map_or_else(|| error.to_string(), |message| message.to_string());
    let created = node.submit(call, CREATION_TIMEOUT).await;
    pending.end_with(&created);
    let failures: BTreeMap<_, String> = match created {
        Ok(response) => {
            let failures = response.topics.into_iter().filter_map(|topic| {
                let error = ResponseError::try_from_code(topic.error_code)?;
                Some((topic.name, topic.error_message.map_or_else(|| message(error), |message| message.to_string())))
            });
            failures.collect()
        }
        Err(error) => names.iter().map(|name| (name.clone(), message(error))).collect(),
    };

    let until = node.clock.monotonic() + retry_after;
    let mut known = node.streams_topics.lock();
    for name in &names {
        known.end(name, failures.get(name).map(String::as_str), until);
    }
}

/// Why recent attempts to create these topics failed.
fn failures(node: &Node, missing: &[TopicInfo]) -> Option<String> {
    let (known, now) = (node.streams_topics.lock(), node.clock.monotonic());
    let failures = missing.iter().filter_map(|topic| Some((&topic.name, known.failure(&topic.name, now)?)));
    let shown = short_list(failures.map(|(topic, why)| format!("{topic} ({why})")), FAILURES_SHOWN);
    (!shown.is_empty()).then(|| format!("Creation failed: {shown}"))
}
