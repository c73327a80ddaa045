//! Cold reads: bytes that would come from the device are read on another thread and their checksums are verified
//! before the connection's thread sends them from the page cache.
//!
//! A range is warm if it was appended a moment ago, or if it is verified and in the page cache (`storage/src/log_file.rs`).
//! The first small warm ranges of a response are taken from memory or read at once. All others stay in their files until the socket takes them.
//! A source without a descriptor has no page cache and is read and checked each time.
//!
//! With `unverified.device.reads.enable`, the other thread only brings a consumer's range into the page cache. It stays unverified.
//!
//! Without that thread a `sendfile` of a cold range would stall every connection on that thread (KAFKA-7504).

use std::cell::Cell;
use std::io;
use std::ops::Range;

use bytes::BytesMut;
use milena_net::MemoryAccount;
use milena_protocol::checksum;
use milena_protocol::file_range::{Chunk, FileRange};
use milena_protocol::legacy::message_set::MessageView;
use milena_protocol::record_batch::{
    BATCH_HEADER_BYTES, BYTES_BEFORE_CHECKSUMMED, BatchError, BatchHeader, HEADER_BYTES_UP_TO_MAGIC, size_at_start,
};
use milena_storage::error::{CorruptFile, DiskError};
use milena_storage::{Cuts, RangeCheck, ReadError, disk};

use crate::replica::partition::{Partition, PartitionError};

/// Below this size, a copy through memory is cheaper than `sendfile`.
const READ_BELOW_BYTES: usize = 8 * 1024;
/// Bytes read at once. They are still in the processor's cache when their checksum is computed.
const STEP_BYTES: usize = 128 * 1024;
/// After a batch of this size, a read ends with the next header: the next batch may be cut off, and is then not needed.
const LARGE_BATCH_BYTES: usize = 32 * 1024;

thread_local! {
    /// A new buffer for each read would cost as much as the checksums. The buffer is freed with its thread, which ends
    /// when it is idle.
    static BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// How many more bytes of records one response may hold in memory. Its reader may never read them.
#[derive(Debug)]
pub struct Copies {
    bytes_left: usize,
}

impl Copies {
    pub fn for_client() -> Self {
        Self { bytes_left: 64 * 1024 }
    }

    /// As [`Copies::for_client`], but all records stay in their files while the memory for responses is scarce.
    pub fn within(account: Option<&MemoryAccount>) -> Self {
        if account.is_some_and(MemoryAccount::is_response_memory_scarce) {
            Self { bytes_left: 0 }
        } else {
            Self::for_client()
        }
    }

    /// Followers are few, and each of them fetches many partitions.
    pub(crate) fn for_follower() -> Self {
        Self { bytes_left: 1024 * 1024 }
    }
}

/// Whether bytes from the device are verified before they are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColdReads {
    /// A corrupt batch is never sent.
    Verified,
    /// `unverified.device.reads.enable`
    Unverified,
}

/// Why a cold range is not served.
#[derive(Debug, thiserror::Error)]
enum ColdReadError {
    /// The device returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A batch is corrupt, or has unexpected offsets.
    #[error("{0}")]
    Corrupt(CorruptFile),
}

impl ColdReadError {
    /// A device error takes the log dir offline, and a corrupt batch takes its partition offline. Nothing of the range
    /// is sent. Both stay online if the log was truncated since the range was planned, at `cuts`.
    fn take_offline(self, partition: &Partition, cuts: Cuts) -> PartitionError {
        let error = match self {
            Self::Disk(error) => ReadError::Disk(error),
            Self::Corrupt(corruption) => ReadError::Corrupt(corruption),
        };
        partition.on_read_error(error, cuts)
    }
}

/// Turns a range into a chunk that can be sent without waiting for the device.
pub(super) async fn ready(
    partition: &Partition,
    range: FileRange,
    just_written: bool,
    check: RangeCheck,
    cuts: Cuts,
    cold: ColdReads,
    copies: &mut Copies,
) -> Result<Chunk, PartitionError> {
    if let Some(chunk) = at_once(&range, just_written, &check, copies) {
        return Ok(chunk);
    }
    let read = move || {
        let unverified = if cold == ColdReads::Unverified { unverified(range.len, &check) } else { None };
        // If the unverified read fails, the verified read repeats it and reports the cause.
        unverified.map_or_else(|| verified(range.len, check), Ok)
    };
    let progress = partition.progress();
    let range = Box::pin(progress.read(read)).await?.map_err(|error| error.take_offline(partition, cuts))?;
    Ok(Chunk::File(progress.readers.unless_stuck(range)))
}

