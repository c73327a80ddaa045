//! A share group or a streams group while something is decided about it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Kind, ModernGroup};
use crate::group::config::GroupConfig;
use crate::group::error::GroupError;
use crate::group::record::GroupRecord;
use crate::group::record::modern::{Entry, TargetEpoch};
use crate::group::request::GroupReply;
use crate::group::{At, GroupShard, GroupSoft, LOG};
use crate::shard::{Millis, Outcome};

/// A copy of a group. Each new record changes it at once, as it will change the group itself.
#[derive(Debug)]
pub(in crate::group) struct Draft<'a, K: Kind> {
    pub(in crate::group) at: At<'a>,
    pub(in crate::group) name: Arc<str>,
    pub(in crate::group) group: ModernGroup<K>,
    pub(in crate::group) config: GroupConfig,
    pub(in crate::group) records: Vec<GroupRecord>,
    has_soft_changes: bool,
}

impl<'a, K: Kind> Draft<'a, K> {
    pub(in crate::group) fn new(name: &Arc<str>, group: &ModernGroup<K>, at: At<'a>) -> Self {
        let config = GroupConfig::of(K::NAME, name, at);
        Self { at, name: Arc::clone(name), group: group.clone(), config, records: Vec::new(), has_soft_changes: false }
    }

    /// The group of this name, which must exist.
    pub(in crate::group) fn existing(shard: &GroupShard, name: &Arc<str>, at: At<'a>) -> Result<Self, GroupError> {
        Ok(Self::new(name, ModernGroup::find(shard, name)?, at))
    }

    /// The group of this name, or a new one if the name is free.
    pub(in crate::group) fn or_new(shard: &GroupShard, name: &Arc<str>, at: At<'a>) -> Result<Self, GroupError> {
        match Self::existing(shard, name, at) {
            Err(GroupError::GroupNotFound(_)) => Ok(Self::new(name, &ModernGroup::default(), at)),
            found => found,
        }
    }

    /// The group of a member that neither joins nor leaves.
    pub(in crate::group) fn of_member(shard: &GroupShard, name: &Arc<str>, at: At<'a>) -> Result<Self, GroupError> {
        Self::existing(shard, name, at).map_err(|error| match error {
            GroupError::GroupNotFound(name) => GroupError::KindNotFound(K::NAME, name),
            error => error,
        })
    }

    /// The group after a replay, with new sessions. Deletes assignments whose members compaction has removed.
    pub(in crate::group) fn loaded(name: &Arc<str>, group: &ModernGroup<K>, at: At<'a>) -> Self {
        let mut draft = Self::new(name, group, at);
        let assigned: BTreeSet<_> = group.targets.keys().chain(group.current.keys()).collect();
        for member in assigned.into_iter().filter(|member| !group.members.contains_key(*member)) {
            draft.remove(member);
        }
        for member in group.members.keys() {
            draft.group.timers.or_default(member).session = draft.session_end();
        }
        draft
    }

    /// Writes a record.
    pub(in crate::group) fn push(&mut self, entry: Entry<K>) {
        self.group.apply(entry.clone());
        self.records.push(K::record(Arc::clone(&self.name), entry));
    }

    /// The part without records, to change it.
    pub(in crate::group) fn soft(&mut self) -> &mut K::Soft {
        self.has_soft_changes = true;
        &mut self.group.soft
    }

    /// Whether the metadata or the group has changed since [`Draft::set_checked`].
    pub(in crate::group) fn needs_check(&self) -> bool {
        self.group.checked != Some(self.at.image.offset)
    }

    pub(in crate::group) fn set_checked(&mut self) {
        self.has_soft_changes = true;
        self.group.checked = Some(self.at.image.offset);
    }

    pub(in crate::group) fn check_member(&self, member: &Arc<str>) -> Result<(), GroupError> {
        if self.group.members.contains_key(member) {
            return Ok(());
        }
        Err(GroupError::UnknownMember { group: Arc::clone(&self.name), member: Arc::clone(member) })
    }

    /// Checks that one more member fits.
    pub(in crate::group) fn check_size(&self, max_size: i32) -> Result<(), GroupError> {
        let is_full = self.group.members.len() as i64 >= i64::from(max_size);
        if is_full { Err(GroupError::GroupMaxSizeReached(K::NAME, max_size)) } else { Ok(()) }
    }

    /// Writes a member's metadata unless it is the same. Returns whether it wrote.
    pub(in crate::group) fn set_member(&mut self, member: &Arc<str>, metadata: K::Metadata) -> bool {
        let is_new = self.group.members.get(member).is_none_or(|known| **known != metadata);
        if is_new {
            self.push(Entry::Member(Arc::clone(member), Some(metadata.into())));
        }
        is_new
    }

    /// Whether the assignment interval allows a new target assignment.
    pub(in crate::group) fn may_assign(&self) -> bool {
        self.config.may_assign(self.group.target_epoch.assignment_timestamp, self.at.wall)
    }

    /// Writes a new target assignment. `targets` are in the order of the members.
    pub(in crate::group) fn set_targets(&mut self, assignment_epoch: i32, targets: Vec<K::Target>) {
        for (member, target) in self.group.members.clone().keys().zip(targets) {
            if self.group.targets.get(member).is_none_or(|known| **known != target) {
                self.push(Entry::Target(Arc::clone(member), Some(target.into())));
            }
        }
        let epoch = TargetEpoch { assignment_epoch, assignment_timestamp: self.at.wall };
        self.push(Entry::TargetEpoch(Some(epoch.into())));
    }

    /// Gives a member this time to give something back; `None` ends the wait.
    pub(in crate::group) fn set_revocation_timeout(&mut self, member: &Arc<str>, timeout_ms: Option<i32>) {
        self.group.timers.or_default(member).revocation =
            timeout_ms.map(|timeout_ms| self.at.now + i64::from(timeout_ms));
    }

    /// A member whose session or time for a revocation is over. The caller fences it.
    pub(in crate::group) fn late_member(&self) -> Option<Arc<str>> {
        let (member, _) = self.group.timers.iter().find(|(_, timers)| timers.first() <= self.at.now)?;
        tracing::info!(
            target: LOG,
            "[GroupId {}] Member {member} is fenced: its session or its rebalance timeout has ended",
            self.name
        );
        Some(Arc::clone(member))
    }

    /// Writes that a member is gone.
    pub(in crate::group) fn remove(&mut self, member: &Arc<str>) {
        self.push(Entry::Current(Arc::clone(member), None));
        self.push(Entry::Target(Arc::clone(member), None));
        self.push(Entry::Member(Arc::clone(member), None));
    }

    /// The draft takes the place of the group.
    pub(in crate::group) fn finish(self, reply: Option<GroupReply>) -> Outcome<GroupShard> {
        let soft = vec![GroupSoft::Put(self.name, K::wrap(self.group))];
        Outcome { reply, records: self.records, soft, ..Outcome::default() }
    }

    /// Ends a heartbeat. Most change nothing but the member's session.
    pub(in crate::group) fn finish_heartbeat(mut self, member: Arc<str>, reply: GroupReply) -> Outcome<GroupShard> {
        let session_ends = self.session_end();
        if self.records.is_empty() && !self.has_soft_changes {
            let touch = GroupSoft::Touch { group: self.name, member, session_ends };
            return Outcome { soft: vec![touch], ..Outcome::reply(reply) };
        }
        self.group.timers.or_default(&member).session = session_ends;
        self.finish(Some(reply))
    }

    fn session_end(&self) -> Millis {
        self.at.now + i64::from(self.config.session_timeout_ms)
    }
}
