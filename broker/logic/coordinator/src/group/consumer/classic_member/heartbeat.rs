//! Heartbeat (key 12) in a consumer group.
//!
//! Different on purpose: where the last member of the consumer protocol is gone and the group may not be a classic one, Kafka assigns nothing
//! anew until somebody joins, and the partitions of who is gone are not read.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;

use super::Asker;
use crate::group::classic::heartbeat_reply;
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::member::MemberState;
use crate::group::timers::Timers;
use crate::group::{At, GroupShard, GroupSoft};
use crate::shard::Outcome;

/// A member lives, and learns whether to join again.
pub(in crate::group) fn heartbeat(
    group: &ConsumerGroup,
    at: At<'_>,
    request: &HeartbeatRequest,
) -> Outcome<GroupShard> {
    let instance_id = request.group_instance_id.as_deref();
    let asker = match Asker::check(group, &request.member_id, instance_id, request.generation_id) {
        Ok(asker) => asker,
        Err(error) => return Outcome::reply(heartbeat_reply(Some(error))),
    };
    let must_join = asker.has_a_step_to_take();
    let is_told = group.soft.timers.get(asker.id).is_some_and(|timers| timers.join.is_some());
    let soft = if must_join && !is_told {
        let (session, join) = (Some(asker.session_ends(at)), Some(asker.join_ends(at)));
        asker.expect(&request.group_id, |timers| *timers = Timers { session, join, ..*timers })
    } else {
        let session_ends = asker.session_ends(at);
        GroupSoft::Touch { group: request.group_id.as_str().into(), member: Arc::clone(asker.id), session_ends }
    };
    let error = must_join.then_some(ResponseError::RebalanceInProgress);
    Outcome { soft: vec![soft], ..Outcome::reply(heartbeat_reply(error)) }
}

impl Asker<'_> {
    /// Whether joining again would take it further: there is a new target, it has something to give back, or all that it waits for is free.
    fn has_a_step_to_take(&self) -> bool {
        self.member.epoch < self.group.assignment_epoch
            || match self.member.state {
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !self.waits_for_others(),
                MemberState::Stable | MemberState::Unknown => false,
            }
            || self.nobody_else_assigns()
    }

    /// Whether a new target is due that only a join can bring: heartbeats of the consumer protocol would, but nobody speaks it any more.
    fn nobody_else_assigns(&self) -> bool {
        self.group.assignment_epoch < self.group.epoch
            && self.group.members().values().all(|member| member.is_classic())
    }

    /// Whether somebody still owns a partition that this member is to have.
    fn waits_for_others(&self) -> bool {
        let target = self.group.target_assignment(self.id).into_iter().flat_map(|target| target.iter());
        let mut target = target.flat_map(|(topic, partitions)| partitions.iter().map(|partition| (*topic, *partition)));
        target.any(|(topic, partition)| {
            !self.member.assigned.contains_key(&(topic, partition)) && self.group.owner(topic, partition).is_some()
        })
    }
}
