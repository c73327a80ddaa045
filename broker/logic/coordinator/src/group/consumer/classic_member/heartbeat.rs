//! Heartbeat (key 12) in a consumer group.
//!
//! The members have no leader that watches the topics. So this heartbeat refreshes the metadata and the target
//! assignment, as that of the consumer protocol does.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;
use milena_protocol::TopicIdPartition;

use super::ClassicCaller;
use crate::group::classic::heartbeat_reply;
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::draft::Draft;
use crate::group::consumer::member::MemberState;
use crate::group::timers::Timers;
use crate::group::{GroupMoment, GroupShard, GroupSoft};
use crate::shard::Outcome;

/// Extends the member's session, and tells the member whether it must rejoin.
pub(in crate::group) fn heartbeat(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    request: &HeartbeatRequest,
) -> Outcome<GroupShard> {
    let instance_id = request.group_instance_id.as_deref();
    let caller = match ClassicCaller::check(group, &request.member_id, instance_id, request.generation_id) {
        Ok(caller) => caller,
        Err(error) => return Outcome::reply(heartbeat_reply(Some(error))),
    };
    if !group.soft_state.wants_refresh && group.assignment_epoch >= group.epoch {
        return caller.extend_session(at, &request.group_id);
    }

    let mut draft = Draft::new(&request.group_id.as_str().into(), group, at);
    draft.refresh_metadata(false);
    if let Err(error) = draft.update_target_assignment() {
        return Outcome::reply(heartbeat_reply(Some(error.code())));
    }
    let extended = ClassicCaller { group: &draft.group, ..caller }.extend_session(at, &request.group_id);
    let mut outcome = draft.finish(extended.reply);
    outcome.soft.extend(extended.soft);
    outcome
}

impl ClassicCaller<'_> {
    fn extend_session(&self, at: GroupMoment<'_>, group_id: &str) -> Outcome<GroupShard> {
        let must_join = self.must_rejoin();
        let has_join_timer = self.group.soft_state.timers.get(self.id).is_some_and(|timers| timers.join.is_some());
        let soft = if must_join && !has_join_timer {
            let (session, join) = (Some(self.session_ends(at)), Some(self.join_ends(at)));
            self.update_timers(group_id, |timers| *timers = Timers { session, join, ..*timers })
        } else {
            GroupSoft::Touch {
                group: group_id.into(),
                member: Arc::clone(self.id),
                session_ends: self.session_ends(at),
            }
        };
        let error = (must_join || has_join_timer).then_some(ResponseError::RebalanceInProgress);
        Outcome { soft: vec![soft], ..Outcome::reply(heartbeat_reply(error)) }
    }

    /// Whether a rejoin would make progress: there is a new target assignment, the member must revoke partitions, or
    /// all partitions that it waits for are released.
    fn must_rejoin(&self) -> bool {
        self.member.epoch < self.group.assignment_epoch
            || match self.member.state {
                MemberState::UnrevokedPartitions => true,
                MemberState::UnreleasedPartitions => !self.has_unreleased_partitions(),
                MemberState::Stable | MemberState::Unknown => false,
            }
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
