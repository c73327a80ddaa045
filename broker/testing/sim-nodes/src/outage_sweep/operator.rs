//! The operator of the sweeps: runs `milena recover-partitions`, and takes the steps that its plans leave to an operator.
//!
//! It goes ahead without the absent brokers, so that the checks see what happens to their records.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_integrity::recovery::api::{KEY, Request, Response};
use milena_integrity::recovery::{PartitionState, Plan, Way};
use milena_protocol::{TopicIdPartition, TopicPartition};
use milena_replica::replica::note_removed;
use milena_storage::log_dir::OffsetCheckpoint;
use milena_storage::repair::CorruptLog;
use milena_storage::{Descriptors, LogDir};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::PAUSE;
use super::cases::BROKERS;
use super::script::LOG_DIR;
use crate::client::Client;
use crate::cluster::Cluster;
use crate::{process, produce};

pub(super) struct Operator {
    cluster: Arc<Cluster>,
    client: Client,
}

/// What the command shows for one partition.
#[derive(Clone, Debug)]
pub(super) struct Advice {
    pub(super) name: TopicPartition,
    pub(super) state: PartitionState,
    pub(super) plan: Plan,
}

impl Advice {
    /// The broker that the operator must stop.
    fn broker_to_stop(&self) -> Option<i32> {
        match self.plan.way {
            Way::RepairOffline(id) | Way::StopLeader { leader: id, .. } => Some(id),
            _ => None,
        }
    }
}

impl Operator {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Self {
        Self { cluster: Arc::clone(cluster), client: produce::client(3) }
    }

    /// The partitions that the brokers list as waiting. Returns `None` if the command fails.
    pub(super) async fn list(&mut self) -> Option<BTreeSet<TopicPartition>> {
        let mut names = BTreeSet::new();
        for broker in self.serving() {
            let Response::Waiting(topics) = call(&mut self.client, broker, &Request::List).await? else { return None };
            for (topic, indexes) in topics {
                names.extend(indexes.into_iter().map(|index| TopicPartition::new(topic.as_str(), index)));
            }
        }
        Some(names)
    }

    /// Runs the command without `--yes`, and skips the `ignored` partitions.
    pub(super) async fn show_plans(&mut self, ignored: &[TopicPartition]) -> Vec<Advice> {
        let mut shown = Vec::new();
        for name in self.list().await.unwrap_or_default() {
            if !ignored.contains(&name) {
                shown.extend(self.show_plan(&name).await);
            }
        }
        shown
    }

    /// Runs the command with `--yes --plan`. Returns the plans that a broker may have executed.
    ///
    /// A response may wait some seconds for the transaction coordinators, so all plans run at once.
    pub(super) async fn execute_all(&self, shown: &[Advice]) -> Vec<Advice> {
        let Some(broker) = self.serving().first().copied() else { return Vec::new() };
        let mut runs = JoinSet::new();
        for advice in shown {
            if advice.plan.way.is_executable() {
                runs.spawn(execute(broker, advice.clone()));
            }
        }
        runs.join_all().await.into_iter().flatten().collect()
    }

    /// Follows the plans that need a stopped broker. Returns that broker and the plans, once it serves again.
    ///
    /// A stop outdates the plans that name other brokers, so these are left for the next run.
    pub(super) async fn stop_a_broker(&mut self, shown: &[Advice]) -> Option<(i32, Vec<Advice>)> {
        let broker = shown.iter().find_map(Advice::broker_to_stop)?;
        let down = self.cluster.stop(broker).await;

        let mut taken = Vec::new();
        for advice in shown {
            if advice.broker_to_stop() != Some(broker) {
                continue;
            }
            taken.push(advice.clone());
            if advice.plan.way == Way::RepairOffline(broker) {
                self.repair_offline(broker, &advice.name);
            } else if let Some(next) = self.show_plan_without(broker, &advice.name).await {
                taken.extend(self.execute_all(&[next]).await);
            }
        }

        drop(down);
        self.cluster.until_serving(&[broker]).await;
        Some((broker, taken))
    }

