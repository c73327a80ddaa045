//! The operator of the sweep: runs `milena recover-partitions --yes`, and takes the steps that its plans leave to an operator.
//!
//! It goes ahead without the absent brokers, so that the checks see what happens to their records.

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

use super::cases::{BROKERS, Case, Phase, Reports, State};
use super::script::LOG_DIR;
use super::{PAUSE, Sweep};
use crate::process;

impl Sweep {
    /// Plans for each partition that the product lists as waiting, and takes one step for it.
    pub(super) async fn follow_advice(&mut self, phase: Phase) {
        let Some(Response::Waiting(topics)) = self.call(&Request::List).await else { return };
        let mut waiting = self.unjudged();
        waiting.retain(|at| {
            let Case { topic, index, .. } = &self.cases[*at];
            topics.iter().any(|(name, indexes)| name == topic.name && indexes.contains(index))
        });

        let mut stops = Vec::new();
        for at in waiting {
            let Some(plan) = self.plan(at).await else { continue };
            match plan.way {
                Way::Wait | Way::RequestAgain(_) | Way::StartBrokers => {}
                Way::Elect(_) | Way::DeclareLost(_) => self.execute(at, plan, phase).await,
                Way::RepairOffline(id) | Way::StopLeader { leader: id, .. } => stops.push((id, at, plan)),
                Way::Compare => self.report_waiting(&[at], "the advice does not fit"),
            }
        }

        // A stop outdates the plans that name other brokers.
        let Some(broker) = stops.first().map(|(id, ..)| *id) else { return };
        stops.retain(|(id, ..)| *id == broker);
        let down = self.cluster.stop(broker).await;
        if stops.iter().any(|(_, at, _)| self.cases[*at].states[broker as usize - 1] == State::Corrupt) {
            self.stories.iter_mut().for_each(|story| story.reports = Reports::Outdated);
        }
        for (_, at, plan) in stops {
            self.note_consent(at, &plan, phase);
            if plan.way == Way::RepairOffline(broker) {
                self.repair_offline(broker, &self.cases[at]);
            } else if let Some(next) = self.plan(at).await
                && next.way.is_executable()
            {
                self.execute(at, next, phase).await;
            }
        }
        drop(down);
        self.until_serving(&[broker]).await;
    }

    /// The last step of the advice to run `milena repair`: a replica that has returned with the removed records is preferred.
    pub(super) async fn copy_back_repaired_offsets(&mut self) {
        for at in self.unjudged() {
            let has_them = |id: &i32| {
                let mut records = self.readings[*id as usize - 1][at].records.iter();
                records.any(|(offset, record)| self.stories[at].has_repaired_offline(*offset) && !record.is_probe())
            };
            let Some(holder) = BROKERS.into_iter().find(has_them) else { continue };

            // The leader gives way before its records are replaced, and the tool then asks the new leader.
            let deadline = process::now() + self.cluster.world.patience();
            while self.verify(at, holder).await != Some(Verdict::Equal) {
                if process::now() > deadline {
                    self.report_waiting(&[at], "milena verify --prefer does not make the replicas equal");
                    break;
                }
                sleep(PAUSE).await;
            }
        }
    }

    /// `milena verify --prefer`. Returns `None` if the request has not reached the leader.
    async fn verify(&mut self, at: usize, preferred: i32) -> Option<Verdict> {
        let leader = self.partition(at).leader;
        if !BROKERS.contains(&leader) {
            return None;
        }

        let case = &self.cases[at];
        tracing::info!("OPERATOR prefers broker {preferred} for {case}");
        let topic = case.topic.name.to_owned();
        let request =
            verification::Request { id: rand::random(), topic, partition: case.index, prefer: Some(preferred) };
        let body = serde_json::to_vec(&request).expect("a request can be written");
        loop {
            let response = self.client.call_own(leader, verification::KEY, &body).await.ok()?;
            let json = response.strip_prefix(&0_i16.to_be_bytes())?;
            if let Some(Verification { verdict, .. }) = serde_json::from_slice(json).expect("a response is JSON") {
                return Some(verdict);
            }
        }
    }

    async fn plan(&mut self, at: usize) -> Option<Plan> {
        let Response::Planned(state, plan) = self.call(&request(&self.cases[at], None)).await? else { return None };
        tracing::info!("OPERATOR plans for {}: {plan:?} in {state:?}", self.cases[at]);
        self.stories[at].last_way = Some(plan.way);
        Some(plan)
    }

    async fn execute(&mut self, at: usize, plan: Plan, phase: Phase) {
        let response = self.call(&request(&self.cases[at], Some(plan.clone()))).await;
        tracing::info!("OPERATOR runs the plan for {}: {response:?}", self.cases[at]);
        if !matches!(response, Some(Response::Changed(..))) {
            self.note_consent(at, &plan, phase);
        }
    }

    fn note_consent(&mut self, at: usize, plan: &Plan, phase: Phase) {
        let story = &mut self.stories[at];
        let is_needless = story.consents.is_empty() && story.must_lead(&self.cases[at], phase);
        story.on_consent(&self.cases[at], phase, plan.clone());
        if is_needless {
            self.report_waiting(&[at], "needs an operator beside a provably complete log");
        }
    }

    /// `milena repair --yes`
    fn repair_offline(&self, broker: i32, case: &Case) {
        tracing::info!("OPERATOR repairs {case} on broker {broker}");
        let disk = Arc::new(self.cluster.machine(broker).disk());
        let log_dir = LogDir::open(disk, Descriptors::new(1, 0), Path::new(LOG_DIR)).expect("the broker is down");
        let partition = TopicPartition { topic: case.topic.name.into(), partition: case.index };
        let checkpointed = |checkpoint| log_dir.checkpointed(checkpoint, &partition);
        let known_end =
            checkpointed(OffsetCheckpoint::RecoveryPoint).max(checkpointed(OffsetCheckpoint::HighWatermark));
        let log = CorruptLog {
            disk: Arc::clone(log_dir.disk()),
            dir: Path::new(LOG_DIR).join(case.name()),
            known_end_offset: known_end.unwrap_or(0),
            is_compacted: checkpointed(OffsetCheckpoint::Cleaner).is_some(),
        };
        log.inspect().expect("the disk works").apply().expect("the disk works");
    }

    /// Asks any broker that serves, until the work has ended. Returns `None` without a response.
    async fn call(&mut self, request: &Request) -> Option<Response> {
        let broker = BROKERS.into_iter().find(|id| self.cluster.machine(*id).node().is_some())?;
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

fn request(case: &Case, execute: Option<Plan>) -> Request {
    Request::Partition { id: rand::random(), topic: case.topic.name.to_owned(), partition: case.index, execute }
}
