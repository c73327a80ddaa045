//! Applies one partition response of a Fetch to its partition, and logs why it brought no progress.

use std::sync::Arc;

use bytes::Bytes;
use milena_partition_core::{FetchOutcome, FetchPosition};
use milena_protocol::TopicIdPartition;

use super::messages::{PartitionResponse, PartitionResult};
use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;
use crate::replica::log_dirs::hang_detection::ApplyKind;
use crate::replica::partition::{
    AccessError, AppendFailure, ExpectedTruncation, LeaderResponse, Partition, PartitionError, ResponseEffect,
};

/// A warning is logged after this many consecutive responses without progress. A few are usual when the leader changes.
const FAILURES_BEFORE_WARNING: u32 = 6;

/// A partition response that is about to be applied.
pub(super) struct ResponseToApply {
    pub(super) key: TopicIdPartition,
    pub(super) partition: Arc<Partition>,
    /// The size of its records.
    pub(super) bytes: usize,
    node: Arc<ReplicaNode>,
    leader: i32,
    read_for: FetchPosition,
    response: PartitionResponse,
    /// The number of consecutive failed fetches of the partition.
    failures: u32,
    truncation: Option<ExpectedTruncation>,
}

/// The result of applying a partition response.
pub(super) struct AppliedResponse {
    pub(super) key: TopicIdPartition,
    pub(super) partition: Arc<Partition>,
    pub(super) bytes: usize,
    pub(super) next_fetch: NextFetch,
}

/// When a partition may be fetched again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextFetch {
    AtOnce,
    /// The response had an error, or brought no progress.
    AfterBackoff,
}

impl ResponseToApply {
    pub(super) fn new(
        node: &Arc<ReplicaNode>,
        leader: i32,
        partition: Arc<Partition>,
        read_for: FetchPosition,
        response: PartitionResponse,
        failures: u32,
    ) -> Self {
        Self {
            key: response.key,
            partition,
            bytes: response.record_bytes(),
            node: Arc::clone(node),
            leader,
            read_for,
            response,
            failures,
            truncation: None,
        }
    }

    /// Returns `None` unless applying the response would wait for the append lock, or do more on the disk than append.
    pub(super) fn kind_of_wait(&self) -> Option<ApplyKind> {
        let PartitionResult::Records { records, log_start_offset, .. } = &self.response.result else {
            // The other results lead to a truncation, unless they are errors.
            return matches!(self.response.result, PartitionResult::Other(_)).then_some(ApplyKind::Sync);
        };
        // A new log start rewrites the leader epochs, and may quarantine records.
        if *log_start_offset > self.partition.reader().log_start_offset() {
            return Some(ApplyKind::Sync);
        }
        match self.partition.expects_sync_for(records, self.node.now()) {
            Some(true) => Some(ApplyKind::Sync),
            Some(false) => None,
            None => Some(ApplyKind::Append),
        }
    }

    pub(super) fn prepare_to_wait(&mut self) {
        match &mut self.response.result {
            // A slice would keep the whole response in memory.
            PartitionResult::Records { records, .. } => *records = Bytes::copy_from_slice(records),
            PartitionResult::Other(FetchOutcome::Diverging(end)) => {
                self.truncation = Some(self.partition.expect_truncation(*end));
            }
            _ => {}
        }
    }

    pub(super) async fn apply(self) -> AppliedResponse {
        let high_watermark = self.partition.high_watermark();
        let next_fetch = self.pass_to_partition().await;
        if self.partition.high_watermark() < high_watermark {
            // Committed records were truncated. If this write fails, the periodic checkpoint repeats it.
            let (replicas, log_dir) = (&self.node.replicas, self.partition.log_dir());
            env::blocking(FewTasks::OfReplication, || {
                replicas.directories().write_high_watermarks(log_dir, &replicas.all())
            });
        }
        if next_fetch == NextFetch::AfterBackoff {
            // A retry must pass the throttle again.
            self.partition.set_fetch_admitted(false);
        }
        let Self { key, partition, bytes, .. } = self;
        AppliedResponse { key, partition, bytes, next_fetch }
    }

    async fn pass_to_partition(&self) -> NextFetch {
        let Self { node, partition, leader, read_for, failures, .. } = self;
        let name = &partition.topic_partition;
        let response = match self.response.result {
            PartitionResult::Records { ref records, high_watermark, log_start_offset, gap_end, cleaned_everywhere } => {
                LeaderResponse::Records { records, high_watermark, log_start_offset, gap_end, cleaned_everywhere }
            }
            PartitionResult::Other(outcome) => LeaderResponse::Other(outcome),
            PartitionResult::OutOfRange => return NextFetch::AfterBackoff,
            PartitionResult::Refused(error) => {
                tracing::debug!(
                    target: "kafka.server.ReplicaFetcherThread",
                    "broker {leader} does not serve {name}: {error}"
                );
                return NextFetch::AfterBackoff;
            }
        };

        let write_checkpoints = || node.replicas.lower_bounds(partition);
        match partition.on_fetch_response(*read_for, response, node.now(), write_checkpoints).await {
            Ok(ResponseEffect::Handled) => NextFetch::AtOnce,
            Ok(ResponseEffect::NoProgress) => {
                if *failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "Replication of {name} is not making progress: the records from the leader, broker {leader}, \
                         cannot be appended to this follower's log, which ends at offset {} in leader epoch {}. \
                         Reassign this replica to another broker",
                        read_for.fetch_offset, read_for.last_fetched_epoch
                    );
                }
                NextFetch::AfterBackoff
            }
            // The partition must wait, for example for a download from remote storage or for newer metadata.
            Err(AppendFailure::Partition(PartitionError::Refused(AccessError::OffsetNotAvailable))) => {
                NextFetch::AfterBackoff
            }
            Err(error) => {
                // The first failures may have been waits, which are not logged.
                if [0, FAILURES_BEFORE_WARNING].contains(failures) {
                    tracing::warn!(
                        target: "kafka.server.ReplicaFetcherThread",
                        "Cannot apply the fetch response from broker {leader} to {name}. The follower will retry: \
                         {error}"
                    );
                }
                NextFetch::AfterBackoff
            }
        }
    }
}
