//! An open file of the simulated disk.

use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;

use milena_protocol::file_range::FileSource;
use milena_protocol::types::Timestamp;
use rand::Rng;

use super::{DiskFile, Fault, Node, SimDisk, State, stopped};

#[derive(Debug)]
pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) index: usize,
    pub(super) generation: u64,
}

impl SimFile {
    fn with<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.state.lock();
        if state.generation != self.generation || state.stopped {
            return Err(stopped());
        }
        act(&mut state)
    }

    fn bytes<'a>(&self, state: &'a mut State) -> &'a mut Vec<u8> {
        match state.nodes.get_mut(self.index) {
            Some(Node::File { bytes, .. }) => bytes,
            _ => unreachable!("only files are opened"),
        }
    }
}

impl FileSource for SimFile {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        if self.read_at_most(buffer, position)? < buffer.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        Ok(())
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.with(|state| Ok(self.bytes(state).len() as u64))
    }

    fn write_all_at(&self, content: &[u8], position: u64) -> io::Result<()> {
        self.with(|state| {
            let mut fails = state.change()?;
            if fails.is_none() && (state.is_full() || state.has_begun(Fault::FullOfData)) {
                fails = Some(io::Error::from(io::ErrorKind::StorageFull));
            }
            let written = if fails.is_some() { state.random.random_range(0..=content.len()) } else { content.len() };
            let start = usize::try_from(position).map_err(io::Error::other)?;
            let written = written.min(state.longest(self.index).saturating_sub(start));
            if fails.is_none() && written < content.len() {
                fails = Some(io::Error::from(io::ErrorKind::StorageFull));
            }
            let bytes = self.bytes(state);
            if written > 0 {
                let end = start + written;
                bytes.resize(bytes.len().max(end), 0);
                bytes[start..end].copy_from_slice(&content[..written]);
            }
            fails.map_or(Ok(()), Err)
        })
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.with(|state| {
            state.change_whole()?;
            let len = usize::try_from(len).map_err(io::Error::other)?;
            self.bytes(state).resize(len, 0);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        let hook = self.disk.during_syncs.lock().pop_front();
        if let Some(hook) = hook {
            hook();
        }
        self.with(|state| {
            state.change_whole()?;
            if let Some(Node::File { bytes, synced }) = state.nodes.get_mut(self.index) {
                synced.clone_from(bytes);
            }
            Ok(())
        })
    }

    /// It can fail, and it makes nothing durable.
    fn write_back(&self, _bytes: Range<u64>) -> io::Result<()> {
        self.with(State::change_whole)
    }

    /// Its files have no times.
    fn set_modified(&self, _modified: Timestamp) -> io::Result<()> {
        if self.disk.state.lock().is_foreign { Err(io::ErrorKind::PermissionDenied.into()) } else { Ok(()) }
    }

    fn read_at_most(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.with(|state| {
            state.reads += 1;
            if state.failing_read == Some(state.reads - 1) {
                return Err(io::Error::from_raw_os_error(5));
            }
            let bytes = self.bytes(state);
            let start = usize::try_from(position).map_err(io::Error::other)?.min(bytes.len());
            let read = buffer.len().min(bytes.len() - start);
            buffer[..read].copy_from_slice(&bytes[start..start + read]);
            state.bytes_read += read as u64;
            Ok(read)
        })
    }
}
