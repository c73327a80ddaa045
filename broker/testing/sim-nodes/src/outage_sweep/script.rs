//! The log that every partition has before the outage, and what the outage does to its files.
//!
//! ```text
//! segment   0          2                     5
//! offset    0    1     2    3          4     5    6            7
//! record    a    b     a    delete b   c     d    delete c     delete a (never committed)
//! ```

use std::path::Path;

use bytes::Bytes;
use milena_protocol::TopicPartition;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::{BatchView, batches, set_base_offset, set_leader_epoch};
use milena_protocol::records::{BatchBuilder, records};
use milena_storage::disk::{Disk, SimDisk};
use milena_storage::quarantine;

use super::cases::{Case, State};
use crate::{files, process, volume};

/// The number of committed records. Each is a batch.
pub(super) const COMMITTED: i64 = 7;
/// The base offsets.
pub(super) const SEGMENTS: [i64; 3] = [0, 2, 5];
/// The log dir of all partitions. The other one has the metadata log.
pub(super) const LOG_DIR: &str = "/more";
/// `segment.ms`. The timestamps of the records roll the segments.
const SEGMENT_MS: i64 = 3_600_000;

/// Begins the keys of the writes after the outage.
const PROBE: &str = "probe";
/// The key of each record, and whether it has a value.
const KEYS: [(&str, bool); COMMITTED as usize + 1] =
    [("a", true), ("b", true), ("a", true), ("b", false), ("c", true), ("d", true), ("c", false), ("a", false)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: String,
    pub(super) value: Option<String>,
}

impl Record {
    /// The record at this offset before the outage.
    pub(super) fn at(offset: i64) -> Self {
        let (key, has_value) = KEYS[offset as usize];
        Self { key: key.to_owned(), value: has_value.then(|| offset.to_string()) }
    }

    /// A record with an empty value.
    pub(super) fn with_key(key: impl Into<String>) -> Self {
        Self { key: key.into(), value: Some(String::new()) }
    }

    /// A record with a key of its own.
    pub(super) fn probe() -> Self {
        Self::with_key(format!("{PROBE} {}", process::wall_clock_ms()))
    }

    /// What [`parse`] makes of a transaction's marker.
    pub(super) fn marker(commits: bool) -> Self {
        Self { key: if commits { "commit marker" } else { "abort marker" }.to_owned(), value: None }
    }

    pub(super) fn is_probe(&self) -> bool {
        self.key.starts_with(PROBE)
    }

    /// A batch of this record, for the segment that has `offset`.
    pub(super) fn batch(&self, offset: i64) -> Bytes {
        let later_segments = SEGMENTS.iter().filter(|base| **base > offset).count() as i64;
        self.build(BatchBuilder::new(), process::wall_clock_ms() - later_segments * 2 * SEGMENT_MS)
    }

    /// Completes `batch` with this record.
    pub(super) fn build(&self, mut batch: BatchBuilder, timestamp: i64) -> Bytes {
        batch.append(timestamp, Some(self.key.as_bytes()), self.value.as_deref().map(str::as_bytes), []);
        batch.build().expect("nothing is compressed").freeze()
    }
}

/// The records of the valid batches, with their offsets.
pub(super) fn parse(bytes: &[u8]) -> Vec<(i64, Record)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut found = Vec::new();
    for batch in batches(bytes).map_while(Result::ok).filter(BatchView::crc_is_valid) {
        for record in records(batch.record_bytes(), batch.header().records_count) {
            let record = record.expect("its checksum is right");
            let offset = batch.header().base_offset + i64::from(record.offset_delta);
            let key = record.key.unwrap_or_default();
            let record = if batch.header().attributes.is_control() {
                Record::marker(ControlRecordType::parse(key) == Some(ControlRecordType::Commit))
            } else {
                Record { key: text(key), value: record.value.map(text) }
            };
            found.push((offset, record));
        }
    }
    found
}

/// The offset after the last batch. A repair can leave batches without records.
pub(super) fn end_offset(bytes: &[u8]) -> Option<i64> {
    batches(bytes).map_while(Result::ok).last().map(|batch| batch.header().next_offset())
}

/// Each broker loses another batch of the second segment: a new value, a tombstone, or a value that is deleted later.
pub(super) fn corrupt_offset(broker: i32) -> i64 {
    SEGMENTS[1] + i64::from(broker) - 1
}

/// Gives the files of a replica their state, while its broker is down.
pub(super) fn damage(disk: &SimDisk, case: &Case, broker: i32, state: State) {
    let segments = files::segments(disk, case.topic.name, case.index);
    assert!(segments.iter().map(|(base, _)| *base).eq(SEGMENTS), "{case} has the segments {segments:?}");
    let [oldest, middle, active] = [0, 1, 2].map(|position| segments[position].1.as_path());
    assert!(active.starts_with(LOG_DIR), "{case} is in another log dir");

    match state {
        State::Shorter => truncate(disk, active, COMMITTED - 1),
        State::Tail => {
            let mut batch = Record::at(COMMITTED).batch(COMMITTED).to_vec();
            set_base_offset(&mut batch, COMMITTED);
            set_leader_epoch(&mut batch, 0);
            edit(disk, active, |bytes| bytes.extend(batch));
        }
        State::Corrupt | State::SilentlyCorrupt => {
            corrupt(disk, middle, corrupt_offset(broker));
            // The startup reads a segment whose index is missing.
            if state == State::Corrupt {
                volume::remove(disk, &middle.with_extension("index"));
            }
        }
        State::Headless => {
            for extension in ["log", "index", "timeindex"] {
                volume::remove(disk, &oldest.with_extension(extension));
            }
        }
        State::Intact | State::DeadLogDir | State::Wiped | State::Absent | State::Late | State::Gone => {}
    }
}

/// The records of a partition that a broker has quarantined.
pub(super) fn quarantined(disk: &SimDisk, name: &TopicPartition) -> Vec<(i64, Record)> {
    let mut found = quarantine::list(disk, Path::new(LOG_DIR)).expect("the disk works");
    found.retain(|aside| aside.partition.as_ref() == Some(name));
    let files = found.into_iter().flat_map(|aside| aside.segments);
    files.flat_map(|file| parse(&disk.read(&file).unwrap_or_default())).collect()
}

/// Removes the batch with this offset from a segment, and all later ones.
pub(super) fn truncate(disk: &SimDisk, segment: &Path, offset: i64) {
    edit(disk, segment, |bytes| bytes.truncate(end_of(bytes, offset - 1)));
}

/// Flips a bit in the batch with this offset.
pub(super) fn corrupt(disk: &SimDisk, segment: &Path, offset: i64) {
    edit(disk, segment, |bytes| {
        let end = end_of(bytes, offset);
        bytes[end - 2] ^= 1;
    });
}

fn edit(disk: &SimDisk, segment: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.bytes(segment).expect("it was listed");
    change(&mut bytes);
    disk.set_bytes(segment, &bytes);
}

/// The position in a segment after the batch with this offset.
fn end_of(segment: &[u8], offset: i64) -> usize {
    let before = batches(segment).map_while(Result::ok).take_while(|batch| batch.header().base_offset <= offset);
    before.map(|batch| batch.bytes().len()).sum()
}
