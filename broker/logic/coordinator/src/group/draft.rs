//! A working copy of a consumer, share or streams group, on which a decision is made.
//!
//! Each kind adds the methods that write its records, in `consumer/draft.rs` and `modern/draft.rs`.

use std::sync::Arc;

use super::config::{GroupConfig, GroupKind};
use super::error::GroupError;
use super::record::GroupRecord;
use super::request::GroupReply;
use super::timers::{GroupTimers, Timers};
use super::{Group, GroupMoment, GroupShard, GroupSoft};
use crate::shard::{Millis, Outcome, Ticket};

/// A group whose coordinator assigns. A copy must cost only a few reference counts: every heartbeat makes one.
pub(super) trait Draftable: Clone + Default {
    /// Its name in messages and configuration keys.
    const KIND: GroupKind;

    /// The group, if it is of this kind.
    fn of(group: &Group) -> Option<&Self>;

    /// Wraps the group in the shard's enum.
    fn wrap(self) -> Group;

    fn timers(&mut self) -> &mut GroupTimers;

    /// The group of this name, if it is of this kind.
    fn find<'a>(shard: &'a GroupShard, name: &Arc<str>) -> Result<&'a Self, GroupError> {
        let group = shard.groups.get(name);
        if group.is_none() && !shard.offsets.contains(name) {
            return Err(GroupError::GroupNotFound(Arc::clone(name)));
        }
        group.and_then(Self::of).ok_or_else(|| GroupError::OtherKind(Self::KIND, Arc::clone(name)))
    }
}

/// A copy of a group. Each new record changes it at once, as a replay changes the group.
#[derive(Debug)]
pub(super) struct Draft<'a, G> {
    pub(super) at: GroupMoment<'a>,
    pub(super) name: Arc<str>,
    pub(super) group: G,
    pub(super) config: GroupConfig,
    pub(super) records: Vec<GroupRecord>,
    /// Replies to the parked requests of the classic group that this group replaces.
    pub(super) replies: Vec<(Ticket, GroupReply)>,
    /// Whether soft state other than the timers has changed.
    pub(super) has_soft_changes: bool,
}

impl<'a, G: Draftable> Draft<'a, G> {
    pub(super) fn new(name: &Arc<str>, group: &G, at: GroupMoment<'a>) -> Self {
        let (name, group, config) = (Arc::clone(name), group.clone(), GroupConfig::of(G::KIND, name, at));
        Self { at, name, group, config, records: Vec::new(), replies: Vec::new(), has_soft_changes: false }
    }

    /// A new group that replaces a classic group. The offsets stay.
    pub(super) fn replacing_classic(name: &Arc<str>, at: GroupMoment<'a>) -> Self {
        let records = vec![GroupRecord::GroupMetadata { group: Arc::clone(name), value: None }];
        Self { records, ..Self::new(name, &G::default(), at) }
    }

    /// The group of this name, which must exist.
    pub(super) fn existing(shard: &GroupShard, name: &Arc<str>, at: GroupMoment<'a>) -> Result<Self, GroupError> {
        Ok(Self::new(name, G::find(shard, name)?, at))
    }

    /// The group of this name, or a new one if the name is free.
    pub(super) fn or_new(shard: &GroupShard, name: &Arc<str>, at: GroupMoment<'a>) -> Result<Self, GroupError> {
        match Self::existing(shard, name, at) {
            Err(GroupError::GroupNotFound(_)) => Ok(Self::new(name, &G::default(), at)),
            found => found,
        }
    }

    /// The group of a member that neither joins nor leaves.
    pub(super) fn of_member(shard: &GroupShard, name: &Arc<str>, at: GroupMoment<'a>) -> Result<Self, GroupError> {
        Self::existing(shard, name, at).map_err(|error| match error {
            GroupError::GroupNotFound(name) => GroupError::KindNotFound(G::KIND, name),
            error => error,
        })
    }

    pub(super) fn update_timers(&mut self, member: &Arc<str>, change: impl FnOnce(&mut Timers)) {
        self.group.timers().update(member, change);
    }

    pub(super) fn start_session(&mut self, member: &Arc<str>) {
        let session_ends = self.session_ends();
        self.update_timers(member, |timers| timers.session = Some(session_ends));
    }

    /// Starts a member's timer for revoking partitions or tasks. `None` stops it.
    pub(super) fn set_revocation_timeout(&mut self, member: &Arc<str>, timeout_ms: Option<i32>) {
        let revocation = timeout_ms.map(|timeout_ms| self.at.now + Millis::from(timeout_ms));
        self.update_timers(member, |timers| timers.revocation = revocation);
    }

    /// Returns the outcome that writes the records, and replaces the group with the draft.
    pub(super) fn finish(self, reply: Option<GroupReply>) -> Outcome<GroupShard> {
        let soft = vec![GroupSoft::Put(self.name, self.group.wrap())];
        Outcome { reply, records: self.records, soft, replies: self.replies, ..Outcome::default() }
    }

    /// Ends a heartbeat. Most change nothing but the member's session.
    pub(super) fn finish_heartbeat(mut self, member: Arc<str>, reply: GroupReply) -> Outcome<GroupShard> {
        if self.records.is_empty() && !self.has_soft_changes {
            let touch = GroupSoft::Touch { session_ends: self.session_ends(), group: self.name, member };
            return Outcome { soft: vec![touch], ..Outcome::reply(reply) };
        }
        self.start_session(&member);
        self.finish(Some(reply))
    }

    /// Adds the draft's changes to an outcome that covers several groups.
    pub(super) fn finish_into(self, outcome: &mut Outcome<GroupShard>) {
        outcome.records.extend(self.records);
        outcome.soft.push(GroupSoft::Put(self.name, self.group.wrap()));
    }

    fn session_ends(&self) -> Millis {
        self.at.now + Millis::from(self.config.session_timeout_ms)
    }
}
