//! Compares a partition of the source with its copy, for `--verify`.
//!
//! The command reads both clusters as a client. [`Bounds`] says which offsets it reads. Batches must be equal except for their
//! leader epoch; a compacted topic is compared by [`keys`].

pub mod keys;
pub mod metadata;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use milena_protocol::records::Header;

use crate::api::State;

/// A result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    /// The clusters differ.
    Different(String),
    /// Something could not be compared.
    NotSeen(String),
    /// The user lacks a permission for this data. A mirror does not need that permission.
    Hidden(String),
    /// Records were declared lost. They cannot be compared.
    Lost(String),
    /// An expected difference between the clusters.
    Note(String),
}

/// The log start and the high watermark on both sides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bounds {
    /// The bounds of the source.
    pub source: Range<i64>,
    /// The bounds of the copy. They were read before those of the source, so they cannot be higher without a fault.
    pub copy: Range<i64>,
}

impl Bounds {
    /// Whether the copy has yet to reach the source's start or end.
    pub fn is_behind(&self) -> bool {
        self.copy.start < self.source.start || self.copy.end < self.source.end
    }

    /// Moves the copy's bounds forward to newer values, but not beyond those of the source. Returns whether they have moved.
    pub fn advance(&mut self, copy: Range<i64>) -> bool {
        let before = self.copy.clone();
        self.copy.start = copy.start.min(self.source.start).max(before.start);
        self.copy.end = copy.end.min(self.source.end).max(before.end);
        self.copy != before
    }

    /// Returns the offsets to compare, and the findings that follow from the bounds alone.
    pub fn judge(&self, state: State, stop: Option<&Stop>) -> (Range<i64>, Vec<Finding>) {
        let (source, copy) = (&self.source, &self.copy);
        let mut findings = Vec::new();
        if source.start != copy.start {
            let text = format!(
                "the log starts at {} here, and at {} at the source (the log start offsets differ)",
                copy.start, source.start
            );
            let is_held = matches!(state, State::Paused | State::Failed) && copy.start < source.start;
            findings.push(if stop.is_some() || is_held { Finding::Note(text) } else { Finding::Different(text) });
        }

        let end = stop.map_or(copy.end, Stop::copied_end);
        if source.end < end {
            let text = format!("the source does not have the offsets {} to {}", source.end, end - 1);
            findings.push(if stop.is_some_and(|stop| !stop.has_own_records) {
                Finding::Note(format!(
                    "{text}, but this cluster has no record there either: these offsets may be transaction markers \
                     that a forced cutover wrote"
                ))
            } else {
                Finding::Different(text)
            });
        } else if source.end > end {
            let text = match stop {
                Some(_) => format!(
                    "the source has the offsets {end} to {} from after the cutover, which were not copied",
                    source.end - 1
                ),
                None => format!("the copy is missing the offsets {end} to {}, and does not advance", source.end - 1),
            };
            findings.push(Finding::Different(text));
        }

        for Marker { offset, producer_id, .. } in stop.into_iter().flat_map(Stop::forced) {
            let text = format!("the forced cutover aborted a transaction of producer {producer_id} at offset {offset}");
            findings.push(Finding::Note(text));
        }
        let end = stop.and_then(|stop| stop.markers.first()).map_or(end, |marker| marker.offset);
        (source.start.max(copy.start)..end.min(source.end), findings)
    }
}

/// The end of the copy after a cutover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stop {
    /// The stop offset.
    pub offset: i64,
    /// The abort markers directly below it, oldest first. A forced cutover may have appended them.
    pub markers: Vec<Marker>,
    /// Whether the copy has more than abort markers between the source's end and the stop offset.
    pub has_own_records: bool,
}

/// An abort marker of the copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    pub offset: i64,
    /// The producer whose transaction it aborts.
    pub producer_id: i64,
    /// Whether the source aborts the same transaction at this offset, or has removed what it had there.
    pub is_at_source: bool,
}

impl Stop {
    /// The markers that a forced cutover has appended.
    pub fn forced(&self) -> impl Iterator<Item = &Marker> {
        self.markers.iter().skip_while(|marker| marker.is_at_source)
    }

    /// Where the batches of the source end.
    pub fn copied_end(&self) -> i64 {
        self.forced().next().map_or(self.offset, |marker| marker.offset)
    }
}

/// Whether two whole batches differ at most in their leader epoch.
pub fn is_same_batch(source: &[u8], copy: &[u8]) -> bool {
    const EPOCH: Range<usize> = 12..16;
    // The formats 0 and 1 have their checksum in that place.
    let has_epoch = source.get(EPOCH.end) == Some(&2);
    if has_epoch {
        source.get(..EPOCH.start) == copy.get(..EPOCH.start) && source.get(EPOCH.end..) == copy.get(EPOCH.end..)
    } else {
        source == copy
    }
}

/// The offset and the hashes of a record, for a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    /// Its producer, if its transaction is aborted.
    pub aborted_producer: Option<i64>,
    key_hash: Option<u64>,
    /// The hash of the key, timestamp, value and headers.
    hash: u64,
    is_tombstone: bool,
}

