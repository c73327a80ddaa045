//! RestoreTopic, a request of our own (`milena_mirror::restore`): creates a topic, and fills it with saved batches.
//!
//! Order of checks: the body, Create on the cluster or the topic, Write on the topic, whether the broker is joined, the restore's id.
//! Every step needs both permissions, because saved batches may hold markers and any producer's id. Each topic of a batch is
//! checked by itself. To replace a topic, the client also needs Delete on the cluster or the topic.

mod leader;
mod space;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena_metadata::acl::AclOperation::{ClusterAction, Create, Delete, Describe, Write};
use milena_metadata::decide::Call;
use milena_metadata::deleted::{DeletedChange, Replaced};
use milena_metadata::image::ConfigMap;
use milena_metadata::mirror::{ChangeMirror, MirrorChange, MirrorOutcome, MirroredTopic, RESTORE, RestoredTopic};
use milena_metadata::quota::QuotaClient;
use milena_metadata::topic_config;
use milena_mirror::configs::EFFECTIVE;
use milena_mirror::restore::space::TIERING;
use milena_mirror::restore::{NewTopic, Request, Response, State, Status, Step, encode_batch, encode_disks};

use super::permission::{OnCluster, OnTopic};
use super::wire::text;
use super::{deleted_topics, throttling};
use crate::handlers::context::Context;
use crate::node::Node;
use crate::registry_topic;

/// How long the controller may take.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(20);

/// An error code, and a message for the user.
#[derive(Clone)]
struct Failure {
    code: i16,
    message: String,
}

impl Failure {
    fn new(error: ResponseError, message: impl Into<String>) -> Self {
        Self { code: error.code(), message: message.into() }
    }
}

/// Returns the error code and the rest of the response body.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> (i16, Vec<u8>) {
    match Request::decode(body) {
        Some(Request::Batch(requests)) => (0, encode_batch(&serve_all(context, requests, body.len()).await)),
        Some(request) => serve_all(context, vec![request], body.len()).await.remove(0),
        None => with_code(Err(malformed())),
    }
}

/// Serves the requests concurrently, so that they share the entries of the metadata log and the waits for followers.
async fn serve_all(context: &Context<'_>, requests: Vec<Request<'_>>, body_bytes: usize) -> Vec<(i16, Vec<u8>)> {
    if requests.iter().any(is_append) {
        throttling::charge_produced(context, body_bytes);
    }

    let (mut admissions, mut appends) = (Vec::new(), space::Appends::default());
    for request in &requests {
        let admission = request.topic().map_or(Ok(()), |topic| admit(context, topic));
        if admission.is_ok()
            && let Request::Leader { target, step: Step::Append, entries, .. } = request
        {
            appends.add(context.node, target, entries);
        }
        admissions.push(admission);
    }
    let room = Box::pin(appends.check(context.node)).await;

    let mut calls = Vec::new();
    for (request, admission) in requests.into_iter().zip(admissions) {
        let admission = if is_append(&request) { admission.and(room.clone()) } else { admission };
        calls.push(Box::pin(serve(context, request, admission)));
    }
    let outcomes = join_all(calls).await;
    outcomes.into_iter().map(with_code).collect()
}

fn is_append(request: &Request<'_>) -> bool {
    matches!(request, Request::Leader { step: Step::Append, .. })
}

async fn serve(
    context: &Context<'_>,
    request: Request<'_>,
    admission: Result<(), Failure>,
) -> Result<Vec<u8>, Failure> {
    admission?;
    let validate_only = matches!(request, Request::Plan(_) | Request::Replace { validate_only: true, .. });
    let response = match request {
        Request::ListUnfinished => list(context, |topic| topic.restore_id.is_some()),
        Request::ListCopied => list(context, |_| true),
        Request::ListSchemaTopics => visible(context, context.node.image().schema_topics()),
        Request::DescribeDisks(topic_ids) => {
            if !OnCluster::listed(ClusterAction).allows(context) {
                let denied = |error| Failure::new(error, "You lack the permission Describe on the cluster.");
                OnCluster::listed(Describe).check(context).map_err(denied)?;
            }
            return Ok(encode_disks(&space::disks(context.node, &topic_ids).await));
        }
        Request::Plan(topic) | Request::Begin(topic) => {
            Response { status: Box::pin(begin(context, topic, None, validate_only)).await?, ..Response::default() }
        }
        Request::Replace { topic, replaced, .. } => {
            admit_replacement(context, &topic, replaced)?;
            Box::pin(check_kept(context.node, &topic.name, replaced)).await?;
            let status = Box::pin(begin(context, topic, Some(replaced), validate_only)).await?;
            Response { status, ..Response::default() }
        }
        Request::Leader { target, step, timeout_ms, entries } => {
            Box::pin(leader::serve(context.node, &target, step, timeout_ms, &entries)).await?
        }
        Request::Batch(_) => return Err(malformed()),
    };
    Ok(Response { throttle_time_ms: context.connection.state.mute.time_ms(), ..response }.encode())
}

