//! Dispatches request frames to handlers. Each API has one file, and one table lists the supported APIs.
//!
//! `apis!` generates the dispatch, the ApiVersions response and `docs/compatibility.md` from the same lines. Handlers
//! never import each other; shared code is in `support`. A handler is a sequence of checks, followed by one call.

#![deny(unused_variables, unused_must_use, reason = "a handler must check the permissions that it is given")]

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod add_raft_voter;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
pub mod connection_state;
mod consumer_group_describe;
mod consumer_group_heartbeat;
pub mod context;
mod create_acls;
mod create_delegation_token;
mod create_partitions;
mod create_topics;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_share_group_state;
mod delete_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_delegation_token;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod elect_leaders;
mod end_txn;
mod expire_delegation_token;
mod fetch;
mod find_coordinator;
mod get_telemetry_subscriptions;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod initialize_share_group_state;
mod join_group;
mod leave_group;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod produce;
mod push_telemetry;
mod read_share_group_state;
mod read_share_group_state_summary;
mod remove_raft_voter;
mod renew_delegation_token;
mod sasl_authenticate;
mod sasl_handshake;
mod share_acknowledge;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod support;
mod sync_group;
mod txn_offset_commit;
mod unregister_broker;
mod unregister_controller;
mod update_features;
mod update_raft_voter;
mod write_share_group_state;
mod write_txn_markers;

use std::fmt::Write as _;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::protocol::{Decodable, Encodable};
use milena_metadata::acl::AclOperation;
use milena_protocol::file_range::Chunk;
use milena_protocol::{FrameError, RequestHead, api, guard, legacy};

use crate::coordinators::Deferred;
use crate::node::Node;
use context::{ConnectionInfo, Context, EndpointType, Head};
use support::outcome::HasOutcome;
pub use support::outcome::Outcome;
pub use support::served_on::served_on;
use support::{audit, own, permission, throttling};

/// Large enough for a header with a usual client id.
const USUAL_HEADER_BYTES: usize = 128;
/// Large enough for a client id of the maximum length, and for future tagged fields.
const HEADER_BYTES_MAX: usize = 64 * 1024;

/// The result of handling a request.
pub enum Reply {
    /// A response in one buffer, including the frame's length.
    Response(Bytes, Outcome),
    /// A response that consists of buffers and file ranges.
    Chunks(Vec<Chunk>, Outcome),
    /// The state has changed; the response waits for replicas or a disk.
    Later(Pin<Box<dyn Future<Output = Reply> + Send>>),
    /// No response, as for a Produce with `acks=0`.
    Nothing,
    /// No response. The connection is closed, for this reason.
    Close(String),
}

/// A supported API: one entry of [`APIS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Api {
    /// The API key.
    pub key: i16,
    /// The API's name in Kafka's documentation.
    pub name: &'static str,
    /// Lowest version served.
    pub min: i16,
    /// Highest version served.
    pub max: i16,
    /// The permissions that its handler checks: an operation, and `On` with a type of resource.
    pub permissions: &'static [(&'static str, &'static str)],
    /// Whether its requests appear in the audit log.
    pub auditing: Auditing,
}

/// Whether the requests of an API appear in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Auditing {
    /// The dispatch writes the lines. The request must implement [`crate::audit::Audited`].
    Audited,
    /// The handler writes the lines, because it decodes the request itself, or because only some requests are changes.
    AuditedByHandler,
    /// The API only reads, or is the ordinary work of clients or nodes.
    NotAudited,
}

