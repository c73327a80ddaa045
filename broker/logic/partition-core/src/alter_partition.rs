//! The request by which a leader asks the controller for another in-sync set (AlterPartition, key 56), and its outcomes.

use milena_protocol::LeaderEpoch;

/// One member of the wanted in-sync set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InSyncReplica {
    pub broker_id: i32,
    /// The broker's epoch when it last fetched; the controller refuses another one (KIP-903). -1 skips that check.
    pub broker_epoch: i64,
}

/// The wanted in-sync set. Counts only against exactly these epochs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    /// The sender's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which it is based.
    pub partition_epoch: i32,
    /// The members, the leader included.
    pub new_isr: Vec<InSyncReplica>,
}

impl AlterPartition {
    pub(crate) fn contains(&self, broker_id: i32) -> bool {
        self.new_isr.iter().any(|replica| replica.broker_id == broker_id)
    }
}

/// What became of an [`AlterPartition`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterPartitionOutcome {
    /// The controller's state after it, whether that has changed or not.
    Committed {
        /// The leader epoch in the answer.
        leader_epoch: LeaderEpoch,
        /// The partition epoch in the answer.
        partition_epoch: i32,
        /// The in-sync set in the answer.
        isr: Vec<i32>,
    },
    /// INELIGIBLE_REPLICA, OPERATION_NOT_ATTEMPTED: both epochs were right, and nothing has changed.
    NotAttempted,
    /// FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION, NEW_LEADER_ELECTED and others after which newer metadata is on its way.
    Superseded,
    /// No answer, NOT_CONTROLLER or a failure: it may have happened or may still happen.
    Unknown,
}
