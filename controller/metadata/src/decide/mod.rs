//! Decisions: (context, operation) -> records and a response.
//!
//! A decision reads the image and writes nothing. Its records take effect when the metadata log has committed them and
//! the image has applied them. Only then may its response be sent. A caller that decides several operations in a row
//! applies the records of each to a copy of the image for the next. Kafka's requests are not atomic, so a response with
//! an error may come with the records of the parts that succeeded.
//!
//! Absent: authorization (in the handlers), validation of dynamic broker keys (in the broker), and waiting.

mod allocate_producer_ids;
mod alter_client_quotas;
mod alter_configs;
mod alter_configs_legacy;
mod alter_partition;
mod alter_partition_reassignments;
mod alter_user_scram_credentials;
mod assign_replicas_to_dirs;
mod auto_create_topics;
mod best_log;
mod bootstrap;
mod broker_heartbeat;
mod change_mirror;
mod change_tier;
mod config_change;
mod create_acls;
mod create_partitions;
mod create_topics;
mod delegation_tokens;
mod delete_acls;
mod delete_topics;
mod elect_leaders;
mod leadership;
mod list_partition_reassignments;
mod log_reports;
mod min_isr;
mod mutation_quota;
mod new_partitions;
mod register_broker;
mod response;
mod unregister_broker;
mod unregister_controller;
mod update_features;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
    AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    AlterPartitionRequest, AlterPartitionResponse, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerHeartbeatResponse,
    BrokerRegistrationRequest, BrokerRegistrationResponse, CreateAclsRequest, CreateAclsResponse,
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, CreatePartitionsRequest, CreatePartitionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ElectLeadersRequest, ElectLeadersResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse, UnregisterBrokerRequest, UnregisterBrokerResponse, UnregisterControllerRequest,
    UnregisterControllerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use milena_protocol::principal::Principal;
use uuid::Uuid;

use crate::deleted::DeletedChange;
use crate::image::MetadataImage;
use crate::mirror::{ChangeMirror, MirrorChange, MirrorOutcome, RESTORE};
use crate::quota::QuotaClient;
use crate::record::Record;
use crate::topic_config::Layers;
use mutation_quota::Allowance;

pub use crate::topic_name::{
    InvalidTopicName, OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TRANSACTIONS_TOPIC, is_internal, validate_topic_name,
};
pub use alter_partition::LOG_EPOCH;
pub use auto_create_topics::{AutoCreateTopics, AutoCreatedTopic};
pub use bootstrap::{bootstrap_records, common_level, formatted_records};
pub use change_tier::{ChangeTier, TierChange};
pub use config_change::{check_resource_shape, repeated_resources};
pub use log_reports::LogReports;
pub use min_isr::raise_min_isr;
pub use mutation_quota::MutationQuotas;
pub use register_broker::replaces_incarnation;
pub use unregister_controller::refuse_unregistration;
pub use update_features::{ControllerVersions, raises_kraft_version};

/// The most records that one operation may make (`QuorumController.MAX_RECORDS_PER_USER_OP`).
pub const MAX_RECORDS_PER_USER_OP: usize = 10_000;

/// How many producer ids a block has (`ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK_SIZE: i32 = 1000;

/// The inputs of a decision, besides the operation.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// The metadata, including the records of earlier decisions.
    pub image: &'a MetadataImage,
    /// Milliseconds since the epoch.
    pub now: i64,
    /// A number above `image.offset` that no earlier decision had. It becomes the epoch of a broker that registers.
    /// Where records have offsets of their own, it is the offset of the first record.
    pub next_offset: i64,
    /// The id of the deciding node. Topics inherit its static and dynamic configuration.
    pub node_id: i32,
    /// The ids of the controllers that count as registered, this node's included.
    pub controllers: &'a [i32],
    /// The ids of the controllers that are voters.
    pub voters: &'a [i32],
    /// The keys set in the deciding node's `server.properties`.
    pub static_config: &'a BTreeMap<String, String>,
    /// The random seed for topic ids and replica placement. It differs for every decision.
    pub seed: u64,
    /// The level of `kraft.version`, which the quorum keeps in its own log.
    pub kraft_version: i16,
    /// Why the quorum cannot raise `kraft.version`.
    pub kraft_refusal: Option<&'a str>,
    /// The levels of `milena.version` that the other members of the quorum support.
    pub controller_versions: &'a [ControllerVersions],
    /// The brokers' reports about the logs of partitions without a leader.
    pub log_reports: &'a LogReports,
}

