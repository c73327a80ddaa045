//! What a partition answers: its errors, the result of an append, and the wait for an acknowledgement.

use milena_partition_core::{AccessError, Published};
use milena_storage::{AppendError, AppendInfo, StorageError};
use tokio::sync::watch;

use crate::replica::leader::handover::Handovers;
use crate::store_access::TierError;

/// Why a partition does not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum PartitionError {
    /// The partition's present state does not allow the request.
    #[error(transparent)]
    Refused(#[from] AccessError),
    /// The log refused.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Remote storage failed.
    #[error(transparent)]
    Tier(#[from] TierError),
}

/// Why an append was refused.
#[derive(Debug, thiserror::Error)]
pub enum AppendFailure {
    /// The partition cannot take it.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The log refused the records.
    #[error(transparent)]
    Log(#[from] AppendError),
}

impl From<AccessError> for AppendFailure {
    fn from(refusal: AccessError) -> Self {
        Self::Partition(refusal.into())
    }
}

/// An append that stands in the log, and what its acknowledgement still waits for.
#[derive(Debug)]
pub struct Appended {
    /// What the log did.
    pub info: AppendInfo,
    /// What must come before the acknowledgement; `None` if it may leave now.
    pub wait: Option<AckWait>,
}

/// Waits for replicas and for the disk, as `acks` and `flush.messages` ask.
#[derive(Clone, Debug)]
pub struct AckWait {
    pub(super) published: watch::Receiver<Published>,
    pub(super) wait: milena_partition_core::AckWait,
    pub(super) handovers: Handovers,
}

impl AckWait {
    /// Ends when everything waited for has come, or with the leadership in which the record was appended. Cancel-safe.
    pub async fn done(mut self) -> Result<(), PartitionError> {
        let mut outcome = None;
        let is_over = |now: &Published| {
            outcome = self.wait.outcome(now);
            outcome.is_some()
        };
        // Without its partition nobody leads it here.
        _ = self.published.wait_for(is_over).await;
        let outcome = outcome.unwrap_or(Err(AccessError::NotLeader));
        if outcome == Err(AccessError::NotLeader) {
            Box::pin(self.handovers.finished()).await;
        }
        Ok(outcome?)
    }
}
