//! The client of the share coordinator, for group coordinators and the leaders of partitions.
//!
//! A call creates `__share_group_state` if it is missing, sends the request to the key's coordinator, and retries while
//! that coordinator moves or loads. Source: `PersisterStateManager`.

mod remote;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use milena_controller::Controller;
use milena_coordinator::share_state::{
    EpochStarts, SharePartitionKey, ShareStateShard, StateError, StateReply, StateRequest, StateSummary, StateWrite,
    StoredState,
};
use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_protocol::Offset;
use milena_replica::brokers::Brokers;
use milena_replica::replica::Replicas;
use milena_utils::Backoff;
use tokio::time::{Instant, timeout, timeout_at};

use super::batches::Batches;
use super::runtime::Runtime;
use crate::auto_creation::AutoCreation;
use remote::StateSender;

/// A call begins no attempt after this time. It is long enough for the failover of a dead coordinator.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
/// Another broker may take this much longer than `share.coordinator.write.timeout.ms`.
const NETWORK_ALLOWANCE: Duration = Duration::from_secs(2);
/// Minimum time between two attempts to create the topic.
const CREATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Reads and changes the stored state of share-partitions, wherever their coordinators are.
///
/// After an error the request may have taken effect, or may still do so.
pub struct ShareStates {
    broker_id: i32,
    /// If not, every call succeeds and finds no state, as with Kafka's `NoOpStatePersister`.
    pub(crate) is_stored: bool,
    local: Arc<Runtime<ShareStateShard>>,
    remote: Arc<Batches<StateSender>>,
    replicas: Arc<Replicas>,
    controller: Controller,
    auto_creation: Arc<AutoCreation>,
    creation: tokio::sync::Mutex<Creation>,
}

#[derive(Default)]
struct Creation {
    last_attempt: Option<Instant>,
    has_warned: bool,
}

impl ShareStates {
    pub(super) fn new(
        local: Arc<Runtime<ShareStateShard>>,
        brokers: Arc<Brokers>,
        replicas: Arc<Replicas>,
        controller: Controller,
        auto_creation: Arc<AutoCreation>,
        is_stored: bool,
    ) -> Arc<Self> {
        if !is_stored {
            tracing::warn!(
                target: "kafka.coordinator.share",
                "The state of share groups is not persisted, because group.share.persister.class.name disables \
                 persistence"
            );
        }

        let (broker_id, remote) = (brokers.id, Batches::new(StateSender(brokers)));
        Arc::new(Self {
            broker_id,
            is_stored,
            local,
            remote,
            replicas,
            controller,
            auto_creation,
            creation: Default::default(),
        })
    }

    /// Begins a new state. A state of the same epoch stays as it is.
    pub async fn initialize(
        self: &Arc<Self>,
        key: &SharePartitionKey,
        state_epoch: i32,
        start_offset: Offset,
    ) -> Result<(), StateError> {
        self.call(key, StateRequest::Initialize { state_epoch, start_offset }).await.map(drop)
    }

    /// Reads the state, and fences the earlier leaders of the partition. The state forgets the records that `log` has lost.
    pub async fn read(
        self: &Arc<Self>,
        key: &SharePartitionKey,
        leader_epoch: i32,
        log: EpochStarts,
    ) -> Result<StoredState, StateError> {
        let StateReply { summary, batches } = self.call(key, StateRequest::Read { leader_epoch, log }).await?;
        Ok(StoredState { state_epoch: summary.state_epoch, start_offset: summary.start_offset, batches })
    }

    /// Adds to the state. A finished record stays finished, and the start offset does not fall.
    pub async fn write(self: &Arc<Self>, key: &SharePartitionKey, write: StateWrite) -> Result<(), StateError> {
        self.call(key, StateRequest::Write(write)).await.map(drop)
    }

    /// Reads the state without its batches. The result may come from a former coordinator.
    pub async fn summary(self: &Arc<Self>, key: &SharePartitionKey) -> Result<StateSummary, StateError> {
        Ok(self.call(key, StateRequest::Summary).await?.summary)
    }

    /// Deletes the state, if there is one.
    pub async fn delete(self: &Arc<Self>, key: &SharePartitionKey) -> Result<(), StateError> {
        if !self.has_topic() {
            return Ok(());
        }
        self.call(key, StateRequest::Delete).await.map(drop)
    }

    async fn call(&self, key: &SharePartitionKey, request: StateRequest) -> Result<StateReply, StateError> {
        if !self.is_stored {
            return Ok(StateReply { summary: StateSummary::UNKNOWN, batches: Vec::new() });
        }

        let deadline = Instant::now() + RETRY_TIMEOUT;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let pause = backoff.next_pause();
            match Box::pin(self.call_once(key, request.clone())).await {
                Err(failure) if self.is_retriable(key, failure.error) && Instant::now() + pause < deadline => {}
                result => return result,
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn call_once(&self, key: &SharePartitionKey, request: StateRequest) -> Result<StateReply, StateError> {
        if !self.has_topic() {
            let _ = timeout(RETRY_TIMEOUT, self.create_topic()).await;
        }

        let name = key.to_string();
        let broker = self.local.coordinator_of(&name).ok_or(ResponseError::CoordinatorNotAvailable)?;
        if broker == self.broker_id {
            return self.local.call(&name, (key.clone(), request, None)).await.wait().await?;
        }
        let deadline = Instant::now() + self.local.commit_timeout() + NETWORK_ALLOWANCE;
        let result = timeout_at(deadline, self.remote.call(broker, (key.clone(), request, deadline))).await;
        result.ok().flatten().ok_or(ResponseError::CoordinatorNotAvailable)?
    }

    /// Whether another attempt may succeed.
    fn is_retriable(&self, key: &SharePartitionKey, error: ResponseError) -> bool {
        match error {
            ResponseError::CoordinatorNotAvailable
            | ResponseError::CoordinatorLoadInProgress
            | ResponseError::NotCoordinator => true,
            // The coordinator may not know a new partition yet.
            ResponseError::UnknownTopicOrPartition => {
                self.replicas.image().topics.partition_by_id(key.topic_id, key.partition).is_some()
            }
            _ => false,
        }
    }

    fn has_topic(&self) -> bool {
        self.replicas.image().topics.by_name(SHARE_GROUPS_TOPIC).is_some()
    }

    /// All callers share one request to the controller.
    async fn create_topic(&self) {
        let mut creation = self.creation.lock().await;
        if self.has_topic() || creation.last_attempt.is_some_and(|at| at.elapsed() < CREATION_INTERVAL_MIN) {
            return;
        }

        let request = self.auto_creation.request(vec![SHARE_GROUPS_TOPIC.into()]).await;
        let submitted = self.controller.submit(request, Instant::now() + RETRY_TIMEOUT).await;
        creation.last_attempt = Some(Instant::now());
        let Ok(submitted) = submitted else { return };
        self.replicas.applied(submitted.offset).await;

        if let Some(refused) = submitted.response.iter().find(|topic| topic.error_code != 0)
            && !std::mem::replace(&mut creation.has_warned, true)
        {
            tracing::warn!(
                target: "kafka.coordinator.share",
                "Share groups are unavailable until {SHARE_GROUPS_TOPIC} can be created. With fewer than three \
                 brokers, lower share.coordinator.state.topic.replication.factor and \
                 share.coordinator.state.topic.min.isr. Cause: {}",
                refused.error_message.as_deref().unwrap_or_default()
            );
        }
    }
}