fn with_code(outcome: Result<Vec<u8>, Failure>) -> (i16, Vec<u8>) {
    match outcome {
        Ok(body) => (0, body),
        Err(Failure { code, message }) => (code, message.into_bytes()),
    }
}

fn malformed() -> Failure {
    Failure::new(ResponseError::InvalidRequest, "The request is not in a format that this broker supports.")
}

fn admit(context: &Context<'_>, topic: &str) -> Result<(), Failure> {
    let denied = |error| {
        let message = format!("To restore the topic {topic:.249}, you need the permissions Create and Write on it.");
        Failure::new(error, message)
    };
    if !OnCluster::listed(Create).allows(context) {
        OnTopic::listed(Create).check(context, topic).map_err(denied)?;
    }
    OnTopic::listed(Write).check(context, topic).map_err(denied)?;

    if context.node.image().is_joined() {
        let message = "This broker has joined an Apache Kafka cluster. A restore needs Milena's controllers.";
        return Err(Failure::new(ResponseError::UnsupportedVersion, message));
    }
    Ok(())
}

/// The checks of DeleteTopics. A restore also never replaces its own topic.
fn admit_replacement(context: &Context<'_>, topic: &NewTopic, replaced: Replaced) -> Result<(), Failure> {
    let (node, image, name) = (context.node, context.node.image(), &topic.name);
    if !OnCluster::listed(Delete).allows(context) {
        let message = format!("To replace the topic {name:.249}, you need the permission Delete on it.");
        OnTopic::listed(Delete).check(context, name).map_err(|error| Failure::new(error, message))?;
    }

    if !image.features.keeps_deleted_topics() {
        let message = "A restore can replace a topic only from milena.version 10. Delete the topic first.";
        return Err(Failure::new(ResponseError::UnsupportedVersion, message));
    }
    if !node.settings().delete_topic_enable {
        return Err(Failure::new(ResponseError::TopicDeletionDisabled, ""));
    }
    if node.protects_topic(name) {
        return Err(Failure::new(registry_topic::REFUSED, registry_topic::PROTECTED));
    }
    if image.mirrors.restore_id(replaced.topic_id) == Some(topic.restore_id) {
        let message = format!("This restore has created the topic {name:.249}, so it does not replace it.");
        return Err(Failure::new(ResponseError::TopicAlreadyExists, message));
    }
    Ok(())
}

/// The controller knows neither the brokers' free space nor their static configs.
async fn check_kept(node: &Node, name: &str, replaced: Replaced) -> Result<(), Failure> {
    let image = node.image();
    let Some(topic) = image.topics.by_name(name).filter(|topic| topic.id == replaced.topic_id) else { return Ok(()) };
    if replaced.may_be_lost {
        return Ok(());
    }
    let replies = deleted_topics::can_keep(node).await;
    for broker in topic.partitions.values().flat_map(|partition| &partition.replicas) {
        match replies.get(broker) {
            None | Some(Ok(true)) => {}
            Some(Ok(false)) => {
                let message = format!(
                    "The present topic '{name}' would not be kept, because broker {broker} is short of disk space, or \
                     its delete.topic.retention.ms is 0. To delete it for good, add --accept-not-kept."
                );
                return Err(Failure::new(ResponseError::PolicyViolation, message));
            }
            Some(Err(reason)) => {
                return Err(Failure::new(ResponseError::RequestTimedOut, format!("Broker {broker} {reason}.")));
            }
        }
    }
    Ok(())
}

