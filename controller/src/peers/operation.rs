//! The encoding of operations and their responses, for forwarding to the active controller.
//!
//! Kafka's own requests travel in Kafka's encoding under their own keys; operations without a request have keys
//! below zero. Every body passes the guard before it is decoded, as one from a client does.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AlterClientQuotasRequest, AlterConfigsRequest, AlterPartitionReassignmentsRequest,
    AlterPartitionRequest, AlterUserScramCredentialsRequest, AssignReplicasToDirsRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, CreateAclsRequest, CreateDelegationTokenRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteAclsRequest, DeleteTopicsRequest, ElectLeadersRequest, ExpireDelegationTokenRequest,
    IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest, RenewDelegationTokenRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest, UpdateFeaturesRequest,
};
use kafka_protocol::protocol::{Decodable, Encodable, Message, Request};
use milena_metadata::Record;
use milena_metadata::decide::{AutoCreateTopics, AutoCreatedTopic, ChangeTier, Operation, Response, TierChange};
use milena_metadata::mirror::{ChangeMirror, MirrorOutcome};
use milena_metadata::quota::QuotaClient;
use milena_protocol::{guard, principal::Principal};

use super::fields::{get_bytes, get_text, get_uuid, put_bytes, put_text, put_uuid};
use crate::log::frame::{get_option, get_vec, put_option, put_vec};

const AUTO_CREATE_TOPICS: i16 = -1;
const CORDON_LOG_DIRS: i16 = -2;
const FENCE_BROKER: i16 = -3;
const REMOVE_EXPIRED_TOKENS: i16 = -4;
const CHARGED: i16 = -5;
const CHANGE_TIER: i16 = -6;
const CHANGE_MIRROR: i16 = -7;

/// Why an operation cannot be encoded or decoded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct CodecError(String);

impl CodecError {
    fn new(reason: impl std::fmt::Display) -> Self {
        Self(reason.to_string())
    }
}

/// An encoded operation. Encoding errors are detected before anything is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Encoded(pub(crate) Bytes);

impl Encoded {
    pub(crate) fn new(operation: &Operation) -> Result<Self, CodecError> {
        let mut buffer = BytesMut::new();
        encode(operation, &mut buffer)?;
        Ok(Self(buffer.freeze()))
    }
}

/// `Variant(Request);` for every operation that is one of Kafka's requests; `Variant(Request, field);` if it also has a principal.
macro_rules! requests {
    ($($name:ident($request:ty $(, $principal:ident)?);)*) => {
        fn encode(operation: &Operation, buffer: &mut BytesMut) -> Result<(), CodecError> {
            match operation {
                $(Operation::$name { version, request $(, $principal)? } => {
                    buffer.put_i16(<$request as Request>::KEY);
                    $(put_text(buffer, $principal.as_str());)?
                    put_request(*version, request, buffer)
                })*
                other => put_own(other, buffer),
            }
        }

        pub(crate) fn decode(mut body: Bytes) -> Result<Operation, CodecError> {
            let key = body.try_get_i16().map_err(CodecError::new)?;
            $(
                if key == <$request as Request>::KEY {
                    $(let $principal = get_principal(&mut body)?;)?
                    let (version, request) = get_request(key, &mut body)?;
                    return Ok(Operation::$name { version, request $(, $principal)? });
                }
            )*
            get_own(key, &mut body).ok_or_else(|| CodecError(format!("cannot decode an operation with key {key}")))
        }

        /// The key and the version of each response as it travels.
        #[cfg(test)]
        fn response_versions() -> Vec<(i16, i16)> {
            let versions = |response: Response| {
                let mut buffer = BytesMut::new();
                encode_response(&response, &mut buffer).unwrap();
                (buffer.get_i16(), buffer.get_i16())
            };
            vec![$(versions(Response::$name(Default::default()))),*]
        }

        pub(crate) fn encode_response(response: &Response, buffer: &mut BytesMut) -> Result<(), CodecError> {
            match response {
                $(Response::$name(response) => put_response(<$request as Request>::KEY, response, buffer),)*
                other => put_own_response(other, buffer),
            }
        }

        pub(crate) fn decode_response(mut body: Bytes) -> Result<Response, CodecError> {
            let key = body.try_get_i16().map_err(CodecError::new)?;
            $(
                if key == <$request as Request>::KEY {
                    return get_response(key, &mut body).map(Response::$name);
                }
            )*
            get_own_response(key, &mut body).ok_or_else(|| CodecError(format!("cannot decode a response with key \
                {key}")))
        }
    };
}

