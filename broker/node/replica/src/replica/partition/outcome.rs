//! The results of a partition's operations: its errors, the result of an append, and the wait for an acknowledgement.

use std::ops::ControlFlow;
use std::sync::Arc;

use milena_partition_core::{AccessError, Published};
use milena_storage::{AppendError, AppendInfo, StorageError};

use super::publication::{Awaited, Publication};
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
    pub(super) publication: Arc<Publication>,
    pub(super) wait: milena_partition_core::AckWait,
    pub(super) handovers: Handovers,
}

impl AckWait {
    /// Waits until the append may be acknowledged, or until the leadership in which it happened ends. Cancel-safe.
    pub async fn done(self) -> Result<(), PartitionError> {
        let outcome = self.publication.wait(|now| self.check(now)).await;
        if outcome == Err(AccessError::NotLeader) {
            Box::pin(self.handovers.finished()).await;
        }
        Ok(outcome?)
    }

    /// The outcome, or the change that must come first.
    fn check(&self, now: &Published) -> ControlFlow<Result<(), AccessError>, Awaited> {
        if let Some(outcome) = self.wait.outcome(now) {
            return ControlFlow::Break(outcome);
        }
        let replicated = self.wait.high_watermark.filter(|end| *end > now.high_watermark).map(Awaited::HighWatermark);
        ControlFlow::Continue(replicated.or(self.wait.flushed.map(Awaited::Flushed)).unwrap_or(Awaited::Leadership))
    }
}
