//! Compares the last committed value of each key, while both sides compact and take new records.
//!
//! 1. The first read of the range compares the records that both sides have. It remembers only the keys whose last record is
//!    on one side alone. If there are too many, it keeps a share of the hashes, and later rounds take the other shares.
//! 2. A second read finds the last value of these keys on each side. A tombstone counts as no value, because it expires.
//! 3. A key that is written again above the range is dropped: the new record allows each side to remove the old ones.
//! 4. Steps 2 and 3 run once more, because a tombstone may expire between the read of its value and its own.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use super::Record;

/// How many reads one share of the keys gets at most.
const READS_MAX: u8 = 5;

/// The next read of the command. It uses `read_committed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// The compared offsets, for [`Keys::take`].
    Range,
    /// On each side, all records above them, for [`Keys::take_later`].
    Tails,
}

/// How the sides differ at an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Difference {
    /// They have different records.
    Changed,
    /// The last value of a key at the source is not the last one here.
    Missing,
    /// The copy has a value that the source has deleted, or never had.
    Revived,
}

/// The comparison of one partition.
#[derive(Debug)]
pub struct Keys {
    doubts_max: usize,
    /// The producers whose transactions a forced cutover has aborted. The source may have committed them.
    forced: BTreeSet<i64>,
    /// The hashes of this round's keys.
    share: RangeInclusive<u64>,
    /// How many reads this round has begun.
    reads: u8,
    /// The keys that may differ, each with the offset of its last value at the source and in the copy.
    doubts: BTreeMap<u64, [Option<i64>; 2]>,
    first: Option<(i64, Difference)>,
}

impl Keys {
    /// A comparison that remembers at most `doubts_max` keys at once, and at least one.
    pub fn new(doubts_max: usize, forced: BTreeSet<i64>) -> Self {
        Self {
            doubts_max: doubts_max.max(1),
            forced,
            share: 0..=u64::MAX,
            reads: 0,
            doubts: BTreeMap::new(),
            first: None,
        }
    }

    /// Ends a read, and begins the next one. `None` at the end of the comparison.
    pub fn next_read(&mut self) -> Option<Read> {
        if self.reads.is_multiple_of(2) {
            self.doubts.retain(|_, [source, copy]| source != copy);
        }
        if self.reads == READS_MAX || (self.reads > 0 && self.doubts.is_empty()) {
            for [source, copy] in std::mem::take(&mut self.doubts).into_values() {
                let difference = if source > copy { Difference::Missing } else { Difference::Revived };
                self.note(source.max(copy).unwrap_or_default(), difference);
            }
            self.share = self.share.end().checked_add(1)?..=u64::MAX;
            self.reads = 0;
        }

        self.reads += 1;
        if self.reads > 1 && !self.reads.is_multiple_of(2) {
            return Some(Read::Tails);
        }
        for last in self.doubts.values_mut() {
            *last = [None, None];
        }
        Some(Read::Range)
    }

    /// Takes the records with the lowest offset. A queue must be empty only at the end of the range. Returns `false` if both are.
    pub fn take(&mut self, source: &mut VecDeque<Record>, copy: &mut VecDeque<Record>) -> bool {
        let Some(offset) = source.front().into_iter().chain(copy.front()).map(|record| record.offset).min() else {
            return false;
        };
        let pop = |queue: &mut VecDeque<Record>| {
            if queue.front().is_some_and(|record| record.offset == offset) { queue.pop_front() } else { None }
        };
        let source = pop(source).filter(|record| record.aborted_producer.is_none());
        let is_excused = |producer: i64| source.is_some() && self.forced.contains(&producer);
        let copy = pop(copy).filter(|record| record.aborted_producer.is_none_or(is_excused));

        match (source, copy) {
            (Some(source), Some(copy)) if source.hash != copy.hash => self.note(offset, Difference::Changed),
            (Some(record), Some(_)) if self.reads == 1 => self.forget(&record),
            _ => {
                for (side, record) in [source, copy].into_iter().enumerate() {
                    if let Some(record) = record {
                        self.remember(side, &record);
                    }
                }
            }
        }
        true
    }

    /// Takes a record above the range, from either side.
    pub fn take_later(&mut self, record: &Record) {
        if record.aborted_producer.is_none() {
            self.forget(record);
        }
    }

    /// Whether any key may still differ. If not, the read of the tails may end.
    pub fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    /// The difference with the lowest offset.
    pub fn difference(&self) -> Option<(i64, Difference)> {
        self.first
    }

    fn note(&mut self, offset: i64, difference: Difference) {
        self.first = self.first.into_iter().chain([(offset, difference)]).min();
    }

