//! The phases of a rebalance: all join, the leader assigns, all sync.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::member::{ClassicMember, Parked};
use super::{ClassicGroup, GroupMoment, InitialDelay, State, session_end};
use crate::group::{GroupShard, LOG};
use crate::shard::{Millis, Outcome};
use crate::small_map::SmallMap;

/// Minimum extension of the join phase if no member has rejoined, but the sessions of static members are still valid.
const POSTPONED_MS_MIN: Millis = 100;

impl ClassicGroup {
    /// Call it after a change that affects the assignment. Begins a rebalance, or completes the join phase if all
    /// members have joined and there is no initial delay.
    pub(super) fn rebalance(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        match self.state {
            State::PreparingRebalance { initial, .. } => {
                if initial.is_none() && self.have_all_joined() {
                    self.complete_join(at, outcome);
                }
            }
            State::Empty => self.prepare_initial_rebalance(at),
            State::CompletingRebalance | State::Stable => self.prepare_rebalance(at, outcome),
        }
    }

    /// Enters PreparingRebalance. Parked SyncGroup requests get REBALANCE_IN_PROGRESS at once.
    pub(in crate::group) fn prepare_rebalance(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        if self.state == State::CompletingRebalance {
            self.refuse_syncs(at, ResponseError::RebalanceInProgress, outcome);
        }
        self.pending_syncs = SmallMap::default();
        let join_ends = session_end(at, self.rebalance_timeout_ms());
        let (group_id, generation) = (&self.group_id, self.generation);
        tracing::info!(target: LOG, "[GroupId {group_id}] Preparing to rebalance, old generation {generation}");
        self.enter(at, State::PreparingRebalance { join_ends, initial: None });
        if self.have_all_joined() {
            self.complete_join(at, outcome);
        } else {
            self.wake_at(join_ends);
        }
    }

    /// Fails the parked SyncGroup requests with `error`. The members keep their assignments, which they may still read.
    pub(super) fn refuse_syncs(
        &mut self,
        at: GroupMoment<'_>,
        error: ResponseError,
        outcome: &mut Outcome<GroupShard>,
    ) {
        self.update_members(|group, member| {
            if matches!(member.parked, Parked::Sync(_)) {
                group.refuse_parked(member, "", error, outcome);
                member.session_ends = session_end(at, member.session_timeout_ms);
                group.wake_at(member.session_ends);
            }
        });
    }

    fn prepare_initial_rebalance(&mut self, at: GroupMoment<'_>) {
        let delay_ms = Millis::from(at.settings.group_initial_rebalance_delay_ms);
        let remaining_ms = (Millis::from(self.rebalance_timeout_ms()) - delay_ms).max(0);
        let initial = Some(InitialDelay { delay_ms, remaining_ms, is_member_added: false });
        self.enter(at, State::PreparingRebalance { join_ends: at.now + delay_ms, initial });
        self.wake_at(at.now + delay_ms);
    }

    /// Handles the timeout of the join phase. The first rebalance is extended while new members arrive. Otherwise the
    /// rebalance continues without the missing members.
    pub(super) fn end_join(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        match self.state {
            State::PreparingRebalance { initial: Some(delay), .. }
                if delay.is_member_added && delay.remaining_ms > 0 =>
            {
                let delay_ms = delay.remaining_ms.min(Millis::from(at.settings.group_initial_rebalance_delay_ms));
                let remaining_ms = (delay.remaining_ms - delay.delay_ms).max(0);
                let initial = Some(InitialDelay { delay_ms, remaining_ms, is_member_added: false });
                self.state = State::PreparingRebalance { join_ends: at.now + delay_ms, initial };
            }
            _ => self.complete_join(at, outcome),
        }
    }

    /// Begins the next generation with the members that have joined. Static members stay until their sessions expire.
    pub(super) fn complete_join(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        let is_missing = |member: &&Arc<ClassicMember>| !member.is_awaiting_join() && member.instance_id.is_none();
        let missing: Vec<_> = self.members().filter(is_missing).map(|member| Arc::clone(&member.member_id)).collect();
        for member_id in missing {
            self.remove(&member_id, ResponseError::UnknownMemberId, outcome);
        }
        if self.members.is_empty() {
            self.generation = self.generation.wrapping_add(1);
            self.protocol_name = None;
            self.subscribed_topics = self.read_subscriptions();
            self.enter(at, State::Empty);
            self.write(outcome);
        } else if self.elect_leader() {
            self.begin_generation(at, outcome);
        } else {
            let postponed_ms = Millis::from(self.rebalance_timeout_ms()).max(POSTPONED_MS_MIN);
            self.state = State::PreparingRebalance { join_ends: at.now + postponed_ms, initial: None };
            self.wake_at(at.now + postponed_ms);
        }
    }

    /// Responds to the parked JoinGroup requests with the new generation, and starts the sync timeout.
    fn begin_generation(&mut self, at: GroupMoment<'_>, outcome: &mut Outcome<GroupShard>) {
        self.write_static_ids(outcome);
        self.generation = self.generation.wrapping_add(1);
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = self.read_subscriptions();
        tracing::info!(
            target: LOG,
            "[GroupId {}] Stabilized generation {} with {} members", self.group_id, self.generation, self.members.len()
        );
        self.enter(at, State::CompletingRebalance);
        self.update_members(|group, member| {
            if let Parked::Join(ticket, _) = member.parked {
                outcome.replies.push((ticket, group.joined(&member.member_id)));
            }
            member.parked = Parked::Nothing;
            member.is_new = false;
            // An absent static member must not cause one rebalance after another.
            member.has_all_protocols = true;
            member.session_ends = session_end(at, member.session_timeout_ms);
            group.wake_at(member.session_ends);
        });
        self.awaiting_join = 0;
        self.pending_syncs = self.members.keys().map(|member_id| (Arc::clone(member_id), ())).collect();
        self.pending_syncs_end = session_end(at, self.rebalance_timeout_ms());
        self.wake_at(self.pending_syncs_end);
    }

    /// Keeps the leader if it has rejoined, or else elects a member that has. Returns false if no member has rejoined.
    fn elect_leader(&mut self) -> bool {
        let has_joined = |member: &&Arc<ClassicMember>| member.is_awaiting_join();
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader)).filter(has_joined);
        let leader = leader.or_else(|| self.members().find(has_joined)).map(|member| Arc::clone(&member.member_id));
        let is_elected = leader.is_some();
        self.leader = leader.or(self.leader.take());
        is_elected
    }

    /// Changes the state, and notes when.
    pub(super) fn enter(&mut self, at: GroupMoment<'_>, state: State) {
        self.state = state;
        self.state_timestamp = Some(at.wall);
    }

    /// Changes every member.
    pub(super) fn update_members(&mut self, mut change: impl FnMut(&mut Self, &mut ClassicMember)) {
        for member in self.members.clone().values() {
            let mut member = ClassicMember::clone(member);
            change(self, &mut member);
            self.members.insert(Arc::clone(&member.member_id), Arc::new(member));
        }
    }
}
