//! The broker's components, as its handlers see them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use kafka_protocol::ResponseError;
use milena_config::ServerConfig;
use milena_metadata::decide::{AutoCreatedTopic, Call, Sender, is_internal};
use milena_metadata::image::MetadataImage;
use milena_metadata::quota::QuotaClient;
use milena_metadata::topic_config::Layers;
use milena_metrics::activity::{Certificate, SchemaRegistry};
use milena_partition_core::BrokerRefusals;
use milena_protocol::Offset;
use milena_replica::brokers::Brokers;
use milena_replica::fetch::convert::Conversions;
use milena_replica::fetch::session::{FetchSessions, HiddenSessionMemory};
use milena_replica::node::ReplicaNode;
use milena_replica::replication::leader::sessions::FollowerSessions;
use milena_replica::scrubbing::Scrubber;
use milena_storage::LogConfig;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::audit::{self, Audit, AuditLog};
use crate::authorizer_log::AuthorizerLog;
use crate::auto_creation::AutoCreation;
use crate::client_metrics::ClientMetrics;
use crate::coordinators::Coordinators;
use crate::dense_requests::DenseRequests;
use crate::kept_scans::KeptScans;
use crate::metrics::Counters;
use crate::mirror_links::MirrorLinks;
use crate::quotas::ClientQuotas;
use crate::registry_topic::turns::Turns;
use crate::sasl::Sasl;
use crate::schema_checks::SchemaChecks;
use crate::share::Shares;
use crate::streams_topics::StreamsTopics;
use crate::successors::Successors;

/// How long an internal request to the controller may take.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum threads that validate broker configs at once.
pub(crate) const CONFIG_VALIDATIONS_MAX: usize = 32;

/// Everything that a request may need. There is one for the life of the process.
pub struct Node {
    /// The components that background tasks use. A `Node` dereferences to them.
    pub base: Arc<ReplicaNode>,
    /// The configuration at startup.
    pub config: ServerConfig,
    /// The listeners that use SASL.
    pub sasl: Sasl,
    /// Groups, offsets and transactions whose partitions this broker leads.
    pub coordinators: Coordinators,
    /// Describes the topics that are created automatically.
    pub(crate) auto_creation: Arc<AutoCreation>,
    /// The batches of idempotent producers that later ones must not overtake.
    pub(crate) refused_batches: Mutex<BrokerRefusals>,
    /// Fetch sessions of all connections.
    pub fetch_sessions: Mutex<FetchSessions>,
    /// The memory for consumers without a session.
    pub session_memory: HiddenSessionMemory,
    /// The sessions and windows of share groups.
    pub shares: Arc<Shares>,
    /// The internal topics of streams groups that are being created.
    pub(crate) streams_topics: Mutex<StreamsTopics>,
    /// The fetch sessions of followers.
    pub followers: FollowerSessions,
    /// Tells whether this broker still leads a partition.
    pub(crate) successors: Arc<Successors>,
    /// Whether the ACLs are at least as new as this process.
    pub(crate) has_current_acls: Arc<AtomicBool>,
    /// The log of denied and allowed operations.
    pub(crate) authorizer_log: AuthorizerLog,
    /// The log of administrative changes.
    pub audit_log: Arc<AuditLog>,
    /// The quota usage of users, client ids and IP addresses.
    pub(crate) quotas: ClientQuotas,
    /// Subscriptions to the metrics of clients.
    pub(crate) client_metrics: ArcSwap<ClientMetrics>,
    /// Down-conversions for consumers that cannot read record batches.
    pub fetch_conversions: Conversions,
    /// The memory for requests with many very short entries.
    pub(crate) dense_requests: DenseRequests,
    /// Limits the threads that validate broker configs, which reads keystores and other files.
    pub(crate) config_validations: tokio::sync::Semaphore,
    /// The metrics of requests and connections.
    pub counters: Arc<Counters>,
    /// The other brokers.
    pub brokers: Arc<Brokers>,
    /// Compares and repairs replicas.
    pub scrubber: Arc<Scrubber>,
    /// The mirrors that run here.
    pub(crate) mirrors: MirrorLinks,
    /// Verifies the kept logs of deleted topics.
    pub(crate) kept_scans: KeptScans,
    /// The brokers that wait to append to the schema registry's topic, if this broker leads it.
    pub(crate) registry_turns: Mutex<Turns>,
    /// The status of this broker's schema registry. `None` without a registry.
    pub schema_registry: Mutex<Option<SchemaRegistry>>,
    /// Tells whether records may name a schema.
    pub schema_checks: SchemaChecks,
    /// The second in which a failed automatic topic creation was last logged.
    pub last_creation_warning: AtomicI64,
}

impl std::ops::Deref for Node {
    type Target = ReplicaNode;

