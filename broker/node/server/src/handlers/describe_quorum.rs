//! DescribeQuorum (key 55): the voters of the metadata log with their offsets and endpoints, as the quorum's leader
//! knows them.
//!
//! Versions 0-2: v1 timestamps (KIP-836), v2 directory ids, nodes and messages (KIP-853). The only partition is
//! `__cluster_metadata-0`. Without a leader that a majority confirms, it gets NOT_LEADER_OR_FOLLOWER, which clients retry.
//! Source: `KafkaRaftClient.handleDescribeQuorumRequest`.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData};
use kafka_protocol::messages::{BrokerId, DescribeQuorumRequest, DescribeQuorumResponse};
use milena_controller::{Endpoint, QuorumReplica};
use tokio::time::Instant;
use uuid::Uuid;

use super::context::Context;
use super::support::errors::{UNKNOWN_TOPIC, denial_message};
use super::support::permission::OnCluster;
use super::support::wire::{text, topic_name};

const METADATA_TOPIC: &str = "__cluster_metadata";
/// How long a request waits for a leader. The console waits five seconds for the response.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn handle(
    context: &Context<'_>,
    request: DescribeQuorumRequest,
    describe: OnCluster,
) -> DescribeQuorumResponse {
    if let Err(error) = describe.check(context) {
        let message = Some(text(denial_message(error)));
        return DescribeQuorumResponse::default().with_error_code(error.code()).with_error_message(message);
    }
    let names_metadata_log = match &request.topics[..] {
        [topic] => {
            *topic.topic_name == *METADATA_TOPIC
                && matches!(&topic.partitions[..], [requested] if requested.partition_index == 0)
        }
        _ => false,
    };
    if !names_metadata_log {
        return refuse(context.version, request, ResponseError::UnknownTopicOrPartition, UNKNOWN_TOPIC);
    }
    let Some(mut status) = context.node.controller.describe_quorum(Instant::now() + LEADER_TIMEOUT).await else {
        let voters: Vec<i32> = context.node.controller.quorum().voters.iter().map(|voter| voter.node.id).collect();
        let message = format!("No leader with a majority of the voters {voters:?} has responded.");
        return refuse(context.version, request, ResponseError::NotLeaderOrFollower, &message);
    };
    if context.node.controller.kraft_version() == 0 {
        // Kafka reports no directory ids for the voters of a static quorum.
        status.voters.iter_mut().for_each(|voter| voter.node.directory_id = Uuid::nil());
    }
    let replicas =
        |replicas: &[QuorumReplica]| replicas.iter().map(|replica| state(context.version, replica)).collect();
    let partition = PartitionData::default()
        .with_partition_index(0)
        .with_leader_id(BrokerId(status.leader.map_or(-1, |leader| leader.id)))
        .with_leader_epoch(status.leader_epoch)
        .with_high_watermark(status.high_watermark)
        .with_current_voters(replicas(&status.voters))
        .with_observers(replicas(&status.observers));
    let topic = TopicData::default().with_topic_name(topic_name(METADATA_TOPIC)).with_partitions(vec![partition]);
    let mut response = DescribeQuorumResponse::default().with_topics(vec![topic]);
    if context.version >= 2 {
        response.nodes = status.voters.iter().map(node).collect();
    }
    response
}

fn refuse(version: i16, request: DescribeQuorumRequest, error: ResponseError, message: &str) -> DescribeQuorumResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| {
            let mut refused =
                PartitionData::default().with_partition_index(requested.partition_index).with_error_code(error.code());
            if version >= 2 {
                refused.error_message = Some(text(message));
            }
            if error == ResponseError::NotLeaderOrFollower {
                refused.leader_id = BrokerId(-1);
            }
            refused
        });
        let partitions = partitions.collect();
        TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
    });
    DescribeQuorumResponse::default().with_topics(topics.collect())
}

fn state(version: i16, replica: &QuorumReplica) -> ReplicaState {
    let mut state =
        ReplicaState::default().with_replica_id(BrokerId(replica.node.id)).with_log_end_offset(replica.log_end_offset);
    if version >= 1 {
        state.last_fetch_timestamp = replica.last_fetch_timestamp;
        state.last_caught_up_timestamp = replica.last_caught_up_timestamp;
    }
    if version >= 2 {
        state.replica_directory_id = replica.node.directory_id;
    }
    state
}

/// A voter with the addresses of its controller listeners.
fn node(voter: &QuorumReplica) -> Node {
    let listener = |endpoint: &Endpoint| {
        Listener::default().with_name(text(&endpoint.name)).with_host(text(&endpoint.host)).with_port(endpoint.port)
    };
    let listeners = voter.endpoints.0.iter().map(listener);
    Node::default().with_node_id(BrokerId(voter.node.id)).with_listeners(listeners.collect())
}