/// Lists the wanted topics among those that are not stopped.
fn list(context: &Context<'_>, is_wanted: fn(&MirroredTopic) -> bool) -> Response {
    let image = context.node.image();
    let wanted = image.mirrors.unstopped_topics().filter(|(_, topic)| is_wanted(topic));
    let names = wanted.filter_map(|(id, _)| Some(&image.topics.by_id(id)?.name));
    visible(context, names.map(|name| &**name))
}

/// Lists each of these topics that the client may describe, once.
fn visible<'a>(context: &Context<'_>, names: impl Iterator<Item = &'a str>) -> Response {
    let names: BTreeSet<&str> = names.filter(|name| OnTopic::listed(Describe).allows(context, name)).collect();
    Response { topics: names.into_iter().map(str::to_owned).collect(), ..Response::default() }
}

async fn begin(
    context: &Context<'_>,
    mut topic: NewTopic,
    replaced: Option<Replaced>,
    validate_only: bool,
) -> Result<Status, Failure> {
    let node = context.node;
    if node.protects_topic(&topic.name) {
        complete_schema_topic(node, &mut topic)?;
    }
    let NewTopic { name, restore_id, partitions, replication_factor, configs } = topic;
    let wanted = RestoredTopic {
        name: name.as_str().into(),
        restore_id,
        partitions,
        replication_factor,
        configs: configs.clone(),
        validate_only,
    };
    let payer = if validate_only { None } else { throttling::mutation_payer(context) };
    let change = match replaced {
        Some(replaced) => MirrorChange::Deleted(DeletedChange::Replace { replaced, topic: wanted }),
        None => MirrorChange::Restore(wanted),
    };
    let refused_configs = submit(node, change, payer).await?.refused;
    if !validate_only && let Some(replaced) = replaced {
        Box::pin(deleted_topics::attribute(context, vec![replaced.topic_id])).await;
    }

    let image = node.image();
    let restored = image.topics.by_name(&name).and_then(|topic| Some((topic.id, image.mirrors.topic(topic.id)?)));
    let (topic_id, state, own) = match restored.filter(|(_, topic)| topic.restore_id == Some(restore_id)) {
        Some((topic_id, topic)) => (topic_id, State::of(topic.state), image.configs.topic(&name).clone()),
        None if validate_only => {
            let accepted = configs.iter().filter(|(key, _)| refused_configs.iter().all(|(other, _)| other != *key));
            let accepted = accepted.map(|(key, value)| (Arc::<str>::from(&**key), Arc::<str>::from(&**value)));
            (uuid::Uuid::nil(), State::Absent, accepted.collect::<ConfigMap>())
        }
        None => return Err(deleted(&name)),
    };
    let resolved = topic_config::resolve(&own, &node.layers(&image)).into_iter();
    let shown = resolved.filter(|it| EFFECTIVE.contains(&it.name) || TIERING.contains(&it.name));
    let configs = shown.map(|it| (it.name.to_owned(), it.value)).collect();
    Ok(Status { state, topic_id, configs, refused_configs })
}

/// Applies the rules of CreateTopics for the topic of the schema registry.
fn complete_schema_topic(node: &Node, topic: &mut NewTopic) -> Result<(), Failure> {
    let configs = topic
        .configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let mut creatable = CreatableTopic::default()
        .with_name(TopicName(text(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(topic.replication_factor)
        .with_configs(configs.collect());
    if !registry_topic::is_fit(&creatable) {
        return Err(Failure::new(registry_topic::REFUSED, registry_topic::PROTECTED));
    }

    registry_topic::complete(node, &mut creatable);
    topic.replication_factor = creatable.replication_factor;
    let configs = creatable.configs.iter().filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
    topic.configs = configs.collect();
    Ok(())
}

/// Submits a change of a restored topic, and waits until this broker has applied it.
async fn submit(node: &Node, change: MirrorChange, payer: Option<QuotaClient>) -> Result<MirrorOutcome, Failure> {
    let call = Call::from(ChangeMirror { mirror: RESTORE.into(), change }).charged_to(payer);
    let outcome = Box::pin(node.submit(call, CONTROLLER_TIMEOUT)).await.map_err(|error| Failure::new(error, ""))?;
    match outcome.error {
        Some((code, message)) => Err(Failure { code, message }),
        None => Ok(outcome),
    }
}

/// The error is retriable, because this broker's metadata may be behind.
fn deleted(topic: &str) -> Failure {
    Failure::new(ResponseError::UnknownTopicId, format!("The topic {topic:.249} was deleted during its restore."))
}
