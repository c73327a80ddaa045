//! Cleaning a log as the broker does, and reading what is left.

use std::collections::BTreeSet;

use milena_protocol::compression::decompress;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::batches;
use milena_protocol::records::records;
use milena_protocol::types::{Offset, Timestamp};
use milena_storage::compaction::{Cleanable, Cleaner, CleaningStats, KeyMapLimits};
use milena_storage::{Disk, Log, Replacement};

use super::read_bytes;

/// Clean everything that may be cleaned, whatever its ratio.
pub(crate) fn clean(log: &mut Log, disk: &dyn Disk, now: Timestamp) -> Result<CleaningStats, String> {
    clean_with(log, disk, now, KeyMapLimits { bytes: 1 << 16, load_factor: 0.9 })
}

pub(crate) fn clean_with(
    log: &mut Log,
    disk: &dyn Disk,
    now: Timestamp,
    limits: KeyMapLimits,
) -> Result<CleaningStats, String> {
    clean_source(log, log.cleanable(), disk, now, limits)
}

pub(crate) fn clean_source(
    log: &mut Log,
    source: Cleanable,
    disk: &dyn Disk,
    now: Timestamp,
    limits: KeyMapLimits,
) -> Result<CleaningStats, String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let mut cleaner = Cleaner::new(limits, 1 << 16, [1, 2]);
    let end = log.log_end_offset();
    let stable = log.reader().last_stable_offset(end);
    let dirtiness = source.dirtiness(stable, now).map_err(|error| text(&error))?;
    if dirtiness.cleanable_bytes == 0 {
        return Ok(CleaningStats::default());
    }
    let mut pace = |_| true;
    let mut round = cleaner.begin(source.clone(), &dirtiness, now, &mut pace).map_err(|error| text(&error))?;
    while let Some(cleaned) = round.next(&log.last_records(), &mut pace).map_err(|error| text(&error))? {
        match log.replace_segments(&cleaned).map_err(|error| text(&error))? {
            Replacement::Done(deletion) => deletion.execute(disk).map_err(|error| text(&error))?,
            Replacement::Outdated => return Err("outdated".to_owned()),
        }
    }
    log.cleaned_up_to(&source, round.end_offset());
    Ok(round.stats())
}

/// Offset, key and value of all records, without those of markers.
pub(crate) fn entries(log: &Log) -> Vec<(Offset, String, Option<String>)> {
    let reader = log.reader();
    let bytes = read_bytes(&reader, reader.log_start_offset());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut found = Vec::new();
    for batch in batches(&bytes).flatten().filter(|batch| !batch.header().attributes.is_control()) {
        assert!(batch.crc_is_valid());
        let plain = decompress(batch.header().attributes.codec().unwrap(), batch.record_bytes(), usize::MAX).unwrap();
        for record in records(&plain, batch.header().records_count) {
            let record = record.unwrap();
            let offset = batch.header().base_offset + i64::from(record.offset_delta);
            found.push((offset, text(record.key.unwrap_or_default()), record.value.map(text)));
        }
    }
    found.retain(|(offset, ..)| *offset >= reader.log_start_offset());
    found
}

/// What a `read_committed` consumer is given, `max_bytes` a fetch: offset, key and value. It leaves out aborted records as Java's `CompletedFetch` does.
pub(crate) fn committed_entries(log: &Log, max_bytes: usize) -> Vec<(Offset, String, Option<String>)> {
    let reader = log.reader();
    let stable = reader.last_stable_offset(reader.log_end_offset());
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut found = Vec::new();
    let mut next = reader.log_start_offset();
    loop {
        let (plan, aborted) = reader.read_committed(next, max_bytes, stable, true).unwrap();
        let Some(range) = plan.range else { return found };
        let mut bytes = vec![0; range.len];
        range.source.read_exact_at(&mut bytes, range.position).unwrap();
        let mut ahead = aborted;
        ahead.sort_by_key(|aborted| aborted.first_offset);
        let mut ahead = ahead.into_iter().peekable();
        let mut aborted_producers = BTreeSet::new();
        for batch in batches(&bytes).flatten() {
            let header = batch.header();
            while let Some(begun) = ahead.next_if(|aborted| aborted.first_offset <= header.last_offset()) {
                aborted_producers.insert(begun.producer_id);
            }
            let from = std::mem::replace(&mut next, header.next_offset());
            assert!(batch.crc_is_valid());
            let plain = decompress(header.attributes.codec().unwrap(), batch.record_bytes(), usize::MAX).unwrap();
            let mut records = records(&plain, header.records_count).map(Result::unwrap);
            if header.attributes.is_control() {
                let kind = records.next().and_then(|record| ControlRecordType::parse(record.key?));
                if kind == Some(ControlRecordType::Abort) {
                    aborted_producers.remove(&header.producer_id);
                }
            } else if !(header.attributes.is_transactional() && aborted_producers.contains(&header.producer_id)) {
                for record in records {
                    let offset = header.base_offset + i64::from(record.offset_delta);
                    if offset >= from {
                        found.push((offset, text(record.key.unwrap_or_default()), record.value.map(text)));
                    }
                }
            }
        }
    }
}
