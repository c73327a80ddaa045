//! Reads a log that is not open, because it failed to load at startup or has left this broker.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use milena_protocol::types::Offset;

use crate::checkpoint::{self, LEADER_EPOCH_CHECKPOINT};
use crate::descriptors::BoundedDisk;
use crate::error::DiskError;
use crate::segment::{LOG, LogLocation, Segment, SegmentFiles, TRANSACTION_INDEX, parse_offset};
use crate::view::{LogReader, View};

/// A log that is not open, with the facts that its files do not contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClosedLog {
    pub dir: PathBuf,
    pub log_start_offset: Offset,
    /// Its end, exclusive. `None` allows every offset that its last segment can hold.
    pub log_end_offset: Option<Offset>,
    /// Whether it is compacted, or was at some time.
    pub is_compacted: bool,
    /// See [`LogReader::first_dirty_offset`].
    pub first_dirty_offset: Option<Offset>,
    /// Where the records of a mirror's source end.
    pub stop_offset: Option<Offset>,
}

impl ClosedLog {
    pub(crate) fn read(&self, bounded: BoundedDisk) -> Result<LogReader, DiskError> {
        let location = Arc::new(LogLocation::new(bounded, &self.dir));
        let listing = location.disk().read_dir(&self.dir).map_err(DiskError::new("list", &self.dir))?;
        let with_suffix = |suffix| {
            listing.iter().filter_map(move |entry| Some((parse_offset(entry.name.strip_suffix(suffix)?)?, entry.len)))
        };
        let aborts: BTreeMap<Offset, u64> = with_suffix(TRANSACTION_INDEX).collect();
        let segment = |(base_offset, log_bytes)| {
            let files = SegmentFiles {
                log_bytes,
                has_transaction_index: aborts.contains_key(&base_offset),
                ..SegmentFiles::default()
            };
            Arc::new(Segment::existing(&location, base_offset, &files, 0))
        };
        let segments: Arc<[Arc<Segment>]> = with_suffix(LOG).map(segment).collect();
        let (Some(first), Some(last)) = (segments.first(), segments.last()) else {
            return Err(DiskError::new("find a segment in", &self.dir)(std::io::ErrorKind::NotFound.into()));
        };

        let epochs = location.disk().read(&self.dir.join(LEADER_EPOCH_CHECKPOINT)).unwrap_or_default();
        Ok(LogReader::new(View {
            active_bytes: last.size(),
            size_in_bytes: segments.iter().map(|segment| segment.size()).sum(),
            log_start_offset: self.log_start_offset.max(first.base_offset()),
            lost_from: None,
            log_end_offset: self.log_end_offset.unwrap_or(last.base_offset().saturating_add(1 << 31)),
            is_end_known: self.log_end_offset.is_some(),
            first_unstable_offset: None,
            first_dirty_offset: self.first_dirty_offset,
            keys_end: 0,
            may_have_holes: self.is_compacted,
            vanished: None,
            leader_epochs: Arc::new(checkpoint::decode_epochs(&epochs).unwrap_or_default()),
            stop_offset: self.stop_offset,
            segments,
        }))
    }
}