impl<'a> Context<'a> {
    /// The layers below a topic's own configuration, as the deciding node sees them.
    pub fn layers(&self) -> Layers<'a> {
        Layers {
            dynamic_broker: self.image.configs.broker(self.node_id),
            dynamic_default: self.image.configs.default_broker(),
            static_config: self.static_config,
        }
    }
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The records that must be committed before the response is sent. Empty for a refusal or a read.
    pub records: Vec<Record>,
    pub response: Response,
}

/// Declares [`Operation`] and [`Response`]. Each entry is one of Kafka's requests, and gives a variant of both enums
/// and a [`Call`].
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident($request:ty $(, $field:ident: $field_type:ty)?) -> $response:ty;)*) => {
        /// An operation for the controller to decide. Kafka's requests are kept as they were received. A broker sends
        /// its own requests the same way.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Operation {
            $($(#[$doc])* $name { version: i16, request: $request $(, $field: $field_type)? },)*
            /// Creates topics automatically for a Metadata or FindCoordinator request.
            AutoCreateTopics(AutoCreateTopics),
            /// Elects leaders where `unclean.leader.election.enable` allows it; decided by the controller itself.
            ElectUncleanLeaders,
            /// Sets the log directories of a broker that take no new replicas (KIP-1066). Kafka sends them in version 2
            /// of the heartbeat.
            CordonLogDirs { broker_id: i32, broker_epoch: i64, cordoned: Vec<Uuid> },
            /// Fences a broker whose session has expired; decided by the controller itself.
            FenceBroker { broker_id: i32, broker_epoch: i64 },
            /// Fences several brokers, given by id and epoch, so that they leave each ISR in one change. No other node
            /// sends this operation to the controller.
            FenceBrokers(Vec<(i32, i64)>),
            /// Removes expired delegation tokens; decided by the controller itself.
            RemoveExpiredTokens,
            /// A broker changes what the metadata says about remote storage.
            ChangeTier(ChangeTier),
            /// An operator or a broker changes a mirror.
            ChangeMirror(ChangeMirror),
            /// An operation that counts against a client's `controller_mutation_rate`; see [`MutationQuotas`]. Its
            /// response is that of the inner operation.
            Charged { client: QuotaClient, operation: Box<Operation> },
        }

        /// The response to the [`Operation`] of the same name.
        #[derive(Debug, Clone, PartialEq)]
        pub enum Response {
            $($name($response),)*
            AutoCreateTopics(Vec<AutoCreatedTopic>),
            ElectUncleanLeaders,
            CordonLogDirs,
            FenceBroker,
            RemoveExpiredTokens,
            ChangeTier,
            ChangeMirror(MirrorOutcome),
        }

        $(impl From<(i16, $request $(, $field_type)?)> for Call<$response> {
            fn from((version, request $(, $field)?): (i16, $request $(, $field_type)?)) -> Self {
                let reply = |response| if let Response::$name(reply) = response { Some(reply) } else { None };
                Self { operation: Operation::$name { version, request $(, $field)? }, reply, sender: None }
            }
        })*
    };
}

