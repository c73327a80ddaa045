//! The state of a consumer group: stored values, indexes derived from them, and soft state.
//!
//! Only [`ConsumerGroup::apply`] changes stored state: during a replay, after an append, and in a
//! [`Draft`](super::draft::Draft). All maps are persistent data structures, so a copy costs a few reference counts.
//! Source: `ConsumerGroup`, `ModernGroup`.

use std::sync::Arc;

use milena_protocol::Timestamp;
use uuid::Uuid;

use super::assignor::MemberAssignment;
use super::member::{LEAVE_EPOCH, Member};
use super::owners::Owners;
use super::regex::{Resolution, ResolvedRegexes};
use crate::group::Group;
use crate::group::config::GroupKind;
use crate::group::draft::Draftable;
use crate::group::readers::ANY_NEW_TOPIC;
use crate::group::record::{ConsumerGroupMetadataValue, GroupRecord, RegularExpressionValue};
use crate::group::timers::GroupTimers;
use crate::shard::Millis;
use crate::small_map::SmallMap;
use crate::weight::{Weigh, WeighedSmallMap};

/// A consumer group.
#[derive(Clone, Debug)]
pub struct ConsumerGroup {
    /// Rises when members, subscriptions or subscribed topics change: then a new target assignment is due.
    pub(in crate::group) epoch: i32,
    /// Hash over the subscribed topics' metadata.
    pub(super) metadata_hash: i64,
    /// The group epoch that the target assignment was computed for; -1 once that is deleted.
    pub(super) assignment_epoch: i32,
    /// When it was computed, 0 unknown.
    pub(super) assignment_timestamp: Timestamp,
    members: WeighedSmallMap<Arc<Member>>,
    target_assignment: WeighedSmallMap<Arc<MemberAssignment>>,
    resolved_regexes: ResolvedRegexes,

    // Derived from the fields above.
    /// Instance id → member id.
    static_members: SmallMap<Arc<str>, Arc<str>>,
    /// The owner of each partition.
    owners: Owners,
    /// Topic name → how many members name it, and how many regular expressions match it.
    subscribed_topics: SmallMap<Arc<str>, Subscribers>,
    /// Regular expression → how many members subscribe to it.
    subscribed_regexes: SmallMap<Arc<str>, usize>,

    pub(super) soft_state: SoftState,
}

/// How many members name a topic, and how many regular expressions match it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Subscribers {
    names: usize,
    regexes: usize,
}

/// A copy of a group's subscriptions. It is cheap to make, and to compare with a later one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::group) struct Subscriptions {
    topics: SmallMap<Arc<str>, Subscribers>,
    has_regex: bool,
}

impl Subscriptions {
    /// The topics, and [`ANY_NEW_TOPIC`] if there is a regular expression.
    pub(in crate::group) fn names(&self) -> impl Iterator<Item = Arc<str>> {
        self.topics.keys().cloned().chain(self.has_regex.then(|| ANY_NEW_TOPIC.into()))
    }
}

/// State that has no record. A new coordinator rebuilds it.
#[derive(Clone, Debug)]
pub(super) struct SoftState {
    pub(super) timers: GroupTimers,
    /// The metadata of the subscribed topics may have changed. The next heartbeat checks it.
    pub(super) wants_refresh: bool,
    /// The group subscribes to other topics than when [`ConsumerGroup::metadata_hash`] was made.
    pub(super) has_other_topics: bool,
    /// The metadata offset at the last creation of a topic. Patterns that were resolved before it may now match more
    /// topics.
    pub(super) newest_topics_version: i64,
    /// The members whose partitions have changed within an epoch, and that have not reported the new ones yet. Each
    /// gets its assignment again until this time.
    pub(super) unacknowledged: SmallMap<Arc<str>, Millis>,
    /// Regular expressions are being resolved.
    pub(super) resolution: Option<Arc<Resolution>>,
}

