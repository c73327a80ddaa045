//! A stream thread as Java's client behaves: its beliefs, its heartbeats, and its reactions to responses.
//!
//! Source: `StreamsGroupHeartbeatRequestManager`, `StreamsMembershipManager`. A revocation is slow, but a thread that
//! only gains tasks starts them at once. While it starts them, Java's client reports that it lacks them, and no
//! coordinator can tell that from a lost response.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::messages::streams_group::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskIds, Topology,
};

use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH, grouped};

/// The turns that a thread needs to revoke tasks.
const REVOCATION_TURNS: usize = 2;
/// The default of `max.poll.interval.ms`.
const REBALANCE_TIMEOUT_MS: i32 = 300_000;

/// A subtopology and a partition.
pub(super) type Task = (Arc<str>, i32);

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tasks {
    pub(super) active: BTreeSet<Task>,
    pub(super) standby: BTreeSet<Task>,
}

impl Tasks {
    fn is_within(&self, other: &Self) -> bool {
        self.active.is_subset(&other.active) && self.standby.is_subset(&other.standby)
    }
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Joining,
    Stable,
    /// The thread runs its old tasks for some turns, and then `next`.
    Revoking {
        next: Tasks,
        turns_left: usize,
    },
    /// The thread was fenced, or its poll timer has expired. It closes its tasks in its next turn, and joins again.
    Lost,
}

#[derive(Debug, Default)]
pub(super) struct StreamThread {
    pub(super) id: Arc<str>,
    pub(super) process: Arc<str>,
    instance: Option<Arc<str>>,
    state: State,
    epoch: i32,
    pub(super) running: Tasks,
    /// The last assignment that the thread has received.
    target: Tasks,
    /// The tasks that the thread has last reported. It repeats them only after a failure.
    reported: Option<Tasks>,
    /// The epoch of the request in flight, if that reports tasks.
    reporting_epoch: Option<i32>,
    /// The epoch of the last report that failed, and that may still arrive.
    abandoned_epoch: Option<i32>,
    /// The thread has gained tasks in `abandoned_epoch`. Heartbeats have no sequence numbers, so the coordinator cannot
    /// tell the abandoned report from a revocation of these tasks.
    pub(super) may_be_misreported: bool,
}

impl StreamThread {
    pub(super) fn new(id: Arc<str>, process: Arc<str>, instance: Option<Arc<str>>) -> Self {
        Self { id, process, instance, ..Self::default() }
    }

    pub(super) fn is_joining(&self) -> bool {
        matches!(self.state, State::Joining)
    }

    /// Runs the thread's callbacks for one turn.
    pub(super) fn work(&mut self) {
        match std::mem::replace(&mut self.state, State::Stable) {
            State::Joining => self.state = State::Joining,
            State::Stable => self.reconcile(),
            State::Revoking { next, turns_left: 1 } => self.run(next),
            State::Revoking { next, turns_left } => self.state = State::Revoking { next, turns_left: turns_left - 1 },
            State::Lost => {
                self.run(Tasks::default());
                self.epoch = JOIN_EPOCH;
                self.state = State::Joining;
            }
        }
    }

    /// The next heartbeat. It has only the fields that have changed.
    pub(super) fn heartbeat(&mut self, topology: &Topology) -> StreamsGroupHeartbeatRequest {
        let mut request = self.request(self.epoch);
        if self.is_joining() {
            request.topology = Some(topology.clone());
            request.rebalance_timeout_ms = REBALANCE_TIMEOUT_MS;
            request.process_id = Some(Arc::clone(&self.process));
            request.client_tags = Some(Vec::new());
            self.reporting_epoch = None;
        } else if self.reported.as_ref() == Some(&self.running) {
            self.reporting_epoch = None;
            return request;
        } else {
            self.reported = Some(self.running.clone());
            self.reporting_epoch = Some(self.epoch);
        }
        request.active_tasks = Some(to_wire(&self.running.active));
        request.standby_tasks = Some(to_wire(&self.running.standby));
        request.warmup_tasks = Some(Vec::new());
        request
    }

    /// The heartbeat by which the thread leaves. It is sent once, and its response is ignored.
    pub(super) fn leave(&mut self) -> StreamsGroupHeartbeatRequest {
        self.state = State::Lost;
        self.on_failure();
        self.request(if self.instance.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH })
    }

    /// A request has failed, or the thread has been told to look for its coordinator.
    pub(super) fn on_failure(&mut self) {
        self.reported = None;
        self.abandoned_epoch = self.reporting_epoch.take().or(self.abandoned_epoch);
    }

    /// Returns the errors that are fatal.
    pub(super) fn on_response(&mut self, response: &StreamsGroupHeartbeatResponse) -> Result<(), ResponseError> {
        self.reporting_epoch = None;
        if let Some(error) = ResponseError::try_from_code(response.error_code) {
            self.on_failure();
            self.state = State::Lost;
            let is_fenced = matches!(error, ResponseError::FencedMemberEpoch | ResponseError::UnknownMemberId);
            return if is_fenced { Ok(()) } else { Err(error) };
        }

        self.may_be_misreported &= response.member_epoch == self.epoch;
        self.epoch = response.member_epoch;
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            self.target = Tasks { active: from_wire(active), standby: from_wire(standby) };
            if matches!(self.state, State::Joining | State::Stable) {
                self.state = State::Stable;
                self.reconcile();
            }
        }
        Ok(())
    }

    fn reconcile(&mut self) {
        let next = self.target.clone();
        if self.running.active.is_subset(&next.active)
            && self.running.standby.iter().all(|task| next.standby.contains(task) || next.active.contains(task))
        {
            self.run(next);
        } else {
            self.state = State::Revoking { next, turns_left: REVOCATION_TURNS };
        }
    }

    fn run(&mut self, tasks: Tasks) {
        self.may_be_misreported |= self.abandoned_epoch == Some(self.epoch) && !tasks.is_within(&self.running);
        self.running = tasks;
    }

    fn request(&self, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
        StreamsGroupHeartbeatRequest {
            group_id: "group".into(),
            member_id: Arc::clone(&self.id),
            member_epoch,
            instance_id: self.instance.clone(),
            ..StreamsGroupHeartbeatRequest::default()
        }
    }
}

fn to_wire(tasks: &BTreeSet<Task>) -> Vec<TaskIds> {
    grouped(tasks.iter().cloned()).map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions }).collect()
}

fn from_wire(tasks: &[TaskIds]) -> BTreeSet<Task> {
    tasks.iter().flat_map(|it| it.partitions.iter().map(|index| (Arc::clone(&it.subtopology_id), *index))).collect()
}