impl Record {
    /// A record that is not aborted.
    pub fn new<'a>(
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = Header<'a>>,
    ) -> Self {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let key_hash = key.is_some().then_some(hasher.finish());

        (timestamp, value).hash(&mut hasher);
        for header in headers {
            (header.key, header.value).hash(&mut hasher);
        }
        Self { offset, aborted_producer: None, key_hash, hash: hasher.finish(), is_tombstone: value.is_none() }
    }
}

/// The first offset at which the records of two batches differ.
pub fn first_difference(source: &[Record], copy: &[Record]) -> Option<i64> {
    let equal = source.iter().zip(copy).take_while(|(source, copy)| source == copy).count();
    source.get(equal).into_iter().chain(copy.get(equal)).map(|record| record.offset).min()
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::{BatchBuilder, records};

    use super::*;

    /// The offsets to compare, and the first letter of each finding.
    fn judge(source: Range<i64>, copy: Range<i64>, state: State, stop: Option<&Stop>) -> (Range<i64>, String) {
        let (offsets, findings) = Bounds { source, copy }.judge(state, stop);
        (offsets, findings.iter().map(|finding| format!("{finding:?}").remove(0)).collect())
    }

    #[test]
    fn a_running_mirror_has_the_bounds_of_the_source() {
        assert_eq!(judge(2..9, 2..9, State::Mirroring, None), (2..9, String::new()));
        assert_eq!(judge(2..9, 2..7, State::Mirroring, None), (2..7, "D".to_owned()));
        assert_eq!(judge(2..7, 2..9, State::Mirroring, None), (2..7, "D".to_owned()));
        assert_eq!(judge(2..9, 0..9, State::Mirroring, None), (2..9, "D".to_owned()));
        assert_eq!(judge(2..9, 0..9, State::Paused, None), (2..9, "N".to_owned()));
        assert_eq!(judge(0..9, 2..9, State::Paused, None), (2..9, "D".to_owned()));
    }

    #[test]
    fn a_copy_that_passes_the_fixed_bounds_has_reached_them() {
        let mut bounds = Bounds { source: 2..9, copy: 0..5 };
        assert!(!bounds.advance(0..5) && bounds.advance(0..9) && bounds.is_behind());
        assert!(bounds.advance(4..20) && !bounds.is_behind());
        assert_eq!(bounds.copy, 2..9);
    }

    #[test]
    fn late_records_differ_and_forced_markers_do_not() {
        let planned = Stop { offset: 9, markers: Vec::new(), has_own_records: false };
        assert_eq!(judge(0..9, 0..50, State::Stopped, Some(&planned)), (0..9, String::new()));
        assert_eq!(judge(0..10, 3..50, State::Stopped, Some(&planned)), (3..9, "ND".to_owned()));

        let marker = |offset, is_at_source| Marker { offset, producer_id: 1, is_at_source };
        let forced = Stop { offset: 9, markers: vec![marker(7, true), marker(8, false)], has_own_records: false };
        assert_eq!(judge(0..8, 0..9, State::Stopped, Some(&forced)), (0..7, "N".to_owned()));
        assert_eq!(judge(0..9, 0..9, State::Stopped, Some(&forced)), (0..7, "DN".to_owned()));
    }

    #[test]
    fn removed_markers_are_no_difference_and_records_that_the_source_lacks_are_one() {
        let stop = |has_own_records| Stop { offset: 9, markers: Vec::new(), has_own_records };
        assert_eq!(judge(0..7, 0..20, State::Stopped, Some(&stop(false))), (0..7, "N".to_owned()));
        assert_eq!(judge(0..7, 12..20, State::Stopped, Some(&stop(false))).1, "NN");
        assert_eq!(judge(0..7, 0..20, State::Stopped, Some(&stop(true))), (0..7, "D".to_owned()));
    }

    fn batch(leader_epoch: i32, values: [&str; 3]) -> Vec<u8> {
        let mut builder = BatchBuilder::new().base_offset(10).leader_epoch(leader_epoch);
        for value in values {
            builder.append(0, None, Some(value.as_bytes()), []);
        }
        builder.build().unwrap().to_vec()
    }

    fn decoded(batch: &[u8]) -> Vec<Record> {
        let views = records(&batch[61..], 3).map(Result::unwrap);
        views.map(|it| Record::new(10 + i64::from(it.offset_delta), 0, it.key, it.value, it.headers)).collect()
    }

    #[test]
    fn one_changed_record_is_found_and_another_epoch_is_not() {
        let (source, copy, changed) =
            (batch(57, ["a", "b", "c"]), batch(0, ["a", "b", "c"]), batch(0, ["a", "B", "c"]));
        assert!(is_same_batch(&source, &copy) && !is_same_batch(&source, &changed));
        assert_eq!(first_difference(&decoded(&source), &decoded(&copy)), None);
        assert_eq!(first_difference(&decoded(&source), &decoded(&changed)), Some(11));
        assert_eq!(first_difference(&decoded(&source), &decoded(&copy)[..2]), Some(12));
    }

    #[test]
    fn an_old_message_has_no_epoch_to_ignore() {
        let (mut source, mut copy) = ([0; 26], [0; 26]);
        (source[16], copy[16], copy[13]) = (1, 1, 7);
        assert!(is_same_batch(&source, &source) && !is_same_batch(&source, &copy));
    }
}
