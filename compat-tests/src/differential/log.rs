//! What the workload knows of one partition, to aim offsets, times and sizes at its edges.

use rand::{Rng, rngs::SmallRng};

use super::workload::one_of;

/// The earliest time of a record, in the year 2100. Markers carry the clock, so they are older than every record.
pub(super) const FIRST_TIME: i64 = 4_102_444_800_000;

const MARKER_BYTES: i32 = 78;

/// A batch in the log.
pub(super) struct Stored {
    /// The offset after its last record.
    pub(super) end: i64,
    pub(super) bytes: i32,
    /// The latest time of its records; `None` for a marker.
    pub(super) time: Option<i64>,
}

/// One partition, as far as Kafka's answers have shown it.
#[derive(Default)]
pub(super) struct Log {
    pub(super) start: i64,
    batches: Vec<Stored>,
}

impl Log {
    pub(super) fn end(&self) -> i64 {
        self.batches.last().map_or(0, |batch| batch.end)
    }

    pub(super) fn has_records(&self) -> bool {
        self.batches.iter().any(|batch| batch.time.is_some())
    }

    /// Notes a batch that was appended at `offset`.
    pub(super) fn append(&mut self, offset: i64, batch: Stored) {
        self.extend_to(offset);
        self.batches.push(batch);
    }

    /// Notes that the log reaches `end`. Only markers are appended without a Produce request.
    pub(super) fn extend_to(&mut self, end: i64) {
        self.batches.extend((self.end() + 1..=end).map(|end| Stored { end, bytes: MARKER_BYTES, time: None }));
    }

    /// The size of `count` batches from the one that holds `offset`.
    pub(super) fn bytes_from(&self, offset: i64, count: usize) -> i32 {
        let first = self.batches.partition_point(|batch| batch.end <= offset);
        self.batches[first..].iter().take(count).map(|batch| batch.bytes).sum()
    }

    /// An offset, mostly within the log and often at one of its ends.
    pub(super) fn some_offset(&self, random: &mut SmallRng) -> i64 {
        let (start, end) = (self.start, self.end().max(self.start));
        match random.random_range(0..40) {
            0 => one_of(random, &[start - 1, end + 1, -1, 0, i64::MAX]),
            1..=4 => start,
            5..=10 => end,
            11..=22 => (end - random.random_range(1..12)).max(start),
            _ => random.random_range(start..=end),
        }
    }

    /// The end of the batch that holds `offset`, or `offset` itself if a batch begins there or none holds it.
    pub(super) fn edge_from(&self, offset: i64) -> i64 {
        let end = self.batches.iter().map(|batch| batch.end).find(|end| *end >= offset);
        end.filter(|_| offset > 0).unwrap_or(offset)
    }

    /// A time that is later than all deleted records and markers; 0 if nothing is deleted.
    pub(super) fn time_after_deleted(&self) -> i64 {
        let edge = self.edge_from(self.start);
        let touched = self.batches.iter().take_while(|batch| batch.end <= edge);
        touched.map(|batch| batch.time.unwrap_or(FIRST_TIME) + 1).max().unwrap_or(0)
    }

    /// A time near that of some record.
    pub(super) fn some_time(&self, random: &mut SmallRng) -> i64 {
        let batch = self.batches.get(random.random_range(0..=self.batches.len()));
        batch.and_then(|batch| batch.time).unwrap_or(FIRST_TIME) + random.random_range(-8..2)
    }
}
