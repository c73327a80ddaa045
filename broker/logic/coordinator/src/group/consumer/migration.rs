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
//! Source: `GroupMetadataManager.{convertToConsumerGroup,convertToClassicGroup}`, `ClassicGroupConverter`. Different on
//! purpose: the user data of a built-in assignor does not prevent an upgrade. A downgrade stores the partitions that
//! members have, not those that they should get.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::consumer_protocol_assignment::TopicPartition;
use kafka_protocol::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription, TopicName};
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::assignor::MemberAssignment;
use super::draft::Draft;
use super::member::{Member, MemberState};
use super::owned::{Owned, OwnedPartitions};
use super::state::ConsumerGroup;
use super::target;
use crate::group::classic::{ClassicGroup, ClassicMember, Protocol};
use crate::group::consumer_protocol::{
    STREAMS_ASSIGNOR, assignment, assignment_bytes, find_partitions, is_built_in, subscription,
};
use crate::group::error::GroupError;
use crate::group::metadata_hash;
use crate::group::record::{
    ClassicMemberMetadata, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, GroupRecord,
    TargetAssignmentMetadataValue,
};
use crate::group::request::GroupReply;
use crate::group::settings::{GroupSettings, MigrationPolicy};
use crate::group::text::{to_arc, to_str_bytes};
use crate::group::{GroupMoment, GroupShard, LOG};
use crate::shard::{Millis, Outcome};

const MALFORMED: &str = "the embedded consumer protocol is malformed";

/// Converts a classic group that has members into a consumer group.
pub(super) fn upgrade<'a>(group: &ClassicGroup, at: GroupMoment<'a>) -> Result<Draft<'a>, GroupError> {
    let name = &group.group_id;
    // The epoch 0 means that a member is joining.
    let epoch = group.generation.max(1);
    let converted = check_upgrade(group, at.settings).and_then(|()| upgrade_members(group, epoch, at.image));
    let members = converted.map_err(|reason| {
        // librdkafka does not show the reason to its user.
        tracing::warn!(
            target: LOG,
            "[GroupId {name}] A consumer with group.protocol=consumer cannot join this classic group, because \
             {reason}. Run it with group.protocol=classic, or stop all members of the group first"
        );
        GroupError::CannotUpgrade { group: Arc::clone(name), reason }
    })?;
    let mut draft = Draft::replacing_classic(name, at);
    draft.replies = group.rejoin_replies();

    for (id, member) in &members {
        draft.push(member.metadata_record(name, id));
    }
    // A static member may return with the other protocol and change nothing else. The group may still need a new
    // assignment then. The hash 0 makes the metadata count as changed.
    let is_settled = group.state_name() == "Stable" && group.assigns_each_partition_once(at.image);
    let metadata_hash = if is_settled { metadata_hash::of_group(draft.group.subscribed_topics(), at.image) } else { 0 };
    let value = Some(ConsumerGroupMetadataValue { epoch, metadata_hash });
    draft.push(GroupRecord::ConsumerGroupMetadata { group: Arc::clone(name), value });
    for (id, member) in &members {
        let mut assignment = MemberAssignment::default();
        for TopicIdPartition { topic_id, partition } in member.assigned.keys() {
            assignment.or_default(topic_id).push(*partition);
        }
        draft.push(target::record(name, id, &assignment));
    }
    let value = TargetAssignmentMetadataValue { assignment_epoch: epoch, assignment_timestamp: 0 };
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
    } else if !group.is_of_consumers() {
        Err("the group does not use the consumer embedded protocol")
    } else if group.members().count() > usize::try_from(settings.group_consumer_max_size).unwrap_or(0) {
        Err("the group size exceeds the consumer group maximum size")
    } else {
        Ok(())
    }
}