requests! {
    CreateTopics(CreateTopicsRequest);
    DeleteTopics(DeleteTopicsRequest);
    CreatePartitions(CreatePartitionsRequest);
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest);
    AlterConfigs(AlterConfigsRequest);
    ElectLeaders(ElectLeadersRequest);
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest);
    ListPartitionReassignments(ListPartitionReassignmentsRequest);
    RegisterBroker(BrokerRegistrationRequest);
    BrokerHeartbeat(BrokerHeartbeatRequest);
    AssignReplicasToDirs(AssignReplicasToDirsRequest);
    AlterPartition(AlterPartitionRequest);
    UnregisterBroker(UnregisterBrokerRequest);
    UnregisterController(UnregisterControllerRequest);
    AllocateProducerIds(AllocateProducerIdsRequest);
    UpdateFeatures(UpdateFeaturesRequest);
    CreateAcls(CreateAclsRequest);
    DeleteAcls(DeleteAclsRequest);
    AlterUserScramCredentials(AlterUserScramCredentialsRequest);
    AlterClientQuotas(AlterClientQuotasRequest);
    CreateDelegationToken(CreateDelegationTokenRequest, requester);
    RenewDelegationToken(RenewDelegationTokenRequest, requester);
    ExpireDelegationToken(ExpireDelegationTokenRequest, requester);
}

/// Writes two versions: the client's, which decides parts of the response, and the one in which the request is encoded.
fn put_request<T: Request>(client_version: i16, request: &T, buffer: &mut BytesMut) -> Result<(), CodecError> {
    let version = client_version.clamp(T::VERSIONS.min, T::VERSIONS.max);
    buffer.put_i16(client_version);
    buffer.put_i16(version);
    request.encode(buffer, version).map_err(CodecError::new)
}

fn get_request<T: Decodable>(key: i16, body: &mut Bytes) -> Result<(i16, T), CodecError> {
    let client_version = body.try_get_i16().map_err(CodecError::new)?;
    let version = body.try_get_i16().map_err(CodecError::new)?;
    guard::check(key, version, body).map_err(CodecError::new)?;
    Ok((client_version, T::decode(body, version).map_err(CodecError::new)?))
}

fn get_principal(body: &mut Bytes) -> Result<Principal, CodecError> {
    get_text(body).and_then(|text| Principal::parse(&text)).ok_or_else(|| CodecError::new("invalid principal"))
}

/// Encodes every field of the response. The forwarding node omits the fields that the client's version lacks.
fn put_response<T: Encodable + Message>(key: i16, response: &T, buffer: &mut BytesMut) -> Result<(), CodecError> {
    // Version 2 of UpdateFeatures lacks the result for each feature.
    let version = if key == UpdateFeaturesRequest::KEY { 1 } else { T::VERSIONS.max };
    buffer.put_i16(key);
    buffer.put_i16(version);
    response.encode(buffer, version).map_err(CodecError::new)
}

fn get_response<T: Decodable>(key: i16, body: &mut Bytes) -> Result<T, CodecError> {
    let version = body.try_get_i16().map_err(CodecError::new)?;
    guard::check_response(key, version, body).map_err(CodecError::new)?;
    T::decode(body, version).map_err(CodecError::new)
}