impl Default for SoftState {
    fn default() -> Self {
        Self {
            timers: GroupTimers::default(),
            wants_refresh: true,
            has_other_topics: true,
            newest_topics_version: 0,
            unacknowledged: SmallMap::default(),
            resolution: None,
        }
    }
}

impl Draftable for ConsumerGroup {
    const KIND: GroupKind = GroupKind::Consumer;

    fn of(group: &Group) -> Option<&Self> {
        if let Group::Consumer(group) = group { Some(group) } else { None }
    }

    fn wrap(self) -> Group {
        Group::Consumer(Arc::new(self))
    }

    fn timers(&mut self) -> &mut GroupTimers {
        &mut self.soft_state.timers
    }
}

/// Bytes of a group without members, with its entries in the shard.
const GROUP_WEIGHT: usize = 600;

impl Weigh for ConsumerGroup {
    fn weight(&self) -> usize {
        let recorded = self.members.weight() + self.target_assignment.weight() + self.resolved_regexes.weight();
        GROUP_WEIGHT + recorded + self.owners.weight()
    }
}

#[cfg(test)]
impl ConsumerGroup {
    pub(in crate::group) fn recount(&self) -> usize {
        let recorded = self.members.recount() + self.target_assignment.recount() + self.resolved_regexes.recount();
        GROUP_WEIGHT + recorded + self.owners.weight()
    }
}

impl Default for ConsumerGroup {
    /// A new group without members.
    fn default() -> Self {
        Self {
            epoch: 1,
            metadata_hash: 0,
            assignment_epoch: 1,
            assignment_timestamp: Timestamp::default(),
            members: WeighedSmallMap::default(),
            target_assignment: WeighedSmallMap::default(),
            resolved_regexes: WeighedSmallMap::default(),
            static_members: SmallMap::default(),
            owners: Owners::default(),
            subscribed_topics: SmallMap::default(),
            subscribed_regexes: SmallMap::default(),
            soft_state: SoftState::default(),
        }
    }
}

