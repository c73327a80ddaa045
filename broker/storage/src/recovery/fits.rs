//! Checks that the leader epoch checkpoint and the producer snapshots match the batches of the log.
//!
//! A file from another partition, or an outdated one, parses without an error but is wrong. So it is compared with a
//! few batch headers, found through the index. A file that does not match is rebuilt from the log. Kafka trusts these files.

use std::sync::Arc;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{NO_LEADER_EPOCH, NO_PRODUCER_ID, Offset, ProducerId, Timestamp};

use crate::error::DiskError;
use crate::leader_epochs::LeaderEpochs;
use crate::producer_state::ProducerStateEntry;
use crate::replay::header_at;
use crate::segment::Segment;

/// Maximum number of a snapshot's producers that are compared with the log.
const PRODUCERS_LOOKED_UP: usize = 64;

/// Whether every epoch begins where the log says, right after the one before, and the newest is that of the last batch. A
/// log start that was not checkpointed goes back in a crash: then the epochs below it are missing.
pub(super) fn epochs_match_log(
    epochs: &LeaderEpochs,
    segments: &[Arc<Segment>],
    log_start_offset: Offset,
    log_end_offset: Offset,
) -> Result<bool, DiskError> {
    let first_base = segments.first().map_or(log_end_offset, |segment| segment.base_offset());
    for entry in epochs.entries().iter().filter(|entry| (first_base..log_end_offset).contains(&entry.start_offset)) {
        let start = entry.start_offset;
        if let Some(first) = header_at(segments, start)?.filter(has_leader_epoch) {
            let is_hole = first.base_offset > start;
            if first.leader_epoch < entry.leader_epoch || (!is_hole && first.leader_epoch > entry.leader_epoch) {
                return Ok(false);
            }
        }

        if start > log_start_offset.max(first_base)
            && let Some(last) = header_at(segments, start - 1)?.filter(has_leader_epoch)
            && last.base_offset < start
            && epochs.epoch_for_offset(start - 1) != Some(last.leader_epoch)
        {
            return Ok(false);
        }
    }

    let last = header_at(segments, log_end_offset - 1)?.filter(has_leader_epoch);
    Ok(last.is_none_or(|last| epochs.epoch_for_offset(last.base_offset) == Some(last.leader_epoch)))
}

/// Messages of magic 0 and 1 have no leader epoch.
fn has_leader_epoch(header: &BatchHeader) -> bool {
    header.leader_epoch != NO_LEADER_EPOCH
}

/// Whether a producer snapshot at `offset` matches the log: it has the producer of the batch before `offset`, and the
/// log has the batches that it names. The snapshot may lack a producer that has not written since `expired_before`.
/// From a mirror's `stop_offset` on, it may also lack the source's producers.
pub(super) fn producers_match_log(
    producers: &[(ProducerId, ProducerStateEntry)],
    segments: &[Arc<Segment>],
    offset: Offset,
    expired_before: Timestamp,
    stop_offset: Option<Offset>,
) -> Result<bool, DiskError> {
    let first_base = segments.first().map_or(offset, |segment| segment.base_offset());
    let last_offset_of = |entry: &ProducerStateEntry| entry.batches().last().map(|batch| batch.last_offset);

    if offset > first_base
        && let Some(last) = header_at(segments, offset - 1)?
        && last.base_offset < offset
        && last.producer_id != NO_PRODUCER_ID
        && !last.attributes.is_control()
        && last.max_timestamp >= expired_before
        && stop_offset.is_none_or(|stop_offset| !(last.next_offset()..=offset).contains(&stop_offset))
    {
        let known = producers.iter().find(|(producer_id, _)| *producer_id == last.producer_id);
        if known.and_then(|(_, entry)| last_offset_of(entry)) != Some(last.last_offset()) {
            return Ok(false);
        }
    }

    for (producer_id, entry) in producers.iter().take(PRODUCERS_LOOKED_UP) {
        let Some(last_offset) = last_offset_of(entry).filter(|last| (first_base..offset).contains(last)) else {
            continue;
        };
        // A batch that compaction has removed proves nothing: the producer has written since, or has expired.
        let named = header_at(segments, last_offset)?.filter(|named| named.base_offset <= last_offset);
        if named.is_some_and(|named| named.producer_id != *producer_id || named.last_offset() != last_offset) {
            return Ok(false);
        }
    }
    Ok(true)
}
