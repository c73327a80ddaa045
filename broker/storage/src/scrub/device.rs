//! Reads a .log from its device. The page cache could hide corruption there, and a scrub must not push other pages out of it.
//!
//! Bytes that the device cannot read appear as zeros. They are then corruption of this segment, and no failure of the log dir.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;
use parking_lot::Mutex;

use crate::disk::{DiskFile, Open, PIECE_BYTES};
use crate::error::DiskError;
use crate::segment::{LOG, Segment};

const ALIGNMENT: usize = 4096;
/// The kernel does not read ahead of a direct read.
const BLOCK_BYTES: usize = 1 << 20;
const EIO: i32 = 5;

/// The open .log of a segment.
#[derive(Clone, Debug)]
pub(super) struct OpenedFile {
    /// `None` if no bytes are left.
    file: Option<Arc<dyn DiskFile>>,
    /// Whether the file was removed from its directory. An open descriptor may still reach its bytes.
    pub(super) is_missing: bool,
}

impl OpenedFile {
    pub(super) fn new(segment: &Segment, is_active: bool) -> Result<OpenedFile, DiskError> {
        let (path, direct) = segment.with_path(LOG, |path| segment.disk().open(path, Open::Direct));
        let (file, is_missing) = match direct {
            // A direct read would make appends wait for the device.
            Ok(_) if is_active && segment.written().is_some() => (Some(segment.log_file()?), false),
            Ok(file) => (Some(file), false),
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => (Some(segment.log_file()?), false),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (segment.log_file().ok(), true),
            Err(error) => return Err(DiskError::new("open", &path)(error)),
        };
        Ok(OpenedFile { file, is_missing })
    }

    /// A reader of its first `size` bytes, for any position.
    pub(super) fn reader(&self, size: u64) -> DeviceFile {
        DeviceFile { file: self.file.clone(), size, block: Mutex::default() }
    }
}

/// Keeps the last block that it has read.
#[derive(Debug)]
pub(super) struct DeviceFile {
    file: Option<Arc<dyn DiskFile>>,
    size: u64,
    block: Mutex<Block>,
}

#[derive(Debug, Default)]
struct Block {
    /// Has spare bytes for alignment.
    buffer: Vec<u8>,
    /// The position in the file, and the number of bytes.
    held: Option<(u64, usize)>,
}

impl DeviceFile {
    fn copy_from_block(&self, file: &dyn DiskFile, to: &mut [u8], position: u64) -> io::Result<usize> {
        let (start, mut block) = (position - position % BLOCK_BYTES as u64, self.block.lock());
        let Block { buffer, held } = &mut *block;
        let block_bytes = (self.size.min(BLOCK_BYTES as u64) as usize).next_multiple_of(ALIGNMENT);
        buffer.resize(block_bytes + ALIGNMENT, 0);
        let skip = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        let bytes = &mut buffer[skip..skip + block_bytes];

        let len = match held.take() {
            Some((held, len)) if held == start => len,
            _ => read_block(file, bytes, start)?,
        };
        *held = Some((start, len));
        let rest = bytes.get((position - start) as usize..len).unwrap_or_default();
        let copied = rest.len().min(to.len());
        to[..copied].copy_from_slice(&rest[..copied]);
        Ok(copied)
    }
}

fn read_block(file: &dyn DiskFile, bytes: &mut [u8], start: u64) -> io::Result<usize> {
    let is_bad_sector = |error: &io::Error| error.raw_os_error() == Some(EIO);
    match file.read_at_most(bytes, start) {
        Err(error) if is_bad_sector(&error) => {}
        read => return read,
    }

    let len = file.len()?.saturating_sub(start).min(bytes.len() as u64) as usize;
    for (piece, position) in bytes.chunks_mut(PIECE_BYTES).zip((start..).step_by(PIECE_BYTES)) {
        match file.read_at_most(piece, position) {
            Err(error) if is_bad_sector(&error) => piece.fill(0),
            read => _ = read?,
        }
    }
    Ok(len)
}

impl FileSource for DeviceFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let is_whole = self.read_at_most(buffer, position)? == buffer.len();
        if is_whole { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}

impl DiskFile for DeviceFile {
    fn len(&self) -> io::Result<u64> {
        self.file.as_ref().map_or(Ok(0), |file| Ok(file.len()?.min(self.size)))
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let Some(file) = &self.file else { return Ok(0) };
        let (wanted, mut filled) = (self.size.saturating_sub(position).min(buffer.len() as u64) as usize, 0);
        while filled < wanted {
            match self.copy_from_block(&**file, &mut buffer[filled..wanted], position + filled as u64)? {
                0 => break,
                copied => filled += copied,
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_modified(&self, _: Timestamp) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
