//! DeleteTopics (key 20): decided by the controller (`milena_metadata::decide::delete_topics`).
//!
//! Versions 0-6: v1 throttle time, v4 flexible, v5 error messages, v6 topic ids (KIP-516). With
//! `delete.topic.enable=false` every topic is rejected, whether it exists or not. The topic of the schema registry is
//! rejected with POLICY_VIOLATION.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use uuid::Uuid;

use super::context::Context;
use super::support::deleted_topics::attribute;
use super::support::errors::{UNKNOWN_TOPIC, denial_message};
use super::support::permission::{OnCluster, OnTopic};
use super::support::repeated_names::{DUPLICATE_NAME, take_denied};
use super::support::throttling::submit_mutation;
use super::support::timeouts::with_timeout;
use super::support::wire::{text, topic_name};
use crate::registry_topic::{PROTECTED, REFUSED};

pub(super) async fn handle(
    context: &Context<'_>,
    mut request: DeleteTopicsRequest,
    delete_any: OnCluster,
    describe: OnTopic,
    delete: OnTopic,
) -> DeleteTopicsResponse {
    if !context.node.settings().delete_topic_enable {
        return submit(context, request).await;
    }
    let (image, may_delete_any) = (context.node.image(), delete_any.allows(context));
    let authorize = |(name, id): &(Option<TopicName>, Uuid)| match name {
        _ if may_delete_any => Ok(()),
        Some(name) if id.is_nil() => {
            describe.check(context, name)?;
            let exists = image.topics.by_name(name).is_some();
            delete
                .check(context, name)
                .map_err(|error| if exists { error } else { ResponseError::UnknownTopicOrPartition })
        }
        // The controller may know an id that this node does not know yet, and would delete that topic unchecked.
        None if !id.is_nil() => {
            delete.check(context, &image.topics.by_id(*id).ok_or(ResponseError::UnknownTopicId)?.name)
        }
        // The controller rejects an entry that has both a name and an id, or neither.
        _ => Ok(()),
    };
    let check = |key: &(Option<TopicName>, Uuid)| {
        authorize(key)?;
        let name = key.0.as_ref().map(|name| name.as_str()).or(image.topics.by_id(key.1).map(|topic| &*topic.name));
        // The registry has never read the topic of an unfinished restore.
        let is_restoring = |name| image.topics.by_name(name).is_some_and(|topic| image.mirrors.is_restoring(topic.id));
        if name.is_some_and(|name| context.node.protects_topic(name) && !is_restoring(name)) {
            Err(REFUSED)
        } else {
            Ok(())
        }
    };
    let mut denied = take_denied(&mut request.topic_names, |name| (Some(name.clone()), Uuid::nil()), check);
    denied.extend(take_denied(&mut request.topics, |topic| (topic.name.clone(), topic.topic_id), check));
    let mut response = submit(context, request).await;
    response.responses.extend(denied.into_iter().map(|((name, id), error)| {
        let message = match error {
            ResponseError::InvalidRequest if name.is_some() => DUPLICATE_NAME,
            ResponseError::InvalidRequest => "Duplicate topic id.",
            ResponseError::UnknownTopicOrPartition => UNKNOWN_TOPIC,
            ResponseError::UnknownTopicId => "This server does not host this topic ID.",
            ResponseError::PolicyViolation => PROTECTED,
            denial => denial_message(denial),
        };
        let visible = image.topics.by_id(id).filter(|topic| describe.allows(context, &topic.name));
        DeletableTopicResult::default()
            .with_name(visible.map(|topic| topic_name(&topic.name)).or(name))
            .with_topic_id(id)
            .with_error_code(error.code())
            .with_error_message(Some(text(message)))
    }));
    response
}

async fn submit(context: &Context<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let refused = |error: ResponseError| {
        let by_name = request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::nil()));
        let by_either = request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id));
        let results = by_name.chain(by_either).map(|(name, topic_id)| {
            let mut result = DeletableTopicResult::default().with_name(name).with_error_code(error.code());
            if context.version >= 6 {
                result = result.with_topic_id(topic_id);
            }
            result
        });
        DeleteTopicsResponse::default().with_responses(results.collect())
    };
    if !context.node.settings().delete_topic_enable {
        let error =
            if context.version < 3 { ResponseError::InvalidRequest } else { ResponseError::TopicDeletionDisabled };
        return refused(error);
    }
    if request.topics.is_empty() && request.topic_names.is_empty() {
        return DeleteTopicsResponse::default();
    }
    with_timeout(context, request.timeout_ms, |timeout_ms, timeout| {
        submit_and_attribute(context, request.clone().with_timeout_ms(timeout_ms), timeout)
    })
    .await
    .unwrap_or_else(refused)
}

async fn submit_and_attribute(
    context: &Context<'_>,
    request: DeleteTopicsRequest,
    timeout: Duration,
) -> Result<DeleteTopicsResponse, ResponseError> {
    let before = context.node.image();
    let throttle_time_ms = |response: &DeleteTopicsResponse| response.throttle_time_ms;
    let response = submit_mutation(context, (context.version, request), timeout, throttle_time_ms).await?;

    // A response has the ids only from version 6 on.
    let mut topic_ids = Vec::new();
    for result in response.responses.iter().filter(|result| result.error_code == 0) {
        let named = result.name.as_ref().and_then(|name| before.topics.by_name(name)).map(|topic| topic.id);
        topic_ids.extend(if result.topic_id.is_nil() { named } else { Some(result.topic_id) });
    }
    Box::pin(attribute(context, topic_ids)).await;
    Ok(response)
}
