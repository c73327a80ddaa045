//! Online migration between the group protocols (KIP-848): consumers can be restarted one by one with the other
//! protocol.
//!
//! ```text
//!                 a member joins by ConsumerGroupHeartbeat
//!   classic group ----------------------------------------> consumer group, some of its members are classic
//!                 <----------------------------------------
//!                 the last member of the consumer protocol leaves
//! ```
//!
//! All members keep their partitions until the next rebalance, which begins at once. The generation becomes the member
//! epoch, and vice versa. Parked requests of the classic group are told to rejoin. `group.consumer.migration.policy`
//! may forbid either direction.
//!
//! Source: `GroupMetadataManager.{convertToConsumerGroup,convertToClassicGroup}`, `ConsumerGroup.fromClassicGroup`.
//! Different on purpose: a classic group can be upgraded during its very first rebalance. A group that is not stable
//! rebalances even if a static member changes only its protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{ConsumerProtocolAssignment, TopicName};
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::assignor::MemberAssignment;
use super::draft::Draft;
use super::member::{Member, MemberState};
use super::owned::{Owned, OwnedPartitions};
use super::state::ConsumerGroup;
use super::target;
use crate::group::classic::{ClassicGroup, ClassicMember};
use crate::group::consumer_protocol::{CONSUMER, assignment, assignment_bytes, subscription};
use crate::group::error::GroupError;
use crate::group::metadata_hash;
use crate::group::record::{
    ClassicMemberMetadata, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, GroupRecord,
    TargetAssignmentMetadataValue,
};
use crate::group::request::GroupReply;
use crate::group::settings::{GroupSettings, MigrationPolicy};
use crate::group::text::{to_arc, wire};
use crate::group::{At, GroupShard};
use crate::shard::{Millis, Outcome};

/// Converts a classic group that has members into a consumer group.
pub(super) fn upgrade<'a>(group: &ClassicGroup, at: At<'a>) -> Result<Draft<'a>, GroupError> {
    let name = &group.group_id;
    let refused = |reason| GroupError::CannotUpgrade { group: Arc::clone(name), reason };
    check_upgrade(group, at.settings).map_err(refused)?;
    let mut draft = Draft::replacing_classic(name, at);
    draft.replies = group.rejoin_replies();

    let members = group.members().map(|member| Ok((Arc::clone(&member.member_id), upgrade_member(group, member, at)?)));
    let members = members.collect::<Result<BTreeMap<_, _>, _>>().map_err(refused)?;
    // Kafka cannot load a consumer group in which a partition has two owners.
    let mut owned = BTreeSet::new();
    if !members.values().flat_map(Member::partitions).all(|partition| owned.insert(partition)) {
        return Err(GroupError::OverlappingAssignments(Arc::clone(name)));
    }

    for (id, member) in &members {
        draft.push(member.metadata_record(name, id));
    }
    // A static member may return with the other protocol and change nothing else. A group that is not stable still
    // needs an assignment then. The hash 0 makes the metadata count as changed.
    let metadata_hash = match group.state_name() {
        "Stable" => metadata_hash::of_group(draft.group.subscribed_topics(), at.image),
        _ => 0,
    };
    let value = Some(ConsumerGroupMetadataValue { epoch: group.generation, metadata_hash });
    draft.push(GroupRecord::ConsumerGroupMetadata { group: Arc::clone(name), value });
    for (id, member) in &members {
        let mut assignment = MemberAssignment::default();
        for TopicIdPartition { topic_id, partition } in member.assigned.keys() {
            assignment.or_default(topic_id).push(*partition);
        }
        draft.push(target::record(name, id, &assignment));
    }
    let value = TargetAssignmentMetadataValue { assignment_epoch: group.generation, assignment_timestamp: 0 };
    draft.push(GroupRecord::ConsumerGroupTargetAssignmentMetadata { group: Arc::clone(name), value: Some(value) });
    for (id, member) in &members {
        draft.push(member.assignment_record(name, id));
    }
    for member in group.members() {
        let session_ends = at.now + Millis::from(member.session_timeout_ms);
        draft.update_timers(&member.member_id, |timers| timers.session = Some(session_ends));
    }
    Ok(draft)
}

fn check_upgrade(group: &ClassicGroup, settings: &GroupSettings) -> Result<(), &'static str> {
    let policy = settings.group_consumer_migration_policy;
    if !matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade) {
        Err("online upgrade is disabled")
    } else if group.protocol_type.as_deref() != Some(CONSUMER) {
        Err("the group does not use the consumer embedded protocol")
    } else if group.members().count() > usize::try_from(settings.group_consumer_max_size).unwrap_or(0) {
        Err("the group size exceeds the consumer group maximum size")
    } else {
        Ok(())
    }
}

