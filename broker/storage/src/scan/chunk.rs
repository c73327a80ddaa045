//! Reads whole batches into one buffer, and verifies them there.

use std::io;
use std::ops::Range;

use milena_protocol::record_batch::BATCH_HEADER_BYTES;

use super::{ScanError, ScannedBatch, header_within, verify};
use crate::disk::{DiskFile, PIECE_BYTES};

/// The first batches in a range of a file: at least one, and otherwise at most `bytes_max`.
#[derive(Debug)]
pub(crate) struct ChunkScan<'a> {
    file: &'a dyn DiskFile,
    range: Range<u64>,
    bytes_max: usize,
    /// After `filled` it keeps its earlier contents, because zeroing them would cost a pass.
    buffer: Vec<u8>,
    /// Bytes that were read.
    filled: usize,
    /// Bytes of the batches that `next` has returned.
    verified: usize,
}

impl<'a> ChunkScan<'a> {
    pub(crate) fn new(file: &'a dyn DiskFile, range: Range<u64>, bytes_max: usize, buffer: Vec<u8>) -> Self {
        Self { file, range, bytes_max, buffer, filled: 0, verified: 0 }
    }

    /// The next batch; `None` at the end of the range, or if the batch does not fit.
    pub(crate) fn next(&mut self) -> Result<Option<ScannedBatch<'_>>, ScanError> {
        let start = self.verified;
        let bytes_max = self.bytes_max;
        let position = self.range.start + start as u64;
        let fits = |size: usize| start == 0 || start + size <= bytes_max;
        if position >= self.range.end || !fits(BATCH_HEADER_BYTES) {
            return Ok(None);
        }

        self.fill(start + BATCH_HEADER_BYTES)?;
        let header = header_within(&self.buffer[start..self.filled], position..self.range.end)?;
        if !fits(header.size_in_bytes()) {
            return Ok(None);
        }

        self.fill(start + header.size_in_bytes())?;
        let batch = verify(&self.buffer[start..self.filled], position, header)?;
        self.verified += batch.bytes.len();
        Ok(Some(batch))
    }

    /// The batches that `next` has returned.
    pub(crate) fn into_bytes(mut self) -> Vec<u8> {
        self.buffer.truncate(self.verified);
        self.buffer
    }

    /// Reads until the buffer has `needed` bytes, or the range or the file ends.
    fn fill(&mut self, needed: usize) -> io::Result<()> {
        let end = needed.max(self.bytes_max).min((self.range.end - self.range.start) as usize);
        self.buffer.reserve_exact(end.saturating_sub(self.buffer.len()));
        while self.filled < needed.min(end) {
            let piece = self.filled..end.min(self.filled + PIECE_BYTES);
            self.buffer.resize(self.buffer.len().max(piece.end), 0);
            match self.file.read_at_most(&mut self.buffer[piece], self.range.start + self.filled as u64)? {
                0 => break,
                read => self.filled += read,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_protocol::records::BatchBuilder;

    use super::*;
    use crate::disk::{Disk as _, Open, SimDisk};

    fn batch(value_bytes: usize) -> Vec<u8> {
        let (mut builder, value) = (BatchBuilder::new(), vec![1_u8; value_bytes]);
        builder.append(0, None, Some(value.as_slice()), []);
        builder.build().unwrap().to_vec()
    }

    fn read(contents: &[u8], range: Range<usize>, bytes_max: usize, buffer: Vec<u8>) -> Result<Vec<u8>, ScanError> {
        let disk = SimDisk::new(1);
        disk.create_dir_all(Path::new("/data")).unwrap();
        let file = disk.open(Path::new("/data/log"), Open::Create).unwrap();
        file.write_all_at(contents, 0).unwrap();

        let mut scan = ChunkScan::new(&*file, range.start as u64..range.end as u64, bytes_max, buffer);
        while scan.next()?.is_some() {}
        Ok(scan.into_bytes())
    }

    #[test]
    fn a_chunk_has_the_batches_that_fit_and_at_least_one() {
        let batches = [10, 2 * PIECE_BYTES, 20, 30].map(batch);
        let contents = batches.concat();
        let [one, two, three, all] = [1, 2, 3, 4].map(|count| batches[..count].concat().len());
        for (start, bytes_max, end) in
            [(0, two - 1, one), (0, two, two), (0, three, three), (one, 1, two), (one, 2 * all, all), (all, 1, all)]
        {
            for buffer in [Vec::new(), vec![7; 100], vec![7; all]] {
                let chunk = read(&contents, start..all, bytes_max, buffer).unwrap();
                assert_eq!(chunk, contents[start..end], "{bytes_max} bytes from {start}");
            }
        }
    }

    #[test]
    fn earlier_contents_of_the_buffer_do_not_complete_a_file_that_was_cut() {
        let (sound, second) = ([batch(10), batch(10)].concat(), batch(10).len());
        for length in [second, second + 20, sound.len() - 1] {
            let outcome = read(&sound[..length], 0..sound.len(), 1_000, sound.clone());
            assert!(matches!(outcome, Err(ScanError::Bad { position, .. }) if position == second as u64), "{length}");
        }
    }
}
