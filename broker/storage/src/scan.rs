//! Walks over the batches of a .log file: headers only, or whole batches with their checksums.
//!
//! An old log may still have messages of magic 0 and 1. They are treated as batches with an incomplete header
//! ([`MessageView::as_batch_header`]). The file is read in chunks, so that small batches do not cost a system call
//! each. Bytes that are not a batch end the scan with [`ScanError::Bad`], which has their position. No buffer is larger
//! than the rest of the file.
//!
//! In the old formats:
//!
//! * Messages have no producer id and no leader epoch.
//! * A truncation at an offset inside a compressed message set removes the whole set.
//! * Format 0 has no timestamp, so timestamp searches skip it, and retention uses the segment file's modification time.
//! * Fetch version 4 or later returns old messages unchanged, as in Kafka. Versions 0-3 get records converted to format
//!   0 or 1.

pub(crate) mod chunk;

use std::io;
use std::ops::Range;
use std::path::Path;

use milena_protocol::legacy::MessageView;
use milena_protocol::record_batch::{BATCH_HEADER_BYTES, BatchError, BatchHeader, BatchView};

use crate::disk::{DiskFile, PIECE_BYTES};
use crate::error::{CorruptFile, DiskError, ReadError};

const HEADER_CHUNK_BYTES: u64 = 4096;
const BATCH_CHUNK_BYTES: usize = 1 << 20;

/// Why a walk ended early.
#[derive(Debug)]
pub(crate) enum ScanError {
    /// The disk failed.
    Disk(io::Error),
    /// The bytes from here on are no batch.
    Bad { position: u64, reason: String },
}

impl From<io::Error> for ScanError {
    fn from(error: io::Error) -> ScanError {
        ScanError::Disk(error)
    }
}

impl ScanError {
    pub(crate) fn at(self, path: &Path) -> ReadError {
        match self {
            ScanError::Disk(source) => DiskError { operation: "read", path: path.to_owned(), source }.into(),
            ScanError::Bad { position, reason } => CorruptFile { path: path.to_owned(), position, reason }.into(),
        }
    }
}

/// Headers of the batches in `position..limit`.
#[derive(Debug)]
pub(crate) struct HeaderScan<'a> {
    file: &'a dyn DiskFile,
    position: u64,
    limit: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
}

impl<'a> HeaderScan<'a> {
    pub(crate) fn new(file: &'a dyn DiskFile, position: u64, limit: u64) -> HeaderScan<'a> {
        HeaderScan { file, position, limit, buffer: Vec::new(), buffer_position: position }
    }

    /// The next batch's position and header; `None` at the limit.
    pub(crate) fn next(&mut self) -> Result<Option<(u64, BatchHeader)>, ScanError> {
        let position = self.position;
        if position >= self.limit {
            return Ok(None);
        }
        if self.buffered(position).len() < BATCH_HEADER_BYTES {
            let len = (self.limit - position).min(HEADER_CHUNK_BYTES) as usize;
            self.buffer.resize(len, 0);
            let read = self.file.read_at_most(&mut self.buffer, position)?;
            self.buffer.truncate(read);
            self.buffer_position = position;
        }
        let header = header_of(self.buffered(position)).map_err(|error| bad(position, &error))?;
        let next = position + header.size_in_bytes() as u64;
        if next > self.limit {
            return Err(bad(position, "the batch extends beyond the end of the file"));
        }
        if header.last_offset_delta < 0 || header.base_offset < 0 || header.last_offset() < header.base_offset {
            return Err(bad(position, "the batch has invalid offsets"));
        }
        self.position = next;
        Ok(Some((position, header)))
    }

    fn buffered(&self, position: u64) -> &[u8] {
        let skip = position.checked_sub(self.buffer_position).and_then(|skip| usize::try_from(skip).ok());
        skip.and_then(|skip| self.buffer.get(skip..)).unwrap_or_default()
    }
}

/// A whole batch with a valid checksum.
#[derive(Debug)]
pub(crate) struct ScannedBatch<'a> {
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
    /// `None` for a message of magic 0 or 1.
    pub(crate) batch: Option<BatchView<'a>>,
    /// The whole batch.
    pub(crate) bytes: &'a [u8],
}

/// Whole batches in `0..limit`, their checksums verified.
#[derive(Debug)]
pub(crate) struct BatchScan<'a> {
    file: &'a dyn DiskFile,
    limit: u64,
    /// Position of the next batch.
    position: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
    /// Bytes that are read at once.
    chunk_bytes: usize,
}

