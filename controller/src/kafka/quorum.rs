//! Describes Kafka's quorum, and passes on a client's changes of its voters.

use kafka_protocol::{
    ResponseError,
    messages::{
        AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
        add_raft_voter_request::Listener,
        describe_quorum_request::{PartitionData, TopicData},
        describe_quorum_response::ReplicaState,
    },
    protocol::StrBytes,
};
use milena_metadata::{Sender, kraft::Voter};
use milena_protocol::errors;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    envelope::forward,
    link::{Link, METADATA_TOPIC},
};
use crate::{
    endpoints::{Endpoint, Endpoints},
    membership::{
        quorum::{QuorumReplica, QuorumStatus},
        voters::{VoterChange, VoterRefusal, VoterRefusalKind, VoterRequest},
    },
    node::NodeId,
    submit::SubmitError,
};

/// The quorum's state as this broker knows it from its fetches.
pub(super) fn known(link: &Link) -> QuorumStatus {
    let member = |id, directory_id, endpoints| QuorumReplica {
        node: NodeId { id, directory_id },
        endpoints: Endpoints(endpoints),
        log_end_offset: -1,
        last_fetch_timestamp: -1,
        last_caught_up_timestamp: -1,
    };
    let logged = |Voter { id, directory_id, endpoints }| {
        member(
            id,
            directory_id,
            endpoints.into_iter().map(|(name, host, port)| Endpoint { name, host, port }).collect(),
        )
    };
    let voters: Vec<_> = match link.voters.lock().clone() {
        Some(voters) => voters.into_iter().map(logged).collect(),
        None => link.config.voters.iter().map(|voter| member(voter.node_id, Uuid::nil(), Vec::new())).collect(),
    };

    QuorumStatus {
        leader: link.current_leader().map(|leader| node_of(&voters, leader.id)),
        leader_epoch: link.leader.borrow().as_ref().map_or(0, |leader| leader.epoch),
        high_watermark: link.published.image().offset + 1,
        voters,
        observers: Vec::new(),
    }
}

fn node_of(voters: &[QuorumReplica], id: i32) -> NodeId {
    voters.iter().map(|voter| voter.node).find(|node| node.id == id).unwrap_or(NodeId { id, ..NodeId::default() })
}

/// The quorum's state from the leader's DescribeQuorum response.
pub(super) async fn describe(link: &Link) -> Option<QuorumStatus> {
    let name = StrBytes::from_static_str(METADATA_TOPIC).into();
    let topic = TopicData::default().with_topic_name(name).with_partitions(vec![PartitionData::default()]);
    let (response, _) =
        link.call(&DescribeQuorumRequest::default().with_topics(vec![topic]), 2, |it| it.error_code).await.ok()?;
    let partition = response.topics.first()?.partitions.first().filter(|partition| partition.error_code == 0)?;

    let member = |state: &ReplicaState| {
        let nodes = response.nodes.iter().filter(|node| node.node_id == state.replica_id);
        let endpoints = nodes.flat_map(|node| &node.listeners).map(|listener| Endpoint {
            name: listener.name.to_string(),
            host: listener.host.to_string(),
            port: listener.port,
        });
        QuorumReplica {
            node: NodeId { id: state.replica_id.0, directory_id: state.replica_directory_id },
            endpoints: Endpoints(endpoints.collect()),
            log_end_offset: state.log_end_offset,
            last_fetch_timestamp: state.last_fetch_timestamp,
            last_caught_up_timestamp: state.last_caught_up_timestamp,
        }
    };
    let voters: Vec<_> = partition.current_voters.iter().map(member).collect();
    Some(QuorumStatus {
        leader: Some(node_of(&voters, partition.leader_id.0)),
        leader_epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        voters,
        observers: partition.observers.iter().map(member).collect(),
    })
}

pub(super) async fn change_voter(
    link: &Link,
    VoterRequest { cluster_id, voter, change }: VoterRequest,
    sender: Sender,
    deadline: Instant,
) -> Result<Result<(), VoterRefusal>, SubmitError> {
    let cluster_id = cluster_id.map(StrBytes::from_string);
    let (code, message) = match change {
        VoterChange::Add(Endpoints(endpoints)) => {
            let listener = |Endpoint { name, host, port }| {
                Listener::default().with_name(name.into()).with_host(host.into()).with_port(port)
            };
            let request = AddRaftVoterRequest::default()
                .with_cluster_id(cluster_id)
                .with_timeout_ms(deadline.saturating_duration_since(Instant::now()).as_millis() as i32)
                .with_voter_id(voter.id)
                .with_voter_directory_id(voter.directory_id)
                .with_listeners(endpoints.into_iter().map(listener).collect());
            let response = forward(link, Some(sender), &request, 0).await?.response;
            (response.error_code, response.error_message)
        }
        VoterChange::Remove => {
            let request = RemoveRaftVoterRequest::default().with_cluster_id(cluster_id).with_voter_id(voter.id);
            let request = request.with_voter_directory_id(voter.directory_id);
            let response = forward(link, Some(sender), &request, 0).await?.response;
            (response.error_code, response.error_message)
        }
        VoterChange::Update { .. } => return Err(SubmitError::Unsupported("only a voter updates itself".to_owned())),
    };

    let kind = match ResponseError::try_from_code(code) {
        None => return Ok(Ok(())),
        Some(ResponseError::InconsistentClusterId) => VoterRefusalKind::InconsistentClusterId,
        Some(ResponseError::UnsupportedVersion) => VoterRefusalKind::UnsupportedVersion,
        Some(ResponseError::DuplicateVoter) => VoterRefusalKind::DuplicateVoter,
        Some(ResponseError::VoterNotFound) => VoterRefusalKind::VoterNotFound,
        Some(ResponseError::RequestTimedOut | ResponseError::NotLeaderOrFollower) => VoterRefusalKind::TimedOut,
        Some(_) => VoterRefusalKind::InvalidRequest,
    };
    Ok(Err(VoterRefusal::new(kind, message.as_deref().unwrap_or(errors::name(code)))))
}