    fn forget(&mut self, record: &Record) {
        if let Some(key) = record.key_hash {
            self.doubts.remove(&key);
        }
    }

    fn remember(&mut self, side: usize, record: &Record) {
        let is_wanted =
            |key: &u64| if self.reads == 1 { self.share.contains(key) } else { self.doubts.contains_key(key) };
        let Some(key) = record.key_hash.filter(is_wanted) else { return };
        self.doubts.entry(key).or_default()[side] = (!record.is_tombstone).then_some(record.offset);
        if self.doubts.len() > self.doubts_max
            && let Some((highest, _)) = self.doubts.pop_last()
        {
            let last = highest - 1;
            self.share = *self.share.start()..=last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Difference::{Changed, Missing, Revived};
    use super::*;

    /// The range ends here.
    const END: i64 = 10;

    /// Each word is a record at the next offset: `a1` has the key `a`, `a` is its tombstone, `a1!` is aborted, and `.` is a gap.
    fn log(text: &str) -> Vec<Record> {
        let record = |(offset, word): (i64, &str)| {
            let (key, value) = word.trim_end_matches('!').as_bytes().split_at(1);
            let value = (!value.is_empty()).then_some(value);
            let aborted_producer = word.ends_with('!').then_some(7);
            Record { aborted_producer, ..Record::new(offset, 0, Some(key), value, std::iter::empty()) }
        };
        (0..).zip(text.split(' ')).filter(|(_, word)| *word != ".").map(record).collect()
    }

    /// `copies` has the copy as each read finds it; the last one stays.
    fn compare(mut keys: Keys, source: &str, copies: &[&str]) -> Option<(i64, Difference)> {
        let mut count = 0;
        while let Some(read) = keys.next_read() {
            let logs = [log(source), log(copies[count.min(copies.len() - 1)])];
            count += 1;
            if read == Read::Tails {
                for record in logs.iter().flatten().filter(|record| record.offset >= END) {
                    keys.take_later(record);
                }
            } else {
                let [mut source, mut copy] =
                    logs.map(|log| log.into_iter().filter(|record| record.offset < END).collect::<VecDeque<_>>());
                while keys.take(&mut source, &mut copy) {
                    assert!(keys.doubts.len() <= keys.doubts_max);
                }
            }
        }
        keys.difference()
    }

    #[track_caller]
    fn check(source: &str, copy: &str, expected: Option<(i64, Difference)>) {
        for doubts_max in [1, 2, 100] {
            assert_eq!(compare(Keys::new(doubts_max, BTreeSet::new()), source, &[copy]), expected, "{doubts_max} keys");
        }
    }

    #[test]
    fn sides_that_are_compacted_to_different_degrees_are_equal() {
        for (one, other) in [
            ("a1 b1 c1 d1 a2 b2 c2 d2", ". b1 . . a2 b2 c2 d2"),
            ("a1 b1 a", ". b1 a"),
            ("a1 b1 a", ". b1 ."),
            ("a1 a2! b1", "a1 . b1"),
            ("a1 b1 . . . . . . . . a2", ". b1 . . . . . . . . a2"),
            ("a1 b1", ". b1 . . . . . . . . a"),
        ] {
            check(one, other, None);
            check(other, one, None);
        }
    }

    #[test]
    fn one_changed_or_missing_record_is_found() {
        check("a1 b1 c1", "a1 b2 c1", Some((1, Changed)));
        check("a1 b1 c1 d1", "a1 . . .", Some((1, Missing)));
        check("a1 b1 a2", "a1 b1 .", Some((2, Missing)));
        check("a1 b1 . . . . . . . . a2!", ". b1", Some((0, Missing)));
    }

    #[test]
    fn a_revived_key_is_found() {
        check(". b1 .", "a1 b1 .", Some((0, Revived)));
        check("a1 b1 a", "a1 b1 .", Some((0, Revived)));
        check("a1 a2!", "a1 a2", Some((1, Revived)));
    }

    #[test]
    fn a_tombstone_may_expire_during_a_read() {
        let copies = ["a1 b1 a", "a1 b1 .", ". b1 ."];
        assert_eq!(compare(Keys::new(9, BTreeSet::new()), ". b1 .", &copies), None);
    }

    #[test]
    fn the_source_may_commit_what_a_forced_cut_over_has_aborted() {
        check(". a2", "a1 a2!", Some((1, Missing)));
        for source in [". a2", "a1 a2!"] {
            assert_eq!(compare(Keys::new(9, BTreeSet::from([7])), source, &["a1 a2!"]), None);
        }
    }
}
