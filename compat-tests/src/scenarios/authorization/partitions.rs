//! The permissions of requests about partitions, for a topic that exists and for one that does not.

use kafka_protocol::messages::{
    DeleteRecordsRequest, DescribeProducersRequest, DescribeTopicPartitionsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
    describe_producers_request, describe_topic_partitions_request,
    fetch_request::ReplicaState,
    metadata_request::MetadataRequestTopic,
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};
use uuid::Uuid;

use super::matrix::PermissionMatrix;
use crate::{
    Outcome,
    context::Context,
    raw::{
        Batch,
        requests::{Topic, fetch, from_offset, list_offsets, metadata, produce},
        topic_name,
    },
    scenarios::produce::A_TIME,
};

pub(super) fn guard_partitions(context: &mut Context<'_>) -> Outcome {
    let name = "guarded";
    let id = context.create_topic(name, 1, &[])?;
    let mut matrix = PermissionMatrix::new(context)?;
    for topic in [Topic { name, id }, Topic { name: "missing", id: Uuid::from_u128(77) }] {
        descriptions(&mut matrix, topic)?;
        records(&mut matrix, topic)?;
    }
    let all = |version| MetadataRequest::default().with_topics((version == 0).then(Vec::new));
    matrix.list("all:Metadata", 0..=13, name, all)?;
    matrix.list("all:DescribeTopicPartitions", 0..=0, name, |_| DescribeTopicPartitionsRequest::default())?;
    matrix.ask("cluster:Metadata", 8..=10, |_| metadata(&[]).with_include_cluster_authorized_operations(true))?;
    // The name is refused after the permission to create it is checked.
    matrix.ask("create:Metadata", 0..=13, |_| metadata(&["not a name"]).with_allow_auto_topic_creation(true))
}

fn descriptions(matrix: &mut PermissionMatrix<'_, '_>, Topic { name, id }: Topic<'_>) -> Outcome {
    let step = |api| format!("{name}:{api}");
    matrix.ask(&step("Metadata"), 4..=13, |version| {
        metadata(&[name]).with_include_topic_authorized_operations(version >= 8)
    })?;
    matrix.ask(&step("Metadata-by-id"), 12..=13, |_| {
        let row = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
        metadata(&[]).with_topics(Some(vec![row])).with_include_topic_authorized_operations(true)
    })?;
    matrix.ask(&step("DescribeTopicPartitions"), 0..=0, |_| {
        let row = describe_topic_partitions_request::TopicRequest::default().with_name(topic_name(name));
        DescribeTopicPartitionsRequest::default().with_topics(vec![row])
    })?;
    matrix.ask(&step("DescribeProducers"), 0..=0, |_| {
        let row = describe_producers_request::TopicRequest::default().with_name(topic_name(name));
        DescribeProducersRequest::default().with_topics(vec![row.with_partition_indexes(vec![0])])
    })?;
    matrix.probe(&step("ListOffsets"), 1..=11, |connection, version| {
        Ok(connection.call_like(version, version.min(10), &list_offsets(name, &[(0, -1)]))?.to_json())
    })?;
    matrix.ask(&step("OffsetForLeaderEpoch"), 2..=4, |_| {
        let row = OffsetForLeaderTopic::default().with_partitions(vec![OffsetForLeaderPartition::default()]);
        OffsetForLeaderEpochRequest::default().with_topics(vec![row.with_topic(topic_name(name))])
    })
}

fn records(matrix: &mut PermissionMatrix<'_, '_>, topic: Topic<'_>) -> Outcome {
    let step = |api| format!("{}:{api}", topic.name);
    let batch = [(0, Batch::new(A_TIME, &["secret"]).encode())];
    matrix.ask(&step("Produce"), 3..=13, |version| produce(version, -1, topic, &batch))?;
    let consume = |version| fetch(version, topic, vec![from_offset(0, 0).with_partition_max_bytes(1)]);
    matrix.ask(&step("Fetch"), 4..=18, consume)?;
    matrix.ask(&step("CVE-2018-1288:Fetch-as-replica"), 4..=18, |version| match version {
        ..15 => consume(version).with_replica_id(7.into()),
        _ => consume(version).with_replica_state(ReplicaState::default().with_replica_id(7.into())),
    })?;
    matrix.ask(&step("DeleteRecords"), 0..=2, |_| {
        let row = DeleteRecordsTopic::default().with_partitions(vec![DeleteRecordsPartition::default()]);
        DeleteRecordsRequest::default().with_topics(vec![row.with_name(topic_name(topic.name))]).with_timeout_ms(30_000)
    })
}
