//! The requests of share groups, with the fields that matter as arguments.

use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DeleteShareGroupStateRequest,
    DescribeShareGroupOffsetsRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, ShareGroupDescribeRequest, ShareGroupHeartbeatRequest,
    WriteShareGroupStateRequest,
    alter_share_group_offsets_request::{AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic},
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    delete_share_group_state_request as delete,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic,
    initialize_share_group_state_request as initialize, read_share_group_state_request as read,
    read_share_group_state_summary_request as summary, write_share_group_state_request as write,
};
use milena_protocol::messages::{
    share_fetch::{
        AcknowledgementBatch, RequestedPartition, RequestedTopic, ShareAcknowledgeRequest, ShareFetchRequest,
    },
    share_state::StateBatch,
};
use uuid::Uuid;

use super::{text, topic_name};

/// The types of acknowledgements.
pub(crate) const GAP: i8 = 0;
pub(crate) const ACCEPT: i8 = 1;
pub(crate) const RELEASE: i8 = 2;
pub(crate) const REJECT: i8 = 3;
pub(crate) const RENEW: i8 = 4;

/// Ranges of offsets: the first, the last, and one type or a type for each offset.
pub(crate) type Ranges<'a> = &'a [(i64, i64, &'a [i8])];

/// ShareGroupHeartbeat without a change of the subscription.
pub(crate) fn share_heartbeat(group: &str, member: &str, epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest::default()
        .with_group_id(text(group).into())
        .with_member_id(text(member))
        .with_member_epoch(epoch)
}

/// The first ShareGroupHeartbeat of a member.
pub(crate) fn share_join(group: &str, member: &str, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    let topics = topics.iter().map(|topic| topic_name(topic)).collect();
    share_heartbeat(group, member, 0).with_subscribed_topic_names(Some(topics))
}

/// ShareGroupDescribe.
pub(crate) fn share_describe(groups: &[&str]) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest::default().with_group_ids(groups.iter().map(|group| text(group).into()).collect())
}

/// One partition of a ShareFetch or ShareAcknowledge.
pub(crate) fn acknowledged(topic_id: Uuid, partition_index: i32, ranges: Ranges<'_>) -> RequestedTopic {
    let batches = ranges.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
        first_offset,
        last_offset,
        acknowledge_types: types.to_vec(),
    });
    let partition = RequestedPartition { partition_index, acknowledgement_batches: batches.collect() };
    RequestedTopic { topic_id, partitions: vec![partition] }
}

/// ShareFetch that waits longer than a connection does: only a broker that wakes it answers in time.
pub(crate) fn share_fetch(group: &str, member: &str, epoch: i32, topics: Vec<RequestedTopic>) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some(group.into()),
        member_id: Some(member.into()),
        share_session_epoch: epoch,
        max_wait_ms: 120_000,
        min_bytes: 1,
        max_bytes: 50 << 20,
        max_records: 500,
        batch_size: 500,
        topics,
        ..Default::default()
    }
}

/// ShareAcknowledge.
pub(crate) fn share_acknowledge(
    group: &str,
    member: &str,
    epoch: i32,
    topics: Vec<RequestedTopic>,
) -> ShareAcknowledgeRequest {
    let (group_id, member_id) = (Some(group.into()), Some(member.into()));
    ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: epoch, is_renew_ack: false, topics }
}

/// DescribeShareGroupOffsets of one group: some partitions, or all that it has.
pub(crate) fn share_offsets(group: &str, topics: Option<&[(&str, &[i32])]>) -> DescribeShareGroupOffsetsRequest {
    let topic = |&(name, partitions): &(&str, &[i32])| {
        DescribeShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic_name(name))
            .with_partitions(partitions.to_vec())
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    DescribeShareGroupOffsetsRequest::default()
        .with_groups(vec![RequestedGroup::default().with_group_id(text(group).into()).with_topics(topics)])
}

