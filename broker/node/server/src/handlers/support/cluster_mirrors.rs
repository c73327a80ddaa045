//! ClusterMirrors, a request of our own: `milena_mirror::api` has its JSON.
//!
//! Permissions are checked first, so an unauthorized client learns nothing and cannot make the broker open a
//! connection. The body may hold passwords, so messages quote only its names and patterns. Every change is logged with
//! its principal.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use milena_metadata::acl::AclOperation::{Alter, Describe};
use milena_mirror::api::{Mirror, MirrorError, Request, Response};

use super::permission::{OnCluster, OnGroup, OnTopic};
use crate::handlers::context::Context;
use crate::mirroring::operations::{self, OperationError};
use crate::mirroring::{self, LOGGER};

/// Maximum size of a body. It may contain a keystore and a truststore.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Maximum size of a body that is read for a client without ALTER.
const DESCRIBE_BYTES_MAX: usize = 1024;

/// Returns the error code and the rest of the response body.
pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> (i16, Vec<u8>) {
    match serve(context, body).await {
        Ok(json) => (0, json),
        Err(OperationError { code, message }) => (code, message.into_bytes()),
    }
}

async fn serve(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, OperationError> {
    let response = match admit(context, body)? {
        Request::DescribeClusterMirrors { mirror } => {
            Response { topics: Vec::new(), mirrors: describe(context, mirror) }
        }
        request => Response { topics: Box::pin(perform(context, request)).await?, mirrors: Vec::new() },
    };
    serde_json::to_vec(&response)
        .map_err(|error| OperationError::new(ResponseError::UnknownServerError, error.to_string()))
}

/// Parses the request, and checks the client's permission for it.
fn admit(context: &Context<'_>, body: &[u8]) -> Result<Request, OperationError> {
    let alter = OnCluster::listed(Alter);
    let bytes_max = if alter.allows(context) { BODY_BYTES_MAX } else { DESCRIBE_BYTES_MAX };
    let request = if body.len() > bytes_max {
        Err(format!("the request is larger than {bytes_max} bytes"))
    } else {
        // The text of the error would quote the body.
        serde_json::from_slice::<Request>(body)
            .map_err(|_| "the request is not JSON in a format that this broker supports".to_owned())
    };

    let is_description = matches!(request, Ok(Request::DescribeClusterMirrors { .. }));
    let needed = if is_description { OnCluster::listed(Describe) } else { alter };
    needed
        .require(context)
        .map_err(|(code, message)| OperationError { code, message: message.unwrap_or_default().to_string() })?;
    request.map_err(OperationError::invalid)
}

/// Returns the topics of the response.
async fn perform(context: &Context<'_>, request: Request) -> Result<Vec<String>, OperationError> {
    let (node, mut topics) = (context.node, Vec::new());
    operations::check_not_joined(node)?;
    let (mirror, what) = match request {
        Request::CreateClusterMirror { mirror, config } => {
            let what = format!("created the mirror with {}", servers(&config));
            operations::create(node, checked(&mirror)?, config).await?;
            (mirror, what)
        }
        Request::AlterClusterMirror { mirror, config } => {
            let what = format!("altered the mirror with {}", servers(&config));
            operations::alter(node, checked(&mirror)?, config).await?;
            (mirror, what)
        }
        Request::DeleteClusterMirror { mirror } => {
            operations::delete(node, checked(&mirror)?).await?;
            (mirror, "deleted the mirror".to_owned())
        }
        Request::StartMirrorTopics { mirror, include, exclude } => {
            operations::start(node, checked(&mirror)?, &include, &exclude).await?;
            (mirror, format!("started mirroring the topics {include:?}, excluding {exclude:?}"))
        }
        Request::ChangeMirrorTopics { mirror, topics: patterns, change } => {
            let may_describe = |topic: &str| OnTopic::listed(Describe).allows(context, topic);
            topics = operations::change(node, checked(&mirror)?, &patterns, change, may_describe).await?;
            (mirror, format!("applied {change:?} to {} topics that match {patterns:?}", topics.len()))
        }
        Request::FailDivergedTopics { mirror, topics: names } => {
            if !names.iter().all(|topic| OnTopic::listed(Describe).allows(context, topic.as_str())) {
                return Err(OperationError::new(
                    ResponseError::TopicAuthorizationFailed,
                    "you need the Describe permission on each of the topics",
                ));
            }
            operations::fail_diverged(node, checked(&mirror)?, &names).await?;
            (mirror, format!("marked the diverged topics {names:?} as failed so that they can be recovered"))
        }
        Request::RefreshClusterMirror { mirror } => {
            let may_see = |error: &MirrorError| may_see_error(context, error);
            operations::refresh(node, checked(&mirror)?, may_see).await?;
            return Ok(topics);
        }
        Request::DescribeClusterMirrors { .. } => return Ok(topics),
    };

    let principal = context.connection.principal.as_str().escape_debug().to_string();
    let address = context.connection.peer.ip().to_canonical();
    tracing::info!(target: LOGGER, "Mirror {mirror}: {principal} from {address} {what:.1000}");
    Ok(topics)
}

fn checked(name: &str) -> Result<&str, OperationError> {
    operations::check_name(name).map(|()| name)
}

fn servers(config: &BTreeMap<String, String>) -> String {
    format!("bootstrap.servers={}", config.get("bootstrap.servers").map_or("", String::as_str).escape_debug())
}

/// The mirrors without the topics and groups that the client may not describe.
fn describe(context: &Context<'_>, name: Option<String>) -> Vec<Mirror> {
    let mut mirrors = mirroring::describe(context.node);
    mirrors.retain(|mirror| name.as_ref().is_none_or(|name| *name == mirror.name));
    for mirror in &mut mirrors {
        mirror.topics.retain(|topic| OnTopic::listed(Describe).allows(context, topic.name.as_str()));
        mirror.groups.retain(|group| OnGroup::listed(Describe).allows(context, group.name.as_str()));
        mirror.diverged.retain(|diverged| OnTopic::listed(Describe).allows(context, diverged.topic.as_str()));
        for group in &mut mirror.groups {
            group.topics_not_copied.retain(|topic| OnTopic::listed(Describe).allows(context, topic.as_str()));
        }
        mirror.errors.retain(|error| may_see_error(context, error));
    }
    mirrors
}

fn may_see_error(context: &Context<'_>, error: &MirrorError) -> bool {
    error.topic.as_deref().is_none_or(|topic| OnTopic::listed(Describe).allows(context, topic))
        && error.group.as_deref().is_none_or(|group| OnGroup::listed(Describe).allows(context, group))
}
