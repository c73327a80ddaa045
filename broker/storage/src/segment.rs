//! One segment: a .log file and its indexes.
//!
//! An append is one write to the .log. The indexes (`indexes`) and the positions of the newest batches (`recent`) are
//! then updated under one lock. Everything else is read when first needed: an idle segment holds no descriptor and no
//! index. Only the log appends and seals, but readers may read at any time. `find` looks up batches for them. Source:
//! `LogSegment`.

mod find;
mod index_file;
mod indexes;
mod read_back;
mod recent;
mod rolling;
mod stage;
mod syncing;
mod times;
mod warmth;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{Offset, Timestamp};
use parking_lot::{Mutex, ReentrantMutex, RwLock};

use crate::copies::Copies;
use crate::descriptors::{BoundedDisk, Slot};
use crate::disk::{Disk, DiskFile, Open, may_wait, try_set_modified};
use crate::error::{DiskError, ReadError};
use crate::log_file::{LogFile, VerifiedRanges};
use crate::offset_index::{self, OffsetIndexEntry};
use crate::removal::{self, Reason};
use crate::renaming;
use crate::scan::headers;
use crate::time_index::{self, TimeIndexEntry};
use crate::transaction_index;

use read_back::{UnconfirmedAborts, UnconfirmedBatches};
pub(crate) use recent::Written;
use recent::{Recent, RecentBatch};
pub(crate) use stage::Stage;
use times::{NO_TIMES, Times};

pub(crate) const LOG: &str = ".log";
pub(crate) const INDEX: &str = ".index";
pub(crate) const TIME_INDEX: &str = ".timeindex";
pub(crate) const TRANSACTION_INDEX: &str = ".txnindex";
pub(crate) const SNAPSHOT: &str = ".snapshot";
pub(crate) const DELETED: &str = ".deleted";
pub(crate) const CLEANED: &str = ".cleaned";
pub(crate) const SWAP: &str = ".swap";
pub(crate) const TEMPORARY: &str = ".tmp";
/// A copy of the first batches of a .log that is about to be quarantined. Releases that do not know it remove it as temporary.
pub(crate) const PREFIX: &str = ".prefix.tmp";

/// The offsets of a segment fit into 31 bits after its base, so a follower cannot begin a segment at its log end if a gap of
/// this width may follow. Only such a gap lies between two segments of a log that this broker has not compacted.
pub(crate) const WIDE_GAP: Offset = 1 << 30;

/// How large a segment's files are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SegmentSizes {
    pub(crate) base_offset: Offset,
    pub(crate) log_bytes: u64,
    pub(crate) offset_index_bytes: u64,
    pub(crate) time_index_bytes: u64,
}

/// Where a partition's files are. Shared by all of its segments, because deletions and moves rename the directory under them.
#[derive(Debug)]
pub(crate) struct LogLocation {
    pub(crate) bounded: BoundedDisk,
    /// Never held during disk I/O.
    dir: RwLock<Arc<Path>>,
    /// Held while the directory gets another name. Locked before `dir`.
    renaming: Mutex<()>,
    is_local: Arc<AtomicBool>,
    /// Counts the segments that have gained a `.txnindex`. A repair can add one to a closed segment.
    pub(crate) new_transaction_indexes: AtomicU64,
}

impl LogLocation {
    pub(crate) fn new(bounded: BoundedDisk, dir: &Path) -> LogLocation {
        LogLocation {
            bounded,
            dir: RwLock::new(Arc::from(dir)),
            renaming: Mutex::default(),
            is_local: Arc::default(),
            new_transaction_indexes: AtomicU64::new(0),
        }
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.bounded.disk
    }

    /// Whether the file system has ever reported bytes in the page cache. A network volume never does, and any call to it may
    /// wait for its server, even if the kernel has the name and the bytes in memory.
    pub(crate) fn is_local(&self) -> bool {
        self.is_local.load(Ordering::Relaxed)
    }

    /// The partition directory. During a rename, a thread that may not wait gets the old name.
    pub(crate) fn dir(&self) -> Arc<Path> {
        let _renamed = may_wait().then(|| self.renaming.lock());
        Arc::clone(&self.dir.read())
    }

