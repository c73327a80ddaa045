//! Timeouts of a classic group: unused member ids, sessions, and the join and sync phases of a rebalance.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::member::ClassicMember;
use super::{ClassicGroup, GroupMoment, PendingMember, State};
use crate::group::{GroupShard, GroupSoft, LOG};
use crate::shard::{Millis, Outcome};

/// Handles all expired timeouts of one group. Usually there are none, because heartbeats have extended the sessions
/// since the deadline was set.
pub(in crate::group) fn expire(name: &Arc<str>, group: &Arc<ClassicGroup>, at: GroupMoment<'_>) -> Outcome<GroupShard> {
    let mut outcome = Outcome::default();
    let deadline = group.next_deadline();
    if deadline.is_none_or(|deadline| deadline > at.now) {
        outcome.soft.push(GroupSoft::Schedule(Arc::clone(name), deadline));
        return outcome;
    }
    let mut group = ClassicGroup::clone(group);
    group.expire_pending_members(at, &mut outcome);
    group.expire_members(at, &mut outcome);
    if matches!(group.state, State::PreparingRebalance { join_ends, .. } if join_ends <= at.now) {
        group.end_join(at, &mut outcome);
    }
    if !group.pending_syncs.is_empty() && group.pending_syncs_end <= at.now {
        for member_id in group.pending_syncs.keys().cloned().collect::<Vec<_>>() {
            group.remove(&member_id, ResponseError::UnknownMemberId, &mut outcome);
        }
        group.prepare_rebalance(at, &mut outcome);
    }
    group.wakes_at = group.next_deadline();
    group.put(&mut outcome);
    outcome
}

impl ClassicGroup {
    fn expire_pending_members(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        let is_expired = |(_, pending): &(&Arc<str>, &PendingMember)| pending.until <= at.now;
        let expired: Vec<_> = self.pending_members.iter().filter(is_expired).map(|(id, _)| Arc::clone(id)).collect();
        for member_id in &expired {
            self.pending_members.remove(member_id);
        }
        let is_preparing = matches!(self.state, State::PreparingRebalance { .. });
        if !expired.is_empty() && is_preparing && self.have_all_joined() {
            self.complete_join(at, outcome);
        }
    }

    fn expire_members(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        let is_expired = |member: &&Arc<ClassicMember>| member.is_expired(at.now);
        let expired: Vec<_> = self.members().filter(is_expired).map(|member| Arc::clone(&member.member_id)).collect();
        for member_id in &expired {
            let group_id = &self.group_id;
            tracing::info!(target: LOG, "[GroupId {group_id}] Member {member_id} has failed, removing it from the group");
            self.remove(member_id, ResponseError::UnknownMemberId, outcome);
        }
        if expired.is_empty() {
            return;
        }
        match self.state {
            State::PreparingRebalance { .. } if self.have_all_joined() => self.complete_join(at, outcome),
            State::Empty | State::PreparingRebalance { .. } => {}
            State::CompletingRebalance | State::Stable => self.prepare_rebalance(at, outcome),
        }
    }

    /// The exact time of the next timeout.
    fn next_deadline(&self) -> Option<Millis> {
        let sessions = self.members().filter(|member| member.can_expire()).map(|member| member.session_ends);
        let join = match self.state {
            State::PreparingRebalance { join_ends, .. } => Some(join_ends),
            State::Empty | State::CompletingRebalance | State::Stable => None,
        };
        let syncs = Some(self.pending_syncs_end).filter(|_| !self.pending_syncs.is_empty());
        let pending = self.pending_members.values().map(|pending| pending.until);
        sessions.chain(join).chain(syncs).chain(pending).min()
    }
}
