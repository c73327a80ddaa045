//! The requests and replies of the share coordinator.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_protocol::Offset;
use milena_protocol::messages::share_state::StateBatch;

use super::EpochStarts;

/// A request about one share-partition.
#[derive(Clone, Debug, PartialEq)]
pub enum StateRequest {
    /// Begins a new state.
    Initialize {
        /// The epoch of the group.
        state_epoch: i32,
        /// With -1 the partition's leader chooses it.
        start_offset: Offset,
    },
    /// Reads the state, and fences earlier leaders of the partition.
    Read {
        /// The leader epoch of the partition.
        leader_epoch: i32,
        /// The state forgets the records that this log has lost.
        log: EpochStarts,
    },
    /// Adds to the state.
    Write(StateWrite),
    /// Reads the state without its batches.
    Summary,
    /// Deletes the state.
    Delete,
}

/// What a partition's leader adds to the state of a share-partition.
#[derive(Clone, Debug, PartialEq)]
pub struct StateWrite {
    /// The epoch of the state that the leader has read.
    pub state_epoch: i32,
    /// The leader epoch of the partition.
    pub leader_epoch: i32,
    /// With -1 the start offset stays.
    pub start_offset: Offset,
    /// The number of finished records from the start offset on, or -1.
    pub delivery_complete_count: i32,
    /// The ranges whose state has changed.
    pub state_batches: Vec<StateBatch>,
}

/// The reply to a [`StateRequest`]. Only a read and a summary fill it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StateReply {
    /// The epochs and the start offset.
    pub summary: StateSummary,
    /// The batches of a read.
    pub batches: Vec<StateBatch>,
}

/// What a partition's leader reads of a share-partition.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredState {
    /// The leader names it in each write.
    pub state_epoch: i32,
    /// All records below it are finished. It is -1 until a leader has chosen it.
    pub start_offset: Offset,
    /// They ascend without overlap. Records in the holes between them are available.
    pub batches: Vec<StateBatch>,
}

/// A share-partition without its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// The epoch of the group at the initialization.
    pub state_epoch: i32,
    /// The epoch of the last leader that has read the state.
    pub leader_epoch: i32,
    /// It is -1 until a leader has chosen it.
    pub start_offset: Offset,
    /// The number of finished records from the start offset on, or -1.
    pub delivery_complete_count: i32,
}

impl StateSummary {
    /// The summary of a share-partition without a state.
    pub const UNKNOWN: Self = Self { state_epoch: 0, leader_epoch: 0, start_offset: -1, delivery_complete_count: -1 };
}

/// The values that Kafka sends beside an error.
impl Default for StateSummary {
    fn default() -> Self {
        Self { start_offset: 0, ..Self::UNKNOWN }
    }
}

/// Why a request about a share-partition failed.
#[derive(Clone, Debug, PartialEq)]
pub struct StateError {
    /// Kafka's error.
    pub error: ResponseError,
    pub message: Option<Arc<str>>,
}

impl StateError {
    pub(super) fn invalid(message: &str) -> Self {
        Self { error: ResponseError::InvalidRequest, message: Some(message.into()) }
    }
}

/// The error with Kafka's standard text.
impl From<ResponseError> for StateError {
    fn from(error: ResponseError) -> Self {
        let message = match error {
            ResponseError::UnknownTopicOrPartition => "This server does not host this topic-partition.",
            ResponseError::CoordinatorLoadInProgress => "The coordinator is loading and hence can't process requests.",
            ResponseError::CoordinatorNotAvailable => "The coordinator is not available.",
            ResponseError::NotCoordinator => "This is not the correct coordinator.",
            ResponseError::ClusterAuthorizationFailed => "Cluster authorization failed.",
            ResponseError::FencedLeaderEpoch => {
                "The leader epoch in the request is older than the epoch on the broker."
            }
            ResponseError::FencedStateEpoch => {
                "The coordinator rejected the request because the state epoch did not match."
            }
            _ => return Self { error, message: None },
        };
        Self { error, message: Some(message.into()) }
    }
}
