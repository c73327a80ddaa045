//! Heartbeat (key 12) in a consumer group.
//!
//! Different on purpose: if the last member of the consumer protocol has left and the group cannot be downgraded, Kafka
//! computes no assignment until a member joins. The partitions of the member that left are then not consumed.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;
use milena_protocol::TopicIdPartition;

use super::ClassicCaller;
use crate::group::classic::heartbeat_reply;
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::member::MemberState;
use crate::group::timers::Timers;
use crate::group::{At, GroupShard, GroupSoft};
use crate::shard::Outcome;

/// Extends the member's session, and tells the member whether it must rejoin.
pub(in crate::group) fn heartbeat(
    group: &ConsumerGroup,
    at: At<'_>,
    request: &HeartbeatRequest,
) -> Outcome<GroupShard> {
    let instance_id = request.group_instance_id.as_deref();
    let caller = match ClassicCaller::check(group, &request.member_id, instance_id, request.generation_id) {
        Ok(caller) => caller,
        Err(error) => return Outcome::reply(heartbeat_reply(Some(error))),
    };
    let must_join = caller.must_rejoin();
    let has_join_timer = group.soft.timers.get(caller.id).is_some_and(|timers| timers.join.is_some());
    let soft = if must_join && !has_join_timer {
        let (session, join) = (Some(caller.session_ends(at)), Some(caller.join_ends(at)));
        caller.update_timers(&request.group_id, |timers| *timers = Timers { session, join, ..*timers })
    } else {
        let session_ends = caller.session_ends(at);
        GroupSoft::Touch { group: request.group_id.as_str().into(), member: Arc::clone(caller.id), session_ends }
    };
    let error = must_join.then_some(ResponseError::RebalanceInProgress);
    Outcome { soft: vec![soft], ..Outcome::reply(heartbeat_reply(error)) }
}

impl ClassicCaller<'_> {
    /// Whether a rejoin would make progress: there is a new target assignment, the member must revoke partitions, or
    /// all partitions that it waits for are released.
    fn must_rejoin(&self) -> bool {
        self.member.epoch < self.group.assignment_epoch
            || match self.member.state {
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !self.has_unreleased_partitions(),
                MemberState::Stable | MemberState::Unknown => false,
            }
            || self.needs_join_to_assign()
    }

    /// Whether a new target assignment is due, and only a JoinGroup can trigger it because all members use the classic
    /// protocol.
    fn needs_join_to_assign(&self) -> bool {
        self.group.assignment_epoch < self.group.epoch
            && self.group.members().values().all(|member| member.is_classic())
    }

    /// Whether a partition of this member's target assignment still has a previous owner.
    fn has_unreleased_partitions(&self) -> bool {
        let target = self.group.target_assignment(self.id).into_iter().flat_map(|target| target.iter());
        let mut target = target.flat_map(|(topic, partitions)| partitions.iter().map(|partition| (*topic, *partition)));
        target.any(|(topic, partition)| {
            !self.member.assigned.contains_key(&TopicIdPartition::new(topic, partition))
                && self.group.owner(topic, partition).is_some()
        })
    }
}