    /// Give the directory another name. A concurrent lookup of a file waits, and then uses the new name.
    pub(crate) fn rename_dir(&self, to: &Path) -> Result<(), DiskError> {
        let _renaming = self.renaming.lock();
        let dir = Arc::clone(&self.dir.read());
        renaming::rename_dir(self.disk(), &dir, to)?;
        *self.dir.write() = Arc::from(to);
        Ok(())
    }

    /// `<20 digits><suffix>` in the partition directory.
    pub(crate) fn path(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        self.dir().join(format!("{base_offset:020}{suffix}"))
    }
}

#[derive(Debug)]
pub(crate) struct Segment {
    base_offset: Offset,
    location: Arc<LogLocation>,
    log: Arc<Slot<Arc<LogFile>>>,
    offset_index: Arc<Slot<Arc<[u8]>>>,
    time_index: Arc<Slot<Arc<[u8]>>>,
    transaction_index: Arc<Slot<Arc<[u8]>>>,
    copies: Arc<Slot<Arc<Mutex<Copies>>>>,
    /// Held while the files get other names, and while one of them is opened by its name.
    stage: RwLock<Stage>,
    /// Held while the time index is truncated to match the log. Locked before `state`.
    time_index_truncation: Mutex<()>,
    /// Never held during disk I/O, because the threads that serve connections lock it.
    state: Mutex<State>,
    /// Locked after `state`.
    verified: Arc<Mutex<VerifiedRanges>>,
    /// Held during each sync and write-back, and locked first. It is reentrant, because a test's disk acts in the middle of a sync.
    has_failed_sync: ReentrantMutex<Cell<bool>>,
}

#[derive(Debug, Default)]
struct State {
    /// Bytes of the .log.
    size: u64,
    /// The bytes below need no write-back. Only a sync makes them durable.
    written_back: u64,
    /// A batch boundary at or below the end of the next write-back step.
    step_boundary: u64,
    unconfirmed_batches: UnconfirmedBatches,
    unconfirmed_aborts: Option<UnconfirmedAborts>,
    /// When this process created or opened the segment.
    created: Timestamp,
    /// Whether this process created it.
    is_new: bool,
    bytes_since_index_entry: u64,
    /// Largest timestamp of the first batch; `None` while not read.
    first_timestamp: Option<Timestamp>,
    /// `None` while not read.
    times: Option<Times>,
    offset_entries_written: usize,
    time_entries_written: usize,
    pending_offsets: Vec<OffsetIndexEntry>,
    pending_times: Vec<TimeIndexEntry>,
    has_transaction_index: bool,
    /// Counts the changes of `.txnindex`. The next field is the count that the last sync covered.
    transaction_index_version: u64,
    transaction_index_synced: u64,
    recent: Recent,
    written: Option<Written>,
}

/// A batch in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: Offset,
    pub(crate) position: u64,
    pub(crate) size: u64,
}

/// The files of a segment in a directory listing.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SegmentFiles {
    pub(crate) log_bytes: u64,
    pub(crate) offset_index_bytes: Option<u64>,
    pub(crate) time_index_bytes: Option<u64>,
    pub(crate) has_transaction_index: bool,
}

impl Segment {
    /// A segment that is on disk already. Nothing is read.
    pub(crate) fn existing(
        location: &Arc<LogLocation>,
        base_offset: Offset,
        files: &SegmentFiles,
        now: Timestamp,
    ) -> Segment {
        let state = State {
            size: files.log_bytes,
            written_back: files.log_bytes,
            unconfirmed_batches: UnconfirmedBatches::starting_at(files.log_bytes),
            created: now,
            offset_entries_written: entries_in(files.offset_index_bytes, offset_index::ENTRY_BYTES),
            time_entries_written: entries_in(files.time_index_bytes, time_index::ENTRY_BYTES),
            has_transaction_index: files.has_transaction_index,
            ..State::default()
        };
        Segment {
            base_offset,
            location: Arc::clone(location),
            log: Arc::default(),
            offset_index: Arc::default(),
            time_index: Arc::default(),
            transaction_index: Arc::default(),
            copies: Arc::default(),
            stage: RwLock::new(Stage::Live),
            time_index_truncation: Mutex::default(),
            state: Mutex::new(state),
            verified: Arc::default(),
            has_failed_sync: ReentrantMutex::default(),
        }
    }

