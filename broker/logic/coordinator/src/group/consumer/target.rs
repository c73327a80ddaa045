//! Computes the target assignment: the partitions that each member will own once all members have reconciled.
//!
//! Source: `TargetAssignmentBuilder`. Different on purpose: Kafka decides whether all subscriptions are equal from its
//! state before the current heartbeat. It may then assign nothing until the next rebalance. Here every member's current
//! subscription counts.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::assignor::{Assignor, AssignorError, GroupSpec, MemberAssignment, MemberSpec};
use super::member::Member;
use super::state::ConsumerGroup;
use crate::group::GroupMoment;
use crate::group::record::{GroupRecord, TopicPartitions};
use crate::group::settings::GroupSettings;

/// The configured assignor that most members ask for. The earlier one in `group.consumer.assignors` wins a tie.
pub(super) fn assignor(group: &ConsumerGroup, settings: &GroupSettings) -> Assignor {
    let votes = |assignor: Assignor| {
        let chosen = group.members().values().filter_map(|member| member.metadata.server_assignor.as_deref());
        chosen.filter(|name| Assignor::named(name) == Some(assignor)).count()
    };
    let configured = settings.group_consumer_assignors.iter().filter_map(|name| Assignor::named(name));
    configured.min_by_key(|assignor| Reverse(votes(*assignor))).unwrap_or(Assignor::Uniform)
}

/// Computes a new target assignment, and returns the records of the members whose part has changed.
pub(super) fn compute(
    name: &Arc<str>,
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
) -> Result<Vec<GroupRecord>, AssignorError> {
    let mut subscriptions = Subscriptions { group, at, known: BTreeMap::new(), topics: BTreeMap::new() };
    let mut members = BTreeMap::new();
    for (id, member) in group.members().iter() {
        let spec = MemberSpec {
            instance_id: member.metadata.instance_id.as_deref(),
            subscribed_topic_ids: subscriptions.topic_ids(member),
            assignment: group.target_assignment(id).map(|assignment| &**assignment),
        };
        members.insert(Arc::clone(id), spec);
    }
    let assignment = assignor(group, at.settings).assign(&GroupSpec { members, topics: subscriptions.topics })?;
    let is_new =
        |(id, part): &(Arc<str>, MemberAssignment)| group.target_assignment(id).is_none_or(|old| **old != *part);
    Ok(assignment.into_iter().filter(is_new).map(|(member, part)| record(name, &member, &part)).collect())
}

/// Topic names and a regular expression.
type Subscription<'a> = (&'a [Arc<str>], Option<&'a Arc<str>>);

/// Caches the topic ids of each distinct subscription. Most members have the same subscription.
struct Subscriptions<'a> {
    group: &'a ConsumerGroup,
    at: GroupMoment<'a>,
    known: BTreeMap<Subscription<'a>, Arc<BTreeSet<Uuid>>>,
    topics: BTreeMap<Uuid, i32>,
}

impl<'a> Subscriptions<'a> {
    fn topic_ids(&mut self, member: &'a Member) -> Arc<BTreeSet<Uuid>> {
        let key = (&member.metadata.subscribed_topic_names[..], member.regex());
        if let Some(topic_ids) = self.known.get(&key) {
            return Arc::clone(topic_ids);
        }
        let matched = member.regex().and_then(|regex| self.group.resolved_regexes().get(regex));
        let names = key.0.iter().chain(matched.iter().flat_map(|regex| &regex.topics));
        let mut topic_ids = BTreeSet::new();
        for topic in names.filter_map(|name| self.at.image.topics.by_name(name)) {
            topic_ids.insert(topic.id);
            self.topics.insert(topic.id, topic.partition_count());
        }
        let topic_ids = Arc::new(topic_ids);
        self.known.insert(key, Arc::clone(&topic_ids));
        topic_ids
    }
}

/// The record of a member's part.
pub(super) fn record(group: &Arc<str>, member: &Arc<str>, assignment: &MemberAssignment) -> GroupRecord {
    let topic = |(topic_id, partitions): (&Uuid, &Vec<i32>)| TopicPartitions {
        topic_id: *topic_id,
        partitions: partitions.clone(),
        assignment_epochs: Vec::new(),
    };
    let value = Some(assignment.iter().map(topic).collect());
    GroupRecord::ConsumerGroupTargetAssignmentMember { group: Arc::clone(group), member: Arc::clone(member), value }
}
