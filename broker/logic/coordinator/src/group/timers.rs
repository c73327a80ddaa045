//! When the members of a consumer, share or streams group are fenced.

use std::sync::Arc;

use super::request::GroupRequest;
use super::{GroupShard, LOG};
use crate::shard::{Millis, Outcome};
use crate::small_map::SmallMap;

/// Maximum members that one decision fences, so that their records usually fit into a batch.
const FENCED_AT_ONCE: usize = 100;

/// The deadlines of one member. It is fenced when the first one passes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Timers {
    /// For its next heartbeat.
    pub(super) session: Option<Millis>,
    /// For revoking partitions or tasks.
    pub(super) revocation: Option<Millis>,
    /// For its next JoinGroup, if it uses the classic protocol.
    pub(super) join: Option<Millis>,
    /// For its SyncGroup after that.
    pub(super) sync: Option<Millis>,
}

impl Timers {
    fn first(&self) -> Option<Millis> {
        [self.session, self.revocation, self.join, self.sync].into_iter().flatten().min()
    }
}

/// The timers of a group's members.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupTimers {
    by_member: SmallMap<Arc<str>, Timers>,
    /// How many members have their first deadline at each time. In a rebalance every member changes the group, and each
    /// change needs the group's next deadline.
    counts: SmallMap<Millis, u32>,
}

impl GroupTimers {
    pub(super) fn get(&self, member: &str) -> Option<&Timers> {
        self.by_member.get(member)
    }

    /// When the next member is fenced.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.counts.keys().next().copied()
    }

    /// Changes a member's timers, and adds the member if it has none.
    pub(super) fn update(&mut self, member: &Arc<str>, change: impl FnOnce(&mut Timers)) {
        let timers = self.by_member.or_default(member);
        let before = timers.first();
        change(timers);
        let after = timers.first();
        self.recount(before, after);
    }

    /// Extends a member's session.
    pub(super) fn touch(&mut self, member: &str, session_ends: Millis) {
        if let Some((member, _)) = self.by_member.get_key_value(member) {
            self.update(&Arc::clone(member), |timers| timers.session = Some(session_ends));
        }
    }

    pub(super) fn remove(&mut self, member: &str) {
        let before = self.by_member.remove(member).and_then(|timers| timers.first());
        self.recount(before, None);
    }

    /// Notes that a member's first deadline has changed.
    fn recount(&mut self, before: Option<Millis>, after: Option<Millis>) {
        if before == after {
            return;
        }
        if let Some(before) = before {
            match self.counts.get_mut(&before) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.counts.remove(&before),
            }
        }
        if let Some(after) = after {
            *self.counts.or_default(&after) += 1;
        }
    }

    /// Calls `fence` with the members that have timed out, if there are any. If the log rejects its records, only the
    /// first member is fenced.
    pub(super) fn fence_late(
        &self,
        group: &Arc<str>,
        now: Millis,
        fence: impl FnOnce(&[Arc<str>]) -> Outcome<GroupShard>,
    ) -> Option<Outcome<GroupShard>> {
        let late = self.by_member.iter().filter(|(_, timers)| timers.first().is_some_and(|first| first <= now));
        let late: Vec<_> = late.map(|(member, _)| Arc::clone(member)).take(FENCED_AT_ONCE).collect();
        let if_refused = Some(GroupRequest::FenceOne { member: Arc::clone(late.first()?), group: Arc::clone(group) });
        for member in &late {
            tracing::info!(
                target: LOG,
                "[GroupId {group}] Member {member} is fenced: its session timeout or rebalance timeout has expired"
            );
        }
        Some(Outcome { if_refused, ..fence(&late) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn the_deadline_is_the_earliest_of_all_members(
            steps in proptest::collection::vec((0..4_u8, 0..40_u8, 0..30_i64), 0..300),
        ) {
            let mut timers = GroupTimers::default();
            for (action, member, time) in steps {
                let member: Arc<str> = member.to_string().into();
                match action {
                    0 => timers.remove(&member),
                    1 => timers.touch(&member, time),
                    2 => timers.update(&member, |timers| timers.session = Some(time)),
                    _ => timers.update(&member, |timers| timers.revocation = (time % 3 > 0).then_some(time)),
                }
                assert_eq!(timers.deadline(), timers.by_member.values().filter_map(Timers::first).min());
            }
        }
    }
}