/// Each line has the form `Name min..=max => module (kind) [permissions] Auditing;`. With the kind `message`, the macro decodes
/// the request and encodes the response. With `raw`, the handler gets the body's bytes and builds the [`Reply`].
/// `async` is added if the handler may wait, and `later` if its response may wait while the connection reads further
/// requests. The handler gets one more argument for each [`permission`].
macro_rules! apis {
    ($($(#[$note:meta])* $name:ident $min:literal..=$max:literal => $module:ident ($($kind:tt)+)
        [$($operation:ident $on:ident),*] $auditing:ident;)*) => {
        /// Everything this broker serves, by API key.
        pub const APIS: &[Api] = &[
            $(Api {
                key: api::key_of(stringify!($name)),
                name: stringify!($name),
                min: $min,
                max: $max,
                permissions: &[$((stringify!($operation), stringify!($on))),*],
                auditing: Auditing::$auditing,
            },)*
        ];

        async fn route(context: &Context<'_>, key: i16, body: BytesMut) -> Reply {
            $(
                if key == const { api::key_of(stringify!($name)) } {
                    return apis!(@ $auditing $($kind)+, $module, context, body $(, permission::$on::listed(AclOperation::$operation))*);
                }
            )*
            Reply::Close(format!("api key {key} has no handler"))
        }
    };
    (@ Audited message async, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        match decode($context, $body) {
            Ok(request) => {
                let handle = |request| $module::handle($context, request $(, $needs)*);
                respond($context, &Box::pin(audit::around($context, request, handle)).await)
            }
            Err(reply) => reply,
        }
    };
    (@ Audited message later, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        match decode($context, $body) {
            Ok(request) => {
                let handle = |request| $module::handle($context, request $(, $needs)*);
                respond_later($context, Box::pin(audit::around_later($context, request, handle)).await)
            }
            Err(reply) => reply,
        }
    };
    (@ AuditedByHandler $($rest:tt)+) => { apis!(@ $($rest)+) };
    (@ NotAudited $($rest:tt)+) => { apis!(@ $($rest)+) };
    (@ message, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        match decode($context, $body) {
            Ok(request) => respond($context, &$module::handle($context, request $(, $needs)*)),
            Err(reply) => reply,
        }
    };
    (@ message async, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        match decode($context, $body) {
            Ok(request) => respond($context, &Box::pin($module::handle($context, request $(, $needs)*)).await),
            Err(reply) => reply,
        }
    };
    (@ message later, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        match decode($context, $body) {
            Ok(request) => respond_later($context, Box::pin($module::handle($context, request $(, $needs)*)).await),
            Err(reply) => reply,
        }
    };
    (@ raw, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        $module::handle($context, $body $(, $needs)*)
    };
    (@ raw async, $module:ident, $context:ident, $body:ident $(, $needs:expr)*) => {
        $module::handle($context, $body $(, $needs)*).await
    };
}

apis! {
    Produce 0..=13 => produce (raw async) [Write OnTransactionalId, Write OnTopic] NotAudited;
    Fetch 0..=18 => fetch (raw async) [Read OnTopic, ClusterAction OnCluster] NotAudited;
    ListOffsets 0..=11 => list_offsets (raw async) [Describe OnTopic, ClusterAction OnCluster] NotAudited;
    Metadata 0..=13 => metadata (message async) [Describe OnTopic, Create OnCluster, Create OnTopic, Describe OnCluster] AuditedByHandler;
    FindCoordinator 0..=6 => find_coordinator (message async) [Describe OnGroup, Describe OnTransactionalId, ClusterAction OnCluster] NotAudited;
    OffsetCommit 0..=10 => offset_commit (raw async) [Read OnGroup, Read OnTopic] AuditedByHandler;
    OffsetFetch 0..=10 => offset_fetch (message later) [Describe OnGroup, Describe OnTopic] NotAudited;
    JoinGroup 0..=9 => join_group (message later) [Read OnGroup] NotAudited;
    Heartbeat 0..=4 => heartbeat (message later) [Read OnGroup] NotAudited;
    LeaveGroup 0..=5 => leave_group (message later) [Read OnGroup] NotAudited;
    SyncGroup 0..=5 => sync_group (message later) [Read OnGroup] NotAudited;
    DescribeGroups 0..=6 => describe_groups (message later) [Describe OnGroup] NotAudited;
    ListGroups 0..=5 => list_groups (message later) [Describe OnCluster, Describe OnGroup] NotAudited;
    SaslHandshake 0..=1 => sasl_handshake (message) [] NotAudited;
    ApiVersions 0..=5 => api_versions (message) [] NotAudited;
    CreateTopics 0..=7 => create_topics (message async) [Create OnCluster, Create OnTopic, DescribeConfigs OnTopic] Audited;
    DeleteTopics 0..=6 => delete_topics (message async) [Delete OnCluster, Describe OnTopic, Delete OnTopic] Audited;
    DeleteRecords 0..=2 => delete_records (message async) [Delete OnTopic] Audited;
    InitProducerId 0..=5 => init_producer_id (message later) [Write OnTransactionalId, IdempotentWrite OnCluster, Write OnTopic] NotAudited;
    AddPartitionsToTxn 0..=5 => add_partitions_to_txn (message later) [Write OnTransactionalId, Write OnTopic, ClusterAction OnCluster] NotAudited;
    AddOffsetsToTxn 0..=4 => add_offsets_to_txn (message later) [Write OnTransactionalId, Read OnGroup] NotAudited;
    EndTxn 0..=5 => end_txn (message later) [Write OnTransactionalId] NotAudited;
    WriteTxnMarkers 0..=2 => write_txn_markers (message async) [Alter OnCluster, ClusterAction OnCluster] AuditedByHandler;
    TxnOffsetCommit 0..=6 => txn_offset_commit (message later) [Write OnTransactionalId, Read OnGroup, Read OnTopic] NotAudited;
    OffsetForLeaderEpoch 0..=4 => offset_for_leader_epoch (message) [ClusterAction OnCluster, Describe OnTopic] NotAudited;
    DescribeAcls 0..=3 => describe_acls (raw) [Describe OnCluster] NotAudited;
    CreateAcls 0..=3 => create_acls (raw async) [Alter OnCluster] AuditedByHandler;
    DeleteAcls 0..=3 => delete_acls (raw async) [Alter OnCluster] AuditedByHandler;
    DescribeConfigs 0..=4 => describe_configs (message) [DescribeConfigs OnTopic, DescribeConfigs OnGroup, DescribeConfigs OnCluster] NotAudited;
    AlterConfigs 0..=2 => alter_configs (message async) [AlterConfigs OnTopic, AlterConfigs OnGroup, AlterConfigs OnCluster] Audited;
    AlterReplicaLogDirs 0..=2 => alter_replica_log_dirs (message async) [Alter OnCluster] Audited;
    DescribeLogDirs 0..=5 => describe_log_dirs (message async) [Describe OnCluster] NotAudited;
    SaslAuthenticate 0..=2 => sasl_authenticate (message) [] NotAudited;
    CreatePartitions 0..=3 => create_partitions (message async) [Alter OnTopic] Audited;
    CreateDelegationToken 0..=3 => create_delegation_token (message async) [CreateTokens OnUser] Audited;
    RenewDelegationToken 0..=2 => renew_delegation_token (message async) [] Audited;
    ExpireDelegationToken 0..=2 => expire_delegation_token (message async) [] Audited;
    DescribeDelegationToken 0..=3 => describe_delegation_token (message) [Describe OnDelegationToken, DescribeTokens OnUser] NotAudited;
    DeleteGroups 0..=3 => delete_groups (message later) [Delete OnGroup] Audited;
    ElectLeaders 0..=2 => elect_leaders (message async) [Alter OnCluster] Audited;
    IncrementalAlterConfigs 0..=1 => incremental_alter_configs (message async) [AlterConfigs OnTopic, AlterConfigs OnGroup, AlterConfigs OnCluster, ClusterAction OnCluster] Audited;
    AlterPartitionReassignments 0..=1 => alter_partition_reassignments (message async) [Alter OnCluster] Audited;
    ListPartitionReassignments 0..=0 => list_partition_reassignments (message async) [Describe OnCluster] NotAudited;
    OffsetDelete 0..=0 => offset_delete (message later) [Delete OnGroup, Read OnTopic] Audited;
    DescribeClientQuotas 0..=1 => describe_client_quotas (message) [DescribeConfigs OnCluster] NotAudited;
    AlterClientQuotas 0..=1 => alter_client_quotas (message async) [AlterConfigs OnCluster] Audited;
    DescribeUserScramCredentials 0..=0 => describe_user_scram_credentials (message) [Describe OnCluster] NotAudited;
    AlterUserScramCredentials 0..=0 => alter_user_scram_credentials (message async) [Alter OnCluster] Audited;
    DescribeQuorum 0..=2 => describe_quorum (message async) [Describe OnCluster] NotAudited;
    UpdateFeatures 0..=2 => update_features (message async) [Alter OnCluster] Audited;
    DescribeCluster 0..=2 => describe_cluster (message) [Describe OnCluster, Alter OnCluster] NotAudited;
    UnregisterBroker 0..=0 => unregister_broker (message async) [Alter OnCluster] Audited;
    DescribeProducers 0..=0 => describe_producers (message async) [Read OnTopic] NotAudited;
    DescribeTransactions 0..=0 => describe_transactions (message later) [Describe OnTransactionalId, Describe OnTopic] NotAudited;
    ListTransactions 0..=2 => list_transactions (message later) [Describe OnTransactionalId] NotAudited;
    ConsumerGroupHeartbeat 0..=1 => consumer_group_heartbeat (message later) [Read OnGroup, Describe OnTopic] NotAudited;
    ConsumerGroupDescribe 0..=1 => consumer_group_describe (message later) [Describe OnGroup, Describe OnTopic] NotAudited;
    GetTelemetrySubscriptions 0..=0 => get_telemetry_subscriptions (message) [] NotAudited;
    PushTelemetry 0..=0 => push_telemetry (message) [] NotAudited;
    ListConfigResources 0..=1 => list_config_resources (message) [DescribeConfigs OnCluster] NotAudited;
    DescribeTopicPartitions 0..=0 => describe_topic_partitions (message) [Describe OnTopic] NotAudited;
    ShareGroupHeartbeat 1..=1 => share_group_heartbeat (message later) [Read OnGroup, Describe OnTopic] NotAudited;
    ShareGroupDescribe 1..=1 => share_group_describe (message async) [Describe OnGroup, Describe OnTopic] NotAudited;
    ShareFetch 1..=2 => share_fetch (raw async) [Read OnGroup, Read OnTopic] NotAudited;
    ShareAcknowledge 1..=2 => share_acknowledge (message async) [Read OnGroup, Read OnTopic] NotAudited;
    AddRaftVoter 0..=1 => add_raft_voter (message async) [Alter OnCluster] Audited;
    RemoveRaftVoter 0..=0 => remove_raft_voter (message async) [Alter OnCluster] Audited;
    UpdateRaftVoter 0..=0 => update_raft_voter (message async) [ClusterAction OnCluster] NotAudited;
    InitializeShareGroupState 0..=0 => initialize_share_group_state (message async) [ClusterAction OnCluster] NotAudited;
    ReadShareGroupState 0..=0 => read_share_group_state (message async) [ClusterAction OnCluster] NotAudited;
    WriteShareGroupState 0..=1 => write_share_group_state (message async) [ClusterAction OnCluster] NotAudited;
    DeleteShareGroupState 0..=0 => delete_share_group_state (message async) [ClusterAction OnCluster] NotAudited;
    ReadShareGroupStateSummary 0..=1 => read_share_group_state_summary (message async) [ClusterAction OnCluster] NotAudited;
    StreamsGroupHeartbeat 0..=1 => streams_group_heartbeat (message async) [Read OnGroup, Describe OnTopic, Create OnCluster, Create OnTopic] AuditedByHandler;
    StreamsGroupDescribe 0..=1 => streams_group_describe (message async) [Describe OnGroup, Describe OnTopic] NotAudited;
    DescribeShareGroupOffsets 0..=1 => describe_share_group_offsets (message async) [Describe OnGroup, Describe OnTopic] NotAudited;
    AlterShareGroupOffsets 0..=0 => alter_share_group_offsets (message async) [Read OnGroup, Read OnTopic] Audited;
    DeleteShareGroupOffsets 0..=0 => delete_share_group_offsets (message async) [Delete OnGroup, Read OnTopic] Audited;
    StreamsGroupTopologyDescriptionUpdate 0..=0 => streams_group_topology_description_update (message) [Read OnGroup] NotAudited;
    UnregisterController 0..=0 => unregister_controller (message async) [Alter OnCluster] Audited;
}

/// Serves one request frame. Returns [`Reply::Close`] for the errors at which Kafka closes the connection.
pub async fn dispatch(node: &Arc<Node>, connection: &ConnectionInfo, mut frame: BytesMut) -> Reply {
    let Some((key, version, correlation_id)) = peek(&frame) else {
        return Reply::Close("the request is shorter than its header".to_owned());
    };
    connection.state.is_unchecked.store(false, std::sync::atomic::Ordering::Relaxed);
    if !connection.groups.is_empty() {
        *connection.state.deciding_groups.lock() = crate::audit::DecidingGroups::default();
    }
    let Some(api) = served_on(connection.endpoint_type).find(|api| api.key == key) else {
        if own::name(key).is_some() && version == 0 && connection.endpoint_type == EndpointType::Broker {
            let context = Context { node, connection, key, version, correlation_id, client_id: "" };
            return Box::pin(own::dispatch(context, frame.freeze())).await;
        }
        return Reply::Close(format!("unknown api key {key}"));
    };
    if version < api.min || version > api.max {
        if key == ApiKey::ApiVersions as i16 {
            return api_versions::unsupported_version(correlation_id);
        }
        return Reply::Close(format!("unsupported version {version} of {}", api.name));
    }
    let request_bytes = frame.len();
    let head = match take_head(&mut frame) {
        Ok(head) => head,
        Err(error) => return Reply::Close(format!("invalid header of {} v{version}: {error}", api.name)),
    };
    let body_bytes = frame.len();
    let decoded_bytes = match guard::admit(key, version, &mut frame) {
        Ok(measured) => measured.decoded_bytes,
        Err(error) => return Reply::Close(format!("invalid body of {} v{version}: {error}", api.name)),
    };
    let _memory = if decoded_bytes > guard::usual_decoded_bytes(body_bytes) {
        match Box::pin(node.dense_requests.admit(key, body_bytes, decoded_bytes)).await {
            Ok(memory) => Some(memory),
            Err(reason) => {
                return Reply::Close(format!(
                    "the request {} v{version} has so many small entries that decoding needs extra memory, and \
                     {reason}",
                    api.name
                ));
            }
        }
    } else {
        None
    };

    connection.state.connected.set_client_id(&head.client_id);
    let context = Context { node, connection, key, version, correlation_id, client_id: &head.client_id };
    let handler = pin!(route(&context, key, frame));
    if node.quotas.limits_requests() {
        throttling::charge(&context, request_bytes, handler).await
    } else {
        handler.await
    }
}

/// Reads the API key, version and correlation id. They are enough for a response, even if the rest is unreadable.
fn peek(frame: &[u8]) -> Option<(i16, i16, i32)> {
    let (key, rest) = frame.split_first_chunk()?;
    let (version, rest) = rest.split_first_chunk()?;
    let correlation_id = rest.first_chunk()?;
    Some((i16::from_be_bytes(*key), i16::from_be_bytes(*version), i32::from_be_bytes(*correlation_id)))
}

/// Removes the header from the frame. Its bytes are copied, so that a long-lived client id does not keep the frame
/// alive, and the body stays one mutable buffer.
fn take_head(frame: &mut BytesMut) -> Result<RequestHead, FrameError> {
    let (most, all) = (frame.len().min(USUAL_HEADER_BYTES), frame.len().min(HEADER_BYTES_MAX));
    let parse = |length: usize| {
        let mut bytes = Bytes::copy_from_slice(&frame[..length]);
        RequestHead::parse(&mut bytes).map(|head| (head, length - bytes.len()))
    };
    let (head, length) = parse(most).or_else(|error| if all > most { parse(all) } else { Err(error) })?;
    frame.advance(length);
    Ok(head)
}

fn decode<T: Decodable>(context: &Context<'_>, body: BytesMut) -> Result<T, Reply> {
    let (mut body, version) = at_floor(context, body)?;
    T::decode(&mut body, version).map_err(|error| undecodable(context, &error))
}

/// Returns a body and its version. A request below the lowest version that `kafka-protocol` decodes is first converted
/// to that version.
fn at_floor(context: &Context<'_>, body: BytesMut) -> Result<(Bytes, i16), Reply> {
    let Context { key, version, .. } = *context;
    match legacy::floor(key).filter(|floor| version < *floor) {
        Some(floor) => match legacy::raise_request(key, version, &body) {
            Ok(body) => Ok((body, floor)),
            Err(error) => Err(undecodable(context, &error)),
        },
        None => Ok((body.freeze(), version)),
    }
}

fn undecodable(context: &Context<'_>, error: &dyn std::fmt::Display) -> Reply {
    Reply::Close(format!("cannot decode {} v{}: {error}", context.api_name(), context.version))
}

fn respond<T: Encodable + HasOutcome>(context: &Context<'_>, message: &T) -> Reply {
    encode(context.head(), message)
}

/// Encodes a coordinator's response, which may not be ready yet. The connection reads further requests meanwhile.
fn respond_later<T: Encodable + HasOutcome + Send + 'static>(context: &Context<'_>, response: Deferred<T>) -> Reply {
    let head = context.head();
    match response {
        Deferred::Now(message) => encode(head, &message),
        Deferred::Later(message) => Reply::Later(Box::pin(async move { encode(head, &message.await) })),
    }
}