    /// Creates a segment with three empty files, and empties any that a crash has left. After an error none of them
    /// stays: the previous segment remains active, and an empty segment after it would mark the log end at the next
    /// startup.
    pub(crate) fn create(
        location: &Arc<LogLocation>,
        base_offset: Offset,
        now: Timestamp,
    ) -> Result<Segment, DiskError> {
        if let Err(error) = create_files(location, base_offset) {
            for path in [INDEX, TIME_INDEX, LOG].map(|suffix| location.path(base_offset, suffix)) {
                removal::remove_file(location.disk(), &path, Reason::Decided)
                    .map_err(DiskError::new("remove", &path))?;
            }
            return Err(error);
        }
        let segment = Segment::existing(location, base_offset, &SegmentFiles::default(), now);
        {
            let mut state = segment.state.lock();
            state.times = Some(NO_TIMES);
            state.recent.first_offset = base_offset;
            state.is_new = true;
        }
        Ok(segment)
    }

    pub(crate) fn base_offset(&self) -> Offset {
        self.base_offset
    }

    pub(crate) fn location(&self) -> &Arc<LogLocation> {
        &self.location
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.location.disk()
    }

    /// Bytes of the .log.
    pub(crate) fn size(&self) -> u64 {
        self.state.lock().size
    }