/// Returns the chunk at once if the range needs no check. `just_written` means that the range ends at the log end and
/// was appended moments ago.
fn at_once(range: &FileRange, just_written: bool, check: &RangeCheck, copies: &mut Copies) -> Option<Chunk> {
    let is_copied = range.len < READ_BELOW_BYTES && range.len <= copies.bytes_left;
    if is_copied {
        copies.bytes_left -= range.len;
    }
    if just_written
        && is_copied
        && let Some(bytes) = check.copy(range.len)
    {
        return Some(Chunk::Bytes(bytes));
    }

    let descriptor = range.source.descriptor()?;
    // On a network volume, even the attempt to read without waiting may block.
    let is_local = || disk::without_waiting(|| range.source.descriptor()).is_some();
    let is_trusted = just_written && (range.len >= READ_BELOW_BYTES || is_local());
    if !is_trusted && !check.is_warm(range.len) {
        return None;
    }
    if !is_copied {
        return Some(Chunk::File(check.warm_range(range.len)));
    }
    let mut buffer = BytesMut::zeroed(range.len);
    (disk::read_resident(descriptor, &mut buffer, range.position) == range.len).then(|| Chunk::Bytes(buffer.freeze()))
}

/// Brings the first `len` planned bytes into the page cache, if that is possible. Blocks.
fn unverified(len: usize, check: &RangeCheck) -> Option<FileRange> {
    let range = check.cold_range(len);
    disk::make_resident(range.source.descriptor()?, range.position, len).then_some(range)
}

/// Reads and verifies the first `len` planned bytes, and returns those to send. Blocks.
fn verified(len: usize, check: RangeCheck) -> Result<FileRange, ColdReadError> {
    let range = check.cold_range(len);
    let mut reading = Reading { range: &range, check, buffer: BUFFER.take(), held: 0..0 };
    let end = reading.read_and_check()?;
    reading.check_end(end)?;
    reading.check.verified_up_to(end);
    if reading.buffer.len() <= 2 * STEP_BYTES {
        BUFFER.set(reading.buffer);
    }

    // A partial batch at the end is left to the next fetch, which would read and check it again. It is sent only if the
    // range has no whole batch.
    let whole = (end - range.position) as usize;
    Ok(FileRange { len: if whole > 0 { whole } else { len }, ..range })
}

/// A read of a cold range in progress.
struct Reading<'a> {
    range: &'a FileRange,
    check: RangeCheck,
    buffer: Vec<u8>,
    /// The part of the file that `buffer` begins with.
    held: Range<u64>,
}

