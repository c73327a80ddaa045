//! The AlterPartition request (key 56), with which a leader proposes a new ISR to the controller, and its outcomes.

use milena_protocol::LeaderEpoch;

/// One member of the proposed ISR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InSyncReplica {
    pub broker_id: i32,
    /// The broker epoch of its last fetch. The controller rejects a stale epoch (KIP-903); -1 skips that check.
    pub broker_epoch: i64,
}

/// A proposed ISR. The controller accepts it only if both epochs match its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    /// The sender's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: i32,
    /// The members, the leader included.
    pub new_isr: Vec<InSyncReplica>,
}

impl AlterPartition {
    pub(crate) fn contains(&self, broker_id: i32) -> bool {
        self.new_isr.iter().any(|replica| replica.broker_id == broker_id)
    }
}

/// The outcome of an [`AlterPartition`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterPartitionOutcome {
    /// The controller's state after the request, changed or not.
    Committed { leader_epoch: LeaderEpoch, partition_epoch: i32, isr: Vec<i32> },
    /// INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED: both epochs were right, and nothing has changed.
    NotAttempted,
    /// FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION, NEW_LEADER_ELECTED and other errors which show that newer metadata
    /// will arrive.
    Superseded,
    /// No response, NOT_CONTROLLER or a failure. The change may have been committed, or may be committed later.
    Unknown,
}
