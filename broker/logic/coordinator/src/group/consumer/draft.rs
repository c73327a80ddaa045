//! The methods that write the records of a consumer group's draft.
//!
//! A heartbeat and a classic JoinGroup have the same steps: update the subscription, check whether the topics have
//! changed, compute a new target assignment, reconcile the member. Each step sees the records of the earlier ones.
//! Source: `GroupMetadataManager.consumerGroupHeartbeat`.

use std::sync::Arc;

use milena_protocol::Timestamp;

use super::member::Member;
use super::owned::OwnedPartitions;
use super::reconcile::{Report, next_step};
use super::regex::Resolution;
use super::state::ConsumerGroup;
use super::{regex, target};
use crate::group::error::GroupError;
use crate::group::record::{
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, GroupRecord, TargetAssignmentMetadataValue,
};
use crate::group::{draft, metadata_hash};
use crate::shard::Client;

pub(super) type Draft<'a> = draft::Draft<'a, ConsumerGroup>;

/// The parts of a member's subscription that have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubscriptionChange {
    /// The list of topic names has changed.
    pub(super) topics: bool,
    /// The regular expression was added, changed or removed.
    pub(super) regex: bool,
    /// The topics of the new regular expression are known, if it has one.
    pub(super) is_resolved: bool,
}

impl SubscriptionChange {
    /// Whether anything is new.
    pub(super) fn any(self) -> bool {
        self.topics || self.regex
    }

    /// Whether a new target assignment is needed now. An unresolved regular expression triggers one when it is
    /// resolved.
    pub(super) fn needs_assignment(self) -> bool {
        self.topics || self.regex && self.is_resolved
    }
}