    /// Repeats the command while the plan takes a stopped broker for a starting one. That lasts up to a session.
    async fn show_plan_without(&mut self, stopped: i32, name: &TopicPartition) -> Option<Advice> {
        let deadline = process::now() + self.cluster.world.patience();
        loop {
            let advice = self.show_plan(name).await?;
            if advice.plan.way != Way::AwaitStart(stopped) {
                return Some(advice);
            }
            assert!(process::now() < deadline, "the plan for {name} waits for the stopped broker {stopped}");
            sleep(PAUSE).await;
        }
    }

    async fn show_plan(&mut self, name: &TopicPartition) -> Option<Advice> {
        let broker = self.serving().first().copied()?;
        let response = call(&mut self.client, broker, &request(name, None)).await?;
        let Response::Planned(state, plan) = response else {
            tracing::info!("OPERATOR gets no plan for {name}: {response:?}");
            return None;
        };
        tracing::info!("OPERATOR plans for {name}: {plan:?} in {state:?}");
        Some(Advice { name: name.clone(), state, plan })
    }

    /// `milena repair --yes`
    fn repair_offline(&self, broker: i32, name: &TopicPartition) {
        tracing::info!("OPERATOR repairs {name} on broker {broker}");
        let disk = Arc::new(self.cluster.machine(broker).disk());
        let log_dir = LogDir::open(disk, Descriptors::new(1, 0), Path::new(LOG_DIR)).expect("the broker is down");
        let checkpointed = |checkpoint| log_dir.checkpointed(checkpoint, name);
        let known_end =
            checkpointed(OffsetCheckpoint::RecoveryPoint).max(checkpointed(OffsetCheckpoint::HighWatermark));
        let log = CorruptLog {
            disk: Arc::clone(log_dir.disk()),
            dir: Path::new(LOG_DIR).join(name.to_string()),
            known_end_offset: known_end.unwrap_or(0),
            is_compacted: checkpointed(OffsetCheckpoint::Cleaner).is_some(),
        };
        let repair = log.inspect().expect("the disk works");

        let topic_id = log_dir.topic_id_in(&name.to_string()).expect("the disk works").expect("the log has a topic id");
        note_removed(&log_dir, TopicIdPartition::new(topic_id, name.partition), &repair).expect("the disk works");
        repair.apply().expect("the disk works");
    }

    fn serving(&self) -> Vec<i32> {
        BROKERS.into_iter().filter(|id| self.cluster.machine(*id).node().is_some()).collect()
    }
}

/// Returns the advice if the broker may have executed its plan.
async fn execute(broker: i32, advice: Advice) -> Option<Advice> {
    let request = request(&advice.name, Some(advice.plan.clone()));
    let response = call(&mut produce::client(3), broker, &request).await;
    tracing::info!("OPERATOR runs the plan for {}: {response:?}", advice.name);
    if matches!(response, Some(Response::Changed(..))) { None } else { Some(advice) }
}

/// The operator gives up no starting broker.
fn request(name: &TopicPartition, execute: Option<Plan>) -> Request {
    let topic = name.topic.to_string();
    Request::Partition { id: rand::random(), topic, partition: name.partition, execute, without: Some(Vec::new()) }
}

/// Repeats the request until the work has ended. Returns `None` without a response, or if no controller confirms the metadata.
async fn call(client: &mut Client, broker: i32, request: &Request) -> Option<Response> {
    let body = serde_json::to_vec(request).expect("a request can be written");
    loop {
        let response = client.call_own(broker, KEY, &body).await.ok()?;
        let (code, rest) = response.split_first_chunk().expect("a response has an error code");
        let code = i16::from_be_bytes(*code);
        if code == ResponseError::RequestTimedOut.code() {
            tracing::info!("OPERATOR reads: {}", String::from_utf8_lossy(rest));
            return None;
        }

        assert_eq!(code, 0, "{request:?} is refused: {}", String::from_utf8_lossy(rest));
        match serde_json::from_slice(rest).expect("a response is JSON") {
            Response::Running => {}
            response => return Some(response),
        }
    }
}
