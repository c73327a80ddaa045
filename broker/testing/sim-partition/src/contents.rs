//! The records of a log as the simulation knows them: what was written, for comparing replicas without reading disks.

use milena_protocol::record_batch::batches;
use milena_protocol::records::records;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::LogReader;

/// Keys of an idempotent producer.
const KEYS: u64 = 60;
/// Records between a row and its tombstone.
const ROW_LIFE: u64 = 101;

/// One record. Every value is written once by its producer, so that it tells records apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) value: u64,
}

impl Record {
    /// The value of a producer's record with this number.
    pub(crate) fn value(producer: u64, number: u64) -> u64 {
        producer << 32 | number
    }

    /// The producer that wrote a value, and the record's number, counted from 0.
    pub(crate) fn origin(value: u64) -> (u64, u64) {
        (value >> 32, value & u64::from(u32::MAX))
    }

    /// The key of a value. Idempotent producers repeat theirs long after the acknowledgement. The other one writes rows and deletes some.
    pub(crate) fn key(value: u64) -> u64 {
        match Record::origin(value) {
            (0, number) if Record::is_tombstone(value) => number.saturating_sub(ROW_LIFE),
            (0, number) => number,
            (producer, number) => Record::value(producer, number % KEYS),
        }
    }

    /// Whether the record deletes its key. The value then stands only in its header.
    pub(crate) fn is_tombstone(value: u64) -> bool {
        matches!(Record::origin(value), (0, number) if number % 3 == 2)
    }
}

/// The records from `start` on. Compaction leaves `None`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    start: Offset,
    records: Vec<Option<Record>>,
    /// Records from here on may be others than at the last check.
    lowest_change: Offset,
    /// Everything below is on stable storage, also if the log has forgotten that in a crash.
    flushed: Offset,
    /// The log was opened again or truncated: of each producer it remembers the last batch, and looks for others when asked.
    pub(crate) has_read_producers: bool,
}

impl Contents {
    pub(crate) fn end(&self) -> Offset {
        self.start + self.records.len() as Offset
    }

    /// The log calls everything below `recovery_point` flushed. Answers how far it is.
    pub(crate) fn note_flushed(&mut self, recovery_point: Offset) -> Offset {
        self.flushed = self.flushed.max(recovery_point);
        self.flushed
    }

    /// The lowest offset that was cut since the last call.
    pub(crate) fn take_lowest_change(&mut self) -> Offset {
        std::mem::replace(&mut self.lowest_change, Offset::MAX)
    }

    /// The offset of the first record.
    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    /// Where a value stands.
    pub(crate) fn offset_of(&self, value: u64) -> Option<Offset> {
        self.since(self.start).find(|(_, record)| record.value == value).map(|(offset, _)| offset)
    }

    /// Whether a record of the producer stands at `from` or later.
    pub(crate) fn has_record_of(&self, producer: u64, from: Offset) -> bool {
        self.since(from).any(|(_, record)| Record::origin(record.value).0 == producer)
    }

    /// The records from an offset on, with their offsets.
    pub(crate) fn since(&self, from: Offset) -> impl Iterator<Item = (Offset, &Record)> {
        (from.max(self.start)..self.end()).filter_map(|offset| Some((offset, self.get(offset)?)))
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<&Record> {
        self.records.get(usize::try_from(offset - self.start).ok()?)?.as_ref()
    }

    /// Whether the log covers an offset and has no record there.
    pub(crate) fn has_gap_at(&self, offset: Offset) -> bool {
        (self.start..self.end()).contains(&offset) && self.get(offset).is_none()
    }

    /// Adds the records of whole batches that continue the log.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        for batch in batches(bytes).map_while(Result::ok) {
            let header = batch.header();
            if self.records.is_empty() {
                self.start = self.start.min(header.base_offset);
            }
            assert!(header.base_offset >= self.end(), "batches do not overlap");
            self.records.resize((header.next_offset() - self.start) as usize, None);
            for (offset, record) in decode(batch.bytes()) {
                self.records[(offset - self.start) as usize] = Some(record);
            }
        }
    }

    /// The log ends at `end` now.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.lowest_change = self.lowest_change.min(end);
        self.flushed = self.flushed.min(end);
        self.has_read_producers = true;
        self.records.truncate(usize::try_from(end - self.start).unwrap_or(0));
        if self.records.is_empty() {
            self.start = end;
        }
    }

    /// The log is empty and starts at `start` now.
    pub(crate) fn start_at(&mut self, start: Offset) {
        *self = Contents { start, flushed: start, ..Contents::default() };
    }

    /// Adds records that a leader has placed at the end of its log.
    pub(crate) fn push(&mut self, records: impl Iterator<Item = Record>) {
        self.records.extend(records.map(Some));
    }

    /// Reads a whole log again. What was flushed before is so still.
    pub(crate) fn read_again(&self, reader: &LogReader) -> Result<Contents, String> {
        let (start, flushed) = (reader.log_start_offset(), self.flushed);
        let mut contents = Contents { start, flushed, has_read_producers: true, ..Contents::default() };
        let mut next = reader.log_start_offset();
        while next < reader.log_end_offset() {
            let plan = reader.read(next, usize::MAX, Offset::MAX, true).map_err(|error| error.to_string())?;
            let Some(range) = plan.range else { break };
            let mut bytes = vec![0; range.len];
            range.source.read_exact_at(&mut bytes, range.position).map_err(|error| error.to_string())?;
            contents.append(&bytes);
            next = contents.end();
        }
        contents.records.resize((reader.log_end_offset() - contents.start) as usize, None);
        Ok(contents)
    }
}

/// Offsets and records of whole batches.
pub(crate) fn decode(bytes: &[u8]) -> Vec<(Offset, Record)> {
    let mut found = Vec::new();
    for batch in batches(bytes).map_while(Result::ok) {
        let header = batch.header();
        for mut record in records(batch.record_bytes(), header.records_count).map_while(Result::ok) {
            let value = record.value.or_else(|| record.headers.next()?.value);
            let value = value.and_then(|value| value.try_into().ok()).map_or(0, u64::from_be_bytes);
            let offset = header.base_offset + i64::from(record.offset_delta);
            found.push((offset, Record { leader_epoch: header.leader_epoch, value }));
        }
    }
    found
}