operations! {
    CreateTopics(CreateTopicsRequest) -> CreateTopicsResponse;
    DeleteTopics(DeleteTopicsRequest) -> DeleteTopicsResponse;
    CreatePartitions(CreatePartitionsRequest) -> CreatePartitionsResponse;
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse;
    /// The older form, which replaces everything that is set.
    AlterConfigs(AlterConfigsRequest) -> AlterConfigsResponse;
    ElectLeaders(ElectLeadersRequest) -> ElectLeadersResponse;
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest) -> AlterPartitionReassignmentsResponse;
    ListPartitionReassignments(ListPartitionReassignmentsRequest) -> ListPartitionReassignmentsResponse;
    RegisterBroker(BrokerRegistrationRequest) -> BrokerRegistrationResponse;
    /// Unfences, fences, begins a controlled shutdown.
    BrokerHeartbeat(BrokerHeartbeatRequest) -> BrokerHeartbeatResponse;
    /// A broker reports which of its log directories hold its replicas.
    AssignReplicasToDirs(AssignReplicasToDirsRequest) -> AssignReplicasToDirsResponse;
    /// A leader changes its in-sync replicas, or reports that it has recovered from an unclean election.
    AlterPartition(AlterPartitionRequest) -> AlterPartitionResponse;
    UnregisterBroker(UnregisterBrokerRequest) -> UnregisterBrokerResponse;
    UnregisterController(UnregisterControllerRequest) -> UnregisterControllerResponse;
    AllocateProducerIds(AllocateProducerIdsRequest) -> AllocateProducerIdsResponse;
    UpdateFeatures(UpdateFeaturesRequest) -> UpdateFeaturesResponse;
    CreateAcls(CreateAclsRequest) -> CreateAclsResponse;
    DeleteAcls(DeleteAclsRequest) -> DeleteAclsResponse;
    AlterUserScramCredentials(AlterUserScramCredentialsRequest) -> AlterUserScramCredentialsResponse;
    AlterClientQuotas(AlterClientQuotasRequest) -> AlterClientQuotasResponse;
    CreateDelegationToken(CreateDelegationTokenRequest, requester: Principal) -> CreateDelegationTokenResponse;
    RenewDelegationToken(RenewDelegationTokenRequest, requester: Principal) -> RenewDelegationTokenResponse;
    ExpireDelegationToken(ExpireDelegationTokenRequest, requester: Principal) -> ExpireDelegationTokenResponse;
}

impl Operation {
    /// The same operation, counted against the quota of `client` if there is one.
    #[must_use]
    pub fn charged_to(self, client: Option<QuotaClient>) -> Self {
        match client {
            Some(client) => Self::Charged { client, operation: Box::new(self) },
            None => self,
        }
    }
}

/// An operation whose reply has the type `R`.
///
/// | made from | `R` |
/// |---|---|
/// | `(version, request)`, or `(version, request, requester)` for a delegation token | Kafka's response to that request |
/// | [`AutoCreateTopics`] | `Vec<AutoCreatedTopic>` |
/// | [`ChangeMirror`] or [`DeletedChange`] | [`MirrorOutcome`] |
/// | any [`Operation`] | [`Response`], unchecked |
#[derive(Debug, Clone)]
pub struct Call<R> {
    /// The operation to decide.
    pub operation: Operation,
    /// Takes the reply out of a response. Returns `None` for the response to another operation.
    pub reply: fn(Response) -> Option<R>,
    /// The identity with which an operation of Kafka's admin API is authorized. A joined broker refuses to send such an
    /// operation without it.
    pub sender: Option<Sender>,
}

/// The identity on whose behalf an operation is sent to Kafka's controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sender {
    /// This broker, for a purpose of its own.
    Broker,
    /// A client of this broker.
    Client {
        /// The client's authenticated principal.
        principal: Principal,
        /// Whether the client has authenticated with a delegation token.
        by_token: bool,
        /// Its address.
        host: IpAddr,
        /// Its `client.id`.
        client_id: Arc<str>,
    },
}

impl<R> Call<R> {
    /// The same call, on behalf of `sender`.
    #[must_use]
    pub fn sent_by(self, sender: Sender) -> Self {
        Self { sender: Some(sender), ..self }
    }

    /// The same call, counted against the quota of `client` if there is one.
    #[must_use]
    pub fn charged_to(self, client: Option<QuotaClient>) -> Self {
        Self { operation: self.operation.charged_to(client), ..self }
    }
}

impl From<AutoCreateTopics> for Call<Vec<AutoCreatedTopic>> {
    fn from(wanted: AutoCreateTopics) -> Self {
        let reply = |response| if let Response::AutoCreateTopics(topics) = response { Some(topics) } else { None };
        Self { operation: Operation::AutoCreateTopics(wanted), reply, sender: None }
    }
}