/// Converts a member, with the assignment from the group's leader.
fn upgrade_member(group: &ClassicGroup, member: &ClassicMember, at: At<'_>) -> Result<Member, &'static str> {
    const MALFORMED: &str = "the embedded consumer protocol is malformed";
    let chosen = group.protocol_name.clone().or_else(|| group.select_protocol());
    let subscription = subscription(&member.metadata(chosen.as_deref())).ok_or(MALFORMED)?;
    let mut assigned: Vec<Owned> = Vec::new();
    if !member.assignment.is_empty() {
        let assignment = assignment(&member.assignment).ok_or(MALFORMED)?;
        if assignment.user_data.is_some_and(|user_data| !user_data.is_empty()) {
            return Err("an unsupported custom assignor is in use. \
                        Please refer to the documentation or switch to a default assignor before re-attempting the upgrade");
        }
        for owned in assignment.assigned_partitions {
            if let Some(topic) = at.image.topics.by_name(&owned.topic) {
                assigned.extend(
                    owned
                        .partitions
                        .iter()
                        .map(|partition| (TopicIdPartition::new(topic.id, *partition), group.generation)),
                );
            }
        }
    }
    let topics: BTreeSet<Arc<str>> = subscription.topics.iter().map(to_arc).collect();
    let protocols = member.protocols.iter().map(|protocol| (Arc::clone(&protocol.name), protocol.metadata.clone()));
    let metadata = ConsumerGroupMemberMetadataValue {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id.filter(|rack_id| !rack_id.is_empty()).as_ref().map(to_arc),
        client_id: Arc::clone(&member.client_id),
        client_host: Arc::clone(&member.client_host),
        subscribed_topic_names: topics.into_iter().collect(),
        subscribed_topic_regex: Some("".into()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: None,
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: member.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
    };
    Ok(Member {
        metadata: Arc::new(metadata),
        epoch: group.generation,
        previous_epoch: group.generation,
        state: MemberState::Stable,
        assigned: assigned.into(),
        pending_revocation: OwnedPartitions::default(),
    })
}

/// Whether a group should become a classic one once `leaving` are gone and `joining` members of the classic protocol have come.
pub(super) fn is_downgrade(
    group: &ConsumerGroup,
    leaving: &[Arc<str>],
    joining: usize,
    settings: &GroupSettings,
) -> bool {
    let policy = settings.group_consumer_migration_policy;
    let mut size = joining;
    let mut staying = group.members().iter().filter(|(id, _)| !leaving.contains(id));
    matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
        && staying.all(|(_, member)| {
            size += 1;
            member.is_classic()
        })
        && (1..=usize::try_from(settings.group_max_size).unwrap_or(0)).contains(&size)
}

/// Converts the group into a classic group without `leaving`. All other members use the classic protocol. The new group
/// rebalances, unless no member leaves and all are reconciled.
pub(super) fn downgrade(
    draft: Draft<'_>,
    leaving: &[Arc<str>],
    generation: i32,
    reply: Option<GroupReply>,
) -> Outcome<GroupShard> {
    let (at, name, group) = (draft.at, Arc::clone(&draft.name), draft.group.clone());
    let is_settled = leaving.is_empty()
        && group.assignment_epoch == group.epoch
        && group.members().values().all(|member| member.is_reconciled_to(group.epoch));
    let mut outcome = draft.finish(reply);
    outcome.soft.clear();
    group.tombstones(&name, &mut outcome.records);

    let members = group.members().iter().filter(|(id, _)| !leaving.contains(id)).filter_map(|(id, member)| {
        let classic = member.metadata.classic_member_metadata.as_ref()?;
        Some((ClassicMember::from_consumer(id, &member.metadata, classic), group.target_assignment(id)))
    });
    let members = members.map(|(mut member, target)| {
        let target = target.into_iter().flat_map(|target| target.iter());
        let target = target.flat_map(|(topic, partitions)| {
            partitions.iter().map(|partition| TopicIdPartition::new(*topic, *partition))
        });
        let subscription = member.protocols.first().map(|protocol| protocol.metadata.clone()).unwrap_or_default();
        member.assignment = to_consumer_protocol(target, &subscription, at.image);
        member
    });
    let mut classic = ClassicGroup::from_consumers(name, generation, members, at);
    outcome.records.push(classic.record());
    if !is_settled {
        classic.prepare_rebalance(at, &mut outcome);
    }
    classic.put(&mut outcome);
    outcome
}

/// Encodes partitions as a `ConsumerProtocolAssignment` in the version of `subscription`, ordered by topic id.
pub(super) fn to_consumer_protocol(
    partitions: impl Iterator<Item = TopicIdPartition>,
    subscription: &Bytes,
    image: &MetadataImage,
) -> Bytes {
    let mut topics = BTreeMap::<Uuid, Vec<i32>>::new();
    for TopicIdPartition { topic_id, partition } in partitions {
        topics.entry(topic_id).or_default().push(partition);
    }
    let topics = topics.into_iter().filter_map(|(topic_id, partitions)| {
        let topic = TopicName(wire(&image.topics.by_id(topic_id)?.name));
        Some(TopicPartition::default().with_topic(topic).with_partitions(partitions))
    });
    let assignment = ConsumerProtocolAssignment::default().with_user_data(None);
    assignment_bytes(&assignment.with_assigned_partitions(topics.collect()), subscription)
}
