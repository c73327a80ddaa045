//! The quorum of the controllers.

use kafka_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse,
    describe_quorum_request::{PartitionData as Partition, TopicData as Topic},
};

use crate::client::{Client, Error, check, topic_name};

/// The leader, the voters and the observers of the metadata log.
pub async fn describe(client: &mut Client) -> Result<DescribeQuorumResponse, Error> {
    let topic = Topic::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![Partition::default().with_partition_index(0)]);
    let to = client.any_active();
    let response = client.call(to, |_| DescribeQuorumRequest::default().with_topics(vec![topic])).await?;
    check(response.error_code, response.error_message.as_ref())?;
    for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
        check(partition.error_code, partition.error_message.as_ref())?;
    }
    Ok(response)
}
