//! DeletedTopics, a request of our own (`milena_mirror::undelete::api`): lists, undeletes and purges deleted topics.
//!
//! The broker that the client asks drives each request, and asks the others through [`peers`]. Nothing waits for long:
//! the response says what is missing, and the client repeats the request.
//!
//! Order of checks: the body, Alter on the cluster, `milena.version`, the topic's id, the permissions on the topics,
//! the permissions on the groups.

mod close;
mod peers;
mod undelete;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_metadata::acl::AclOperation::{self, Alter, Delete, Describe, Read};
use milena_metadata::decide::Call;
use milena_metadata::deleted::{DeletedChange, DeletedState, DeletedTopic};
use milena_metadata::mirror::MirrorOutcome;
use milena_mirror::undelete::api::{KEY, Listed, Request, Response};
use milena_mirror::undelete::peer::{PREFIX, Step};
use milena_protocol::kafka_uuid;
use milena_replica::brokers::DELETED_TOPICS;
use uuid::Uuid;

use super::permission::{OnCluster, OnTopic};
use super::removable::removable;
use crate::audit::UNCONFIRMED;
use crate::handlers::context::Context;
use crate::node::Node;

const _: () = assert!(DELETED_TOPICS == KEY);

/// How long the controller may take.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the response to a deletion waits until the metadata has its principal.
const ATTRIBUTION_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a client's request.
const BODY_BYTES_MAX: usize = 2 << 20;

/// Why a request has no result.
#[derive(Debug)]
enum Failure {
    /// The client repeats the request.
    Waiting(String),
    /// An error code, and a message for the user.
    Refused(i16, String),
}

impl Failure {
    fn new(error: ResponseError, message: impl Into<String>) -> Self {
        Self::Refused(error.code(), message.into())
    }
}

/// Returns the error code and the rest of the response body.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> (i16, Vec<u8>) {
    let encoded = match body.strip_prefix(PREFIX) {
        Some(body) => Box::pin(peers::serve(context, body)).await.map(|reply| serde_json::to_vec(&reply)),
        None => Box::pin(serve(context, body)).await.map(|response| serde_json::to_vec(&response)),
    };
    let encoded = match encoded {
        Ok(encoded) => encoded,
        Err(Failure::Waiting(reason)) => serde_json::to_vec(&Response::Waiting(reason)),
        Err(Failure::Refused(code, message)) => return (code, message.into_bytes()),
    };
    (0, encoded.expect("JSON can encode numbers and strings"))
}

/// Records that the client has deleted these topics. After a failure, the list shows no principal.
pub(in crate::handlers) async fn attribute(context: &Context<'_>, mut topic_ids: Vec<Uuid>) {
    let image = context.node.image();
    topic_ids.retain(|id| image.deleted.get(*id).is_some_and(|entry| entry.deleted_by.is_none()));
    if !topic_ids.is_empty() {
        let change = DeletedChange::Attribute { topic_ids, principal: context.connection.principal.as_str().into() };
        _ = Box::pin(context.node.submit(Call::<MirrorOutcome>::from(change), ATTRIBUTION_TIMEOUT)).await;
    }
}

/// Whether each unfenced broker would keep the logs of a topic that is deleted now, or why it does not tell.
pub(super) async fn can_keep(node: &Node) -> BTreeMap<i32, Result<bool, String>> {
    let replies = Box::pin(peers::ask(node, Uuid::nil(), Step::Groups { replaced: None })).await;
    replies.into_iter().map(|(broker, reply)| (broker, reply.map(|reply| reply.can_keep))).collect()
}

async fn serve(context: &Context<'_>, body: &[u8]) -> Result<Response, Failure> {
    if body.len() > BODY_BYTES_MAX {
        return Err(malformed());
    }
    let request: Request = serde_json::from_slice(body).map_err(|_| malformed())?;
    if !matches!(request, Request::List | Request::Removable { .. }) {
        let denied = |error| Failure::new(error, "You need the Alter permission on the cluster.");
        OnCluster::listed(Alter).check(context).map_err(denied)?;
    }
    if !matches!(request, Request::Removable { .. }) {
        check_capability(context.node)?;
    }

    match request {
        Request::List => Ok(Response::Topics(Box::pin(list(context)).await)),
        Request::Plan(wanted) => Box::pin(undelete::begin(context, &wanted, undelete::Mode::Plan)).await,
        Request::Begin(wanted) => Box::pin(undelete::begin(context, &wanted, undelete::Mode::Begin)).await,
        Request::Finish { new_topic_id } => Box::pin(undelete::finish(context, parse_id(&new_topic_id)?)).await,
        Request::PlanPurge { topic_id } => Ok(Box::pin(files(context.node, admit_purge(context, &topic_id)?)).await),
        Request::Purge { topic_id } => {
            let change = DeletedChange::Purge { topic_id: admit_purge(context, &topic_id)? };
            submit(context, change.into()).await.map(|()| Response::Done)
        }
        Request::Removable { topic, removal } => {
            let bytes = Box::pin(removable(context, &topic, &removal)).await;
            bytes.map(Response::Bytes).map_err(|(error, message)| Failure::new(error, message))
        }
    }
}

