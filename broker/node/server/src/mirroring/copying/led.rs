//! A mirrored partition that this broker leads, and the calls to its log. Each runs in a task of its own, because a disk may be slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use milena_mirror::api::Transaction;
use milena_mirror::copy::{
    Append, CopyMetadata, LocalLog, LogOperation, Now, PartitionCopy, SourceRequest, SourceResponse,
};
use milena_protocol::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use milena_replica::mirroring::{follow_source_start, record_source_loss, start_mirror_at};
use milena_replica::replica::partition::Partition;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::now;
use crate::mirroring::{LOGGER, Link};

/// How long an append waits for the previous append to be committed. After a timeout, the next append reports any
/// error.
const COMMIT_WAIT: Duration = Duration::from_secs(5);

pub(super) struct LedPartition {
    pub(super) partition: Arc<Partition>,
    pub(super) copy: Mutex<PartitionCopy>,
    /// Whether a task is processing a response. The partition sends no request meanwhile.
    is_processing: AtomicBool,
    has_log_operation: AtomicBool,
}

/// Keeps a partition out of the fetches until it is dropped.
pub(super) struct ResponseGuard(Arc<LedPartition>);

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        self.0.is_processing.store(false, Ordering::Release);
    }
}

impl LedPartition {
    pub(super) fn new(partition: Arc<Partition>, metadata: CopyMetadata) -> Self {
        let copy = Mutex::new(PartitionCopy::new(metadata, local(&partition)));
        Self { partition, copy, is_processing: AtomicBool::new(false), has_log_operation: AtomicBool::new(false) }
    }

    pub(super) fn local(&self) -> LocalLog {
        local(&self.partition)
    }

    pub(super) fn is_processing(&self) -> bool {
        self.is_processing.load(Ordering::Acquire)
    }

    /// `None` if another task is processing a response. That happens when the partition moves to another fetcher.
    pub(super) fn begin_processing(self: &Arc<Self>) -> Option<ResponseGuard> {
        (!self.is_processing.swap(true, Ordering::AcqRel)).then(|| ResponseGuard(Arc::clone(self)))
    }

    /// Starts the next operation on the log, unless the previous one is still in progress.
    pub(super) fn start_log_operation(self: &Arc<Self>, link: &Arc<Link>, tasks: &mut JoinSet<()>, at: Now) {
        if self.has_log_operation.load(Ordering::Acquire) {
            return;
        }
        let local = self.local();
        let mut copy = self.copy.lock();
        let (operation, lists, leader_epoch) =
            (copy.next_log_operation(local, at), copy.lists_transactions(local), copy.leader_epoch());
        drop(copy);
        if operation.is_none() && !lists {
            return;
        }

        self.has_log_operation.store(true, Ordering::Release);
        let (led, link) = (Arc::clone(self), Arc::clone(link));
        tasks.spawn(Box::pin(async move {
            if let Some(operation) = operation {
                Box::pin(led.run_log_operation(&link, leader_epoch, operation)).await;
            }
            if lists {
                let open = transactions(led.partition.open_transactions().await);
                led.copy.lock().on_open_transactions(open);
            }
            led.has_log_operation.store(false, Ordering::Release);
        }));
    }

    async fn run_log_operation(&self, link: &Link, leader_epoch: LeaderEpoch, operation: LogOperation) {
        let prepared = match operation {
            LogOperation::FollowStart(start) => {
                if let Err(error) = follow_source_start(&link.node, &self.partition, leader_epoch, start).await {
                    self.copy.lock().on_start_refused(&error.to_string());
                }
                return;
            }
            LogOperation::RecordLoss(lost) => {
                return Box::pin(record_source_loss(&link.node, &self.partition, lost)).await;
            }
            LogOperation::Close { filler: None } => Ok(()),
            LogOperation::Close { filler: Some((at, batch)) } => {
                let appended = self.partition.append_mirrored(leader_epoch, at, batch, link.node.now()).await;
                appended.map(drop).map_err(|error| error.to_string())
            }
            LogOperation::Force => self.abort(link, leader_epoch).await,
        };
        let outcome = match prepared {
            Ok(()) => self.partition.end_mirror(leader_epoch).await.map_err(|error| error.to_string()),
            Err(error) => Err(error),
        };
        if let Ok(Some(end)) = outcome {
            let copied_end = self.copy.lock().copied_end(end);
            let crc = self.partition.with_log(|_| self.partition.reader().crc_before(copied_end)).await;
            self.copy.lock().on_last_crc(crc);
        }
        self.copy.lock().on_closed(leader_epoch, outcome, now(&link.node));
    }