impl Draft<'_> {
    /// Writes a record.
    pub(super) fn push(&mut self, record: GroupRecord) {
        self.group.apply(&record);
        self.records.push(record);
    }

    /// Adds a member, or updates its metadata. May begin to resolve the group's regular expressions.
    pub(super) fn subscribe(
        &mut self,
        client: &Client,
        id: &Arc<str>,
        metadata: Arc<ConsumerGroupMemberMetadataValue>,
    ) -> Result<SubscriptionChange, GroupError> {
        let before = self.group.member(id).map(|member| Arc::clone(&member.metadata));
        let resolved = self.group.resolved_regexes().clone();
        if before.as_ref() != Some(&metadata) {
            let (group, member) = (Arc::clone(&self.name), Arc::clone(id));
            let value = Some(ConsumerGroupMemberMetadataValue::clone(&metadata));
            self.push(GroupRecord::ConsumerGroupMemberMetadata { group, member, value });
        }
        let before = before.unwrap_or_else(|| Member::default().metadata);
        let (old_regex, new_regex) = (regex::subscribed(&before), regex::subscribed(&metadata));
        let mut change = SubscriptionChange {
            topics: before.subscribed_topic_names != metadata.subscribed_topic_names,
            regex: old_regex != new_regex,
            is_resolved: true,
        };
        let mut is_new_pattern = false;
        if change.regex {
            if let Some(regex) = old_regex.filter(|regex| !self.group.subscribed_regexes().contains_key(*regex)) {
                self.forget_regex(regex);
            }
            if let Some(regex) = new_regex {
                is_new_pattern = self.group.subscribed_regexes().get(regex) == Some(&1);
                if is_new_pattern {
                    regex::check(regex)?;
                }
                change.is_resolved = self.group.resolved_regexes().contains_key(regex);
            }
        }
        if self.group.soft_state.resolution.is_none() {
            let (subscribed, version) = (self.group.subscribed_regexes(), self.group.soft_state.newest_topics_version);
            let resolution = Resolution::begin(subscribed, &resolved, is_new_pattern, version, client, self.at);
            self.has_soft_changes |= resolution.is_some();
            self.group.soft_state.resolution = resolution.map(Arc::new);
        }
        Ok(change)
    }

    /// Takes one step in resolving the group's patterns. The last step writes what they match, and raises the epoch if that is new.
    pub(super) fn resolve_regexes(&mut self) {
        let Some(resolution) = self.group.soft_state.resolution.as_mut().map(Arc::make_mut) else { return };
        resolution.step(self.at.image);
        let Some(resolved) = resolution.result() else { return };

        let mut has_changed = false;
        for (regex, value) in resolved {
            if self.group.subscribed_regexes().contains_key(&regex) {
                // A first resolution is a change even without topics: its subscriber has given up its partitions.
                has_changed |=
                    self.group.resolved_regexes().get(&regex).is_none_or(|known| known.topics != value.topics);
                let group = Arc::clone(&self.name);
                self.push(GroupRecord::ConsumerGroupRegularExpression { group, regex, value: Some(value) });
            }
        }
        self.group.soft_state.resolution = None;
        self.group.soft_state.wants_refresh = true;
        self.refresh_metadata(has_changed);
    }

    /// Writes the tombstone of a regular expression that has no subscribers left.
    pub(super) fn forget_regex(&mut self, regex: &Arc<str>) {
        let (group, regex) = (Arc::clone(&self.name), Arc::clone(regex));
        self.push(GroupRecord::ConsumerGroupRegularExpression { group, regex, value: None });
    }

    /// Raises the group epoch if `needs_assignment` is set, or if the metadata of the subscribed topics has changed.
    pub(super) fn refresh_metadata(&mut self, needs_assignment: bool) {
        let soft = &mut self.group.soft_state;
        let wanted_refresh = std::mem::take(&mut soft.wants_refresh);
        let had_other_topics = std::mem::take(&mut soft.has_other_topics);
        self.has_soft_changes |= wanted_refresh;
        let metadata_hash = if wanted_refresh || had_other_topics {
            metadata_hash::of_group(self.group.subscribed_topics(), self.at.image)
        } else {
            self.group.metadata_hash
        };
        if needs_assignment || metadata_hash != self.group.metadata_hash {
            let value = Some(ConsumerGroupMetadataValue { epoch: self.group.epoch + 1, metadata_hash });
            self.push(GroupRecord::ConsumerGroupMetadata { group: Arc::clone(&self.name), value });
        }
    }

    /// Computes a new target assignment if the group epoch is ahead of the assignment epoch, and the assignment
    /// interval has passed.
    pub(super) fn update_target_assignment(&mut self) -> Result<(), GroupError> {
        if self.group.assignment_epoch >= self.group.epoch {
            return Ok(());
        }
        let now = self.at.wall;
        if !self.config.may_assign(self.group.assignment_timestamp, now) {
            return Ok(());
        }
        let epoch = self.group.epoch;
        let changes = target::compute(&self.name, &self.group, self.at);
        for record in changes.map_err(|error| GroupError::Assignor { epoch, error })? {
            self.push(record);
        }
        self.set_assigned(now);
        Ok(())
    }

    /// Writes that the target assignment is that of the group's epoch. A timestamp of 0 does not delay the next one.
    pub(super) fn set_assigned(&mut self, assignment_timestamp: Timestamp) {
        let value = Some(TargetAssignmentMetadataValue { assignment_epoch: self.group.epoch, assignment_timestamp });
        self.push(GroupRecord::ConsumerGroupTargetAssignmentMetadata { group: Arc::clone(&self.name), value });
    }

    /// Takes a member one step towards the target assignment.
    pub(super) fn reconcile(&mut self, id: &Arc<str>, report: Report<'_>) -> Result<(), GroupError> {
        let Some(member) = self.group.member(id).cloned() else { return Ok(()) };
        if !report.has_new_subscription && member.is_reconciled_to(self.group.assignment_epoch) {
            return Ok(());
        }
        let next = next_step(&self.group, id, &member, report, self.at.image)?;
        if next == *member {
            return Ok(());
        }
        self.push(next.assignment_record(&self.name, id));
        if !next.is_classic() {
            self.set_revocation_timeout(id, next.revocation_timeout_ms());
        }
        Ok(())
    }

    /// Transfers a static member's metadata and assignments to its new member id.
    pub(super) fn replace(&mut self, old: &Arc<str>, new: &Arc<str>) {
        let Some(member) = self.group.member(old).cloned() else { return };
        let target = self.group.target_assignment(old).cloned().unwrap_or_default();
        self.remove(old);
        let member = Member { epoch: 0, previous_epoch: 0, ..Member::clone(&member) };
        self.push(member.metadata_record(&self.name, new));
        self.push(target::record(&self.name, new, &target));
        self.push(member.assignment_record(&self.name, new));
    }

    /// Marks a static member as temporarily absent. Its partitions get the assignment epoch 0, so that the next member
    /// with its instance id counts as having always owned them.
    pub(super) fn leave_temporarily(&mut self, id: &Arc<str>) {
        let Some(member) = self.group.member(id) else { return };
        let member = Member {
            epoch: super::member::STATIC_LEAVE_EPOCH,
            assigned: member.assigned.keys().map(|partition| (*partition, 0)).collect(),
            pending_revocation: OwnedPartitions::default(),
            ..Member::clone(member)
        };
        self.push(member.assignment_record(&self.name, id));
        self.set_revocation_timeout(id, None);
    }

    /// Writes the tombstones of a member.
    pub(super) fn remove(&mut self, id: &Arc<str>) {
        let (group, member) = (Arc::clone(&self.name), Arc::clone(id));
        self.push(GroupRecord::ConsumerGroupCurrentMemberAssignment { group, member, value: None });
        let (group, member) = (Arc::clone(&self.name), Arc::clone(id));
        self.push(GroupRecord::ConsumerGroupTargetAssignmentMember { group, member, value: None });
        let (group, member) = (Arc::clone(&self.name), Arc::clone(id));
        self.push(GroupRecord::ConsumerGroupMemberMetadata { group, member, value: None });
    }
}
