//! The state of the quorum for DescribeQuorum (key 55).

use milena_protocol::types::Timestamp;

use crate::{endpoints::Endpoints, node::NodeId};

/// State of the metadata quorum as this node knows it; exact on the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumStatus {
    pub leader: Option<NodeId>,
    /// The Raft term.
    pub leader_epoch: i32,
    /// Offset after the last committed entry.
    pub high_watermark: i64,
    /// Members that vote, ordered by id.
    pub voters: Vec<QuorumReplica>,
    /// Members that only follow, ordered by id.
    pub observers: Vec<QuorumReplica>,
}

/// One member of the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumReplica {
    /// Its id and the id of its disk.
    pub node: NodeId,
    /// Where it listens for other controllers; empty for a node that is only a broker, or is unregistered.
    pub endpoints: Endpoints,
    /// Offset after the last entry that is known to be in its log; -1 if unknown.
    pub log_end_offset: i64,
    /// When the member last responded to the leader, or last fetched in a Kafka quorum; -1 if unknown. For the leader
    /// itself, the current time.
    pub last_fetch_timestamp: Timestamp,
    /// When the member was last caught up; -1 if unknown. For the leader itself, the current time.
    pub last_caught_up_timestamp: Timestamp,
}
