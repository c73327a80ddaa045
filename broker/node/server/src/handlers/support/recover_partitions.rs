//! RecoverPartitions, a request of our own (`milena_integrity::recovery::api`): the permissions, and the log line of each recovery.

use kafka_protocol::ResponseError;
use milena_metadata::acl::AclOperation::{Alter, Describe};
use milena_replica::scrubbing::recovery_api::{Request, Response};

use super::permission::{OnCluster, OnTopic};
use crate::handlers::context::Context;

pub(super) async fn handle(context: &Context<'_>, body: &[u8]) -> Result<Vec<u8>, (ResponseError, String)> {
    OnCluster::listed(Alter)
        .check(context)
        .map_err(|error| (error, "You need the Alter permission on the cluster.".to_owned()))?;
    let request = serde_json::from_slice::<Request>(body).map_err(|_| {
        (ResponseError::InvalidRequest, "The request is not JSON in a format that this broker supports.".to_owned())
    })?;
    let is_visible = |topic: &str| OnTopic::listed(Describe).allows(context, topic);
    if matches!(&request, Request::Partition { topic, .. } if !is_visible(topic)) {
        let message = "You need the Describe permission on the topic.";
        return Err((ResponseError::TopicAuthorizationFailed, message.to_owned()));
    }

    let mut response = context.node.scrubber.recover_for_client(request.clone()).await?;
    match (&request, &mut response) {
        (_, Response::Waiting(topics)) => topics.retain(|(topic, _)| is_visible(topic)),
        (Request::Partition { topic, partition, execute: Some(plan), .. }, Response::Done { .. }) => {
            let principal = context.connection.principal.as_str().escape_debug();
            tracing::warn!(
                target: "state.change.logger",
                "{principal} has recovered {topic}-{partition} with the plan to {}. The plan {}", plan.way, plan.loss
            );
        }
        _ => {}
    }
    serde_json::to_vec(&response).map_err(|error| (ResponseError::UnknownServerError, error.to_string()))
}
