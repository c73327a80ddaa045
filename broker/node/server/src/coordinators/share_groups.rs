//! Initializes and deletes the state of share groups: calls the share coordinator, and reports the result to the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_coordinator::group::GroupShard;
use milena_coordinator::group::request::{GroupReply, GroupRequest, Initialization, ShareStateRequest, ShareStateStep};
use milena_coordinator::share_state::{SharePartitionKey, StateError};
use milena_protocol::TopicIdPartition;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use super::runtime::Runtime;
use super::share_states::ShareStates;

/// Maximum partitions of one operation that wait for the share coordinator at the same time.
const CONCURRENT_CALLS_MAX: usize = 500;

/// The partitions for which the share coordinator failed.
type Failures = BTreeMap<TopicIdPartition, StateError>;

/// Connects the groups of this broker with the share coordinators.
#[derive(Clone)]
pub struct ShareGroups {
    pub(super) groups: Arc<Runtime<GroupShard>>,
    pub(super) states: Arc<ShareStates>,
}

impl ShareGroups {
    /// Sends a request to a group's coordinator, which must be this broker.
    pub async fn call(&self, group: &Arc<str>, request: ShareStateRequest) -> Result<ShareStateStep, StateError> {
        let group_request = GroupRequest::ShareState { group: Arc::clone(group), request };
        match self.groups.call(group, group_request).await.wait().await? {
            GroupReply::ShareState(step) => {
                step.map_err(|(error, message)| StateError { error, message: Some(message.into()) })
            }
            reply => unreachable!("unexpected reply: {reply:?}"),
        }
    }

    /// Sets the start offsets that an administrator has chosen. Each partition succeeds or fails by itself.
    pub async fn alter(&self, initialization: &Initialization) -> Result<Failures, StateError> {
        let failures = self.initialize(initialization).await;
        let (failed, done) = initialization.start_offsets.keys().partition(|it| failures.contains_key(it));
        self.call(&initialization.group, ShareStateRequest::Initialized { heartbeat_at: None, done, failed }).await?;
        Ok(failures)
    }

    /// Deletes the state of whole topics, whose deletion the group has begun. Returns the error of each topic that failed.
    pub async fn delete(
        &self,
        group: &Arc<str>,
        partitions: &[TopicIdPartition],
    ) -> Result<BTreeMap<Uuid, ResponseError>, StateError> {
        let failures = for_each(group, partitions, |key| async move { self.states.delete(&key).await }).await;
        let errors: BTreeMap<_, _> = failures.into_iter().map(|(id, failure)| (id.topic_id, failure.error)).collect();

        let deleted = partitions.iter().map(|id| id.topic_id).filter(|topic| !errors.contains_key(topic));
        self.call(group, ShareStateRequest::Deleted(deleted.collect())).await?;
        Ok(errors)
    }

    /// Runs the initializations that heartbeats request, each in its own task, until `stop` turns true. Owned by
    /// `Broker`.
    pub(super) async fn serve(
        self,
        mut initializations: mpsc::UnboundedReceiver<Initialization>,
        mut stop: watch::Receiver<bool>,
    ) {
        loop {
            let initialization = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => return,
                initialization = initializations.recv() => initialization,
            };
            let Some(initialization) = initialization else { return };
            let (this, mut stop) = (self.clone(), stop.clone());
            tokio::spawn(async move {
                tokio::select! {
                    _ = stop.wait_for(|stop| *stop) => {}
                    () = this.initialize_for_heartbeat(&initialization) => {}
                }
            });
        }
    }

    /// Reports either all partitions as initialized, or none.
    async fn initialize_for_heartbeat(&self, initialization: &Initialization) {
        let (group, all) = (&initialization.group, initialization.start_offsets.keys().copied().collect());
        let heartbeat_at = initialization.heartbeat_at;
        let report = match self.first_failure(initialization).await {
            None => ShareStateRequest::Initialized { heartbeat_at, done: all, failed: Vec::new() },
            Some(StateError { error, .. }) => {
                tracing::warn!(
                    target: "kafka.coordinator.group",
                    "Cannot initialize the partitions of share group {group}; retrying at its next heartbeat: {error}"
                );
                ShareStateRequest::Initialized { heartbeat_at, done: Vec::new(), failed: all }
            }
        };
        // If the report fails, the group retries the initialization later.
        let _ = self.call(group, report).await;
    }

    /// Stops at a failure, so that the group's next attempt does not overtake this one.
    async fn first_failure(&self, all: &Initialization) -> Option<StateError> {
        let partitions: Vec<_> = all.start_offsets.clone().into_iter().collect();
        for some in partitions.chunks(CONCURRENT_CALLS_MAX) {
            let start_offsets = some.iter().copied().collect();
            let some = Initialization { group: Arc::clone(&all.group), start_offsets, ..*all };
            if let Some(failure) = self.initialize(&some).await.into_values().next() {
                return Some(failure);
            }
        }
        None
    }

    async fn initialize(&self, Initialization { group, state_epoch, start_offsets, .. }: &Initialization) -> Failures {
        let partitions: Vec<_> = start_offsets.keys().copied().collect();
        let initialize = |key: SharePartitionKey| async move {
            self.states
                .initialize(&key, *state_epoch, start_offsets[&TopicIdPartition::new(key.topic_id, key.partition)])
                .await
        };
        for_each(group, &partitions, initialize).await
    }
}

async fn for_each<F: Future<Output = Result<(), StateError>>>(
    group: &Arc<str>,
    partitions: &[TopicIdPartition],
    call: impl Fn(SharePartitionKey) -> F,
) -> Failures {
    let mut failures = Failures::new();
    for some in partitions.chunks(CONCURRENT_CALLS_MAX) {
        let mut calls = Vec::with_capacity(some.len());
        for &TopicIdPartition { topic_id, partition } in some {
            calls.push(call(SharePartitionKey { group: Arc::clone(group), topic_id, partition }));
        }
        let results = join_all(calls).await;
        failures.extend(some.iter().zip(results).filter_map(|(partition, result)| Some((*partition, result.err()?))));
    }
    failures
}
