//! DeleteTopics (key 20): deletes topics by name or by id. Each topic succeeds or fails independently.
//!
//! Versions 0-6: v5 returns an error message, v6 accepts topic ids (KIP-516).
//!
//! Order of checks, as in `ControllerApis.deleteTopics`: whether topics can be deleted at all, timeout, neither or both
//! of name and id, a name or id given twice, existence, a name and an id of the same topic, a mirror.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::record::Record;

use super::change_mirror::{check_not_mirrored, deletion};
use super::response::ApiError;
use super::{Allowance, Context, Decision, Response};

/// The name and the id of a topic, as the request gives them.
type TopicRef = (Option<TopicName>, Uuid);

pub(super) fn decide(
    context: &Context<'_>,
    version: i16,
    request: &DeleteTopicsRequest,
    allowance: &mut Allowance,
) -> Decision {
    let wanted: Vec<TopicRef> = if version >= 6 {
        request.topics.iter().map(|topic| (topic.name.clone(), topic.topic_id)).collect()
    } else {
        request.topic_names.iter().map(|name| (Some(name.clone()), Uuid::nil())).collect()
    };
    let disabled = is_disabled(context);
    let whole = if disabled && version < 3 {
        Some(ResponseError::InvalidRequest)
    } else if disabled {
        Some(ResponseError::TopicDeletionDisabled)
    } else {
        None
    };
    let (records, responses) = match whole {
        Some(error) => {
            let error = ApiError::without_message(error);
            (Vec::new(), wanted.into_iter().map(|(name, id)| topic_result(name, id, Some(&error))).collect())
        }
        None => delete_all(context, &wanted, allowance),
    };
    let response =
        DeleteTopicsResponse::default().with_responses(responses).with_throttle_time_ms(allowance.throttle_time_ms);
    Decision { records, response: Response::DeleteTopics(response) }
}

pub(super) fn is_disabled(context: &Context<'_>) -> bool {
    context.static_config.get("delete.topic.enable").is_some_and(|value| value.trim() == "false")
}

fn delete_all(
    context: &Context<'_>,
    wanted: &[TopicRef],
    allowance: &mut Allowance,
) -> (Vec<Record>, Vec<DeletableTopicResult>) {
    let topics = &context.image.topics;
    let invalid = |message: &str| ApiError::new(ResponseError::InvalidRequest, message);
    let mut seen = BTreeSet::new();
    let duplicates: BTreeSet<_> = wanted.iter().map(key).filter(|entry| !seen.insert(*entry)).collect();
    let mut reported_duplicates = BTreeSet::new();
    let mut responses = Vec::new();
    let mut resolved: BTreeMap<Uuid, usize> = BTreeMap::new();
    for requested in wanted {
        let (name, id) = requested;
        let refuse = |error: ApiError| topic_result(name.clone(), *id, Some(&error));
        let response = match name {
            None if id.is_nil() => refuse(invalid("Neither topic name nor id were specified.")),
            Some(_) if !id.is_nil() => refuse(invalid("You may not specify both topic name and topic id.")),
            _ if duplicates.contains(&key(requested)) => {
                if !reported_duplicates.insert(key(requested)) {
                    continue;
                }
                refuse(invalid(if name.is_some() { "Duplicate topic name." } else { "Duplicate topic id." }))
            }
            _ => {
                let (found, error) = match name {
                    Some(name) => (
                        topics.by_name(name.as_str()),
                        ApiError::new(
                            ResponseError::UnknownTopicOrPartition,
                            "This server does not host this topic-partition.",
                        ),
                    ),
                    None => (
                        topics.by_id(*id),
                        ApiError::new(ResponseError::UnknownTopicId, "This server does not host this topic ID."),
                    ),
                };
                match found {
                    None => refuse(error),
                    Some(topic) if resolved.contains_key(&topic.id) => {
                        if let Some(earlier) = resolved.get(&topic.id).and_then(|index| responses.get_mut(*index)) {
                            let message = "The provided topic name maps to an ID that was already supplied.";
                            let name = TopicName(StrBytes::from_string(topic.name.to_string()));
                            *earlier = topic_result(Some(name), topic.id, Some(&invalid(message)));
                        }
                        continue;
                    }
                    Some(topic) => {
                        resolved.insert(topic.id, responses.len());
                        let name = TopicName(StrBytes::from_string(topic.name.to_string()));
                        topic_result(Some(name), topic.id, None)
                    }
                }
            }
        };
        responses.push(response);
    }
    let mut deleted = Vec::new();
    for response in responses.iter_mut().filter(|response| response.error_code == 0) {
        let topic_id = response.topic_id;
        let Some(topic) = topics.by_id(topic_id) else { continue };
        let checked = check_not_mirrored(context.image, topic, "delete it");
        match checked.and_then(|()| allowance.spend(topic.partitions.len())) {
            Ok(()) => deleted.push(&**topic),
            Err(error) => *response = topic_result(response.name.take(), topic_id, Some(&error)),
        }
    }
    (deletion(context, &deleted), responses)
}

fn key(entry: &TopicRef) -> (Option<&str>, Uuid) {
    (entry.0.as_ref().map(|name| name.as_str()), entry.1)
}

fn topic_result(name: Option<TopicName>, id: Uuid, error: Option<&ApiError>) -> DeletableTopicResult {
    DeletableTopicResult::default()
        .with_name(name)
        .with_topic_id(id)
        .with_error_code(error.map_or(0, |error| error.code))
        .with_error_message(error.and_then(ApiError::message))
}
