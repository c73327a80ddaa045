//! Access to logs that are not open: logs that startup refused to open, and logs that were moved away from this broker.

use std::path::Path;

use milena_protocol::{Offset, TopicPartition};
use milena_storage::disk::Open;
use milena_storage::log_dir::{LoadLog, OffsetCheckpoint};
use milena_storage::scrub::ClosedLog;
use milena_storage::{LogDir, LogReader, OpenLog};

use super::Directories;

impl Directories {
    pub(crate) fn read_closed(&self, log_dir: usize, log: &ClosedLog) -> Result<LogReader, String> {
        let reader = self.with(log_dir, |dir| dir.read_closed(log)).filter(|_| !self.get(log_dir).health.is_offline());
        reader.ok_or("its log dir is offline")?.map_err(|error| error.to_string())
    }

    pub(in crate::replica) fn read_refused(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        is_compacted: bool,
        stop_offset: Option<Offset>,
    ) -> Result<LogReader, String> {
        let checkpointed = |kind| self.with(log_dir, |dir| dir.checkpointed(kind, name)).flatten();
        let cleaned = checkpointed(OffsetCheckpoint::Cleaner);
        let log = ClosedLog {
            dir: self.with(log_dir, |dir| dir.partition_path(name)).unwrap_or_default(),
            log_start_offset: checkpointed(OffsetCheckpoint::LogStartOffset).unwrap_or(0),
            log_end_offset: None,
            is_compacted: is_compacted || cleaned.is_some(),
            first_dirty_offset: cleaned,
            stop_offset,
        };
        self.read_closed(log_dir, &log)
    }

    /// See [`LogDir::to_open`].
    pub(in crate::replica) fn to_open(&self, log_dir: usize, load: LoadLog) -> Option<OpenLog> {
        self.with(log_dir, |dir| dir.to_open(load))
    }

    /// See [`LogDir::prepare_rebuild`].
    pub(in crate::replica) fn prepare_rebuild(
        &self,
        log_dir: usize,
        name: &TopicPartition,
        copy: &LogReader,
        high_watermark: Offset,
    ) {
        let offsets = copy.deleted_end()..copy.log_end_offset();
        self.with(log_dir, |dir| dir.prepare_rebuild(name, &offsets, high_watermark));
    }

    /// Durably creates an empty file in a directory of a log dir. Returns whether that succeeded.
    pub(in crate::replica) fn create_marker(&self, log_dir: usize, dir: &Path, name: &str) -> bool {
        let create = |it: &LogDir| it.disk().open(&dir.join(name), Open::Create).and_then(|_| it.disk().sync_dir(dir));
        self.with(log_dir, create).is_some_and(|created| created.is_ok())
    }

    /// The names in a directory of a log dir.
    pub(crate) fn names_in(&self, log_dir: usize, dir: &Path) -> Vec<String> {
        let listing = self.with(log_dir, |it| it.disk().read_dir(dir)).and_then(Result::ok);
        listing.into_iter().flatten().map(|entry| entry.name).collect()
    }
}
