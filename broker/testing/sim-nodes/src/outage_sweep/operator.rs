//! The operator of the sweeps: runs `milena recover-partitions`, and takes the steps that its plans leave to an operator.
//!
//! It goes ahead without the absent brokers, so that the checks see what happens to their records.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use milena_integrity::recovery::api::{KEY, Request, Response};
use milena_integrity::recovery::{Plan, Way};
use milena_metrics::verification::{self, Verdict, Verification};
use milena_protocol::TopicPartition;
use milena_storage::log_dir::OffsetCheckpoint;
use milena_storage::repair::CorruptLog;
use milena_storage::{Descriptors, LogDir};
use tokio::time::sleep;

use super::cases::BROKERS;
use super::script::LOG_DIR;
use super::{PAUSE, registration};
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
            let Response::Waiting(topics) = self.call(broker, &Request::List).await? else { return None };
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
    pub(super) async fn execute_all(&mut self, shown: &[Advice]) -> Vec<Advice> {
        let mut taken = Vec::new();
        for advice in shown {
            if self.execute(advice).await {
                taken.push(advice.clone());
            }
        }
        taken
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
            } else if let Some(next) = self.show_plan(&advice.name).await
                && self.execute(&next).await
            {
                taken.push(next);
            }
        }

        drop(down);
        self.cluster.until_serving(&[broker]).await;
        Some((broker, taken))
    }

    /// Repeats `milena verify --prefer`. Returns whether that has made the replicas equal.
    pub(super) async fn prefer(&mut self, name: &TopicPartition, preferred: i32) -> bool {
        // The leader gives way before its records are replaced, and the tool then asks the new leader.
        let deadline = process::now() + self.cluster.world.patience();
        while self.verify(name, preferred).await != Some(Verdict::Equal) {
            if process::now() > deadline {
                return false;
            }
            sleep(PAUSE).await;
        }
        true
    }

    /// Returns `None` if the request has not reached the leader.
    async fn verify(&mut self, name: &TopicPartition, preferred: i32) -> Option<Verdict> {
        let leader = registration(&self.cluster, name).leader;
        if !BROKERS.contains(&leader) {
            return None;
        }

        tracing::info!("OPERATOR prefers broker {preferred} for {name}");
        let topic = name.topic.to_string();
        let request =
            verification::Request { id: rand::random(), topic, partition: name.partition, prefer: Some(preferred) };
        let body = serde_json::to_vec(&request).expect("a request can be written");
        loop {
            let response = self.client.call_own(leader, verification::KEY, &body).await.ok()?;
            let json = response.strip_prefix(&0_i16.to_be_bytes())?;
            if let Some(Verification { verdict, .. }) = serde_json::from_slice(json).expect("a response is JSON") {
                return Some(verdict);
            }
        }
    }

    async fn show_plan(&mut self, name: &TopicPartition) -> Option<Advice> {
        let Response::Planned(state, plan) = self.request_plan(name, None).await? else { return None };
        tracing::info!("OPERATOR plans for {name}: {plan:?} in {state:?}");
        Some(Advice { name: name.clone(), plan })
    }

    /// Returns whether a broker may have executed the plan.
    async fn execute(&mut self, advice: &Advice) -> bool {
        if !advice.plan.way.is_executable() {
            return false;
        }
        let response = self.request_plan(&advice.name, Some(advice.plan.clone())).await;
        tracing::info!("OPERATOR runs the plan for {}: {response:?}", advice.name);
        !matches!(response, Some(Response::Changed(..)))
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
        log.inspect().expect("the disk works").apply().expect("the disk works");
    }

    async fn request_plan(&mut self, name: &TopicPartition, execute: Option<Plan>) -> Option<Response> {
        let broker = *self.serving().first()?;
        let topic = name.topic.to_string();
        let request = Request::Partition { id: rand::random(), topic, partition: name.partition, execute };
        self.call(broker, &request).await
    }

    fn serving(&self) -> Vec<i32> {
        BROKERS.into_iter().filter(|id| self.cluster.machine(*id).node().is_some()).collect()
    }

    /// Repeats the request until the work has ended. Returns `None` without a response.
    async fn call(&mut self, broker: i32, request: &Request) -> Option<Response> {
        let body = serde_json::to_vec(request).expect("a request can be written");
        loop {
            let response = self.client.call_own(broker, KEY, &body).await.ok()?;
            let (code, rest) = response.split_first_chunk().expect("a response has an error code");
            assert_eq!(i16::from_be_bytes(*code), 0, "{request:?} is refused: {}", String::from_utf8_lossy(rest));
            match serde_json::from_slice(rest).expect("a response is JSON") {
                Response::Running => {}
                response => return Some(response),
            }
        }
    }
}
