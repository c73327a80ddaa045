//! ShareGroupDescribe (key 77), version 1, one group.

use std::sync::Arc;

use kafka_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{GroupId, TopicName};
use milena_metadata::image::MetadataImage;

use super::ShareGroup;
use crate::group::draft::Draftable as _;
use crate::group::record::share::{Current, Metadata};
use crate::group::request::GroupReply;
use crate::group::text::to_str_bytes;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::Outcome;

pub(in crate::group) fn describe(shard: &GroupShard, at: GroupMoment<'_>, name: &Arc<str>) -> Outcome<GroupShard> {
    let named = DescribedGroup::default().with_group_id(GroupId(to_str_bytes(name)));
    let described = match ShareGroup::find(shard, name) {
        Ok(group) => {
            let members = group.members.iter().map(|(id, it)| member(id, it, &group.current_of(id), at.image));
            named
                .with_group_state(to_str_bytes(group.state_name()))
                .with_group_epoch(group.epoch.epoch)
                .with_assignment_epoch(group.target_epoch.assignment_epoch)
                .with_assignor_name(to_str_bytes("simple"))
                .with_members(members.collect())
        }
        Err(error) => {
            named.with_error_code(error.code().code()).with_error_message(Some(to_str_bytes(&error.message())))
        }
    };
    Outcome::reply(GroupReply::DescribeShareGroup(described))
}

fn member(id: &str, metadata: &Metadata, current: &Current, image: &MetadataImage) -> Member {
    let topics = current.assigned_partitions.iter().filter_map(|topic| {
        let name = TopicName(to_str_bytes(&image.topics.by_id(topic.topic_id)?.name));
        let named = TopicPartitions::default().with_topic_id(topic.topic_id).with_topic_name(name);
        Some(named.with_partitions(topic.partitions.clone()))
    });
    Member::default()
        .with_member_id(to_str_bytes(id))
        .with_member_epoch(current.member_epoch)
        .with_rack_id(metadata.rack_id.as_deref().map(to_str_bytes))
        .with_client_id(to_str_bytes(&metadata.client_id))
        .with_client_host(to_str_bytes(&metadata.client_host))
        .with_subscribed_topic_names(
            metadata.subscribed_topic_names.iter().map(|name| TopicName(to_str_bytes(name))).collect(),
        )
        .with_assignment(Assignment::default().with_topic_partitions(topics.collect()))
}