fn check_capability(node: &Node) -> Result<(), Failure> {
    let image = node.image();
    let message = if image.is_joined() {
        "This broker has joined an Apache Kafka cluster, so it keeps no deleted topics."
    } else if image.features.keeps_deleted_topics() {
        return Ok(());
    } else {
        "Deleted topics are kept from milena.version 10. Upgrade all nodes, and run \"milena features upgrade \
         --feature milena.version=10\"."
    };
    Err(Failure::new(ResponseError::UnsupportedVersion, message))
}

async fn list(context: &Context<'_>) -> Vec<Listed> {
    let (node, image) = (context.node, context.node.image());
    let mut visible: Vec<_> = image.deleted.iter().collect();
    visible.retain(|entry| OnTopic::listed(Describe).allows(context, &entry.name));
    visible.sort_by_key(|entry| std::cmp::Reverse(entry.deleted_ms));

    let mut sizes = BTreeMap::<u128, BTreeMap<i32, u64>>::new();
    if visible.iter().any(|entry| entry.state == DeletedState::Kept) {
        let replies = peers::ask(node, Uuid::nil(), Step::Sizes).await;
        for (topic_id, partition, bytes) in replies.into_values().flatten().flat_map(|reply| reply.sizes) {
            let largest = sizes.entry(topic_id).or_default().entry(partition).or_default();
            *largest = bytes.max(*largest);
        }
    }

    let retention_ms = node.layers(&image).deleted_retention_ms();
    let mut listed = Vec::new();
    for entry in visible {
        let expires = entry.state == DeletedState::Kept && !image.is_retention_paused();
        let new_topic = entry.undelete.as_ref().and_then(|undelete| image.topics.by_id(undelete.topic_id));
        let successor = image.topics.by_name(&entry.name);
        listed.push(Listed {
            name: entry.name.to_string(),
            topic_id: kafka_uuid::encode(entry.id),
            deleted_ms: entry.deleted_ms,
            deleted_by: entry.deleted_by.as_deref().map(str::to_owned),
            expires_ms: expires.then(|| entry.deleted_ms.saturating_add(retention_ms)),
            bytes: sizes.get(&entry.id.as_u128()).map_or(0, |partitions| partitions.values().sum()),
            not_kept: why_not_kept(entry),
            undeleting_as: new_topic.map(|topic| topic.name.to_string()),
            has_restored_successor: successor.is_some_and(|topic| image.mirrors.restore_id(topic.id).is_some()),
        });
    }
    listed
}

fn why_not_kept(entry: &DeletedTopic) -> Option<String> {
    match entry.state {
        DeletedState::Kept => None,
        DeletedState::NotKept(reason) => Some(reason.to_string()),
        DeletedState::Dropped => Some("it is undeleted, or too many topics are kept".to_owned()),
        DeletedState::Purged => {
            let holders: Vec<_> = entry.holders.iter().collect();
            Some(format!("it is purged, and the brokers {holders:?} have yet to confirm that"))
        }
    }
}

fn admit_purge(context: &Context<'_>, topic_id: &str) -> Result<Uuid, Failure> {
    let entry = find(context.node, topic_id)?;
    require(context, Read, &entry.name)?;
    require(context, Delete, &entry.name)?;
    Ok(entry.id)
}

async fn files(node: &Node, topic_id: Uuid) -> Response {
    let replies = peers::ask(node, topic_id, Step::Files).await;
    let image = node.image();
    let absent = image.brokers.iter().map(|broker| broker.id).filter(|id| !replies.get(id).is_some_and(Result::is_ok));
    let absent = absent.collect();
    Response::Files { files: replies.into_values().flatten().flat_map(|reply| reply.files).collect(), absent }
}

fn find(node: &Node, topic_id: &str) -> Result<Arc<DeletedTopic>, Failure> {
    let entry = node.image().deleted.get(parse_id(topic_id)?).cloned();
    let message = || format!("No deleted topic has the id {topic_id}. Its logs have expired, or were removed.");
    entry.ok_or_else(|| Failure::new(ResponseError::UnknownTopicId, message()))
}

fn parse_id(text: &str) -> Result<Uuid, Failure> {
    kafka_uuid::decode(text).ok_or_else(|| Failure::new(ResponseError::InvalidRequest, "The topic id is invalid."))
}

/// The message names the topic only if the client may describe it, because a request may have only its id.
fn require(context: &Context<'_>, operation: AclOperation, topic: &str) -> Result<(), Failure> {
    OnTopic::listed(operation).check(context, topic).map_err(|error| {
        let is_visible = OnTopic::listed(Describe).allows(context, topic);
        let name = if is_visible { format!(" {topic:.249}") } else { String::new() };
        Failure::new(error, format!("You need the {operation:?} permission on the topic{name}."))
    })
}

/// Submits a client's change, and waits until this broker has applied it.
async fn submit(context: &Context<'_>, call: Call<MirrorOutcome>) -> Result<(), Failure> {
    let waiting = |error: ResponseError| Failure::Waiting(format!("{UNCONFIRMED} ({error})"));
    let outcome = Box::pin(context.submit(call, CONTROLLER_TIMEOUT)).await.map_err(waiting)?;
    outcome.error.map_or(Ok(()), |(code, message)| Err(Failure::Refused(code, message)))
}

fn malformed() -> Failure {
    Failure::new(ResponseError::InvalidRequest, "The request is not JSON in a format that this broker supports.")
}
