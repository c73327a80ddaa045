//! The methods that write the records of a share or streams group's draft.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Kind, ModernGroup};
use crate::group::GroupMoment;
use crate::group::draft::{Draft, Draftable};
use crate::group::error::GroupError;
use crate::group::record::modern::{Entry, TargetEpoch};

impl<'a, K: Kind> Draft<'a, ModernGroup<K>>
where
    ModernGroup<K>: Draftable,
{
    /// The group after a replay, with new sessions. Deletes assignments whose members compaction has removed.
    pub(in crate::group) fn loaded(name: &Arc<str>, group: &ModernGroup<K>, at: GroupMoment<'a>) -> Self {
        let mut draft = Self::new(name, group, at);
        let assigned: BTreeSet<_> = group.targets.keys().chain(group.current.keys()).collect();
        for member in assigned.into_iter().filter(|member| !group.members.contains_key(*member)) {
            draft.remove(member);
        }
        for member in group.members.keys() {
            draft.start_session(member);
        }
        draft
    }

    /// Writes a record.
    pub(in crate::group) fn push(&mut self, entry: Entry<K>) {
        self.group.apply(entry.clone());
        self.records.push(K::record(Arc::clone(&self.name), entry));
    }

    /// Returns the soft state, and marks it as changed.
    pub(in crate::group) fn soft_state(&mut self) -> &mut K::SoftState {
        self.has_soft_changes = true;
        &mut self.group.soft_state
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
        if is_full { Err(GroupError::GroupMaxSizeReached(ModernGroup::<K>::KIND, max_size)) } else { Ok(()) }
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

    /// An empty group has nothing to assign: its target assignment gets the group's epoch, and delays no later one.
    pub(in crate::group) fn set_assigned_if_empty(&mut self, assignment_epoch: i32) {
        if self.group.is_empty() {
            self.push(Entry::TargetEpoch(Some(TargetEpoch { assignment_epoch, assignment_timestamp: 0 }.into())));
        }
    }

    /// Writes the tombstones of a member.
    pub(in crate::group) fn remove(&mut self, member: &Arc<str>) {
        self.push(Entry::Current(Arc::clone(member), None));
        self.push(Entry::Target(Arc::clone(member), None));
        self.push(Entry::Member(Arc::clone(member), None));
    }
}
