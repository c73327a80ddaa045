//! Hands records to a member: first those that are available again, then new ones.

use std::ops::Range;
use std::sync::Arc;

use milena_protocol::Offset;
use milena_protocol::messages::share_fetch::AcquiredRecords;

use super::{Run, State, Window};
use crate::{Millis, ShareConfig};

/// Maximum offsets by which a delivery exceeds its limit to reach the end of a batch. Even with the maximum of record
/// locks, the window then has fewer runs than the share coordinator can store.
const ROUNDING_MAX: i64 = 25_000;

/// A batch of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub offsets: Range<Offset>,
    /// Whether the group reads only committed records, and these are aborted.
    pub is_aborted: bool,
}

/// The limits of a member's fetch from one partition.
#[derive(Clone, Debug)]
pub struct AcquireRequest {
    /// The member's id.
    pub member: Arc<str>,
    pub max_records: i64,
    /// New records form portions of at least this many offsets.
    pub batch_size: i64,
    /// Whether `max_records` holds exactly (KIP-1206). Otherwise a delivery goes on to the end of a batch or a portion.
    pub is_exact: bool,
    /// Whether the response has no records of other partitions yet.
    pub is_first: bool,
}

/// A delivery under construction.
struct Delivery<'a> {
    request: &'a AcquireRequest,
    batches: &'a [Batch],
    /// The state of its records.
    acquired: State,
    config: &'a ShareConfig,
    /// How many more records it may take.
    records_left: i64,
    ranges: Vec<AcquiredRecords>,
}

impl Window {
    /// The offsets to read for a delivery of `max_records`. `None` if the window is full and nothing in it is available.
    pub fn wanted(&self, max_records: i64, config: &ShareConfig) -> Option<Range<Offset>> {
        let (mut first, mut end, mut left) = (None, self.start_offset, max_records);
        let mut offset = self.start_offset;
        for (&run_start, run) in &self.runs {
            let hole = (offset..run_start, run_start.min(offset.saturating_add(left)));
            let available = (run_start..if run.is_available() { run.end } else { run_start }, run.portion.end);
            for (offsets, read_until) in [hole, available] {
                if !offsets.is_empty() && left > 0 {
                    first = first.or(Some(offsets.start));
                    (end, left) = (read_until, left - (offsets.end - offsets.start));
                }
            }
            offset = run.end;
        }

        let new = left.min(i64::from(config.partition_max_record_locks) - self.width());
        if new > 0 { Some(first.unwrap_or(offset)..offset.saturating_add(new)) } else { Some(first?..end) }
    }

