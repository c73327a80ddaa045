//! FindCoordinator (key 10): finds the coordinator of a group, a transaction or a share-partition.
//!
//! Versions 0-6: v1 key type, v3 flexible, v4 many keys (KIP-699), v6 share groups (KIP-932). The first request creates
//! the internal topic. The coordinator is the leader of the key's partition. Source:
//! `KafkaApis.handleFindCoordinatorRequest`.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use milena_coordinator::share_state::SharePartitionKey;
use milena_metadata::image::MetadataImage;

use super::context::Context;
use super::support::endpoints::{Endpoint, endpoint};
use super::support::errors::{INVALID_REQUEST, denial_message};
use super::support::permission::{OnCluster, OnGroup, OnTransactionalId};
use crate::coordinators::{OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC};

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
/// First version with many keys.
const MANY_KEYS: i16 = 4;
/// First version with keys of share groups.
const SHARE_GROUPS: i16 = 6;

pub(super) async fn handle(
    context: &Context<'_>,
    request: FindCoordinatorRequest,
    describe_group: OnGroup,
    describe_transaction: OnTransactionalId,
    cluster_action: OnCluster,
) -> FindCoordinatorResponse {
    let authorize = |key: &StrBytes| match request.key_type {
        GROUP => describe_group.check(context, key),
        TRANSACTION => describe_transaction.check(context, key),
        SHARE if context.version >= SHARE_GROUPS => {
            cluster_action.check(context)?;
            SharePartitionKey::parse(key).map(drop).ok_or(ResponseError::InvalidRequest)
        }
        SHARE => Err(ResponseError::InvalidRequest),
        _ => Ok(()),
    };
    let keys = if context.version >= MANY_KEYS { request.coordinator_keys } else { vec![request.key] };
    let allowed: Vec<_> = keys.iter().map(authorize).collect();
    let topic = match request.key_type {
        GROUP => Some(OFFSETS_TOPIC),
        TRANSACTION => Some(TRANSACTIONS_TOPIC),
        SHARE => Some(SHARE_GROUPS_TOPIC),
        _ => None,
    };
    if let Some(topic) = topic.filter(|_| allowed.iter().any(Result::is_ok)) {
        context.node.ensure_internal_topic(topic).await;
    }
    let image = context.node.image();
    let found = |index: usize| allowed[index].and_then(|()| find(context, &image, request.key_type, &keys[index]));
    if context.version >= MANY_KEYS {
        let coordinators =
            keys.iter().enumerate().map(|(index, key)| coordinator_entry(request.key_type, key.clone(), found(index)));
        return FindCoordinatorResponse::default().with_coordinators(coordinators.collect());
    }
    let response = FindCoordinatorResponse::default();
    let (mut response, message) = match found(0) {
        Ok(broker) => {
            let response = response.with_node_id(broker.id).with_host(broker.host).with_port(broker.port);
            (response, StrBytes::from_static_str("NONE"))
        }
        Err(error) => {
            let response = response.with_error_code(error.code()).with_node_id(BrokerId(-1)).with_port(-1);
            (response, text_of(error))
        }
    };
    if context.version >= 1 {
        response.error_message = Some(message);
    }
    response
}

fn find(context: &Context<'_>, image: &MetadataImage, key_type: i8, key: &str) -> Result<Endpoint, ResponseError> {
    let coordinators = &context.node.coordinators;
    let (topic, partition) = match key_type {
        GROUP => (OFFSETS_TOPIC, coordinators.groups.partition_of(image, key)),
        TRANSACTION => (TRANSACTIONS_TOPIC, coordinators.transactions.partition_of(image, key)),
        SHARE => {
            let key = SharePartitionKey::parse(key).ok_or(ResponseError::InvalidRequest)?;
            (SHARE_GROUPS_TOPIC, coordinators.share_coordinator.partition_of(image, &key.to_string()))
        }
        _ => return Err(ResponseError::InvalidRequest),
    };
    let registration = image.topics.by_name(topic).and_then(|topic| topic.partitions.get(&partition?));
    let leader = registration.and_then(|partition| image.brokers.get(partition.leader));
    let leader = leader.filter(|broker| !broker.fenced).and_then(|broker| endpoint(context, broker));
    leader.ok_or(ResponseError::CoordinatorNotAvailable)
}

fn coordinator_entry(key_type: i8, key: StrBytes, found: Result<Endpoint, ResponseError>) -> Coordinator {
    let entry = Coordinator::default().with_key(key);
    match found {
        Ok(broker) => entry
            .with_node_id(broker.id)
            .with_host(broker.host)
            .with_port(broker.port)
            .with_error_message(Some(StrBytes::default())),
        Err(error) => entry.with_node_id(BrokerId(-1)).with_port(-1).with_error_code(error.code()).with_error_message(
            Some(match error {
                // Kafka sends no message for a denied key, or for a malformed share-partition key.
                ResponseError::GroupAuthorizationFailed | ResponseError::TransactionalIdAuthorizationFailed => {
                    StrBytes::default()
                }
                ResponseError::InvalidRequest if key_type == SHARE => StrBytes::default(),
                error => text_of(error),
            }),
        ),
    }
}

/// Kafka's standard text for the error (`Errors.message`).
fn text_of(error: ResponseError) -> StrBytes {
    StrBytes::from_static_str(match error {
        ResponseError::CoordinatorNotAvailable => "The coordinator is not available.",
        ResponseError::InvalidRequest => INVALID_REQUEST,
        denial => denial_message(denial),
    })
}
