//! The classic protocol: members join, one of them leads and assigns, all sync.
//!
//! ```text
//!            a member joins             all have joined, or time is up       the leader's assignment
//!   Empty ------------------> Preparing ------------------------> Completing ----------------------> Stable
//!     ^                        ^  |                                    |                                |
//!     |     no member is left  |  |      a member joins, changes, leaves or times out                   |
//!     +---------------------------+------------------------------------+--------------------------------+
//! ```
//!
//! The first rebalance of an empty group waits `group.initial.rebalance.delay.ms`, and longer while members arrive.
//! JoinGroup is parked in PreparingRebalance, and SyncGroup until the leader has synced. The group's record is written
//! when the leader has assigned, when the group becomes empty, and when a static member returns with a new id. All
//! other state is lost when the coordinator moves, and the members then rejoin.
//!
//! Source: `GroupMetadataManager.classicGroup*`, `ClassicGroup`. Different on purpose: a rejected join creates no
//! group. A parked request always gets a response, even if its member sends another request or is removed.

mod describe;
mod expire;
mod heartbeat;
mod join;
mod leave;
mod load;
mod member;
mod membership;
mod migration;
#[cfg(test)]
mod model;
mod rebalance;
mod reply;
mod roster;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Timestamp;

use super::record::{GroupMetadataValue, MemberMetadata};
use super::{Group, GroupMoment, GroupShard, GroupSoft};
use crate::shard::{Millis, Outcome, Ticket};
use crate::small_map::SmallMap;
use crate::weight::{Weigh, WeighedSmallMap};

pub(super) use describe::describe;
pub(super) use expire::expire;
pub(super) use heartbeat::heartbeat;
pub(super) use join::{MEMBER_ID_REQUIRED, check_request as check_join_request, join};
pub(super) use leave::{leave, leaving_members, response as leave_response};
pub(super) use load::{apply, loaded};
pub use member::{ClassicMember, Protocol};
pub(super) use member::{protocols, rebalance_timeout_ms};
pub(super) use reply::{heartbeat_reply, join_error, sync_error};
pub(super) use sync::{check_request as check_sync_request, refuse_assignment, sync};

/// Bytes of a group without members, with its entries in the shard.
const GROUP_WEIGHT: usize = 1_000;
/// Bytes of a pending member id without its text.
const PENDING_MEMBER_WEIGHT: usize = 64;
/// Bytes of one entry of `subscribed_topics`.
const TOPIC_WEIGHT: usize = 64;

/// A classic group. A copy shares its members with the original, so a decision can cheaply work on a copy.
#[derive(Clone, Debug)]
pub struct ClassicGroup {
    pub(super) group_id: Arc<str>,
    state: State,
    /// When the group entered its state; `None` if an old record lacks that time.
    state_timestamp: Option<Timestamp>,
    /// Rises with every rebalance.
    pub(super) generation: i32,
    /// `consumer`, `connect`, …; `None` until a member has joined.
    pub(super) protocol_type: Option<Arc<str>>,
    /// The protocol that was chosen among those of the members.
    pub(super) protocol_name: Option<Arc<str>>,
    /// The member that assigns, and that rejoins when the topics change. A group that was downgraded has none until it
    /// has rebalanced.
    pub(super) leader: Option<Arc<str>>,
    /// When a stable group without a leader rebalances to elect one.
    leaderless_until: Millis,
    members: WeighedSmallMap<Arc<ClassicMember>>,
    /// The member of each `group.instance.id`.
    static_members: SmallMap<Arc<str>, Arc<str>>,
    /// Ids that were given out and not used yet.
    pending_members: WeighedSmallMap<PendingMember>,
    /// How many members offer each protocol.
    supported_protocols: SmallMap<Arc<str>, usize>,
    /// How many members have their JoinGroup parked.
    awaiting_join: usize,
    /// Members of this generation that have not synced yet, and until when they must.
    pending_syncs: SmallMap<Arc<str>, ()>,
    pending_syncs_end: Millis,
    /// The union of the members' subscriptions; `None` if the members are not consumers, or a subscription is
    /// unreadable.
    subscribed_topics: Option<Arc<BTreeSet<Arc<str>>>>,
    /// The group's last record, if that has static members.
    stored: Option<Arc<GroupMetadataValue>>,
    /// No timeout expires before this time. The next timeout may be later.
    wakes_at: Option<Millis>,
}

/// A member id that was given out, and until when a client may join with it.
#[derive(Clone, Copy, Debug)]
struct PendingMember {
    until: Millis,
}