fn put_own(operation: &Operation, buffer: &mut BytesMut) -> Result<(), CodecError> {
    match operation {
        Operation::AutoCreateTopics(request) => {
            buffer.put_i16(AUTO_CREATE_TOPICS);
            put_vec(buffer, &request.names, |buffer, name| put_text(buffer, name));
            put_option(buffer, request.settings.as_ref(), |buffer, settings| {
                let settings: Vec<_> = settings.iter().collect();
                put_vec(buffer, &settings, |buffer, (key, value)| {
                    put_text(buffer, key);
                    put_text(buffer, value);
                });
            });
        }
        Operation::CordonLogDirs { broker_id, broker_epoch, cordoned } => {
            buffer.put_i16(CORDON_LOG_DIRS);
            buffer.put_i32(*broker_id);
            buffer.put_i64(*broker_epoch);
            put_vec(buffer, cordoned, |buffer, dir| put_uuid(buffer, *dir));
        }
        Operation::FenceBroker { broker_id, broker_epoch } => {
            buffer.put_i16(FENCE_BROKER);
            buffer.put_i32(*broker_id);
            buffer.put_i64(*broker_epoch);
        }
        Operation::RemoveExpiredTokens => buffer.put_i16(REMOVE_EXPIRED_TOKENS),
        Operation::ChangeTier(request) => {
            buffer.put_i16(CHANGE_TIER);
            buffer.put_i32(request.broker_id);
            buffer.put_i64(request.broker_epoch);
            buffer.put_i32(request.leader_epoch);
            buffer.put_u8(request.change as u8);
            buffer.put_i64(request.based_on);
            put_bytes(buffer, &Record::Tier(request.wanted).encode());
            request.store_id.into_iter().for_each(|id| put_uuid(buffer, id));
        }
        Operation::ChangeMirror(request) => {
            buffer.put_i16(CHANGE_MIRROR);
            request.encode(buffer);
        }
        Operation::Charged { client, operation } => {
            buffer.put_i16(CHARGED);
            put_text(buffer, &client.user);
            put_text(buffer, &client.client_id);
            encode(operation, buffer)?;
        }
        other => return Err(CodecError(format!("{other:?} has no encoding"))),
    }
    Ok(())
}

fn get_own(key: i16, body: &mut Bytes) -> Option<Operation> {
    match key {
        AUTO_CREATE_TOPICS => {
            let names = get_vec(body, |body| get_text(body).map(Arc::from))?;
            let settings = get_option(body, get_settings)?;
            Some(Operation::AutoCreateTopics(AutoCreateTopics { names, settings }))
        }
        CORDON_LOG_DIRS => Some(Operation::CordonLogDirs {
            broker_id: body.try_get_i32().ok()?,
            broker_epoch: body.try_get_i64().ok()?,
            cordoned: get_vec(body, get_uuid)?,
        }),
        FENCE_BROKER => {
            Some(Operation::FenceBroker { broker_id: body.try_get_i32().ok()?, broker_epoch: body.try_get_i64().ok()? })
        }
        REMOVE_EXPIRED_TOKENS => Some(Operation::RemoveExpiredTokens),
        CHANGE_TIER => Some(Operation::ChangeTier(ChangeTier {
            broker_id: body.try_get_i32().ok()?,
            broker_epoch: body.try_get_i64().ok()?,
            leader_epoch: body.try_get_i32().ok()?,
            change: *TierChange::ALL.get(usize::from(body.try_get_u8().ok()?))?,
            based_on: body.try_get_i64().ok()?,
            wanted: match Record::decode(&get_bytes(body)?).ok()? {
                Record::Tier(record) => record,
                _ => return None,
            },
            store_id: get_uuid(body),
        })),
        CHANGE_MIRROR => ChangeMirror::decode(body).ok().map(Operation::ChangeMirror),
        CHARGED => {
            let client = QuotaClient { user: get_text(body)?.into(), client_id: get_text(body)?.into() };
            // Nesting would let a message exhaust the stack.
            if body.starts_with(&CHARGED.to_be_bytes()) {
                return None;
            }
            Some(Operation::Charged { client, operation: Box::new(decode(body.clone()).ok()?) })
        }
        _ => None,
    }
}

