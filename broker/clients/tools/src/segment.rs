//! Reads a file of record batches.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use milena_client::records::Batch;
use milena_protocol::{
    BatchError,
    record_batch::{HEADER_BYTES_UP_TO_MAGIC, size_at_start},
};

use crate::shell::End;

/// A segment file. Only one batch at a time is in memory.
pub(crate) struct Segment {
    path: PathBuf,
    file: File,
    pub(crate) length: u64,
    buffer: Vec<u8>,
}

impl Segment {
    pub(crate) fn open(path: &Path) -> Result<Self, End> {
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (length, file) = opened.map_err(|error| unreadable(path, &error))?;
        Ok(Self { path: path.to_owned(), file, length, buffer: Vec::new() })
    }

    /// The batch at this position; `None` if the file ends before the batch does.
    pub(crate) fn batch_at(&mut self, position: u64) -> Result<Option<Batch<'_>>, End> {
        if !self.fill(position, HEADER_BYTES_UP_TO_MAGIC)? {
            return Ok(None);
        }
        let size = match size_at_start(&self.buffer) {
            Ok(size) | Err(BatchError::OldMagic { size_in_bytes: size, .. }) => size,
            Err(error) => return Err(End::failed(format!("{} at position {position}: {error}", self.path.display()))),
        };
        Ok(if self.fill(position, size)? { Batch::parse(&self.buffer)? } else { None })
    }

    fn fill(&mut self, position: u64, size: usize) -> Result<bool, End> {
        if position + size as u64 > self.length {
            return Ok(false);
        }
        self.buffer.resize(size, 0);
        self.file.read_exact_at(&mut self.buffer, position).map_err(|error| unreadable(&self.path, &error))?;
        Ok(true)
    }
}

/// The error for a file that cannot be read.
pub(crate) fn unreadable(path: &Path, error: &io::Error) -> End {
    End::failed(format!("{}: {error}", path.display()))
}
