//! ConsumerGroupDescribe (key 69), versions 0-1, one group.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use kafka_protocol::messages::{GroupId, TopicName};
use milena_metadata::image::MetadataImage;
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::member::Member;
use super::state::ConsumerGroup;
use super::target;
use crate::group::draft::Draftable as _;
use crate::group::request::GroupReply;
use crate::group::text::to_str_bytes;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::Outcome;

/// Handles ConsumerGroupDescribe, also for a group that does not exist or is not a consumer group.
pub(in crate::group) fn describe(shard: &GroupShard, at: GroupMoment<'_>, name: &Arc<str>) -> Outcome<GroupShard> {
    let described = match ConsumerGroup::find(shard, name) {
        Ok(group) => describe_group(group, at),
        Err(error) => DescribedGroup::default()
            .with_error_code(error.code().code())
            .with_error_message(Some(to_str_bytes(&error.to_string()))),
    };
    Outcome::reply(GroupReply::DescribeConsumerGroup(described.with_group_id(GroupId(to_str_bytes(name)))))
}

fn describe_group(group: &ConsumerGroup, at: GroupMoment<'_>) -> DescribedGroup {
    let members = group.members().iter().map(|(id, member)| describe_member(group, id, member, at.image));
    DescribedGroup::default()
        .with_group_state(to_str_bytes(group.state_name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(to_str_bytes(target::assignor(group, at.settings).name()))
        .with_members(members.collect())
}

fn describe_member(group: &ConsumerGroup, id: &Arc<str>, member: &Member, image: &MetadataImage) -> DescribedMember {
    let metadata = &member.metadata;
    let text = |text: &Option<Arc<str>>| text.as_deref().map(to_str_bytes);
    // A member still owns the partitions that it must revoke.
    let owned = member.partitions().copied();
    let target = group.target_assignment(id).into_iter().flat_map(|assignment| assignment.iter());
    let target = target
        .flat_map(|(topic, partitions)| partitions.iter().map(|partition| TopicIdPartition::new(*topic, *partition)));
    DescribedMember::default()
        .with_member_id(to_str_bytes(id))
        .with_member_epoch(member.epoch)
        .with_instance_id(text(&metadata.instance_id))
        .with_rack_id(text(&metadata.rack_id))
        .with_client_id(to_str_bytes(&metadata.client_id))
        .with_client_host(to_str_bytes(&metadata.client_host))
        .with_subscribed_topic_names(
            metadata.subscribed_topic_names.iter().map(|name| TopicName(to_str_bytes(name))).collect(),
        )
        .with_subscribed_topic_regex(text(&metadata.subscribed_topic_regex))
        .with_assignment(describe_partitions(owned, image))
        .with_target_assignment(describe_partitions(target, image))
        .with_member_type(i8::from(!member.is_classic()))
}

/// Groups the partitions by topic, and omits deleted topics.
fn describe_partitions(partitions: impl Iterator<Item = TopicIdPartition>, image: &MetadataImage) -> Assignment {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for TopicIdPartition { topic_id, partition } in partitions {
        topics.entry(topic_id).or_default().push(partition);
    }
    let describe = |(topic_id, partitions)| {
        let name = TopicName(to_str_bytes(&image.topics.by_id(topic_id)?.name));
        Some(TopicPartitions::default().with_topic_id(topic_id).with_topic_name(name).with_partitions(partitions))
    };
    Assignment::default().with_topic_partitions(topics.into_iter().filter_map(describe).collect())
}