impl Weigh for PendingMember {
    fn weight(&self) -> usize {
        PENDING_MEMBER_WEIGHT
    }
}

/// The state of a classic group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The group has no members.
    Empty,
    /// The group waits until all members have joined, or until `join_ends`.
    PreparingRebalance { join_ends: Millis, initial: Option<InitialDelay> },
    /// Members wait for the leader's assignment.
    CompletingRebalance,
    /// Members have their assignment.
    Stable,
}

/// The delay of an empty group's first rebalance, which gives more members time to join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InitialDelay {
    /// The length of the current delay.
    delay_ms: Millis,
    /// The part of the rebalance timeout that remains for further delays.
    remaining_ms: Millis,
    /// Whether a member has joined during the current delay.
    is_member_added: bool,
}

impl ClassicGroup {
    /// A group without members that has never had any.
    pub(super) fn new(group_id: Arc<str>, timestamp: Timestamp) -> Self {
        Self {
            group_id,
            state: State::Empty,
            state_timestamp: Some(timestamp),
            generation: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            leaderless_until: 0,
            members: WeighedSmallMap::default(),
            static_members: SmallMap::default(),
            pending_members: WeighedSmallMap::default(),
            supported_protocols: SmallMap::default(),
            awaiting_join: 0,
            pending_syncs: SmallMap::default(),
            pending_syncs_end: 0,
            subscribed_topics: None,
            stored: None,
            wakes_at: None,
        }
    }

    /// Its members by id.
    pub(super) fn members(&self) -> impl Iterator<Item = &Arc<ClassicMember>> {
        self.members.values()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state == State::Empty
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// The state's name, as in `ClassicGroupState`.
    pub(super) fn state_name(&self) -> &'static str {
        match self.state {
            State::Empty => "Empty",
            State::PreparingRebalance { .. } => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }

    /// When to check the group's timeouts. A check that comes too early is harmless.
    pub(super) fn deadline(&self) -> Option<Millis> {
        self.wakes_at
    }

    fn wake_at(&mut self, at: Millis) {
        self.wakes_at = Some(self.wakes_at.map_or(at, |known| known.min(at)));
    }

    /// Extends a member's session. The group's deadline need not change.
    pub(super) fn touch(&mut self, member_id: &str, session_ends: Millis) {
        if let Some(member) = self.members.get_mut(member_id) {
            Arc::make_mut(member).session_ends = session_ends;
        }
    }

    /// Checks that the member exists, and that no other member has taken over its `group.instance.id`.
    fn check_member(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<(&Arc<str>, &ClassicMember), ResponseError> {
        if let Some(instance_id) = instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(ResponseError::UnknownMemberId),
                Some(current) if **current != *member_id => return Err(ResponseError::FencedInstanceId),
                Some(_) => {}
            }
        }
        let (id, member) = self.members.get_key_value(member_id).ok_or(ResponseError::UnknownMemberId)?;
        Ok((id, member))
    }

    /// Adds the soft change that replaces the shard's group with this copy.
    pub(super) fn put(self, outcome: &mut Outcome<GroupShard>) {
        outcome.soft.push(GroupSoft::Put(Arc::clone(&self.group_id), Group::Classic(Arc::new(self))));
    }
}

impl Weigh for ClassicGroup {
    fn weight(&self) -> usize {
        let topics = self.subscribed_topics.as_ref().map_or(0, |topics| topics.len());
        let stored = self.stored.as_ref().map_or(0, |stored| size_of::<MemberMetadata>() * stored.members.len());
        GROUP_WEIGHT + self.members.weight() + self.pending_members.weight() + TOPIC_WEIGHT * topics + stored
    }
}

#[cfg(test)]
impl ClassicGroup {
    pub(super) fn recount(&self) -> usize {
        let maps = self.members.weight() + self.pending_members.weight();
        self.weight() - maps + self.members.recount() + self.pending_members.recount()
    }
}

/// Moves the reply for `ticket` from `outcome.replies` to `outcome.reply`.
fn extract_reply(mut outcome: Outcome<GroupShard>, ticket: Ticket) -> Outcome<GroupShard> {
    let own = outcome.replies.iter().position(|(replied, _)| *replied == ticket);
    outcome.reply = own.map(|own| outcome.replies.swap_remove(own).1);
    outcome
}

/// The end of a session that begins now.
fn session_end(at: GroupMoment<'_>, session_timeout_ms: i32) -> Millis {
    at.now + Millis::from(session_timeout_ms)
}
