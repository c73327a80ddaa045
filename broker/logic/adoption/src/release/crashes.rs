//! Chooses the replicas that Kafka may elect after Milena's nodes have crashed.
//!
//! A power cut shortens logs, and Kafka would elect the last leader however short its log is. Each in-sync or eligible
//! replica had all committed records, so the longest of their logs has the most.

use std::collections::BTreeMap;
use std::io;

use milena_metadata::record::PartitionRecord;
use milena_metadata::{MetadataImage, Record};
use milena_storage::LogDir;
use milena_storage::error::DiskError;
use milena_storage::log_dir::{OffsetCheckpoint, PartitionDir, PartitionDirKind};

use crate::batches::{BatchFile, segment_base_offset};

/// The end offset of each log's valid batches, by the name of its directory.
pub type LogEnds = BTreeMap<String, i64>;

/// Reads the logs of a node that has crashed, from their recovery points on. Changes nothing.
pub fn log_ends(dirs: &[LogDir]) -> Result<LogEnds, DiskError> {
    let mut ends = LogEnds::new();
    for dir in dirs {
        for found in dir.partitions()?.into_iter().filter(|found| found.kind == PartitionDirKind::Current) {
            let end = log_end(dir, &found).map_err(DiskError::new("read", &found.path))?;
            ends.insert(found.topic_partition.to_string(), end);
        }
    }
    Ok(ends)
}

fn log_end(dir: &LogDir, found: &PartitionDir) -> io::Result<i64> {
    let entries = dir.disk().read_dir(&found.path)?;
    let segments: Vec<_> = entries.iter().filter_map(|it| Some((segment_base_offset(&it.name)?, &it.name))).collect();
    let recovery_point = dir.checkpointed(OffsetCheckpoint::RecoveryPoint, &found.topic_partition).unwrap_or(0);
    let first = segments.iter().rposition(|(base_offset, _)| *base_offset <= recovery_point).unwrap_or(0);

    let mut end = segments.get(first).map_or(0, |(base_offset, _)| *base_offset);
    for (base_offset, name) in &segments[first..] {
        // Before the recovery point a gap is compaction. After it, a power cut may have taken the end of a segment.
        if *base_offset > end.max(recovery_point) {
            break;
        }
        let mut file = BatchFile::open(&**dir.disk(), &found.path.join(name))?;
        while let Some(batch) = file.next_batch()? {
            end = batch.header().last_offset().saturating_add(1);
        }
        if file.stopped_at().is_some() {
            break;
        }
    }
    Ok(end)
}

/// The image in which a crashed broker stays in an ISR only if it has the longest log and no member stopped cleanly. Pure.
pub fn keep_best_logs(image: &MetadataImage, crashed: &BTreeMap<i32, LogEnds>) -> MetadataImage {
    let mut records = image.records();
    for record in &mut records {
        if let Record::Partition(partition) = record
            && let Some(topic) = image.topics.by_id(partition.topic_id)
        {
            choose(partition, &format!("{}-{}", topic.name, partition.partition_id), crashed);
        }
    }
    MetadataImage::from_records(&records, image.offset, image.epoch)
}

fn choose(partition: &mut PartitionRecord, name: &str, crashed: &BTreeMap<i32, LogEnds>) {
    let eligible = partition.eligible_leader_replicas.clone().unwrap_or_default();
    let mut staying: Vec<i32> = partition.isr.iter().copied().filter(|id| !crashed.contains_key(id)).collect();
    let has_clean_eligible = partition.isr.is_empty() && eligible.iter().any(|id| !crashed.contains_key(id));
    if staying.is_empty() && !has_clean_eligible {
        let rank = |id: &i32| Some((crashed.get(id)?.get(name).copied(), *id == partition.leader));
        staying.extend(partition.isr.iter().chain(&eligible).copied().max_by_key(rank));
    }

    let Some(&first) = staying.first().filter(|_| staying != partition.isr) else { return };
    if !staying.contains(&partition.leader) {
        partition.leader = first;
        partition.leader_epoch = partition.leader_epoch.saturating_add(1);
    }
    let eligible: Vec<i32> = eligible.into_iter().filter(|id| !crashed.contains_key(id)).collect();
    partition.eligible_leader_replicas = (!eligible.is_empty()).then_some(eligible);
    partition.isr = staying;
    partition.partition_epoch = partition.partition_epoch.saturating_add(1);
}
