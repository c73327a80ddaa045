//! The nodes of a cluster, their log dirs, and their removal.
//!
//! All functions but [`log_dirs`] retry their request as [`Client::operation`] does.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    DescribeLogDirsRequest, MetadataResponse, RemoveRaftVoterRequest, UnregisterBrokerRequest,
    UnregisterControllerRequest, describe_log_dirs_response::DescribeLogDirsResult,
};
use uuid::Uuid;

use crate::client::{Client, Error, Node, ResponseError, To, check};

/// The running nodes, by id.
pub async fn alive(client: &mut Client) -> Result<BTreeMap<i32, Node>, Error> {
    client.operation("listNodes", async |client| Ok(client.cluster().await?.nodes.clone())).await
}

/// The log dirs of a broker, with all their partitions.
pub async fn log_dirs(client: &mut Client, broker: i32) -> Result<Vec<DescribeLogDirsResult>, Error> {
    let response = client.call(To::Node(broker), |_| DescribeLogDirsRequest::default().with_topics(None)).await?;
    check(response.error_code, None).map(|()| response.results)
}

/// Removes a broker from the metadata, even if it has the only replica of a partition.
pub async fn unregister(client: &mut Client, id: i32) -> Result<(), Error> {
    let done = client.operation("unregisterBroker", async |client| {
        let request = UnregisterBrokerRequest::default().with_broker_id(id.into());
        let response = client.call(To::Controller, |_| request).await?;
        check(response.error_code, response.error_message.as_ref())
    });
    done.await
}

/// Removes the registration of a controller.
pub async fn unregister_controller(client: &mut Client, id: i32) -> Result<(), Error> {
    let done = client.operation("unregisterController", async |client| {
        let response =
            client.call(To::Controller, |_| UnregisterControllerRequest::default().with_controller_id(id)).await?;
        check(response.error_code, response.error_message.as_ref())
    });
    done.await
}

/// Removes a controller from the voters (KIP-853).
pub async fn remove_voter(client: &mut Client, id: i32, directory_id: Uuid) -> Result<(), Error> {
    let done = client.operation("removeRaftVoter", async |client| {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(id)
            .with_voter_directory_id(directory_id);
        let response = client.call(To::Controller, |_| request).await?;
        check(response.error_code, response.error_message.as_ref())
    });
    done.await
}

/// The running brokers that lack the listener of this Metadata request. They are in-sync replicas, but not in the list of brokers.
pub fn without_listener(metadata: &MetadataResponse) -> BTreeSet<i32> {
    let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
    let led =
        partitions.filter(|entry| entry.leader_id.0 >= 0 || entry.error_code == ResponseError::ListenerNotFound.code());
    let in_sync: BTreeSet<i32> = led.flat_map(|entry| &entry.isr_nodes).map(|id| id.0).collect();
    &in_sync - &metadata.brokers.iter().map(|broker| broker.node_id.0).collect()
}