/// Converts the members. Each partition that exists gets at most one owner: the first member whose last assignment has
/// it, or else the first member whose last JoinGroup has reported it. A cooperative leader assigns a moving partition
/// to no member, and its former owner reads it until the revocation callback ends.
fn upgrade_members(
    group: &ClassicGroup,
    epoch: i32,
    image: &MetadataImage,
) -> Result<BTreeMap<Arc<str>, Member>, &'static str> {
    let mut owned = BTreeSet::new();
    let mut claim = |topic: &str, partitions: &[i32]| -> Vec<Owned> {
        let unowned = find_partitions(image, topic, partitions).flatten().filter(|partition| owned.insert(*partition));
        unowned.map(|partition| (partition, epoch)).collect()
    };

    let mut assigned = Vec::new();
    for member in group.members() {
        let topics = assigned_topics(group, member)?;
        assigned.push(topics.iter().flat_map(|topic| claim(&topic.topic, &topic.partitions)).collect());
    }

    let mut members = BTreeMap::new();
    for (member, assigned) in group.members().zip(assigned) {
        // A consumer group expects the first protocol in SyncGroup, and the member may have been told the chosen one.
        let mut protocols = member.protocols.to_vec();
        protocols.sort_by_key(|protocol| Some(&protocol.name) != group.protocol_name.as_ref());
        let subscription = protocols.first().and_then(|protocol| subscription(&protocol.metadata)).ok_or(MALFORMED)?;

        let reported = subscription.owned_partitions.iter();
        let pending_revocation: OwnedPartitions =
            reported.flat_map(|topic| claim(&topic.topic, &topic.partitions)).collect();
        let state = if pending_revocation.is_empty() { MemberState::Stable } else { MemberState::UnrevokedPartitions };
        let metadata = Arc::new(upgrade_metadata(member, protocols, &subscription));
        let converted = Member { metadata, epoch, previous_epoch: epoch, state, assigned, pending_revocation };
        members.insert(Arc::clone(&member.member_id), converted);
    }
    Ok(members)
}

/// The member's last assignment. Fails if its assignor needs user data, which a consumer group cannot deliver.
fn assigned_topics(group: &ClassicGroup, member: &ClassicMember) -> Result<Vec<TopicPartition>, &'static str> {
    const CUSTOM_ASSIGNOR: &str = "an unsupported custom assignor is in use. \
        Please refer to the documentation or switch to a default assignor before re-attempting the upgrade";
    if member.protocols.iter().any(|protocol| &*protocol.name == STREAMS_ASSIGNOR) {
        return Err("the custom assignor of Kafka Streams is in use");
    }
    if member.assignment.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = assignment(&member.assignment).ok_or(MALFORMED)?;
    let has_user_data = assignment.user_data.is_some_and(|user_data| !user_data.is_empty());
    if has_user_data && !group.protocol_name.as_deref().is_some_and(is_built_in) {
        return Err(CUSTOM_ASSIGNOR);
    }
    Ok(assignment.assigned_partitions)
}

fn upgrade_metadata(
    member: &ClassicMember,
    protocols: Vec<Protocol>,
    subscription: &ConsumerProtocolSubscription,
) -> ConsumerGroupMemberMetadataValue {
    let topics: BTreeSet<Arc<str>> = subscription.topics.iter().map(to_arc).collect();
    let protocols = protocols.into_iter().map(|protocol| (protocol.name, protocol.metadata));
    ConsumerGroupMemberMetadataValue {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id.as_ref().filter(|rack_id| !rack_id.is_empty()).map(to_arc),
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
    }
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
/// rebalances at once, unless no member leaves, all are reconciled, and all were told the same protocol.
pub(super) fn downgrade(
    draft: Draft<'_>,
    leaving: &[Arc<str>],
    generation: i32,
    reply: Option<GroupReply>,
) -> Outcome<GroupShard> {
    let (at, name, group) = (draft.at, Arc::clone(&draft.name), draft.group.clone());
    let classic_metadata =
        group.members().values().filter_map(|member| member.metadata.classic_member_metadata.as_ref());
    let told: BTreeSet<_> =
        classic_metadata.filter_map(|classic| Some(&classic.supported_protocols.first()?.0)).collect();
    let is_settled = leaving.is_empty()
        && told.len() == 1
        && group.assignment_epoch == group.epoch
        && group.members().values().all(|member| member.is_reconciled_to(group.epoch));
    let mut outcome = draft.finish(reply);
    outcome.soft.clear();
    group.tombstones(&name, &mut outcome.records);

    let members = group.members().iter().filter(|(id, _)| !leaving.contains(id)).filter_map(|(id, member)| {
        let classic = member.metadata.classic_member_metadata.as_ref()?;
        let mut converted = ClassicMember::from_consumer(id, &member.metadata, classic);
        let subscription = converted.protocols.first().map(|protocol| protocol.metadata.clone()).unwrap_or_default();
        converted.assignment = to_consumer_protocol(member.assigned.keys().copied(), &subscription, at.image);
        Some(converted)
    });
    let mut classic = ClassicGroup::from_consumers(name, generation, members, at);
    classic.write(&mut outcome);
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
        let topic = TopicName(to_str_bytes(&image.topics.by_id(topic_id)?.name));
        Some(TopicPartition::default().with_topic(topic).with_partitions(partitions))
    });
    let assignment = ConsumerProtocolAssignment::default().with_user_data(None);
    assignment_bytes(&assignment.with_assigned_partitions(topics.collect()), subscription)
}
