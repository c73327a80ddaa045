//! The report of an adoption's dry run.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use milena_metadata::MetadataImage;
use milena_metadata::image::MILENA_VERSION;
use milena_metadata::topic_config::{self, Layers};
use milena_protocol::Timestamp;
use milena_storage::disk::{DirEntry, Disk, Open};
use milena_storage::retention::{SegmentSummary, deletable};
use milena_storage::{CleanupPolicy, LogConfig, LogDir, time_index};
use milena_utils::text::binary_size;

use crate::batches::segment_base_offset;
use crate::names::Names;
use crate::survey::Survey;

/// Describes the adopted state, and how much retention would remove under `static_config`. It reads no segment.
pub fn report(
    image: &MetadataImage,
    node_id: i32,
    dirs: &[LogDir],
    static_config: &BTreeMap<String, String>,
    now: Timestamp,
) -> Vec<String> {
    let partitions: usize = image.topics.iter().map(|topic| topic.partitions.len()).sum();
    let features = image.features.iter().filter(|(name, _)| &***name != MILENA_VERSION);
    let features: Vec<_> = features.map(|(name, level)| format!("{name}={level}")).collect();
    let mut lines = vec![
        format!("Topics: {}, partitions: {partitions}", image.topics.len()),
        format!(
            "SCRAM users: {}, ACLs: {}, quotas: {}, delegation tokens: {}",
            image.scram.users().collect::<BTreeSet<_>>().len(),
            image.acls.iter().count(),
            image.client_quotas.iter().map(|(_, quotas)| quotas.len()).sum::<usize>(),
            image.delegation_tokens.iter().count(),
        ),
        format!("Features: {}", features.join(", ")),
    ];

    // `check_dirs` reports a disk that cannot be read.
    let Ok(survey) = Survey::of(image, node_id, dirs) else { return lines };
    let (dynamic_broker, dynamic_default) = (image.configs.broker(node_id), image.configs.default_broker());
    let layers = Layers { dynamic_broker, dynamic_default, static_config };
    let (mut total, mut expired) = (0, BTreeMap::<&str, u64>::new());
    for (name, (dir, found)) in &survey.logs {
        let config = retention_of(image, &name.topic, &layers);
        let (bytes, expired_bytes) = measure(&**dir.disk(), &found.path, &config, now).unwrap_or_default();
        total += bytes;
        if expired_bytes > 0 {
            *expired.entry(&name.topic).or_default() += expired_bytes;
        }
    }

    lines.push(format!("Replicas on this node: {}, with {}", survey.logs.len(), binary_size(total)));
    lines.push(match expired.values().sum() {
        0 => "Retention would remove nothing now".to_owned(),
        bytes => {
            format!("Retention would remove {} now, from {}", binary_size(bytes), expired.keys().collect::<Names>())
        }
    });
    lines
}

fn retention_of(image: &MetadataImage, topic: &str, layers: &Layers<'_>) -> LogConfig {
    let value = |key| topic_config::effective(key, image.configs.topic(topic), layers);
    let limit = |key| value(key).and_then(|value| value.as_i64()).unwrap_or(-1);
    let delete =
        value("cleanup.policy").is_some_and(|it| it.as_list().unwrap_or_default().iter().any(|it| it == "delete"));
    LogConfig {
        cleanup_policy: CleanupPolicy { delete, compact: false },
        retention_ms: limit("retention.ms"),
        retention_bytes: limit("retention.bytes"),
        ..LogConfig::default()
    }
}

/// The bytes of a log, and those of its segments that retention would remove.
fn measure(disk: &dyn Disk, log: &Path, config: &LogConfig, now: Timestamp) -> io::Result<(u64, u64)> {
    let mut files = disk.read_dir(log)?;
    files.retain(|entry| segment_base_offset(&entry.name).is_some());
    let segments: Vec<_> = files.iter().map(|file| SegmentSummary { end_offset: 1, size: file.len }).collect();

    let count = deletable(&segments, config, now, 0, 1, |index| largest_timestamp(disk, log, &files[index]))?;
    let bytes = |files: &[DirEntry]| files.iter().map(|file| file.len).sum();
    Ok((bytes(&files), bytes(&files[..count])))
}

/// The last entry of the time index. The index of an active segment ends in zeros; then the time of the last write counts.
fn largest_timestamp(disk: &dyn Disk, log: &Path, segment: &DirEntry) -> io::Result<Timestamp> {
    let path = log.join(&segment.name);
    let last_entry = || {
        let index = disk.open(&path.with_extension("timeindex"), Open::Read).ok()?;
        let mut entry = [0; time_index::ENTRY_BYTES];
        index.read_exact_at(&mut entry, index.len().ok()?.checked_sub(time_index::ENTRY_BYTES as u64)?).ok()?;
        time_index::entry(&entry, 0).map(|entry| entry.timestamp).filter(|timestamp| *timestamp > 0)
    };
    last_entry().map_or_else(|| Ok(disk.metadata(&path)?.modified), Ok)
}