fn get_settings(body: &mut Bytes) -> Option<BTreeMap<String, String>> {
    Some(get_vec(body, |body| Some((get_text(body)?, get_text(body)?)))?.into_iter().collect())
}

fn put_own_response(response: &Response, buffer: &mut BytesMut) -> Result<(), CodecError> {
    match response {
        Response::AutoCreateTopics(topics) => {
            buffer.put_i16(AUTO_CREATE_TOPICS);
            put_vec(buffer, topics, |buffer, topic| {
                put_text(buffer, &topic.name);
                put_uuid(buffer, topic.topic_id);
                buffer.put_i16(topic.error_code);
                // An error without a text and one with an empty text read the same to a client.
                put_text(buffer, topic.error_message.as_deref().unwrap_or_default());
            });
        }
        Response::CordonLogDirs => buffer.put_i16(CORDON_LOG_DIRS),
        Response::ChangeTier => buffer.put_i16(CHANGE_TIER),
        Response::ChangeMirror(outcome) => {
            buffer.put_i16(CHANGE_MIRROR);
            put_option(buffer, outcome.error.as_ref(), |buffer, (code, message)| {
                buffer.put_i16(*code);
                put_text(buffer, message);
            });
            put_vec(buffer, &outcome.refused, |buffer, (name, reason)| {
                put_text(buffer, name);
                put_text(buffer, reason);
            });
        }
        Response::FenceBroker => buffer.put_i16(FENCE_BROKER),
        Response::RemoveExpiredTokens => buffer.put_i16(REMOVE_EXPIRED_TOKENS),
        other => return Err(CodecError(format!("{other:?} has no encoding"))),
    }
    Ok(())
}

