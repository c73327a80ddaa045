//! The parts of a node that replication, tiering, maintenance and the heartbeats need.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use kafka_protocol::ResponseError;
use milena_config::{BrokerSettings, LiveConfig, QuorumConfig, RemoteConfig};
use milena_controller::{Controller, SubmitError};
use milena_metadata::decide::{Call, Operation};
use milena_metadata::image::MetadataImage;
use milena_protocol::Timestamp;
use milena_storage::env::Clock;
use tokio::time::Instant;

use crate::departed::Departed;
use crate::fetch::replication_quota::ReplicationQuotas;
use crate::metrics::LogCleanerMetrics;
use crate::replica::Replicas;

/// Backoff before a request is sent to another controller.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// A node without its listeners, coordinators and client quotas.
pub struct ReplicaNode {
    /// `node.id`
    pub id: i32,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    pub cluster_id: String,
    /// The quorum configuration.
    pub quorum: QuorumConfig,
    /// The store of tiered storage.
    pub remote: Option<RemoteConfig>,
    /// The current configuration.
    pub live: Arc<LiveConfig>,
    /// Handle for requests to the controller.
    pub controller: Controller,
    /// This broker's partitions.
    pub replicas: Arc<Replicas>,
    /// Leaders whose connections have just broken.
    pub departed: Departed,
    /// The leader and follower replication throttles.
    pub replication_quotas: ReplicationQuotas,
    pub log_cleaner_metrics: LogCleanerMetrics,
    pub clock: Arc<dyn Clock>,
}

impl ReplicaNode {
    /// The metadata that this broker acts on.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.replicas.image()
    }

    /// The current settings. Do not hold the guard across an await.
    pub fn settings(&self) -> Guard<Arc<BrokerSettings>> {
        self.live.settings()
    }

    /// The wall clock.
    pub fn now(&self) -> Timestamp {
        self.clock.now()
    }

    /// How far the wall clock is ahead of the time that deletions by age go by.
    pub fn clock_ahead_ms(&self) -> i64 {
        // Read first, so that the time between the two readings does not count.
        let now = self.now();
        now.saturating_sub(self.clock.bounds().earliest).max(0)
    }

    /// The part of the session timeout that this broker relies on. The controller's timeout may be shorter than the one
    /// configured here.
    pub fn certain_session(&self) -> Duration {
        self.quorum.session_timeout / 2
    }

    /// Waits for a heartbeat which shows that this broker acts on all metadata that existed at this call. Returns false if a
    /// session passes without one. Cancel-safe.
    pub(crate) async fn confirms_metadata(&self) -> bool {
        let mandate = &self.replicas.host().mandate;
        // A lease runs from the time when its heartbeat was sent.
        let leased = mandate.leased_beyond(mandate.now() + self.certain_session());
        !self.controller.has_company() || tokio::time::timeout(self.quorum.session_timeout, leased).await.is_ok()
    }

    /// Sends a request to the controller, and waits until this broker has applied the result. After the response, the
    /// next request on any connection sees the change.
    ///
    /// If the active controller changes, the request is sent to the next one, and the client sees no error. As with
    /// Kafka, a request that the first controller has already processed is then processed twice.
    pub async fn submit<R: Clone>(&self, call: impl Into<Call<R>>, timeout: Duration) -> Result<R, ResponseError> {
        let call: Call<R> = call.into();
        let deadline = Instant::now() + timeout;
        loop {
            match self.controller.submit(call.clone(), deadline).await {
                Ok(submitted) => {
                    self.replicas.applied(submitted.offset).await;
                    return Ok(submitted.response);
                }
                Err(SubmitError::NotController { .. } | SubmitError::OutcomeUnknown)
                    if Instant::now() + RETRY_BACKOFF < deadline =>
                {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Err(error) => return Err(code_of(&error)),
            }
        }
    }

    /// Reports the cordoned log dirs to the controller, unless the metadata already has them. Returns false if the
    /// report fails.
    pub async fn report_cordoned(&self, timeout: Duration) -> bool {
        let (cordoned, image) = (self.replicas.directories().cordoned(), self.image());
        let known = image.brokers.get(self.id).and_then(|broker| broker.cordoned_log_dirs.as_deref());
        if known.unwrap_or_default() == cordoned {
            return true;
        }
        let operation = Operation::CordonLogDirs { broker_id: self.id, broker_epoch: self.broker_epoch, cordoned };
        self.submit(operation, timeout).await.is_ok()
    }
}

/// The error code that clients get when a request to the controller fails.
pub fn code_of(error: &SubmitError) -> ResponseError {
    match error {
        SubmitError::NotController { .. } | SubmitError::OutcomeUnknown | SubmitError::Stopped => {
            ResponseError::NotController
        }
        SubmitError::TimedOut => ResponseError::RequestTimedOut,
        SubmitError::TooLarge { .. } => ResponseError::PolicyViolation,
        SubmitError::DiskFull => ResponseError::KafkaStorageError,
        SubmitError::WrongReply | SubmitError::Unsupported(_) => ResponseError::UnknownServerError,
    }
}
