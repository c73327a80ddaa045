//! Heartbeat (key 12): extends a member's session, and tells the member whether it must rejoin.
//!
//! Versions 0–4. v3 has static members (KIP-345). While the group prepares a rebalance, the response is
//! REBALANCE_IN_PROGRESS.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::HeartbeatRequest;

use super::reply::heartbeat_reply;
use super::{ClassicGroup, GroupMoment, State, session_end};
use crate::group::{Group, GroupShard, GroupSoft};
use crate::shard::{Client, Outcome};

pub(in crate::group) fn heartbeat(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    _client: &Client,
    request: &HeartbeatRequest,
) -> Outcome<GroupShard> {
    let refused = |error| Outcome::reply(heartbeat_reply(Some(error)));
    if request.group_id.is_empty() {
        return refused(ResponseError::InvalidGroupId);
    }
    let Some(Group::Classic(group)) = shard.groups.get(request.group_id.as_str()) else {
        return refused(ResponseError::UnknownMemberId);
    };
    let instance_id = request.group_instance_id.as_deref();
    let (member_id, member) = match group.check_member(&request.member_id, instance_id) {
        Ok(member) => member,
        Err(error) => return refused(error),
    };
    if request.generation_id != group.generation {
        return refused(ResponseError::IllegalGeneration);
    }
    let error = match group.state {
        State::Empty => return refused(ResponseError::UnknownMemberId),
        State::Stable if group.leader.is_none() && at.now >= group.leaderless_until => {
            let mut outcome = Outcome::reply(heartbeat_reply(Some(ResponseError::RebalanceInProgress)));
            let mut group = ClassicGroup::clone(group);
            group.touch(member_id, session_end(at, member.session_timeout_ms));
            group.prepare_rebalance(at, &mut outcome);
            group.put(&mut outcome);
            return outcome;
        }
        State::PreparingRebalance { .. } => Some(ResponseError::RebalanceInProgress),
        State::CompletingRebalance | State::Stable => None,
    };
    let mut outcome = Outcome::reply(heartbeat_reply(error));
    outcome.soft.push(GroupSoft::Touch {
        group: Arc::clone(&group.group_id),
        member: Arc::clone(member_id),
        session_ends: session_end(at, member.session_timeout_ms),
    });
    outcome
}