impl Reading<'_> {
    /// Verifies the first batch of the range, and all whole batches. Returns the end position of the last whole batch.
    fn read_and_check(&mut self) -> Result<u64, ColdReadError> {
        let (start, end) = (self.range.position, self.range.position + self.range.len as u64);
        let mut position = start;
        while end - position >= HEADER_BYTES_UP_TO_MAGIC as u64 {
            let (size, is_message) = match size_at_start(self.bytes(position, HEADER_BYTES_UP_TO_MAGIC, end)?) {
                Ok(size) => (size, false),
                Err(BatchError::OldMagic { size_in_bytes, .. }) => (size_in_bytes, true),
                Err(_) => return Err(self.corrupt(position, "the data at this position is not a valid batch")),
            };
            // A range may end within its first batch. But a corrupt length looks the same, so that batch is checked.
            let is_cut = position + size as u64 > end;
            if is_cut && position > start {
                break;
            }

            let (crc_is_valid, has_expected_offsets) =
                if is_message { self.check_message(position, size, end)? } else { self.check_batch(position, end)? };
            let is_sound = crc_is_valid && has_expected_offsets;
            if !is_sound {
                let reason = if crc_is_valid {
                    "the batch has unexpected offsets"
                } else {
                    "the batch does not match its checksum"
                };
                return Err(self.corrupt(position, reason));
            }
            if is_cut {
                break;
            }
            position += size as u64;
        }
        Ok(position)
    }

    /// Returns whether a batch matches its checksum, and whether it has the expected offsets. The batch is read in
    /// steps.
    fn check_batch(&mut self, position: u64, range_end: u64) -> Result<(bool, bool), ColdReadError> {
        let Ok(header) = BatchHeader::parse(self.bytes(position, BATCH_HEADER_BYTES, range_end)?) else {
            return Ok((false, true));
        };
        let end = position + header.size_in_bytes() as u64;
        let is_large = header.size_in_bytes() >= LARGE_BATCH_BYTES;
        let limit = if is_large { range_end.min(end + BATCH_HEADER_BYTES as u64) } else { range_end };

        let (mut crc, mut next) = (0, position + BYTES_BEFORE_CHECKSUMMED as u64);
        while next < end {
            let bytes = match self.bytes(next, 1, limit.max(end)) {
                // The error has the position of the batch, not that of the step.
                Err(ColdReadError::Corrupt(corruption)) => {
                    return Err(ColdReadError::Corrupt(CorruptFile { position, ..corruption }));
                }
                bytes => bytes?,
            };
            let len = bytes.len().min((end - next) as usize);
            crc = checksum::append(crc, &bytes[..len]);
            next += len as u64;
        }
        Ok((crc == header.crc, self.check.follows(&header)))
    }

    /// As [`Reading::check_batch`], for a message of magic 0 or 1. The message is read whole.
    fn check_message(&mut self, position: u64, size: usize, range_end: u64) -> Result<(bool, bool), ColdReadError> {
        let Ok(message) = MessageView::parse(self.bytes(position, size, range_end)?) else { return Ok((false, true)) };
        let (crc_is_valid, offset) = (message.crc_is_valid(), message.offset());
        Ok((crc_is_valid, self.check.follows_message(offset, size)))
    }

    /// At least `needed` bytes from `position` on. If they must be read, one step is read, but not beyond `limit`.
    fn bytes(&mut self, position: u64, needed: usize, limit: u64) -> Result<&[u8], ColdReadError> {
        if position < self.held.start || position + needed as u64 > self.held.end {
            self.fill(position, (limit.saturating_sub(position) as usize).min(STEP_BYTES).max(needed))?;
        }
        Ok(&self.buffer[(position - self.held.start) as usize..(self.held.end - self.held.start) as usize])
    }

    fn check_end(&self, position: u64) -> Result<(), ColdReadError> {
        match self.check.ends_in_place() {
            Ok(false) => Err(self.corrupt(position, "the previous batch has unexpected offsets")),
            Err(ReadError::Disk(error)) => Err(error.into()),
            // The next batch is reported by the fetch that reads it.
            _ => Ok(()),
        }
    }

    /// Reads `len` bytes; nothing is allocated for a length that the file cannot hold.
    fn fill(&mut self, position: u64, len: usize) -> Result<(), ColdReadError> {
        // A thread that serves clients may be waiting for this processor.
        if !self.held.is_empty() {
            std::thread::yield_now();
        }
        let last = position + (len as u64).saturating_sub(1);
        let source = &self.range.source;
        let is_large = len > STEP_BYTES;
        let read = if is_large { source.read_exact_at(&mut [0], last) } else { Ok(()) };
        let read = read.and_then(|()| {
            self.buffer.resize(self.buffer.len().max(len), 0);
            self.held = position..position + len as u64;
            source.read_exact_at(&mut self.buffer[..len], position)
        });
        read.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.corrupt(position, "the batch extends beyond the end of the file"),
            _ => DiskError::new("read", &self.check.path())(error).into(),
        })
    }

    fn corrupt(&self, position: u64, reason: &str) -> ColdReadError {
        ColdReadError::Corrupt(CorruptFile { path: self.check.path(), position, reason: reason.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;
    use std::path::PathBuf;
    use std::sync::Arc;

    use milena_protocol::legacy::{Magic, MessageSetBuilder};
    use milena_protocol::record_batch::set_base_offset;
    use milena_protocol::records::BatchBuilder;
    use milena_protocol::types::{Offset, TopicPartition};
    use milena_storage::{Descriptors, Disk, Log, LogConfig, OpenLog, OsDisk, Reason, SimDisk};
    use rustix::fs::{Advice, fadvise, statfs};

    use super::*;

    const TMPFS: rustix::fs::FsWord = 0x0102_1994;

    /// A tmpfs never drops its pages, and `/tmp` is often one.
    fn dir_on_a_device() -> tempfile::TempDir {
        let dirs = [std::env::temp_dir(), "/var/tmp".into()].map(tempfile::tempdir_in);
        let found = dirs.into_iter().flatten().find(|dir| statfs(dir.path()).unwrap().f_type != TMPFS);
        found.expect("this test needs a TMPDIR on a disk")
    }

    fn batch(offset: Offset, value_bytes: usize) -> BytesMut {
        let value = vec![7; value_bytes];
        let mut batch = BatchBuilder::new().leader_epoch(0).append(0, None, Some(&value[..]), []).build().unwrap();
        set_base_offset(&mut batch, offset);
        batch
    }

    fn plan(log: &Log, start: Offset, max_bytes: usize) -> (FileRange, RangeCheck) {
        let plan = log.reader().read(start, max_bytes, Offset::MAX, true).unwrap();
        (plan.range.unwrap(), plan.check.unwrap())
    }

    fn is_warm(log: &Log, start: Offset) -> bool {
        let (range, check) = plan(log, start, 1);
        at_once(&range, false, &check, &mut Copies::for_client()).is_some()
    }

    fn is_served(log: &Log, start: Offset, max_bytes: usize) -> bool {
        let (range, check) = plan(log, start, max_bytes);
        at_once(&range, false, &check, &mut Copies::for_client()).is_some() || verified(range.len, check).is_ok()
    }

    fn open(disk: &SimDisk) -> Log {
        open_on(Arc::new(disk.clone()), PathBuf::from("/data/topic-0"))
    }

    fn open_on(disk: Arc<dyn Disk>, dir: PathBuf) -> Log {
        let open = OpenLog {
            disk,
            descriptors: Descriptors::new(10, 1 << 20),
            dir,
            topic_partition: TopicPartition::new("topic", 0),
            topic_id: None,
            config: Arc::new(LogConfig::default()),
            recovery_point: 0,
            log_start_offset: 0,
            first_dirty_offset: None,
            clean_shutdown: true,
            is_foreign: false,
            now: 0,
            producer_id_expiration_ms: i64::MAX,
        };
        Log::open(open).unwrap().0
    }

    /// tmpfs refuses to say what is in memory in the way that disks do: each small fetch went to another thread.
    #[test]
    #[ignore = "needs shm"]
    fn a_small_fetch_from_tmpfs_needs_no_other_thread() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let mut log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
        log.append_as_follower(&batch(0, 5), 0).unwrap();
        let (range, check) = plan(&log, 0, 1 << 20);
        assert!(
            matches!(at_once(&range, false, &check, &mut Copies::for_client()), Some(Chunk::Bytes(bytes)) if bytes == batch(0, 5))
        );
    }

    /// Each small range was copied, so 100 consumers of 1,000 partitions that did not read took 692 MB.
    #[test]
    fn a_response_copies_only_its_first_small_ranges() {
        let dir = dir_on_a_device();
        let mut log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
        log.append_as_follower(&batch(0, 7_000), 0).unwrap();
        let ((range, check), mut copies) = (plan(&log, 0, 1 << 20), Copies::for_client());
        let chunks: Vec<Chunk> = (0..100).map(|_| at_once(&range, true, &check, &mut copies).unwrap()).collect();
        assert_eq!(chunks.iter().filter(|chunk| matches!(chunk, Chunk::Bytes(_))).count(), 9);
        assert!(chunks.iter().all(|chunk| chunk.len() == range.len));
    }

    /// Read-ahead brought back bytes that this process had written, and they were sent unchecked.
    #[test]
    fn bytes_that_return_from_the_device_are_verified_again() {
        let size = batch(0, 10_000).len();
        // Each of these makes the kernel read: a cold read, a seek, and an append to the last page.
        let causes: [fn(&mut Log); 3] = [
            |log| assert!(is_served(log, 50, 1)),
            |log| drop(plan(log, 1, 1)),
            |log| _ = log.append_as_follower(&batch(100, 5), 60_000).unwrap(),
        ];
        for cause in causes {
            let dir = dir_on_a_device();
            let path = dir.path().join("topic-0/00000000000000000000.log");
            let mut log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
            for offset in 0..100 {
                log.append_as_follower(&batch(offset, 10_000), 0).unwrap();
            }
            let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
            assert!(is_warm(&log, 1) && is_warm(&log, 99));

            file.write_all_at(&[0], (100 * size - 5) as u64).unwrap();
            file.sync_data().unwrap();
            fadvise(&file, 0, None, Advice::DontNeed).unwrap();
            cause(&mut log);
            // Stands for a read-ahead that reaches the end of the file.
            std::fs::read(&path).unwrap();
            assert!(!is_served(&log, 99, 1));
            assert!(is_served(&log, 98, 1) && is_warm(&log, 98));
        }
    }

    #[test]
    fn an_unverified_read_does_not_spare_a_follower_the_check() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
        log.append_as_follower(&batch(0, 10_000), 0).unwrap();
        log.close(0).unwrap();
        let log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
        let path = dir.path().join("topic-0/00000000000000000000.log");
        let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[0], 5_000).unwrap();

        let (range, check) = plan(&log, 0, 1 << 20);
        assert_eq!(unverified(range.len, &check).map(|sent| sent.len), Some(range.len));
        assert!(!is_served(&log, 0, 1 << 20));
        file.set_len(5_000).unwrap();
        assert!(unverified(range.len, &check).is_none());
    }

    #[test]
    fn the_last_whole_batch_is_found_wherever_a_range_ends() {
        let (mut log, size) = (open(&SimDisk::new(1)), batch(0, 5).len());
        log.append_as_follower(&[3, 4, 9, 10].map(|offset| batch(offset, 5)).concat(), 0).unwrap();
        for len in size..=3 * size {
            let (header, whole) = plan(&log, 4, len).1.last_whole_batch(len).unwrap();
            assert_eq!((header.next_offset(), whole), ([5, 10, 11][len / size - 1], len / size * size));
        }
    }

    /// One append made all records of a small log count as just written, however old they were.
    #[test]
    fn only_new_bytes_count_as_just_written() {
        let mut log = open(&SimDisk::new(1));
        for (offset, now) in [(0, 0), (1, 60_000), (2, 61_000)] {
            log.append_as_follower(&batch(offset, 5), now).unwrap();
        }
        let at = |now| [0, 1, 2].map(|start| plan(&log, start, 1 << 20).1.is_just_written(now));
        assert_eq!((at(61_000), at(70_000)), ([false, true, true], [false; 3]));
    }

    /// A fetch's size is the consumer's choice. One that ended between the size of a batch and its magic was taken for
    /// corruption, and the partition went offline.
    #[test]
    fn a_range_may_end_anywhere_in_a_batch() {
        let disk = SimDisk::new(1);
        let mut log = open(&disk);
        for magic in [Magic::V0, Magic::V1] {
            let mut messages = MessageSetBuilder::new(magic);
            for offset in log.log_end_offset()..log.log_end_offset() + 2 {
                messages.append(offset, 0, None, Some(b"value"));
            }
            log.append_as_follower(&messages.build().unwrap(), 0).unwrap();
        }
        for _ in 0..3 {
            log.append_as_follower(&batch(log.log_end_offset(), 5), 0).unwrap();
        }
        log.close(0).unwrap();
        for max_bytes in 0..400 {
            let (range, check) = plan(&open(&disk), 0, max_bytes);
            let sent = verified(range.len, check.clone()).unwrap();
            let mut whole = Reading { range: &sent, check, buffer: Vec::new(), held: 0..0 };
            assert_eq!(whole.read_and_check().unwrap(), sent.len as u64, "only whole batches of {max_bytes} bytes");
        }
    }

    /// A follower had copied the gaps of a topic that was no longer compacted. After a restart it called them corrupt.
    #[test]
    fn a_gap_is_served_and_a_changed_offset_is_not() {
        let batch = |offset| batch(offset, 5);
        let (disk, size) = (SimDisk::new(1), batch(0).len());
        let mut log = open(&disk);
        log.append_as_follower(&[3, 4, 9, 10, 20].map(batch).concat(), 0).unwrap();
        log.close(0).unwrap();
        for (start, batches) in [(0, 1), (0, 3), (0, 5), (5, 1), (11, 1)] {
            assert!(is_served(&open(&disk), start, batches * size), "{batches} from {start}");
        }

        for (start, batches) in [(0, 3), (0, 5), (5, 1)] {
            let disk = disk.fork();
            let log = open(&disk);
            let path = PathBuf::from("/data/topic-0/00000000000000000000.log");
            disk.set_bytes(&path, &[3, 4, 13, 10, 20].map(batch).concat());
            assert!(!is_served(&log, start, batches * size), "{batches} from {start}");
        }
    }

    /// A seek read batch headers from the device on the connection's thread.
    #[test]
    fn a_seek_tells_when_it_would_wait_for_the_device() {
        let dir = dir_on_a_device();
        let mut log = open_on(Arc::new(OsDisk), dir.path().join("topic-0"));
        for offset in 0..100 {
            log.append_as_follower(&batch(offset, 10_000), 0).unwrap();
        }
        let file = std::fs::File::open(dir.path().join("topic-0/00000000000000000000.log")).unwrap();
        let would_block = |start| {
            let plan = disk::without_waiting(|| log.reader().read(start, 1, Offset::MAX, true));
            plan.is_err_and(|error| error.would_block())
        };
        assert!(!would_block(20));

        file.sync_data().unwrap();
        fadvise(&file, 0, None, Advice::DontNeed).unwrap();
        assert!(would_block(20));
        assert!(!would_block(99), "the places of the newest batches are in memory");
        assert!(is_served(&log, 20, 1) && !would_block(20));
    }

    #[test]
    fn readers_at_the_end_get_copies_but_none_of_a_truncated_batch() {
        let mut log = open(&SimDisk::new(1));
        // A simulated file has no descriptor, so these bytes can only come from memory.
        let copy =
            |(range, check): (FileRange, RangeCheck)| match at_once(&range, true, &check, &mut Copies::for_client()) {
                Some(Chunk::Bytes(bytes)) => Some(bytes.to_vec()),
                _ => None,
            };
        log.append_as_follower(&batch(0, 5), 0).unwrap();
        assert_eq!(copy(plan(&log, 0, 1_000)), None, "nothing is copied before the first reader");
        for offset in [1, 2] {
            log.append_as_follower(&batch(offset, 5), 0).unwrap();
        }
        assert_eq!(copy(plan(&log, 1, 1_000)), Some([batch(1, 5), batch(2, 5)].concat()));

        let overtaken = plan(&log, 2, 1_000);
        log.truncate_to(2, 0, Reason::Replication).unwrap();
        assert_eq!(copy(overtaken), None);
        log.append_as_follower(&batch(2, 9), 0).unwrap();
        assert_eq!(copy(plan(&log, 2, 1_000)), Some(batch(2, 9).to_vec()));
    }

    #[test]
    fn large_batches_are_verified_in_steps_and_a_cut_one_is_not_read() {
        let (disk, path) = (SimDisk::new(1), PathBuf::from("/data/topic-0/00000000000000000000.log"));
        let mut log = open(&disk);
        let batches = [batch(0, 5), batch(1, 2 * STEP_BYTES), batch(2, 2 * STEP_BYTES)];
        let (sound, whole) = (batches.concat(), batches[0].len() + batches[1].len());
        log.append_as_follower(&sound, 0).unwrap();

        let ((range, check), before) = (plan(&log, 0, sound.len() - 1), disk.bytes_read());
        assert_eq!(verified(range.len, check).unwrap().len, whole);
        assert_eq!(disk.bytes_read() - before, (whole + BATCH_HEADER_BYTES) as u64);

        for position in [batches[0].len() + BYTES_BEFORE_CHECKSUMMED, STEP_BYTES - 1, STEP_BYTES, whole - 1] {
            let mut corrupted = sound.clone();
            corrupted[position] ^= 1;
            disk.set_bytes(&path, &corrupted);
            assert!(!is_served(&log, 0, sound.len()), "byte {position}");
        }
    }
}
