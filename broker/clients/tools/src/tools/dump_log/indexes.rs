//! The files beside a segment: its three indexes and the snapshot of its producers.

use milena_storage::{AbortedTransaction, offset_index, snapshot, time_index, transaction_index};

use super::{Dump, Finding, optional_long, read};
use crate::segment::Segment;
use crate::shell::End;

impl Dump<'_> {
    pub(super) fn offset_index(&mut self) -> Result<(), End> {
        let (bytes, base_offset) = (read(self.path)?, self.base_offset()?);
        let mut segment = Segment::open(&self.path.with_extension("log"))?;
        let entries: Vec<_> = (0..bytes.len()).map_while(|index| offset_index::entry(&bytes, index)).collect();
        let Some(last) = entries.last() else {
            self.shell.say(format_args!("{} is empty.", self.path.display()));
            return Ok(());
        };
        if self.options.has("index-sanity-check") {
            return self.check_sanity(bytes.len(), offset_index::ENTRY_BYTES, last.relative_offset);
        }
        for entry in before_zeros(&entries, |entry| entry.relative_offset) {
            let offset = base_offset.wrapping_add(entry.relative_offset.into());
            let found = segment.batch_at(entry.position.into())?.map_or(-1, |batch| batch.header().last_offset());
            if found != offset {
                self.note(Finding::WrongOffset, offset, found);
            }
            if !self.options.has("verify-index-only") {
                self.shell.say(format_args!("offset: {offset} position: {}", entry.position));
            }
        }
        Ok(())
    }

    pub(super) fn time_index(&mut self) -> Result<(), End> {
        let (bytes, base_offset) = (read(self.path)?, self.base_offset()?);
        let mut segment = Segment::open(&self.path.with_extension("log"))?;
        let entries: Vec<_> = (0..bytes.len()).map_while(|index| time_index::entry(&bytes, index)).collect();
        if self.options.has("index-sanity-check") {
            if entries.last().map(|last| last.timestamp) < entries.first().map(|first| first.timestamp) {
                return Err(self.corrupt("its last timestamp is smaller than its first"));
            }
            return self.check_sanity(
                bytes.len(),
                time_index::ENTRY_BYTES,
                entries.last().map_or(0, |last| last.relative_offset),
            );
        }
        let mut positions = read(&self.path.with_extension("index"))?;
        positions.truncate(offset_index::valid_entries(&positions) * offset_index::ENTRY_BYTES);
        let mut previous = -1;
        for entry in before_zeros(&entries, |entry| entry.relative_offset) {
            let (offset, timestamp) = (base_offset.wrapping_add(entry.relative_offset.into()), entry.timestamp);
            let from = offset_index::lookup(&positions, entry.relative_offset);
            let (found_offset, found_timestamp) = batch_with(&mut segment, from.into(), offset)?;
            if found_offset == offset {
                if found_timestamp != timestamp {
                    self.note(Finding::WrongTimestamp, timestamp, found_timestamp);
                }
                if previous >= timestamp {
                    self.note(Finding::FallingTimestamp, timestamp, previous);
                }
            } else {
                self.note(Finding::MissingOffset, offset, found_offset);
            }
            if !self.options.has("verify-index-only") {
                self.shell.say(format_args!("timestamp: {timestamp} offset: {offset}"));
            }
            previous = timestamp;
        }
        Ok(())
    }

    pub(super) fn transaction_index(&mut self) -> Result<(), End> {
        for aborted in transaction_index::entries(&read(self.path)?) {
            let AbortedTransaction { producer_id, first_offset, last_offset, last_stable_offset } = aborted;
            self.shell.say(format_args!(
                "version: 0 producerId: {producer_id} firstOffset: {first_offset} lastOffset: {last_offset} \
                 lastStableOffset: {last_stable_offset}"
            ));
        }
        Ok(())
    }

    pub(super) fn producers(&mut self) -> Result<(), End> {
        let producers = snapshot::decode(&read(self.path)?);
        let producers = producers.inspect_err(|why| self.shell.complain(format_args!("Snapshot is corrupt: {why}")));
        for (id, producer) in producers.unwrap_or_default() {
            let batch = producer.batches().first().map(|batch| {
                format!(
                    " firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                    batch.first_sequence(),
                    batch.last_sequence,
                    batch.last_offset,
                    batch.offset_delta,
                    batch.timestamp
                )
            });
            self.shell.say(format_args!(
                "producerId: {id} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {} lastTimestamp: {}{}",
                producer.producer_epoch,
                producer.coordinator_epoch,
                optional_long(producer.current_txn_first_offset),
                producer.last_timestamp,
                batch.unwrap_or_default()
            ));
        }
        Ok(())
    }

    fn check_sanity(&mut self, length: usize, entry_bytes: usize, last_relative_offset: u32) -> Result<(), End> {
        if i32::try_from(last_relative_offset).is_err() {
            return Err(self.corrupt("its last offset is lower than its base offset"));
        }
        if !length.is_multiple_of(entry_bytes) {
            return Err(self.corrupt(&format!("its {length} bytes are not a multiple of {entry_bytes}")));
        }
        self.shell.say(format_args!("{} passed sanity check.", self.path.display()));
        Ok(())
    }

    fn corrupt(&self, why: &str) -> End {
        End::failed(format!("Corrupt index found, {}: {why}", self.path.display()))
    }
}

/// The entries before the zeros of a preallocated file. The first one always counts.
fn before_zeros<T>(entries: &[T], relative_offset: fn(&T) -> u32) -> &[T] {
    &entries[..(1..entries.len()).find(|index| relative_offset(&entries[*index]) == 0).unwrap_or(entries.len())]
}

/// The last offset and the largest timestamp of the first batch from `position` on that reaches `offset`; -1 if none does.
fn batch_with(segment: &mut Segment, mut position: u64, offset: i64) -> Result<(i64, i64), End> {
    while let Some(batch) = segment.batch_at(position)? {
        if batch.header().last_offset() >= offset {
            let largest =
                batch.records(&mut Vec::new())?.try_fold(-1, |largest, it| it.map(|it| it.timestamp.max(largest)))?;
            return Ok((batch.header().last_offset(), largest));
        }
        position += batch.header().size_in_bytes() as u64;
    }
    Ok((-1, -1))
}
