//! Looks for share groups and streams groups (KIP-932, KIP-1071), which only `__consumer_offsets` knows.
//!
//! The search is bounded, so that the time of a move does not grow with the data.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use milena_protocol::wire::{Encoding, Reader, WireError};
use milena_storage::Disk;
use milena_storage::error::DiskError;

use crate::Findings;
use crate::batches::{BatchFile, each_record, segment_base_offset};
use crate::names::Names;
use crate::survey::Survey;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// `ShareGroupMetadataKey` and `StreamsGroupMetadataKey`. Each such group has one of these records.
const GROUP_KEYS: [i16; 2] = [11, 17];
/// Maximum bytes searched on one node.
const SEARCHED_BYTES_MAX: u64 = 128 << 20;

/// The type of the key, and the group's id.
type Groups = BTreeSet<(i16, Arc<str>)>;

pub(super) fn check(survey: &Survey<'_>, findings: &mut Findings) -> Result<(), DiskError> {
    let (mut groups, mut skipped, mut budget) = (Groups::new(), Names::default(), SEARCHED_BYTES_MAX);
    for (name, (dir, found)) in survey.logs.iter().filter(|(name, _)| &*name.topic == OFFSETS_TOPIC) {
        if !survey.registration(found).is_some_and(|partition| survey.is_trusted(partition)) {
            continue;
        }
        match search(&**dir.disk(), &found.path, &mut budget) {
            Ok(Some(found)) => groups.extend(found),
            Ok(None) => skipped.add(name),
            // A running Kafka has compacted the log.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => {
                skipped.add(name);
            }
            Err(error) => return Err(DiskError::new("read", &found.path)(error)),
        }
    }

    groups.iter().map(|(_, group)| group).collect::<Names>().refuse(
        findings,
        "Milena does not serve these share groups or streams groups",
        "Run each Streams application on Kafka once with group.protocol=classic, or delete the groups",
    );
    skipped
        .warn(findings, "Applications with group.protocol=streams stop working. These logs were not searched for them");
    Ok(())
}

/// The groups that exist at the end of one log. `None` if the log is larger than `budget`.
fn search(disk: &dyn Disk, log: &Path, budget: &mut u64) -> io::Result<Option<Groups>> {
    let mut segments = disk.read_dir(log)?;
    segments.retain(|entry| segment_base_offset(&entry.name).is_some());
    let Some(rest) = budget.checked_sub(segments.iter().map(|entry| entry.len).sum()) else { return Ok(None) };
    *budget = rest;

    let mut groups = Groups::new();
    for segment in segments {
        let mut file = BatchFile::open(disk, &log.join(segment.name))?;
        while let Some(batch) = file.next_batch()? {
            // Damage is the coordinator's to report.
            let _read = each_record(
                &batch,
                || (),
                |record| {
                    match (record.key.and_then(|key| group_of(key).ok()?), record.value) {
                        (Some(group), Some(_)) => _ = groups.insert(group),
                        (Some(group), None) => _ = groups.remove(&group),
                        (None, _) => {}
                    }
                    Ok(())
                },
            );
        }
    }
    Ok(Some(groups))
}

fn group_of(key: &[u8]) -> Result<Option<(i16, Arc<str>)>, WireError> {
    let mut reader = Reader::new(key, Encoding::Plain);
    let kind = reader.int16()?;
    GROUP_KEYS.contains(&kind).then(|| Ok((kind, reader.string()?))).transpose()
}
