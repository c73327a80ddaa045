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

/// The timers of a group, by member id.
pub(super) type GroupTimers = SmallMap<Arc<str>, Timers>;

impl GroupTimers {
    /// When the next member is fenced.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.values().filter_map(Timers::first).min()
    }

    /// Extends a member's session.
    pub(super) fn touch(&mut self, member: &str, session_ends: Millis) {
        if let Some(timers) = self.get_mut(member) {
            timers.session = Some(session_ends);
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
        let late = self.iter().filter(|(_, timers)| timers.first().is_some_and(|first| first <= now));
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
