//! The results of a partition's operations: its errors, the result of an append, and the wait for an acknowledgement.

use milena_partition_core::{AccessError, Published};
use milena_storage::{AppendError, AppendInfo, StorageError};
use tokio::sync::watch;

use crate::replica::leader::handover::Handovers;
use crate::store_access::TierError;

/// Why an operation on a partition failed.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// The partition's present state does not allow the request.
    #[error(transparent)]
    Refused(#[from] AccessError),
    /// The local log failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Remote storage failed.
    #[error(transparent)]
    Tier(#[from] TierError),
}

/// Why an append failed.
#[derive(Debug, thiserror::Error)]
pub enum AppendFailure {
    /// The partition cannot accept the append.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The log rejected the records.
    #[error(transparent)]
    Log(#[from] AppendError),
}

impl From<AccessError> for AppendFailure {
    fn from(refusal: AccessError) -> Self {
        Self::Partition(refusal.into())
    }
}

/// A completed append, and the condition that its acknowledgement still waits for.
#[derive(Debug)]
pub struct Appended {
    /// The log's result of the append.
    pub info: AppendInfo,
    /// The wait before the acknowledgement; `None` if it may be sent now.
    pub wait: Option<AckWait>,
}

/// Waits for replicas and for the disk, as `acks` and `flush.messages` require.
#[derive(Clone, Debug)]
pub struct AckWait {
    pub(super) published: watch::Receiver<Published>,
    pub(super) wait: milena_partition_core::AckWait,
    pub(super) handovers: Handovers,
}

impl AckWait {
    /// Waits until the append may be acknowledged, or until the leadership in which it happened ends. Cancel-safe.
    pub async fn done(mut self) -> Result<(), PartitionError> {
        let mut outcome = None;
        let is_over = |now: &Published| {
            outcome = self.wait.outcome(now);
            outcome.is_some()
        };
        // If the partition was dropped, this broker is no longer its leader.
        _ = self.published.wait_for(is_over).await;
        let outcome = outcome.unwrap_or(Err(AccessError::NotLeader));
        if outcome == Err(AccessError::NotLeader) {
            Box::pin(self.handovers.finished()).await;
        }
        Ok(outcome?)
    }
}