impl From<ChangeMirror> for Call<MirrorOutcome> {
    fn from(change: ChangeMirror) -> Self {
        let reply = |response| if let Response::ChangeMirror(outcome) = response { Some(outcome) } else { None };
        Self { operation: Operation::ChangeMirror(change), reply, sender: None }
    }
}

impl From<DeletedChange> for Call<MirrorOutcome> {
    fn from(change: DeletedChange) -> Self {
        ChangeMirror { mirror: RESTORE.into(), change: MirrorChange::Deleted(change) }.into()
    }
}

impl From<Operation> for Call<Response> {
    fn from(operation: Operation) -> Self {
        Self { operation, reply: Some, sender: None }
    }
}

/// Decides an operation, without a quota.
pub fn decide(context: &Context<'_>, operation: Operation) -> Decision {
    decide_within(context, operation, &mut Allowance::unlimited())
}

fn decide_within(context: &Context<'_>, operation: Operation, allowance: &mut Allowance) -> Decision {
    match operation {
        Operation::CreateTopics { version, request } => create_topics::decide(context, version, &request, allowance),
        Operation::AutoCreateTopics(request) => auto_create_topics::decide(context, &request, allowance),
        Operation::DeleteTopics { version, request } => delete_topics::decide(context, version, &request, allowance),
        Operation::CreatePartitions { request, .. } => create_partitions::decide(context, &request, allowance),
        Operation::IncrementalAlterConfigs { request, .. } => alter_configs::decide(context, &request),
        Operation::AlterConfigs { request, .. } => alter_configs_legacy::decide(context, &request),
        Operation::ElectLeaders { version, request } => elect_leaders::decide(context, version, &request),
        Operation::ElectUncleanLeaders => elect_leaders::elect_unclean(context),
        Operation::AlterPartitionReassignments { request, .. } => {
            alter_partition_reassignments::decide(context, &request)
        }
        Operation::ListPartitionReassignments { request, .. } => {
            list_partition_reassignments::decide(context, &request)
        }
        Operation::RegisterBroker { request, .. } => register_broker::decide(context, &request),
        Operation::BrokerHeartbeat { request, .. } => broker_heartbeat::decide(context, &request),
        Operation::CordonLogDirs { broker_id, broker_epoch, cordoned } => {
            broker_heartbeat::cordon(context, broker_id, broker_epoch, cordoned)
        }
        Operation::AssignReplicasToDirs { request, .. } => assign_replicas_to_dirs::decide(context, &request),
        Operation::AlterPartition { version, request } => alter_partition::decide(context, version, &request),
        Operation::FenceBroker { broker_id, broker_epoch } => {
            broker_heartbeat::fence(context, &[(broker_id, broker_epoch)])
        }
        Operation::FenceBrokers(brokers) => broker_heartbeat::fence(context, &brokers),
        Operation::UnregisterBroker { request, .. } => unregister_broker::decide(context, &request),
        Operation::UnregisterController { request, .. } => unregister_controller::decide(context, &request),
        Operation::AllocateProducerIds { request, .. } => allocate_producer_ids::decide(context, &request),
        Operation::UpdateFeatures { version, request } => update_features::decide(context, version, &request),
        Operation::CreateAcls { request, .. } => create_acls::decide(context, &request),
        Operation::DeleteAcls { request, .. } => delete_acls::decide(context, &request),
        Operation::AlterUserScramCredentials { request, .. } => alter_user_scram_credentials::decide(context, &request),
        Operation::AlterClientQuotas { request, .. } => alter_client_quotas::decide(context, &request),
        Operation::CreateDelegationToken { request, requester, .. } => {
            delegation_tokens::create(context, &request, requester)
        }
        Operation::RenewDelegationToken { request, requester, .. } => {
            delegation_tokens::renew(context, &request, &requester)
        }
        Operation::ExpireDelegationToken { request, requester, .. } => {
            delegation_tokens::expire(context, &request, &requester)
        }
        Operation::RemoveExpiredTokens => delegation_tokens::remove_expired(context),
        Operation::ChangeTier(request) => change_tier::decide(context, &request),
        Operation::ChangeMirror(request) => change_mirror::decide(context, request, allowance),
        Operation::Charged { operation, .. } => decide_within(context, *operation, allowance),
    }
}
