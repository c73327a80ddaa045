//! ListPartitionReassignments (key 46): lists the ongoing reassignments. It writes no record.
//!
//! Version 0 (KIP-455). The response omits unknown topics and partitions, and partitions without a reassignment.

use std::sync::Arc;

use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use crate::image::{PartitionRegistration, TopicImage};

use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &ListPartitionReassignmentsRequest) -> Decision {
    let topics = &context.image.topics;
    let ongoing: Vec<_> = match &request.topics {
        None => topics.iter().filter_map(|topic| ongoing(topic, topic.partitions.iter())).collect(),
        Some(wanted) => wanted
            .iter()
            .filter_map(|wanted| {
                let topic = topics.by_name(wanted.name.as_str())?;
                ongoing(
                    topic,
                    wanted.partition_indexes.iter().filter_map(|index| topic.partitions.get_key_value(index)),
                )
            })
            .collect(),
    };
    let response = ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(ongoing);
    Decision { records: Vec::new(), response: Response::ListPartitionReassignments(response) }
}

fn ongoing<'a>(
    topic: &TopicImage,
    wanted: impl Iterator<Item = (&'a i32, &'a Arc<PartitionRegistration>)>,
) -> Option<OngoingTopicReassignment> {
    let partitions: Vec<_> = wanted
        .filter(|(_, partition)| partition.is_reassigning())
        .map(|(partition_id, partition)| ongoing_partition(*partition_id, partition))
        .collect();
    let name = TopicName(StrBytes::from_string(topic.name.to_string()));
    (!partitions.is_empty()).then(|| OngoingTopicReassignment::default().with_name(name).with_partitions(partitions))
}

fn ongoing_partition(partition_id: i32, partition: &PartitionRegistration) -> OngoingPartitionReassignment {
    let ids = |replicas: &[i32]| replicas.iter().map(|id| BrokerId(*id)).collect();
    let mut adding = partition.adding_replicas.clone();
    adding.retain(|id| !partition.removing_replicas.contains(id));
    OngoingPartitionReassignment::default()
        .with_partition_index(partition_id)
        .with_replicas(ids(&partition.replicas))
        .with_adding_replicas(ids(&adding))
        .with_removing_replicas(ids(&partition.removing_replicas))
}
