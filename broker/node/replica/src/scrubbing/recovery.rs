//! Serves `milena recover-partitions`: queries the replicas of a partition, calls [`PartitionState::plan`], and
//! executes the plan.
//!
//! An accepted plan is executed only if it still equals the current plan. The controller checks an election again, and
//! a replica checks its own loss again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_integrity::Stale;
use milena_integrity::recovery::api::{Request, Response};
use milena_integrity::recovery::{Condition, PartitionState, Plan, Replica, Way};
use milena_metadata::PartitionRegistration;
use milena_metadata::planned_election::PlannedElection;
use milena_protocol::{TopicIdPartition, TopicPartition};
use tokio::time::{Instant, sleep};

use super::api::{CheckResponse, Job};
use super::kafka_commands;
use super::scrubber::Scrubber;

const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a replica may take to come back online after it has declared records lost.
const RETURN_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

fn is_waiting(partition: &PartitionRegistration) -> bool {
    !partition.has_leader() || !partition.integrity.incomplete.is_empty()
}

impl Scrubber {
    /// Responds to a client's RecoverPartitions. Cancel-safe.
    ///
    /// # Errors
    /// Kafka's code, and a message.
    pub async fn recover_for_client(self: &Arc<Self>, request: Request) -> Result<Response, (ResponseError, String)> {
        if self.node.image().is_joined() {
            return match kafka_commands::for_leaderless(&self.node.image()) {
                Some(commands) => Err((ResponseError::UnsupportedVersion, commands)),
                None if request == Request::List => Ok(Response::Waiting(Vec::new())),
                None => Err((ResponseError::UnsupportedVersion, "Every partition has a leader.".to_owned())),
            };
        }
        let Request::Partition { id, topic, partition, execute } = request else {
            return Ok(Response::Waiting(self.waiting_partitions()));
        };

        let image = self.node.image();
        let Some(found) = image.topics.by_name(&topic).filter(|it| it.partitions.contains_key(&partition)) else {
            return Err((ResponseError::UnknownTopicOrPartition, format!("{topic}-{partition} does not exist.")));
        };
        let partition_id = TopicIdPartition::new(found.id, partition);
        let name = TopicPartition { topic: Arc::clone(&found.name), partition };

        let this = Arc::clone(self);
        let work = async move { this.recover(partition_id, &name, execute).await.unwrap_or_else(Response::Failed) };
        let response = self.recoveries.wait(id, Box::pin(work)).await;
        let response = response.map_err(|busy| (ResponseError::RequestTimedOut, busy.to_string()))?;
        Ok(response.unwrap_or(Response::Running))
    }

    fn waiting_partitions(&self) -> Vec<(String, Vec<i32>)> {
        let mut topics = Vec::new();
        for topic in self.node.image().topics.iter() {
            let waiting = topic.partitions.iter().filter(|(_, partition)| is_waiting(partition));
            let indexes: Vec<i32> = waiting.map(|(index, _)| *index).collect();
            if !indexes.is_empty() {
                topics.push((topic.name.to_string(), indexes));
            }
        }
        topics
    }

    /// Collects the condition of a partition's replicas from all running brokers.
    pub(super) async fn partition_state(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
    ) -> Result<PartitionState, String> {
        let image = self.node.image();
        let partition = image
            .topics
            .partition_by_id(partition_id.topic_id, partition_id.partition)
            .ok_or("the topic was deleted")?;
        let replica = async |id: i32| {
            let mut condition =
                if image.brokers.is_active(id) { self.condition_of(id, partition_id).await } else { Condition::Down };
            // A new replica may have a log from an earlier assignment.
            if let Condition::Read(log) = &mut condition
                && partition.is_newcomer(id)
            {
                log.stale.get_or_insert(Stale::Unconfirmed);
            }

            // An added replica is also remembered if it has left the ISR long ago.
            let was_in_sync = partition.counts_on(id) && !partition.adding_replicas.contains(&id);
            Replica {
                id,
                is_electable: if partition.isr.is_empty() { &partition.elr } else { &partition.isr }.contains(&id),
                had_all_committed: was_in_sync || partition.last_known_leader() == Some(id),
                condition,
            }
        };

        Ok(PartitionState {
            leader: partition.has_leader().then_some(partition.leader),
            last_leader: partition.last_known_leader(),
            leader_epoch: partition.leader_epoch,
            may_declare_lost: true,
            replicas: join_all(partition.replicas.iter().map(|id| replica(*id))).await,
        })
    }