    fn deref(&self) -> &ReplicaNode {
        &self.base
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Node").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Node {
    /// Whether groups of the consumer protocol (KIP-848) are served: the configuration and `group.version` both say so.
    pub fn is_consumer_protocol_enabled(&self) -> bool {
        self.settings().is_consumer_protocol_enabled && self.image().features.consumer_protocol_enabled()
    }

    /// UNSUPPORTED_VERSION unless `share.version` allows share groups.
    pub(crate) fn check_share_groups(&self) -> Result<(), ResponseError> {
        self.image().features.share_groups_enabled().then_some(()).ok_or(ResponseError::UnsupportedVersion)
    }

    /// UNSUPPORTED_VERSION unless the configuration and `streams.version` both allow streams groups.
    pub(crate) fn check_streams_groups(&self) -> Result<(), ResponseError> {
        let is_enabled = self.settings().is_streams_protocol_enabled && self.image().features.streams_groups_enabled();
        is_enabled.then_some(()).ok_or(ResponseError::UnsupportedVersion)
    }

    /// The broker configs that apply where a topic has no value of its own.
    pub fn layers<'a>(&'a self, image: &'a MetadataImage) -> Layers<'a> {
        Layers {
            dynamic_broker: image.configs.broker(self.id),
            dynamic_default: image.configs.default_broker(),
            static_config: &self.config.static_config,
        }
    }

    /// The effective log config of a topic.
    pub fn log_config(&self, image: &MetadataImage, topic: &str) -> LogConfig {
        milena_config::log_config(image.configs.topic(topic), &self.settings().log)
    }

    /// Whether this is the topic of a schema registry that this node or any registered broker names.
    pub fn protects_topic(&self, topic: &str) -> bool {
        self.config.named_schema_topic() == Some(topic) || crate::registry_topic::is_registered(&self.image(), topic)
    }

    /// A topic's `min.insync.replicas`.
    pub fn min_in_sync(&self, image: &MetadataImage, topic: &str) -> usize {
        crate::topic_settings::min_in_sync(&self.live, image, topic).max(1) as usize
    }

    /// The high watermark of a partition, if this broker leads it.
    pub fn led_high_watermark(&self, topic_id: Uuid, index: i32) -> Option<Offset> {
        let partition = self.replicas.get(topic_id, index).ok()?;
        partition.leader_epoch().map(|_| partition.high_watermark())
    }

    /// The certificate of each listener with TLS.
    pub async fn certificates(&self) -> Vec<Certificate> {
        let mut certificates = Vec::new();
        for listener in self.config.listeners.iter().chain(&self.config.controller_listeners) {
            let Some(secured) = self.config.tls.get(&listener.name) else { continue };
            let Some(times) = secured.tls.current().await.ok().and_then(|configs| configs.validity()) else { continue };
            certificates.push(Certificate {
                listener: listener.name.clone(),
                expires_ms: times.end * 1000,
                issued_ms: times.start * 1000,
            });
        }
        certificates
    }

    /// Logs at most one line a second, because clients may request an invalid topic thousands of times a second.
    fn warn_of_failed_creation(&self, topic: &AutoCreatedTopic) {
        let now = self.clock.monotonic().as_secs() as i64;
        if self.last_creation_warning.swap(now, Ordering::Relaxed) < now {
            let message = topic.error_message.as_deref().unwrap_or_default();
            tracing::warn!(
                target: "kafka.server.DefaultAutoTopicCreationManager",
                "Auto topic creation failed for {} with error {}: {message}",
                topic.name,
                topic.error_code
            );
        }
    }

    /// Creates a coordinator's topic unless it exists. After a failure, which is logged, it is still missing.
    pub(crate) async fn ensure_internal_topic(&self, name: &str) {
        if self.image().topics.by_name(name).is_none() {
            Box::pin(self.create_topics_automatically(vec![name.to_owned()], Sender::Broker, None, None)).await;
        }
    }

    /// Creates the topics that `sender` has requested. Internal topics get their own configuration. The topics count
    /// against the quota of `payer`. The request of a client has an `audit`.
    ///
    /// The schema registry's topic is created separately, and has no entry in the result. A name that a mirror copies
    /// has no entry either.
    pub async fn create_topics_automatically(
        &self,
        mut names: Vec<String>,
        sender: Sender,
        payer: Option<QuotaClient>,
        audit: Option<Audit>,
    ) -> Vec<AutoCreatedTopic> {
        let image = self.image();
        names.retain(|name| {
            let Err(reason) = self.mirrors.check_name_is_free(&image, name) else { return true };
            let (topic_id, error_code) = (Uuid::nil(), ResponseError::PolicyViolation.code());
            self.warn_of_failed_creation(&AutoCreatedTopic {
                name: name.as_str().into(),
                topic_id,
                error_code,
                error_message: Some(reason),
            });
            false
        });
        drop(image);
        if names.is_empty() {
            return Vec::new();
        }
        if let Some(name) = names.iter().find(|name| self.protects_topic(name)).cloned() {
            names.retain(|other| *other != name);
            if let Err(reason) = Box::pin(crate::registry_topic::create(self, &name)).await {
                let (topic_id, error_code) = (Uuid::nil(), ResponseError::UnknownServerError.code());
                self.warn_of_failed_creation(&AutoCreatedTopic {
                    name: name.into(),
                    topic_id,
                    error_code,
                    error_message: Some(reason),
                });
            }
        }

        let audited = || names.iter().filter(|name| !is_internal(name)).cloned().collect();
        let pending = audit.map(|audit| audit.of(audit::AutoCreation(audited())));
        let names = names.into_iter().map(Arc::from).collect();
        let wanted = self.auto_creation.request(names).await;
        let created = self.submit(Call::from(wanted).sent_by(sender).charged_to(payer), CONTROLLER_TIMEOUT).await;
        if let Some(pending) = pending {
            pending.end_with(&created);
        }
        match created {
            Ok(topics) => {
                topics
                    .iter()
                    .filter(|topic| topic.error_code != 0)
                    .for_each(|topic| self.warn_of_failed_creation(topic));
                topics
            }
            Err(error) => {
                tracing::warn!(target: "kafka.server.DefaultAutoTopicCreationManager", "Auto topic creation failed: {error}");
                Vec::new()
            }
        }
    }
}