impl ConsumerGroup {
    /// Applies a record of this group. Records of other types are ignored.
    pub(super) fn apply(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::ConsumerGroupMetadata { value, .. } => {
                let ConsumerGroupMetadataValue { epoch, metadata_hash } = value.unwrap_or_default();
                self.epoch = epoch;
                self.metadata_hash = metadata_hash;
            }
            GroupRecord::ConsumerGroupMemberMetadata { member: id, value: Some(value), .. } => {
                let member = Member { metadata: Arc::new(value.clone()), ..self.member_or_new(id) };
                self.set_member(id, Some(member));
            }
            GroupRecord::ConsumerGroupMemberMetadata { member: id, value: None, .. } => self.set_member(id, None),
            GroupRecord::ConsumerGroupCurrentMemberAssignment { member: id, value: Some(value), .. } => {
                let member = self.member_or_new(id).with_assignment(value);
                self.set_member(id, Some(member));
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment { member: id, value: None, .. } => {
                if let Some(member) = self.members.get(id) {
                    let metadata = Arc::clone(&member.metadata);
                    let gone =
                        Member { metadata, epoch: LEAVE_EPOCH, previous_epoch: LEAVE_EPOCH, ..Member::default() };
                    self.set_member(id, Some(gone));
                }
            }
            GroupRecord::ConsumerGroupTargetAssignmentMetadata { value, .. } => {
                self.assignment_epoch = value.map_or(-1, |value| value.assignment_epoch);
                self.assignment_timestamp = value.map_or_else(Timestamp::default, |value| value.assignment_timestamp);
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember { member: id, value: Some(topics), .. } => {
                let target = topics.iter().map(|topic| {
                    // Kafka writes them in the order of a hash table.
                    let mut partitions = topic.partitions.clone();
                    partitions.sort_unstable();
                    partitions.dedup();
                    (topic.topic_id, partitions)
                });
                self.target_assignment.insert(Arc::clone(id), Arc::new(target.collect()));
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember { member: id, value: None, .. } => {
                self.target_assignment.remove(id);
            }
            GroupRecord::ConsumerGroupRegularExpression { regex, value, .. } => {
                self.set_resolved_regex(regex, value.as_ref());
            }
            GroupRecord::OffsetCommit { .. }
            | GroupRecord::KeptOffset { .. }
            | GroupRecord::GroupMetadata { .. }
            | GroupRecord::ConsumerGroupPartitionMetadata { .. }
            | GroupRecord::Share { .. }
            | GroupRecord::Streams { .. } => {}
        }
    }

    /// The members by their ids.
    pub(super) fn members(&self) -> &SmallMap<Arc<str>, Arc<Member>> {
        &self.members
    }

    pub(super) fn member(&self, id: &str) -> Option<&Arc<Member>> {
        self.members.get(id)
    }

    /// The id and the member that have this `group.instance.id`.
    pub(super) fn static_member(&self, instance_id: &str) -> Option<(&Arc<str>, &Arc<Member>)> {
        let id = self.static_members.get(instance_id)?;
        self.members.get(id).map(|member| (id, member))
    }

    /// Whether a member may join. The size limit does not apply to an existing member, or to one that replaces a static
    /// member.
    pub(super) fn has_capacity_for(&self, id: &str, instance_id: Option<&str>, max_size: i32) -> bool {
        (self.members().len() as i64) < i64::from(max_size)
            || self.member(id).is_some()
            || instance_id.is_some_and(|instance_id| self.static_member(instance_id).is_some())
    }

    /// A member's part of the target assignment.
    pub(super) fn target_assignment(&self, member: &str) -> Option<&Arc<MemberAssignment>> {
        self.target_assignment.get(member)
    }

    pub(super) fn owner(&self, topic_id: Uuid, partition: i32) -> Option<&Arc<str>> {
        self.owners.get(topic_id, partition)
    }

    /// The owners of all partitions.
    pub(super) fn owners(&self) -> &Owners {
        &self.owners
    }

    /// The topics that members name or that resolved regular expressions match, sorted.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subscribed_topics.keys()
    }

    pub(in crate::group) fn subscriptions(&self) -> Subscriptions {
        Subscriptions { topics: self.subscribed_topics.clone(), has_regex: !self.subscribed_regexes.is_empty() }
    }

    /// Whether any member subscribes to the topic.
    pub(super) fn subscribes_to(&self, topic: &str) -> bool {
        self.subscribed_topics.contains_key(topic)
    }

    /// The regular expressions that members subscribe to, with the number of members.
    pub(super) fn subscribed_regexes(&self) -> &SmallMap<Arc<str>, usize> {
        &self.subscribed_regexes
    }

    /// The resolved regular expressions.
    pub(super) fn resolved_regexes(&self) -> &ResolvedRegexes {
        &self.resolved_regexes
    }

    /// The time of the next timeout or resolution step.
    pub(in crate::group) fn deadline(&self) -> Option<Millis> {
        let resolution = self.soft_state.resolution.as_ref().map(|resolution| resolution.due);
        self.soft_state.timers.deadline().into_iter().chain(resolution).min()
    }

    /// Whether two groups are equal, apart from their soft state.
    pub(in crate::group) fn has_same_stored_state(&self, other: &Self) -> bool {
        let numbers =
            |group: &Self| (group.epoch, group.metadata_hash, group.assignment_epoch, group.assignment_timestamp);
        numbers(self) == numbers(other)
            && *self.members == *other.members
            && *self.target_assignment == *other.target_assignment
            && *self.resolved_regexes == *other.resolved_regexes
            && self.static_members == other.static_members
            && self.owners == other.owners
            && self.subscribed_topics == other.subscribed_topics
            && self.subscribed_regexes == other.subscribed_regexes
    }

    /// The group without its soft state, as text for comparisons.
    #[cfg(test)]
    pub(super) fn facts(&self) -> String {
        format!("{:#?}", Self { soft_state: SoftState::default(), ..self.clone() })
    }

    fn member_or_new(&self, id: &str) -> Member {
        self.members.get(id).map(|member| Member::clone(member)).unwrap_or_default()
    }

    fn set_member(&mut self, id: &Arc<str>, after: Option<Member>) {
        // Each request brings its own copy of the id. The blocks of owners must not keep one each.
        let id = &Arc::clone(self.members.get_key_value(id).map_or(id, |(known, _)| known));
        let before = self.members.get(id).cloned();
        let metadata = |member: &Member| Arc::clone(&member.metadata);
        // Most records change only the subscription or only the partitions, and both lists may be long.
        if before.as_deref().map(metadata) != after.as_ref().map(metadata) {
            if let Some(member) = &before {
                self.forget_subscription(id, member);
            }
            if let Some(member) = &after {
                self.note_subscription(id, member);
            }
        }
        let owned_before = before.iter().flat_map(|member| member.partitions());
        self.owners.update(id, owned_before, after.iter().flat_map(Member::partitions));
        if let Some(member) = after {
            self.members.insert(Arc::clone(id), Arc::new(member));
        } else {
            self.members.remove(id);
            self.soft_state.timers.remove(id);
            self.soft_state.unacknowledged.remove(id);
        }
    }

    fn note_subscription(&mut self, id: &Arc<str>, member: &Member) {
        for topic in &member.metadata.subscribed_topic_names {
            self.count_subscribers(topic, |subscribers| subscribers.names += 1);
        }
        if let Some(regex) = member.regex() {
            *self.subscribed_regexes.or_default(regex) += 1;
        }
        if let Some(instance_id) = &member.metadata.instance_id {
            self.static_members.insert(Arc::clone(instance_id), Arc::clone(id));
        }
    }

    fn forget_subscription(&mut self, id: &Arc<str>, member: &Member) {
        for topic in &member.metadata.subscribed_topic_names {
            self.count_subscribers(topic, |subscribers| subscribers.names -= 1);
        }
        if let Some(regex) = member.regex() {
            let count = self.subscribed_regexes.get(regex).map_or(0, |count| count - 1);
            if count == 0 {
                self.subscribed_regexes.remove(regex);
            } else {
                self.subscribed_regexes.insert(Arc::clone(regex), count);
            }
        }
        if let Some(instance_id) = &member.metadata.instance_id
            && self.static_members.get(instance_id) == Some(id)
        {
            self.static_members.remove(instance_id);
        }
    }

    fn set_resolved_regex(&mut self, regex: &Arc<str>, value: Option<&RegularExpressionValue>) {
        let after = value.map(|value| Arc::new(value.clone()));
        let before = match &after {
            Some(value) => self.resolved_regexes.insert(Arc::clone(regex), Arc::clone(value)),
            None => self.resolved_regexes.remove(regex),
        };
        for topic in before.iter().flat_map(|value| &value.topics) {
            self.count_subscribers(topic, |subscribers| subscribers.regexes -= 1);
        }
        for topic in after.iter().flat_map(|value| &value.topics) {
            self.count_subscribers(topic, |subscribers| subscribers.regexes += 1);
        }
    }

    fn count_subscribers(&mut self, topic: &Arc<str>, count: impl FnOnce(&mut Subscribers)) {
        let mut subscribers = self.subscribed_topics.get(topic).copied().unwrap_or_default();
        count(&mut subscribers);
        let before = self.subscribed_topics.len();
        if subscribers == Subscribers::default() {
            self.subscribed_topics.remove(topic);
        } else {
            self.subscribed_topics.insert(Arc::clone(topic), subscribers);
        }
        self.soft_state.has_other_topics |= self.subscribed_topics.len() != before;
    }
}
