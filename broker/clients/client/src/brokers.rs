//! The nodes of a cluster, their log dirs, and the voters.
//!
//! All functions but [`log_dirs`] and [`log_dirs_with`] retry their request as [`Client::operation`] does.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{
    AddRaftVoterRequest, AlterReplicaLogDirsRequest, DescribeLogDirsRequest, MetadataResponse, RemoveRaftVoterRequest,
    UnregisterBrokerRequest, UnregisterControllerRequest,
    add_raft_voter_request::Listener,
    alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
    describe_log_dirs_request::DescribableLogDirTopic,
    describe_log_dirs_response::DescribeLogDirsResult,
};
use uuid::Uuid;

use crate::client::{
    Client, Error, Node, ResponseError, To, TopicPartition, check, indexes_by_topic, text, topic_name,
};

/// The running nodes, by id.
pub async fn alive(client: &mut Client) -> Result<BTreeMap<i32, Node>, Error> {
    client.operation("listNodes", async |client| Ok(client.cluster().await?.nodes.clone())).await
}

/// The log dirs of a broker, with all their partitions.
pub async fn log_dirs(client: &mut Client, broker: i32) -> Result<Vec<DescribeLogDirsResult>, Error> {
    log_dirs_with(client, broker, None).await
}

/// The log dirs of a broker, with these partitions or with all.
pub async fn log_dirs_with(
    client: &mut Client,
    broker: i32,
    partitions: Option<&[TopicPartition]>,
) -> Result<Vec<DescribeLogDirsResult>, Error> {
    let topic = |(name, indexes)| DescribableLogDirTopic::default().with_topic(name).with_partitions(indexes);
    let topics = partitions.map(|partitions| indexes_by_topic(partitions).map(topic).collect());
    let response = client.call(To::Node(broker), |_| DescribeLogDirsRequest::default().with_topics(topics)).await?;
    check(response.error_code, None).map(|()| response.results)
}

/// Starts to move a replica to another log dir of its broker. The broker's refusal is not retried.
pub async fn move_replica(
    client: &mut Client,
    broker: i32,
    partition: &TopicPartition,
    dir: &str,
) -> Result<(), Error> {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(topic_name(&partition.topic))
        .with_partitions(vec![partition.partition]);
    let dir = AlterReplicaLogDir::default().with_path(text(dir)).with_topics(vec![topic]);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]);
    let attempt = async |client: &mut Client| client.call(To::Node(broker), |_| request.clone()).await;
    let results = client.operation("alterReplicaLogDirs", attempt).await?.results;
    results.iter().flat_map(|topic| &topic.partitions).try_for_each(|result| check(result.error_code, None))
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

/// Makes a controller a voter (KIP-853).
pub async fn add_voter(client: &mut Client, id: i32, directory_id: Uuid, listeners: &[Listener]) -> Result<(), Error> {
    let done = client.operation("addRaftVoter", async |client| {
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_timeout_ms(30_000)
            .with_voter_id(id)
            .with_voter_directory_id(directory_id)
            .with_listeners(listeners.to_vec());
        let response = client.call(To::Controller, |_| request).await?;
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