impl<'a> BatchScan<'a> {
    pub(crate) fn new(file: &'a dyn DiskFile, limit: u64) -> BatchScan<'a> {
        BatchScan { file, limit, position: 0, buffer: Vec::new(), buffer_position: 0, chunk_bytes: BATCH_CHUNK_BYTES }
    }

    /// Begins with the batch at `position`, and reads `chunk_bytes` at a time.
    pub(crate) fn starting_at(self, position: u64, chunk_bytes: usize) -> BatchScan<'a> {
        BatchScan { position, buffer_position: position, chunk_bytes, ..self }
    }

    /// The next batch; `None` at the limit.
    pub(crate) fn next(&mut self) -> Result<Option<ScannedBatch<'_>>, ScanError> {
        let position = self.position;
        if position >= self.limit {
            return Ok(None);
        }
        self.fill(BATCH_HEADER_BYTES)?;
        let header = header_within(self.rest(), position..self.limit)?;
        self.fill(header.size_in_bytes())?;
        let skip = (position - self.buffer_position) as usize;
        let batch = verify(self.buffer.get(skip..).unwrap_or_default(), position, header)?;
        self.position += batch.bytes.len() as u64;
        Ok(Some(batch))
    }

    /// The buffered bytes after the last returned batch. They are not verified, and may end inside a batch.
    pub(crate) fn read_ahead(&self) -> &[u8] {
        self.rest()
    }

    fn rest(&self) -> &[u8] {
        let skip = (self.position - self.buffer_position) as usize;
        self.buffer.get(skip..).unwrap_or_default()
    }

    /// Buffers at least `needed` bytes from `position` on, if the file has them.
    fn fill(&mut self, needed: usize) -> io::Result<()> {
        if self.rest().len() >= needed {
            return Ok(());
        }
        let skip = ((self.position - self.buffer_position) as usize).min(self.buffer.len());
        self.buffer.drain(..skip);
        self.buffer_position = self.position;
        let kept = self.buffer.len();
        let left = usize::try_from(self.limit - self.position).unwrap_or(usize::MAX);
        self.buffer.resize(needed.max(self.chunk_bytes).min(left).max(kept), 0);
        let mut filled = kept;
        for piece in self.buffer[kept..].chunks_mut(PIECE_BYTES) {
            let read = self.file.read_at_most(piece, self.position + filled as u64)?;
            filled += read;
            if read < piece.len() {
                break;
            }
        }
        self.buffer.truncate(filled);
        Ok(())
    }
}

/// The header at the start of `bytes`, which were read from `range` of a file. Its batch must end within that range.
fn header_within(bytes: &[u8], range: Range<u64>) -> Result<BatchHeader, ScanError> {
    let header = header_of(bytes).map_err(|error| bad(range.start, &error))?;
    if header.size_in_bytes() as u64 > range.end - range.start {
        return Err(bad(range.start, "the batch extends beyond the end of the file"));
    }
    Ok(header)
}

/// Checks the checksum and the offsets of the batch at the start of `bytes`.
fn verify(bytes: &[u8], position: u64, header: BatchHeader) -> Result<ScannedBatch<'_>, ScanError> {
    let (batch, crc_is_valid) = match BatchView::parse(bytes) {
        Ok(batch) => (Some(batch), batch.crc_is_valid()),
        Err(BatchError::OldMagic { .. }) => {
            let message = MessageView::parse(bytes).map_err(|error| bad(position, &error))?;
            (None, message.crc_is_valid())
        }
        Err(error) => return Err(bad(position, &error)),
    };
    if !crc_is_valid {
        return Err(bad(position, "the batch has a wrong checksum"));
    }
    if header.last_offset_delta < 0 || header.base_offset < 0 || header.last_offset() < header.base_offset {
        return Err(bad(position, "the batch has invalid offsets"));
    }
    Ok(ScannedBatch { position, header, batch, bytes: bytes.get(..header.size_in_bytes()).unwrap_or_default() })
}

/// The header at the start of `bytes`; the branch for old messages runs only after parsing as today's format has failed.
fn header_of(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    match BatchHeader::parse(bytes) {
        Err(BatchError::OldMagic { .. }) => MessageView::peek_batch_header(bytes),
        parsed => parsed,
    }
}

/// Headers of the whole batches of `bytes`.
pub fn headers(bytes: &[u8]) -> impl Iterator<Item = BatchHeader> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let header = header_of(bytes.get(position..)?).ok()?;
        position += header.size_in_bytes();
        (position <= bytes.len()).then_some(header)
    })
}

fn bad(position: u64, reason: &(impl ToString + ?Sized)) -> ScanError {
    ScanError::Bad { position, reason: reason.to_string() }
}
