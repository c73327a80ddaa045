//! Rules for tiered partitions: whether a local log agrees with its tier, when a segment is uploaded, and where
//! retention moves the log start offset.

use std::convert::Infallible;

use milena_metadata::record::{Extent, Tier};
use milena_protocol::{BrokenInvariant, Offset, Timestamp, invariant};
use milena_storage::retention::{self, SegmentSummary};
use milena_storage::{LogConfig, LogReader, ReadError};

use crate::Catalog;

/// Whether a log ends before the tier's end, or has different records there. Tiered records are final, so such a log
/// must not lead.
///
/// # Errors
/// Reading the log failed. It is read only if the epochs differ.
pub fn conflicts(tier: &Tier, log: &LogReader) -> Result<bool, ReadError> {
    if log.log_end_offset() < tier.end() {
        return Ok(true);
    }
    let Some(manifest) = tier.manifest.filter(|it| it.end > log.log_start_offset() && it.end_epoch >= 0) else {
        return Ok(false);
    };
    let last = manifest.end - 1;
    if log.epoch_for_offset(last) == Some(manifest.end_epoch) {
        return Ok(false);
    }

    // An earlier compaction may have removed that batch here, and with it the knowledge of its epoch.
    Ok(log.header_from(last)?.is_some_and(|header| {
        header.leader_epoch < manifest.end_epoch
            || (header.leader_epoch > manifest.end_epoch && header.base_offset <= last)
    }))
}

/// Whether a log that restarts at `offset` skips tiered records, and so needs their producer state from the tier.
pub fn needs_restart(tier: &Tier, offset: Offset) -> bool {
    tier.is_on() && offset > tier.start
}

/// Whether `remote.copy.lag.*` allow the upload of a closed segment. Later segments hold `newer_bytes`. One of the two limits
/// is enough. Source: `RemoteLogManager.isEligibleForUpload`.
pub fn is_upload_due(config: &LogConfig, timestamp: Timestamp, newer_bytes: u64, now: Timestamp) -> bool {
    let (local_ms, local_bytes) = config.local_retention();
    let or_local = |lag: i64, local: i64| if lag == -1 { local } else { lag };
    let lag_ms = or_local(config.remote_copy_lag_ms, local_ms);
    let lag_bytes = or_local(config.remote_copy_lag_bytes, local_bytes);

    // A timestamp in the future must not hold a segment back.
    let is_old_enough = lag_ms >= 0 && !(0..lag_ms).contains(&now.saturating_sub(timestamp));
    is_old_enough || u64::try_from(lag_bytes).is_ok_and(|lag_bytes| newer_bytes >= lag_bytes)
}

/// Checks the catalog that is to follow `tier`, before a leader commits it.
///
/// # Errors
/// The catalog would lose tiered records, or has records that a truncation or an abort may still undo.
pub fn check_successor(tier: &Tier, next: &Catalog, last_stable_offset: Offset) -> Result<(), BrokenInvariant> {
    let (before, end) = (tier.end(), next.end.max(next.start));
    invariant!(next.start == tier.start, "an upload moves the log start offset from {} to {}", tier.start, next.start);
    invariant!(end >= before, "the end offset in remote storage falls from {before} to {end}");
    invariant!(
        end <= before.max(last_stable_offset),
        "the end offset in remote storage, {end}, is above the last stable offset {last_stable_offset}"
    );
    invariant!(
        next.is_whole(),
        "the segments in remote storage leave a gap between the offsets {} and {end}",
        next.start
    );
    Ok(())
}

/// The log start offset after applying `retention.*`. `local` are the segments after the end of the tier, so no byte
/// counts twice.
///
/// `tiered` may be the two extents of the manifest's summary. The result is then never higher than with all segments.
pub fn retained_start(
    start: Offset,
    tiered: impl Iterator<Item = Extent>,
    local: &[(SegmentSummary, Timestamp)],
    config: &LogConfig,
    high_watermark: Offset,
    now: Timestamp,
) -> Offset {
    let tiered = tiered.map(|it| (SegmentSummary { end_offset: it.end, size: it.bytes }, it.timestamp));
    let (segments, timestamps): (Vec<_>, Vec<_>) = tiered.chain(local.iter().copied()).unzip();
    let timestamp = |index: usize| Ok::<_, Infallible>(timestamps[index]);
    let Ok(count) = retention::deletable(&segments, config, now, start, high_watermark, timestamp);
    segments[..count].last().map_or(start, |last| last.end_offset.max(start))
}