fn get_own_response(key: i16, body: &mut Bytes) -> Option<Response> {
    match key {
        AUTO_CREATE_TOPICS => {
            let topics = get_vec(body, |body| {
                Some(AutoCreatedTopic {
                    name: get_text(body)?.into(),
                    topic_id: get_uuid(body)?,
                    error_code: body.try_get_i16().ok()?,
                    error_message: Some(get_text(body)?).filter(|text| !text.is_empty()),
                })
            })?;
            Some(Response::AutoCreateTopics(topics))
        }
        CORDON_LOG_DIRS => Some(Response::CordonLogDirs),
        CHANGE_TIER => Some(Response::ChangeTier),
        CHANGE_MIRROR => Some(Response::ChangeMirror(MirrorOutcome {
            error: get_option(body, |body| Some((body.try_get_i16().ok()?, get_text(body)?)))?,
            refused: get_vec(body, |body| Some((get_text(body)?, get_text(body)?)))?,
        })),
        FENCE_BROKER => Some(Response::FenceBroker),
        REMOVE_EXPIRED_TOKENS => Some(Response::RemoveExpiredTokens),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{
        AlterPartitionResponse, CreateTopicsResponse, TopicName, UpdateFeaturesResponse,
        create_topics_request::CreatableTopic, update_features_response::UpdatableFeatureResult,
    };
    use kafka_protocol::protocol::StrBytes;
    use milena_metadata::mirror::MirrorChange;
    use milena_metadata::record::{Tier, TierRecord};
    use uuid::Uuid;

    use super::*;

    fn there(operation: &Operation) -> Operation {
        let mut buffer = BytesMut::new();
        encode(operation, &mut buffer).unwrap();
        decode(buffer.freeze()).unwrap()
    }

    fn back(response: &Response) -> Response {
        let mut buffer = BytesMut::new();
        encode_response(response, &mut buffer).unwrap();
        decode_response(buffer.freeze()).unwrap()
    }

    #[test]
    fn operations_arrive_as_they_were_sent() {
        let topic = CreatableTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("orders")))
            .with_num_partitions(3)
            .with_replication_factor(1);
        // Version 0 is older than what the codec knows; the response still depends on it.
        for version in [0, 7] {
            let request = CreateTopicsRequest::default().with_topics(vec![topic.clone()]).with_timeout_ms(5);
            let operation = Operation::CreateTopics { version, request };
            assert_eq!(there(&operation), operation);
        }
        for operation in [
            Operation::AlterPartition { version: 3, request: AlterPartitionRequest::default().with_broker_epoch(4) },
            Operation::AutoCreateTopics(AutoCreateTopics { names: vec!["a".into(), "b".into()], settings: None }),
            Operation::AutoCreateTopics(AutoCreateTopics::new(
                vec!["a".into()],
                &[("num.partitions".to_owned(), "4".to_owned())].into(),
            )),
            Operation::CordonLogDirs { broker_id: 3, broker_epoch: 9, cordoned: vec![Uuid::from_u128(5)] },
            Operation::FenceBroker { broker_id: 3, broker_epoch: 9 },
            Operation::UnregisterController {
                version: 0,
                request: UnregisterControllerRequest::default().with_controller_id(3),
            },
            Operation::ChangeTier(ChangeTier {
                broker_id: 3,
                broker_epoch: 9,
                leader_epoch: 2,
                change: TierChange::Found,
                based_on: 4,
                wanted: TierRecord { topic_id: Uuid::from_u128(5), partition_id: 1, tier: Tier::NONE },
                store_id: Some(Uuid::from_u128(6)),
            }),
            Operation::ChangeMirror(ChangeMirror {
                mirror: "old".into(),
                change: MirrorChange::Recover(vec![Uuid::from_u128(5)]),
            }),
            Operation::RenewDelegationToken {
                version: 2,
                request: RenewDelegationTokenRequest::default().with_renew_period_ms(5),
                requester: Principal::user("alice"),
            },
            Operation::Charged {
                client: QuotaClient { user: "alice".into(), client_id: "app".into() },
                operation: Box::new(Operation::RemoveExpiredTokens),
            },
        ] {
            assert_eq!(there(&operation), operation);
        }
    }

    #[test]
    fn answers_arrive_as_they_were_sent() {
        let topic = |error_message: Option<&str>| AutoCreatedTopic {
            name: "a".into(),
            topic_id: Uuid::from_u128(7),
            error_code: 3,
            error_message: error_message.map(str::to_owned),
        };
        let updated = UpdatableFeatureResult::default().with_feature("group.version".into());
        for response in [
            Response::CreateTopics(CreateTopicsResponse::default().with_throttle_time_ms(3)),
            Response::UpdateFeatures(UpdateFeaturesResponse::default().with_results(vec![updated])),
            Response::AlterPartition(AlterPartitionResponse::default().with_error_code(3)),
            Response::AutoCreateTopics(vec![topic(None), topic(Some("no"))]),
            Response::CordonLogDirs,
            Response::ChangeTier,
            Response::ChangeMirror(MirrorOutcome { error: Some((42, "no".to_owned())), refused: Vec::new() }),
            Response::ChangeMirror(MirrorOutcome { error: None, refused: vec![("a".to_owned(), "no".to_owned())] }),
            Response::FenceBroker,
        ] {
            assert_eq!(back(&response), response);
        }
    }

    #[test]
    fn what_is_no_operation_is_refused() {
        for bytes in [&[][..], &[0], &[0, 19], &[0, 19, 0, 7, 0, 7], &[0xff, 0xff, 0xff, 0xff], &[0x7f, 0, 0, 0]] {
            assert!(decode(Bytes::from_static(bytes)).is_err(), "{bytes:?}");
            assert!(decode_response(Bytes::from_static(bytes)).is_err(), "{bytes:?}");
        }
    }

    /// A node decodes only the versions that its own `kafka-protocol` has. An update of that crate must not raise them.
    #[test]
    fn responses_travel_in_the_versions_that_earlier_releases_read() {
        let versions: Vec<_> = response_versions().iter().map(|(key, version)| format!("{key}v{version}")).collect();
        let expected = "19v7 20v6 37v3 44v1 33v2 43v2 45v1 46v0 62v4 63v2 73v0 56v3 64v0 94v0 67v0 57v1 30v3 31v3 51v0 49v1 \
                        38v3 39v2 40v2";
        assert_eq!(versions.join(" "), expected);
    }
}