    /// The .log, opened if it is not.
    pub(crate) fn log_file(&self) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file: Arc<LogFile> = self.open_log()?;
        Ok(file)
    }

    /// As [`Segment::log_file`], with the concrete type.
    pub(crate) fn open_log(&self) -> Result<Arc<LogFile>, DiskError> {
        self.location.bounded.descriptors.files().get(&self.log, || {
            let (path, file) = self.with_path(LOG, |path| self.location.disk().open(path, Open::Write));
            let file = file.map_err(DiskError::new("open", &path))?;
            Ok((Arc::new(LogFile::new(file, &self.verified, &self.location.is_local)), 1))
        })
    }

    /// Closes a .log that leaves its log, unless a reader uses it. The disk frees a removed file only then.
    pub(crate) fn close_file(&self) {
        // A late sync must not compare another file of this name with our batches.
        let size = self.size();
        self.state.lock().unconfirmed_batches.confirm(size);
        self.forget_unconfirmed_aborts();
        self.log.clear();
    }

    /// Write `bytes`, whole batches that continue the segment, with one call, and note them in the indexes.
    pub(crate) fn append(&self, bytes: &[u8], index_interval_bytes: i32, now: Timestamp) -> Result<(), DiskError> {
        let position = self.note_append(now)?;
        self.append_in_pieces(bytes, bytes.len().max(1), index_interval_bytes)?;
        self.copies.retain(|copies| copies.lock().push(position, bytes));
        Ok(())
    }

    /// As `append`, with at most `piece_bytes` a write.
    pub(crate) fn append_in_pieces(
        &self,
        bytes: &[u8],
        piece_bytes: usize,
        index_interval_bytes: i32,
    ) -> Result<(), DiskError> {
        let file = self.open_log()?;
        self.times()?;
        let position = self.size();
        let mut written = position;
        for piece in bytes.chunks(piece_bytes) {
            // The path is built only for an error, because every append runs this code.
            file.write_all_at(piece, written).map_err(|error| DiskError::new("append to", &self.path(LOG))(error))?;
            written += piece.len() as u64;
        }

        let mut state = self.state.lock();
        state.unconfirmed_batches.note_file(&file, position);
        for header in headers(bytes) {
            state.note(self.base_offset, &header, index_interval_bytes);
        }
        self.verified.lock().add(position, state.size);
        Ok(())
    }

    /// Removes the bytes of a failed append.
    pub(crate) fn cut_partial_append(&self) -> Result<(), DiskError> {
        let size = self.size();
        let path = self.path(LOG);
        removal::shorten(&*self.log_file()?, size, Reason::TornTail).map_err(DiskError::new("truncate", &path))
    }

    /// Sets the modification time of the .log. Retention uses it if the records have no timestamps.
    pub(crate) fn set_last_modified(&self, modified: Timestamp) -> Result<(), DiskError> {
        try_set_modified(&*self.log_file()?, modified).map_err(|error| DiskError::new("date", &self.path(LOG))(error))
    }

    /// When the .log file was last changed.
    pub(crate) fn last_modified(&self) -> Result<Timestamp, DiskError> {
        let path = self.path(LOG);
        let metadata = self.location.disk().metadata(&path).map_err(DiskError::new("inspect", &path))?;
        Ok(metadata.modified)
    }

    /// Applies the result of recovery: sizes, timestamps and index entries. `is_written` tells whether the entries are
    /// already in the files.
    pub(crate) fn after_recovery(&self, recovered: Recovered, is_written: bool) {
        let mut state = self.state.lock();
        state.size = recovered.valid_bytes;
        state.unconfirmed_batches = UnconfirmedBatches::starting_at(recovered.valid_bytes);
        state.first_timestamp = None;
        state.bytes_since_index_entry = 0;

        if is_written {
            state.offset_entries_written = recovered.offset_entries.len();
            state.time_entries_written = recovered.time_entries.len();
            state.pending_offsets = Vec::new();
            state.pending_times = Vec::new();
            state.times = None;
        } else {
            state.offset_entries_written = 0;
            state.time_entries_written = 0;
            // The last entry is the largest timestamp of all.
            let last = recovered.time_entries.last();
            state.times = Some(last.copied().map_or(NO_TIMES, Times::up_to));
            state.pending_offsets = recovered.offset_entries;
            state.pending_times = recovered.time_entries;
        }
        state.recent.forget();
        drop(state);

        // Recovery has read every byte of it.
        self.forget_verified(0);
        self.mark_verified(0, recovered.valid_bytes);
        self.offset_index.clear();
        self.time_index.clear();
    }

    pub(crate) fn set_transaction_index(&self, exists: bool) {
        let mut state = self.state.lock();
        if exists && !state.has_transaction_index {
            self.location.new_transaction_indexes.fetch_add(1, Ordering::SeqCst);
        }
        state.has_transaction_index = exists;
        state.transaction_index_version += 1;
        drop(state);
        self.transaction_index.clear();
    }

    pub(crate) fn has_transaction_index(&self) -> bool {
        self.state.lock().has_transaction_index
    }

    /// Blocks every visit to this segment until the result is dropped.
    #[cfg(test)]
    pub(crate) fn block_visits(&self) -> impl Sized {
        self.state.lock()
    }

    /// Removes the batch that holds `offset` and all later ones, and truncates the index files to match.
    pub(crate) fn truncate_to(&self, offset: Offset, now: Timestamp, reason: Reason) -> Result<(), ReadError> {
        // A running sync may read the batches back.
        let _no_sync = self.has_failed_sync.lock();
        self.copies.clear();
        self.write_indexes()?;
        let Some(found) = self.find(offset, self.size())? else { return Ok(()) };

        let (offset_entries, time_entries) = self.cut_indexes(offset)?;
        let path = self.path(LOG);
        removal::shorten(&*self.log_file()?, found.position, reason).map_err(DiskError::new("truncate", &path))?;

        let mut state = self.state.lock();
        state.size = found.position;
        state.written_back = state.written_back.min(found.position);
        state.step_boundary = state.step_boundary.min(found.position);
        state.unconfirmed_batches.truncate(found.position);
        if found.position == 0 {
            state.created = now;
        }
        state.first_timestamp = None;
        state.bytes_since_index_entry = 0;
        state.times = None;
        state.offset_entries_written = offset_entries;
        state.time_entries_written = time_entries;
        state.recent.forget();
        self.forget_verified(found.position);
        drop(state);

        self.offset_index.clear();
        self.time_index.clear();
        self.transaction_index.clear();
        Ok(())
    }

    /// Cuts the indexes at `offset`, and returns the segment for a .log that has only the `bytes` before it. The caller puts that
    /// file in place. Readers of this segment may still open the old file, so it must not be appended to.
    pub(crate) fn prefix(&self, offset: Offset, bytes: u64, now: Timestamp) -> Result<Segment, ReadError> {
        self.copies.clear();
        self.write_indexes()?;
        let (offset_entries, time_entries) = self.cut_indexes(offset)?;
        let files = SegmentFiles {
            log_bytes: bytes,
            offset_index_bytes: Some((offset_entries * offset_index::ENTRY_BYTES) as u64),
            time_index_bytes: Some((time_entries * time_index::ENTRY_BYTES) as u64),
            has_transaction_index: self.has_transaction_index(),
        };
        Ok(Segment::existing(&self.location, self.base_offset, &files, now))
    }

    /// Cuts the entries from `offset` on out of the index files. Returns how many the offset index and the time index keep.
    fn cut_indexes(&self, offset: Offset) -> Result<(usize, usize), ReadError> {
        let relative = u32::try_from(offset - self.base_offset).unwrap_or(u32::MAX);
        let (first, offsets) = self.offset_index_around(&|entry| entry.relative_offset < relative)?;
        let entries = (0..).map_while(|index| offset_index::entry(&offsets, index));
        let offset_entries = first + entries.take_while(|entry| entry.relative_offset < relative).count();

        let (first, times) = self.time_index_around(&|entry| entry.relative_offset < relative)?;
        let entries = (0..).map_while(|index| time_index::entry(&times, index));
        let time_entries = first + entries.take_while(|entry| entry.relative_offset < relative).count();

        // Indexes first: an index that is too short is only slow, one that is too long points at nothing.
        self.cut(INDEX, (offset_entries * offset_index::ENTRY_BYTES) as u64)?;
        self.cut(TIME_INDEX, (time_entries * time_index::ENTRY_BYTES) as u64)?;
        if self.has_transaction_index() {
            let bytes = self.transaction_index_bytes()?;
            let kept = transaction_index::entries(&bytes).take_while(|entry| entry.last_offset < offset).count();
            self.cut(TRANSACTION_INDEX, (kept * transaction_index::ENTRY_BYTES) as u64)?;
        }
        Ok((offset_entries, time_entries))
    }
}