/// AlterShareGroupOffsets: (partition, start offset) for each topic.
pub(crate) fn alter_share_offsets(group: &str, topics: &[(&str, &[(i32, i64)])]) -> AlterShareGroupOffsetsRequest {
    let partition = |&(index, offset): &(i32, i64)| {
        AlterShareGroupOffsetsRequestPartition::default().with_partition_index(index).with_start_offset(offset)
    };
    let topics = topics.iter().map(|(name, partitions)| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic_name(name))
            .with_partitions(partitions.iter().map(partition).collect())
    });
    AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into()).with_topics(topics.collect())
}

/// DeleteShareGroupOffsets.
pub(crate) fn delete_share_offsets(group: &str, topics: &[&str]) -> DeleteShareGroupOffsetsRequest {
    let rows = topics.iter().map(|it| DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(it)));
    DeleteShareGroupOffsetsRequest::default().with_group_id(text(group).into()).with_topics(rows.collect())
}

/// Makes the requests to a share coordinator for some partitions of one topic.
#[derive(Clone, Copy)]
pub(crate) struct SharePartitions<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic_id: Uuid,
    pub(crate) partitions: &'a [i32],
}

impl SharePartitions<'_> {
    pub(crate) fn initialize(self, state_epoch: i32, start_offset: i64) -> InitializeShareGroupStateRequest {
        let row = initialize::PartitionData::default().with_state_epoch(state_epoch).with_start_offset(start_offset);
        let rows = self.rows(|partition| row.clone().with_partition(partition));
        let topic = initialize::InitializeStateData::default().with_topic_id(self.topic_id).with_partitions(rows);
        InitializeShareGroupStateRequest::default().with_group_id(text(self.group)).with_topics(vec![topic])
    }

    pub(crate) fn read(self, leader_epoch: i32) -> ReadShareGroupStateRequest {
        let row = read::PartitionData::default().with_leader_epoch(leader_epoch);
        let rows = self.rows(|partition| row.clone().with_partition(partition));
        let topic = read::ReadStateData::default().with_topic_id(self.topic_id).with_partitions(rows);
        ReadShareGroupStateRequest::default().with_group_id(text(self.group)).with_topics(vec![topic])
    }

    /// A batch is its first offset, last offset, state and delivery count.
    pub(crate) fn write(
        self,
        (state_epoch, leader_epoch): (i32, i32),
        start_offset: i64,
        batches: &[(i64, i64, i8, i16)],
    ) -> WriteShareGroupStateRequest {
        let batch = |&(first_offset, last_offset, delivery_state, delivery_count): &_| StateBatch {
            first_offset,
            last_offset,
            delivery_state,
            delivery_count,
        };
        let finished = batches.iter().filter(|batch| batch.2 >= 2).map(|batch| batch.1 - batch.0 + 1).sum::<i64>();
        let row = write::PartitionData::default()
            .with_state_epoch(state_epoch)
            .with_leader_epoch(leader_epoch)
            .with_start_offset(start_offset)
            .with_delivery_complete_count(finished as i32)
            .with_state_batches(batches.iter().map(batch).map(Into::into).collect());
        let rows = self.rows(|partition| row.clone().with_partition(partition));
        let topic = write::WriteStateData::default().with_topic_id(self.topic_id).with_partitions(rows);
        WriteShareGroupStateRequest::default().with_group_id(text(self.group)).with_topics(vec![topic])
    }

    pub(crate) fn summary(self) -> ReadShareGroupStateSummaryRequest {
        let rows = self.rows(|partition| summary::PartitionData::default().with_partition(partition));
        let topic = summary::ReadStateSummaryData::default().with_topic_id(self.topic_id).with_partitions(rows);
        ReadShareGroupStateSummaryRequest::default().with_group_id(text(self.group)).with_topics(vec![topic])
    }

    pub(crate) fn delete(self) -> DeleteShareGroupStateRequest {
        let rows = self.rows(|partition| delete::PartitionData::default().with_partition(partition));
        let topic = delete::DeleteStateData::default().with_topic_id(self.topic_id).with_partitions(rows);
        DeleteShareGroupStateRequest::default().with_group_id(text(self.group)).with_topics(vec![topic])
    }

    fn rows<T>(self, row: impl Fn(i32) -> T) -> Vec<T> {
        self.partitions.iter().copied().map(row).collect()
    }
}
