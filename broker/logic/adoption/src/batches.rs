//! Reads the record batches of one file, from its start, without changing it.
//!
//! Memory is bounded by the largest batch. Bytes that another process appends after the file was opened are not read.

use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_metadata::kraft::BATCH_BYTES_MAX;
use milena_protocol::record_batch::BATCH_HEADER_BYTES;
use milena_protocol::{BatchHeader, BatchView};
use milena_storage::disk::{Disk, DiskFile, Open};

const READ_BYTES: usize = 256 << 10;

/// A file of record batches.
pub(crate) struct BatchFile {
    file: Arc<dyn DiskFile>,
    len: u64,
    /// The start of the next batch.
    position: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
}

impl BatchFile {
    pub(crate) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Self> {
        let file = disk.open(path, Open::Read)?;
        Ok(Self { len: file.len()?, file, position: 0, buffer: Vec::new(), buffer_position: 0 })
    }

    /// The next batch. `None` at the end of the file, and at bytes that are not a whole batch with a valid checksum.
    pub(crate) fn next_batch(&mut self) -> io::Result<Option<BatchView<'_>>> {
        let Some(header) = self.header_at(self.position)? else { return Ok(None) };
        let size = header.size_in_bytes();
        if size > BATCH_BYTES_MAX || size as u64 > self.len - self.position {
            return Ok(None);
        }

        let start = self.fill(self.position, size)?;
        let batch = BatchView::parse(&self.buffer[start..]).ok().filter(BatchView::crc_is_valid);
        if batch.is_some() {
            self.position += size as u64;
        }
        Ok(batch)
    }

    /// The position at which reading has stopped, unless that is the end of the file.
    pub(crate) fn stopped_at(&self) -> Option<u64> {
        (self.position < self.len).then_some(self.position)
    }

    /// Whether a header that `matches` begins at any byte after the position at which reading has stopped.
    pub(crate) fn has_later_header(&mut self, matches: impl Fn(&BatchHeader) -> bool) -> io::Result<bool> {
        for position in self.position + 1..self.len {
            if self.header_at(position)?.as_ref().is_some_and(&matches) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        if self.len - position < BATCH_HEADER_BYTES as u64 {
            return Ok(None);
        }
        let start = self.fill(position, BATCH_HEADER_BYTES)?;
        Ok(BatchHeader::parse(&self.buffer[start..]).ok())
    }

    /// Brings `size` bytes of the file into the buffer, and returns the index at which they begin.
    fn fill(&mut self, position: u64, size: usize) -> io::Result<usize> {
        let buffer_end = self.buffer_position + self.buffer.len() as u64;
        if position < self.buffer_position || position + size as u64 > buffer_end {
            self.buffer.resize((self.len - position).min(size.max(READ_BYTES) as u64) as usize, 0);
            self.file.read_exact_at(&mut self.buffer, position)?;
            self.buffer_position = position;
        }
        Ok((position - self.buffer_position) as usize)
    }
}

/// The base offset in the name of a segment's `.log` file.
pub(crate) fn segment_base_offset(name: &str) -> Option<i64> {
    name.strip_suffix(".log").and_then(|digits| number(digits, 20))
}

/// A number in a file's name, which has exactly `width` digits.
pub(crate) fn number<T: std::str::FromStr>(digits: &str, width: usize) -> Option<T> {
    (digits.len() == width && digits.bytes().all(|byte| byte.is_ascii_digit())).then(|| digits.parse().ok())?
}