fn encode<T: Encodable + HasOutcome>(head: Head, message: &T) -> Reply {
    let old = legacy::floor(head.key).filter(|floor| head.version < *floor);
    let size = message.compute_size(old.unwrap_or(head.version)).unwrap_or(0);
    let outcome = message.outcome();
    let Some(floor) = old else { return encode_with(head, size, outcome, |frame| message.encode(frame, head.version)) };
    encode_with(head, size, outcome, |frame| {
        let mut at_floor = BytesMut::with_capacity(size);
        message.encode(&mut at_floor, floor).map_err(|error| error.to_string())?;
        legacy::lower_response(head.key, head.version, &at_floor, frame).map_err(|error| error.to_string())
    })
}

/// Builds a response frame whose body `write` encodes. An encoding error is a bug in this broker, and closes the
/// connection.
fn encode_with<E: std::fmt::Display>(
    head: Head,
    size: usize,
    outcome: Outcome,
    write: impl FnOnce(&mut BytesMut) -> Result<(), E>,
) -> Reply {
    let mut frame = BytesMut::with_capacity(size + 16);
    head.put(&mut frame);
    if let Err(error) = write(&mut frame) {
        tracing::error!(
            target: "kafka.server.KafkaApis",
            "cannot encode {} v{}: {error}. Please report this as a bug in Milena, with the client's name and version",
            head.api_name(), head.version
        );
        return Reply::Close("the response cannot be encoded".to_owned());
    }
    Reply::Response(finish(frame), outcome)
}

/// Fills in the length for which [`Head::put`] wrote a placeholder.
fn finish(mut frame: BytesMut) -> Bytes {
    let length = (frame.len() - 4) as u32;
    (&mut frame[..4]).put_u32(length);
    frame.freeze()
}

/// Generates `docs/compatibility.md` from [`APIS`], so that the page always matches the code.
pub fn compatibility_page() -> String {
    let mut page = String::from(include_str!("compatibility_head.md"));
    let range = |min: i16, max: i16| if min == max { min.to_string() } else { format!("{min}-{max}") };
    for theirs in &api::APIS {
        let kafka = range(theirs.min, theirs.max);
        let ours = APIS.iter().find(|ours| ours.key == theirs.key);
        let milena = ours.map_or_else(|| "not yet".to_owned(), |ours| range(ours.min, ours.max));
        let old = ours.filter(|ours| ours.min < theirs.min).map(|ours| range(ours.min, theirs.min - 1));
        let _ =
            writeln!(page, "| {} | {} | {kafka} | {milena} | {} |", theirs.key, theirs.name, old.unwrap_or_default());
    }
    page
}
