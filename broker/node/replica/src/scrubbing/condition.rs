//! Describes a replica's log for the plan of a recovery.

use std::iter::successors;
use std::sync::Arc;

use milena_integrity::recovery::{Condition, OpenTransaction, ReplicaLog};
use milena_integrity::{Epochs, Stale};
use milena_protocol::{LeaderEpoch, TopicIdPartition, TopicPartition};
use milena_storage::LogReader;

use super::api::Urgency;
use super::scrubber::Scrubber;
use crate::replica::partition::Partition;
use crate::replica::repair::integrity::Findings;

/// Maximum leader epochs in a response.
const EPOCHS_MAX: usize = 64;

impl Scrubber {
    /// Describes this broker's replica. Cancel-safe.
    pub(super) async fn condition(&self, partition_id: TopicIdPartition) -> Condition {
        let findings = self.host().integrity.get(partition_id);
        let opened = match (findings.refused_in, self.node.replicas.hosted(partition_id)) {
            (Some(log_dir), _) => self.refused_log(partition_id, log_dir).await,
            (None, Some(partition)) if partition.progress().hangs() => Err("its log dir is not responding".to_owned()),
            (None, Some(partition)) if partition.is_offline() && !findings.is_offline => {
                Err("its log dir has failed, or the replica is offline for another reason".to_owned())
            }
            (None, Some(partition)) => {
                let reader = partition.shared_reader();
                let log = ReplicaLog {
                    offsets: reader.log_start_offset()..reader.log_end_offset(),
                    high_watermark: partition.high_watermark(),
                    is_online: !partition.is_offline(),
                    is_synced: partition.is_marked_synced(),
                    undecided: partition.leader_epoch().map(|_| undecided(&partition)),
                    ..ReplicaLog::default()
                };
                Ok((reader, log))
            }
            (None, None) => match findings.integrity.stale {
                Some(Stale::LostLog) => return Condition::WithoutLog,
                Some(Stale::LostLogDir) => return Condition::WithoutLogDir,
                Some(Stale::Renamed) => Err("its directory may have been renamed".to_owned()),
                _ => Err("its log is not open, or is in an offline log dir".to_owned()),
            },
        };

        let described = match opened {
            Ok((reader, log)) => self.add_findings(partition_id, reader, log, findings).await,
            Err(reason) => Err(reason),
        };
        described.map_or_else(Condition::Unreadable, Condition::Read)
    }

    /// Describes a log that is too corrupt to be opened. The checkpoints have its high watermark, and a lower bound of
    /// its end.
    async fn refused_log(
        &self,
        partition_id: TopicIdPartition,
        log_dir: usize,
    ) -> Result<(Arc<LogReader>, ReplicaLog), String> {
        let replicas = Arc::clone(&self.node.replicas);
        let scanner = replicas.directories().get(log_dir).health.progress.scanners.permit().await;
        let read = crate::env::spawn_blocking(scanner, move || replicas.read_refused(partition_id, log_dir)).await;
        let (reader, recovery_point) = read.map_err(|error| error.to_string())??;
        let reader = Arc::new(reader);

        let surveyed = Arc::clone(&reader);
        let sound_end = self.reading.run(Urgency::Now, move |pace| surveyed.sound_end(pace)).await;
        let sound_end = sound_end.map_err(|error| error.to_string())?;

        let topic =
            Arc::clone(&self.node.image().topics.by_id(partition_id.topic_id).ok_or("its topic was deleted")?.name);
        let name = TopicPartition { topic, partition: partition_id.partition };
        let high_watermark = self.node.replicas.directories().stored_high_watermark(log_dir, &name);
        let offsets = reader.log_start_offset()..sound_end.max(recovery_point);
        Ok((reader, ReplicaLog { offsets, high_watermark, ..ReplicaLog::default() }))
    }

    /// Reads the corrupt segments, because a plan depends on which of their batches are lost.
    async fn add_findings(
        &self,
        partition_id: TopicIdPartition,
        reader: Arc<LogReader>,
        log: ReplicaLog,
        Findings { integrity, obstacle, .. }: Findings,
    ) -> Result<ReplicaLog, String> {
        let mut corrupt = Vec::new();
        for base_offset in integrity.corrupt.into_keys() {
            let reader = Arc::clone(&reader);
            let end = log.offsets.end;
            let lost = self.reading.run(Urgency::Now, move |pace| reader.lost_in_segment(base_offset, end, pace));
            corrupt.extend(lost.await.map_err(|error| error.to_string())?);
        }
        corrupt.dedup();

        Ok(ReplicaLog {
            epochs: last_epochs(&reader),
            is_compacted: reader.is_compacted(),
            is_in_tier: self.may_restore_from_tier(partition_id, &reader, &corrupt),
            corrupt,
            lost_head: integrity.lost_head,
            holes: integrity.removed.offsets,
            stale: integrity.stale,
            difference: integrity.difference,
            obstacle,
            ..log
        })
    }
}

fn undecided(partition: &Partition) -> Vec<OpenTransaction> {
    let mut open = Vec::new();
    for it in partition.undecided_transactions() {
        open.push(OpenTransaction {
            producer_id: it.producer_id,
            first_offset: it.first_offset,
            is_checked: it.is_checked,
        });
    }
    open
}

pub(super) fn last_epochs(reader: &LogReader) -> Epochs {
    let with_start = |epoch: LeaderEpoch| {
        let previous = reader.end_offset_for_epoch(epoch - 1);
        (epoch, previous.map_or(reader.log_start_offset(), |previous| previous.end_offset))
    };
    let epochs = successors(reader.latest_epoch().map(with_start), |(_, start_offset)| {
        reader.epoch_for_offset(start_offset - 1).map(with_start)
    });
    Epochs(epochs.take(EPOCHS_MAX).collect())
}
