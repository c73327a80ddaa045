//! The quorum of the controllers.

use kafka_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumResponse,
    describe_quorum_request::{PartitionData as Partition, TopicData as Topic},
};
use milena_protocol::node_status::{NodeStatus, REQUEST};
use milena_sasl::Opening;

use crate::client::{Address, Client, Error, Settings, check, topic_name};

/// Maximum size of a node's status.
const STATUS_BYTES_MAX: usize = 64 * 1024;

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

/// Asks the listener of a Milena controller what its node waits for. This also works while the node is starting. `None`
/// if the port does not respond, belongs to another program or an older release, or refuses this client as a node.
pub async fn node_status(settings: &Settings, address: &Address) -> Option<NodeStatus> {
    let mut connector = settings.connector.clone();
    if let Some(sasl) = &mut connector.sasl {
        // A connection that begins with ApiVersions waits until the node has started.
        sasl.opening = Opening::Handshake;
    }
    let mut stream = Box::pin(connector.open(&address.host, address.port)).await.ok()?;
    NodeStatus::decode(&stream.call(&REQUEST, STATUS_BYTES_MAX, settings.request_timeout).await.ok()?)
}