/// The offset in the name of a segment's file.
pub(crate) fn parse_offset(digits: &str) -> Option<Offset> {
    (digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok()).flatten()
}

fn create_files(location: &LogLocation, base_offset: Offset) -> Result<(), DiskError> {
    for suffix in [LOG, INDEX, TIME_INDEX] {
        let path = location.path(base_offset, suffix);
        let empty = || {
            let file = location.disk().open(&path, Open::Create)?;
            if file.is_empty()? { Ok(()) } else { removal::shorten(&*file, 0, Reason::Decided) }
        };
        empty().map_err(DiskError::new("create", &path))?;
    }
    Ok(())
}

fn entries_in(file_bytes: Option<u64>, entry_bytes: usize) -> usize {
    usize::try_from(file_bytes.unwrap_or(0)).unwrap_or(0) / entry_bytes
}

/// The result of scanning a whole segment: the length of its valid part, and its index entries.
#[derive(Debug, Default)]
pub(crate) struct Recovered {
    pub(crate) valid_bytes: u64,
    pub(crate) offset_entries: Vec<OffsetIndexEntry>,
    pub(crate) time_entries: Vec<TimeIndexEntry>,
}

impl State {
    fn offset_entries(&self) -> usize {
        self.offset_entries_written + self.pending_offsets.len()
    }

    fn time_entries(&self) -> usize {
        self.time_entries_written + self.pending_times.len()
    }

    fn note(&mut self, base_offset: Offset, header: &BatchHeader, index_interval_bytes: i32) {
        let relative_offset = (header.last_offset() - base_offset) as u32;
        let position = self.size as u32;
        let times = self.times.get_or_insert(NO_TIMES);
        if header.max_timestamp > times.largest.timestamp {
            times.largest = TimeIndexEntry { timestamp: header.max_timestamp, relative_offset };
        }

        if self.bytes_since_index_entry > index_interval_bytes.max(0) as u64 {
            self.pending_offsets.push(OffsetIndexEntry { relative_offset, position });
            if times.largest.timestamp > times.last_entry {
                self.pending_times.push(times.largest);
                times.last_entry = times.largest.timestamp;
            }
            self.bytes_since_index_entry = 0;
        }

        if self.size == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        let size = header.size_in_bytes();
        let base_offset = header.base_offset;
        let last_offset = header.last_offset();
        self.recent.push(RecentBatch { base_offset, last_offset, position, size: size as u32 });
        self.size += size as u64;
        if self.size <= self.step_end() {
            self.step_boundary = self.size;
        }
        self.bytes_since_index_entry += size as u64;
    }
}