    /// Acquires records among `batches`, which a read from the offset `from` on has found. Returns ascending ranges.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest,
        from: Offset,
        batches: &[Batch],
        now: Millis,
        config: &ShareConfig,
    ) -> Vec<AcquiredRecords> {
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return Vec::new() };
        self.archive_removed(from.max(self.start_offset)..first.offsets.start);

        // A full window takes no new records, and still delivers those inside it.
        let free = i64::from(config.partition_max_record_locks) - self.width();
        let (records_left, end) = match free {
            1.. => (request.max_records.min(free), last.offsets.end),
            _ => (request.max_records, last.offsets.end.min(self.end())),
        };
        let lock_ends = now + Millis::from(config.record_lock_duration_ms);
        let acquired = State::Acquired { member: Arc::clone(&request.member), lock_ends };
        let mut delivery = Delivery { request, batches, acquired, config, records_left, ranges: Vec::new() };

        let mut offset = first.offsets.start.max(self.start_offset);
        while offset < end && delivery.records_left > 0 {
            offset = match self.run_at(offset) {
                Some((_, run)) => self.acquire_again(&mut delivery, offset..run.portion.end.min(end)),
                None => self.acquire_new(&mut delivery, offset..self.next_run(offset).min(end)),
            };
        }

        let ranges = self.archive_aborted(delivery.ranges, batches);
        if ranges.is_empty() {
            self.advance();
        }
        ranges
    }

    /// Undoes a delivery that was never sent.
    pub fn take_back(&mut self, member: &str, ranges: &[AcquiredRecords]) {
        for range in ranges {
            for run in self.runs_in(offsets_of(range)).filter(|run| run.holder() == Some(member)) {
                run.state = State::Available;
                run.delivery_count -= 1;
            }
        }
    }

    /// Acquires the beginning of `unknown`, which has no run. Returns where the new runs end.
    fn acquire_new(&mut self, delivery: &mut Delivery<'_>, unknown: Range<Offset>) -> Offset {
        let limit = unknown.end.min(unknown.start.saturating_add(delivery.records_left));
        let cut_batch = delivery.batches.iter().find(|batch| batch.offsets.contains(&(limit - 1)));
        let end =
            cut_batch.map_or(limit, |batch| batch.offsets.end.min(unknown.end).min(limit.saturating_add(ROUNDING_MAX)));

        let mut start = unknown.start;
        let borders = delivery.batches.iter().map(|batch| batch.offsets.start).filter(|border| *border < end);
        for border in borders.filter(|_| !delivery.request.is_exact).chain([end]) {
            if border == end || border - start >= delivery.request.batch_size.max(1) {
                self.runs.insert(start, Run::new(start..border, State::Available, 0));
                let taken = start..if delivery.request.is_exact { limit } else { border };
                delivery.records_left -= taken.end - taken.start;
                delivery.ranges.push(self.take(taken, &delivery.acquired));
                start = border;
            }
        }
        end
    }

    /// Acquires the available records in a part of one portion. Returns where that part ends.
    ///
    /// From half of the delivery limit on, a portion is delivered alone, and is halved with each attempt. A record's
    /// last attempt delivers only that record, so that a bad record does not exhaust the attempts of its neighbours.
    fn acquire_again(&mut self, delivery: &mut Delivery<'_>, part: Range<Offset>) -> Offset {
        let limit = delivery.config.delivery_count_limit;
        let halved_from = delivery.config.halved_from();
        self.split_at(part.start);
        let available = self.runs.range(part.clone()).filter(|(_, run)| run.is_available());
        let available: Vec<(Offset, Run)> = available.map(|(first, run)| (*first, run.clone())).collect();
        let is_halved = available.iter().any(|(_, run)| run.delivery_count >= halved_from);
        if is_halved && !(delivery.request.is_first && delivery.ranges.is_empty()) {
            delivery.records_left = 0;
            return part.end;
        }

        let (mut taken, mut most) = (0, if delivery.request.is_exact { delivery.records_left } else { i64::MAX });
        for (first, run) in available {
            if limit > 2 && run.delivery_count == limit - 1 {
                most = 1;
            } else if run.delivery_count >= halved_from {
                let halvings = (run.delivery_count - halved_from + 1).min(63);
                most = most.min(((run.portion.end - run.portion.start) >> halvings).max(1));
            }
            if taken >= most {
                break;
            }
            let count = (run.end.min(part.end) - first).min(most - taken);
            let range = self.take(first..first + count, &delivery.acquired);
            match delivery.ranges.last_mut().filter(|_| taken > 0) {
                Some(before) if (before.last_offset + 1, before.delivery_count) == (first, range.delivery_count) => {
                    before.last_offset = range.last_offset;
                }
                _ => delivery.ranges.push(range),
            }
            taken += count;
        }
        delivery.records_left = if is_halved { 0 } else { delivery.records_left - taken };
        part.end
    }

    /// Acquires a part of one available run.
    fn take(&mut self, offsets: Range<Offset>, acquired: &State) -> AcquiredRecords {
        let mut range =
            AcquiredRecords { first_offset: offsets.start, last_offset: offsets.end - 1, delivery_count: 0 };
        for run in self.runs_in(offsets) {
            debug_assert!(run.is_available(), "a record has one holder");
            run.state = acquired.clone();
            run.delivery_count = run.delivery_count.saturating_add(1);
            range.delivery_count = run.delivery_count;
        }
        range
    }

    /// Archives offsets whose batches are removed. That is not stored: the next leader sees the same gap.
    pub(super) fn archive_removed(&mut self, gap: Range<Offset>) {
        if gap.is_empty() {
            return;
        }
        let mut offset = gap.start;
        while offset < gap.end {
            let end = self.run_at(offset).map_or_else(|| self.next_run(offset), |(_, run)| run.end).min(gap.end);
            if self.run_at(offset).is_none() {
                self.runs.insert(offset, Run::new(offset..end, State::Archived, 0));
            }
            offset = end;
        }
        self.runs_in(gap).filter(|run| run.is_available()).for_each(|run| run.state = State::Archived);
        self.advance();
    }

    /// Archives the aborted records among those that were just acquired, and returns the others. That is not stored either.
    fn archive_aborted(&mut self, ranges: Vec<AcquiredRecords>, batches: &[Batch]) -> Vec<AcquiredRecords> {
        let mut kept = Vec::with_capacity(ranges.len());
        for mut range in ranges {
            let offsets = offsets_of(&range);
            let later = &batches[batches.partition_point(|batch| batch.offsets.end <= offsets.start)..];
            for batch in
                later.iter().take_while(|batch| batch.offsets.start < offsets.end).filter(|batch| batch.is_aborted)
            {
                let aborted = batch.offsets.start.max(offsets.start)..batch.offsets.end.min(offsets.end);
                if range.first_offset < aborted.start {
                    kept.push(AcquiredRecords { last_offset: aborted.start - 1, ..range });
                }
                range.first_offset = aborted.end;
                self.runs_in(aborted).for_each(|run| run.state = State::Archived);
            }
            if range.first_offset <= range.last_offset {
                kept.push(range);
            }
        }
        kept
    }
}

fn offsets_of(range: &AcquiredRecords) -> Range<Offset> {
    range.first_offset..range.last_offset + 1
}