    async fn condition_of(self: &Arc<Self>, broker: i32, partition_id: TopicIdPartition) -> Condition {
        if broker == self.node.id {
            return self.condition(partition_id).await;
        }
        match self.run_job(broker, partition_id, Job::Describe).await {
            Ok(CheckResponse::Condition(condition)) => condition,
            _ => Condition::Silent,
        }
    }

    async fn recover(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        name: &TopicPartition,
        execute: Option<Plan>,
    ) -> Result<Response, String> {
        let state = self.partition_state(partition_id).await?;
        let mut plan = state.plan();
        // A broker that does not respond matters only if the partition waits.
        let image = self.node.image();
        let waits = image
            .topics
            .partition_by_id(partition_id.topic_id, partition_id.partition)
            .is_some_and(|it| is_waiting(it));
        if matches!(plan.way, Way::RequestAgain(_)) && !waits {
            plan.way = Way::Wait;
        }

        let Some(accepted) = execute else { return Ok(Response::Planned(state, plan)) };
        if plan != accepted {
            return Ok(Response::Changed(state, plan));
        }

        let steps = match plan.way {
            Way::Elect(leader) => vec![self.elect(name, &plan, leader).await?],
            Way::DeclareLost(broker) => {
                let mut steps = self.declare_lost(partition_id, broker).await?;
                steps.extend(self.elect_after_loss(partition_id, name, &plan, broker).await);
                steps
            }
            way => return Err(format!("only the operator can take this way out: {way}")),
        };

        // An elected log may lack its oldest records, which only the next plan gives up.
        let after = self.partition_state(partition_id).await?;
        Ok(Response::Done { steps, leader: after.leader, needs_next_plan: after.plan().way.is_executable() })
    }

    async fn elect(&self, name: &TopicPartition, plan: &Plan, leader: i32) -> Result<String, String> {
        let election = PlannedElection { leader_epoch: plan.leader_epoch, leader };
        let request = election.request(&name.topic, name.partition, ELECTION_TIMEOUT.as_millis() as i32);
        let response = Box::pin(self.node.submit(request, ELECTION_TIMEOUT)).await;
        let response = response.map_err(|error| format!("the controller has not confirmed the election: {error}"))?;

        let mut results = response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
        match results.find(|result| result.error_code != 0) {
            Some(result) => {
                let reason = result.error_message.as_deref().unwrap_or("no reason was given");
                Err(format!("the controller has refused the election: {reason}"))
            }
            None => Ok("The controller has run an unclean election.".to_owned()),
        }
    }

    async fn declare_lost(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        broker: i32,
    ) -> Result<Vec<String>, String> {
        match self.run_job(broker, partition_id, Job::GiveUp).await? {
            CheckResponse::Done(steps) => Ok(steps),
            _ => Err(format!("broker {broker} did not say which records it has declared lost")),
        }
    }

    /// Waits for a leader. Elects `broker` if that loses no more than the operator has accepted.
    async fn elect_after_loss(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        name: &TopicPartition,
        accepted: &Plan,
        broker: i32,
    ) -> Option<String> {
        let deadline = Instant::now() + RETURN_TIMEOUT;
        while Instant::now() < deadline {
            let state = self.partition_state(partition_id).await.ok()?;
            let is_back =
                |it: &Replica| it.id == broker && matches!(&it.condition, Condition::Read(log) if log.is_online);
            if state.replicas.iter().any(is_back) {
                if state.leader.is_some() {
                    return None;
                }

                let plan = state.plan();
                if plan.way == Way::Elect(broker)
                    && accepted.loss.covers(&plan.loss)
                    && let Ok(step) = self.elect(name, &plan, broker).await
                {
                    return Some(step);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}