    async fn abort(&self, link: &Link, leader_epoch: LeaderEpoch) -> Result<(), String> {
        let aborted = self.partition.abort_mirrored_transactions(leader_epoch, link.node.now()).await;
        let aborted = transactions(aborted.map_err(|error| error.to_string())?);
        for Transaction { producer_id, producer_epoch, first_offset } in &aborted {
            tracing::warn!(
                target: LOGGER,
                "Mirror {} aborted the open transaction of producer {producer_id} (epoch {producer_epoch}) in {}. The \
                 transaction began at offset {first_offset}. It may be committed at the source, and in other \
                 partitions here",
                link.name,
                self.partition.topic_partition
            );
        }
        self.copy.lock().on_aborted(&aborted);

        // A corrupt index must not block a forced cutover. No offset then counts as shared with the source.
        let offsets = self.partition.last_aborts().await.unwrap_or((0, 0));
        self.copy.lock().on_last_aborts(offsets);
        Ok(())
    }

    /// Processes a response. Returns the batches to append, and the leader epoch for the append.
    pub(super) fn decide(
        &self,
        request: &SourceRequest,
        response: SourceResponse,
        last_batch: Option<&[u8]>,
        at: Now,
    ) -> Option<(Append, LeaderEpoch)> {
        let local = self.local();
        let mut copy = self.copy.lock();
        copy.on_response(request, response, last_batch, local, at).map(|append| (append, copy.leader_epoch()))
    }
}

impl ResponseGuard {
    /// Compares the response with our last batch.
    pub(super) async fn compare(self, link: Arc<Link>, request: SourceRequest, response: SourceResponse) {
        let (response, last_batch) = match self.0.partition.last_batch().await {
            Ok(last_batch) => (response, last_batch),
            Err(error) => (
                SourceResponse::Broken(format!(
                    "this broker cannot read its last batch of the mirrored partition: {error}"
                )),
                None,
            ),
        };
        self.0.decide(&request, response, last_batch.as_deref(), now(&link.node));
    }

    /// Appends, and waits until the previous append is committed. So the copy goes no faster than its followers.
    pub(super) async fn append(self, link: Arc<Link>, mut append: Append, leader_epoch: LeaderEpoch) {
        let (partition, node, at) = (&self.0.partition, &link.node, append.at);
        // The log modifies the batches, so they are copied. Copying also frees the rest of the response.
        let records = BytesMut::from(&std::mem::take(&mut append.records)[..]);
        let mut outcome = Ok(at);
        if append.moves_log {
            let moved = Box::pin(start_mirror_at(node, partition, leader_epoch, at, node.now())).await;
            outcome = moved.map(|()| at).map_err(|error| error.to_string());
        }
        if outcome.is_ok() && !records.is_empty() {
            let appended = partition.append_mirrored(leader_epoch, at, records, node.now()).await;
            outcome = appended.map_err(|error| error.to_string());
        }
        let is_appended = outcome.is_ok();
        self.0.copy.lock().on_appended(&append, outcome, now(node));

        if is_appended && let Some(wait) = partition.until_committed(leader_epoch, at) {
            _ = timeout(COMMIT_WAIT, wait.done()).await;
        }
    }
}

fn local(partition: &Partition) -> LocalLog {
    let (high_watermark, reader) = (partition.high_watermark(), partition.reader());
    LocalLog {
        start: partition.log_start_offset(),
        end: reader.log_end_offset(),
        high_watermark,
        has_open_transaction: reader.first_unstable_offset().is_some(),
    }
}

fn transactions(open: Vec<(ProducerId, ProducerEpoch, Offset)>) -> Vec<Transaction> {
    let named = |(producer_id, producer_epoch, first_offset)| Transaction { producer_id, producer_epoch, first_offset };
    open.into_iter().map(named).collect()
}
