//! Serves `milena recover-partitions`: queries the replicas of a partition, calls [`PartitionState::plan`], and
//! executes the plan.
//!
//! Lists and plans are made from metadata that the active controller has just confirmed. An accepted plan is executed
//! only if it still equals the current plan. The controller checks an election again, and a replica checks its own loss
//! again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_integrity::Stale;
use milena_integrity::recovery::api::{Request, Response};
use milena_integrity::recovery::{Condition, PartitionState, Plan, Replica, Way};
use milena_metadata::PartitionRegistration;
use milena_metadata::planned_election::{PlannedElection, request_starting_brokers, starting_brokers};
use milena_protocol::{TopicIdPartition, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use super::api::{CheckResponse, Job};
use super::kafka_commands;
use super::scrubber::Scrubber;

/// How long the active controller may take to confirm the metadata. It covers an election in the quorum.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a replica may take to come back online after it has declared records lost.
const RETURN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a new leader may take to ask the coordinators about its open transactions.
const TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const UNCONFIRMED: &str = "the active controller has not confirmed the metadata, so it may be outdated";

fn is_waiting(partition: &PartitionRegistration) -> bool {
    !partition.has_leader() || !partition.integrity.incomplete.is_empty()
}

/// The partition that an operator recovers.
struct Recovery {
    partition_id: TopicIdPartition,
    name: TopicPartition,
    /// The brokers that the operator has given up.
    without: Vec<i32>,
}

impl Scrubber {
    /// Responds to a client's RecoverPartitions. Cancel-safe.
    ///
    /// # Errors
    /// Kafka's code, and a message.
    pub async fn recover_for_client(self: &Arc<Self>, request: Request) -> Result<Response, (ResponseError, String)> {
        if self.node.image().is_joined() {
            // Kafka's controller confirms the metadata with its response to a heartbeat.
            let is_confirmed = self.node.confirms_metadata().await;
            return match kafka_commands::for_leaderless(&self.node.image()) {
                Some(commands) => Err((ResponseError::UnsupportedVersion, commands)),
                None if !is_confirmed => Err((ResponseError::RequestTimedOut, UNCONFIRMED.to_owned())),
                None if request == Request::List => Ok(Response::Waiting(Vec::new())),
                None => Err((ResponseError::UnsupportedVersion, "Every partition has a leader.".to_owned())),
            };
        }
        let Request::Partition { id, topic, partition, execute, without } = request else {
            self.confirm_metadata().await.map_err(|reason| (ResponseError::RequestTimedOut, reason))?;
            return Ok(Response::Waiting(self.waiting_partitions()));
        };

        let image = self.node.image();
        let Some(found) = image.topics.by_name(&topic).filter(|it| it.partitions.contains_key(&partition)) else {
            return Err((ResponseError::UnknownTopicOrPartition, format!("{topic}-{partition} does not exist.")));
        };
        let partition_id = TopicIdPartition::new(found.id, partition);
        let name = TopicPartition { topic: Arc::clone(&found.name), partition };

        let this = Arc::clone(self);
        let work = async move {
            let is_from_older_tool = without.is_none();
            let recovery = Recovery { partition_id, name, without: without.unwrap_or_default() };
            let response = this.recover(&recovery, execute).await.unwrap_or_else(Response::Failed);
            if is_from_older_tool { response.for_older_tool() } else { response }
        };
        let response = self.recoveries.wait(id, Box::pin(work)).await;
        let response = response.map_err(|busy| (ResponseError::RequestTimedOut, busy.to_string()))?;
        Ok(response.unwrap_or(Response::Running))
    }

    /// Waits until this broker has all metadata that is committed now. Returns the starting brokers.
    async fn confirm_metadata(&self) -> Result<Vec<i32>, String> {
        let request = request_starting_brokers(CONFIRM_TIMEOUT.as_millis() as i32);
        match timeout(CONFIRM_TIMEOUT, Box::pin(self.node.submit(request, CONFIRM_TIMEOUT))).await {
            Ok(Ok(response)) => Ok(starting_brokers(&response)),
            _ => Err(UNCONFIRMED.to_owned()),
        }
    }

    fn waiting_partitions(&self) -> Vec<(String, Vec<i32>)> {
        let mut topics = Vec::new();
        for topic in self.node.image().topics.iter() {
            let has_undecided = |index: i32| {
                let hosted = self.node.replicas.hosted(TopicIdPartition::new(topic.id, index));
                hosted.is_some_and(|partition| !partition.undecided_transactions().is_empty())
            };
            let waiting = topic.partitions.iter().filter(|(index, it)| is_waiting(it) || has_undecided(**index));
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
        self.confirm_metadata().await?;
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
            if let Condition::Read(log) = &mut condition
                && id == partition.leader
            {
                log.holes.push(partition.integrity.lost.clone());
            }

            Replica {
                id,
                is_electable: if partition.isr.is_empty() { &partition.elr } else { &partition.isr }.contains(&id),
                had_all_committed: partition.had_all_committed(id),
                given_up_in: partition.given_up_in(id),
                condition,
            }
        };

        let mut replicas = join_all(partition.replicas.iter().map(|id| replica(*id))).await;

        // Reading corrupt segments may take minutes, so a broker may even have finished its startup by now.
        if replicas.iter().any(|replica| replica.condition == Condition::Down) {
            let starting = self.confirm_metadata().await?;
            for replica in replicas.iter_mut().filter(|replica| replica.condition == Condition::Down) {
                if starting.contains(&replica.id) || self.node.image().brokers.is_active(replica.id) {
                    replica.condition = Condition::Starting;
                }
            }
        }

        let tier = image.tiers.get(partition_id.topic_id, partition_id.partition);
        Ok(PartitionState {
            leader: partition.has_leader().then_some(partition.leader),
            last_leader: partition.last_known_leader(),
            leader_epoch: partition.leader_epoch,
            may_declare_lost: true,
            replicas,
            tiered: if tier.is_on() { tier.start..tier.end() } else { 0..0 },
        })
    }

    async fn state_for(self: &Arc<Self>, recovery: &Recovery) -> Result<PartitionState, String> {
        let mut state = self.partition_state(recovery.partition_id).await?;
        state.give_up(&recovery.without);
        Ok(state)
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

    async fn recover(self: &Arc<Self>, recovery: &Recovery, execute: Option<Plan>) -> Result<Response, String> {
        let partition_id = recovery.partition_id;
        let state = self.state_for(recovery).await?;
        let mut plan = state.plan();
        // A broker that does not respond matters only if the partition waits.
        let image = self.node.image();
        let waits = image
            .topics
            .partition_by_id(partition_id.topic_id, partition_id.partition)
            .is_some_and(|it| is_waiting(it));
        let has_undecided = state.undecided().is_some_and(|open| !open.is_empty());
        if matches!(plan.way, Way::RequestAgain(_)) && !waits && !has_undecided {
            plan.way = Way::Wait;
        }

        let Some(accepted) = execute else { return Ok(Response::Planned(state, plan)) };
        if plan != accepted {
            return Ok(Response::Changed(state, plan));
        }

        let steps = match plan.way {
            Way::Elect(leader) => vec![self.elect(recovery, &plan, leader).await?],
            Way::DeclareLost(broker) => {
                let mut steps = self.declare_lost(partition_id, broker).await?;
                steps.extend(self.elect_after_loss(recovery, &plan, broker).await);
                steps
            }
            way => return Err(format!("only the operator can take this way out: {way}")),
        };

        // An elected log may lack its oldest records, which only the next plan gives up.
        let after = self.state_after(recovery).await.map_err(|reason| format!("the plan has run, but {reason}"))?;
        let next = after.plan().way;
        let needs_next_plan = next.is_executable() || matches!(next, Way::AwaitStart(_) | Way::EndTransactions);
        Ok(Response::Done { steps, leader: after.leader, needs_next_plan })
    }

    /// The state after a plan has run. Waits briefly until the leader knows which transactions need an operator.
    async fn state_after(self: &Arc<Self>, recovery: &Recovery) -> Result<PartitionState, String> {
        // While the coordinators are offline, a full wait for each partition would delay the elections of the others.
        let is_hurried = self.waited_in_vain.lock().is_some_and(|at| at.elapsed() < TRANSACTIONS_TIMEOUT);
        let deadline = Instant::now() + if is_hurried { POLL_INTERVAL } else { TRANSACTIONS_TIMEOUT };
        loop {
            let state = self.state_for(recovery).await?;
            let is_known = state.undecided().is_some_and(|open| open.iter().all(|it| it.is_checked));
            if is_known || state.leader.is_none() {
                return Ok(state);
            }
            if Instant::now() >= deadline {
                *self.waited_in_vain.lock() = Some(Instant::now());
                return Ok(state);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn elect(&self, recovery: &Recovery, plan: &Plan, leader: i32) -> Result<String, String> {
        let Recovery { name, without, .. } = recovery;
        let election = PlannedElection { leader_epoch: plan.leader_epoch, leader, without: without.clone() };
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
    async fn elect_after_loss(self: &Arc<Self>, recovery: &Recovery, accepted: &Plan, broker: i32) -> Option<String> {
        let deadline = Instant::now() + RETURN_TIMEOUT;
        while Instant::now() < deadline {
            let state = self.state_for(recovery).await.ok()?;
            let is_back =
                |it: &Replica| it.id == broker && matches!(&it.condition, Condition::Read(log) if log.is_online);
            if state.replicas.iter().any(is_back) {
                if state.leader.is_some() {
                    return None;
                }

                let plan = state.plan();
                if plan.way == Way::Elect(broker)
                    && accepted.loss.covers(&plan.loss)
                    && let Ok(step) = self.elect(recovery, &plan, broker).await
                {
                    return Some(step);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        None
    }
}
