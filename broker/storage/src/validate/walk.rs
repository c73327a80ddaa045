//! Checks a batch's records: structure, keys, timestamps and the order of offsets. A valid batch needs no allocation.

use milena_protocol::record_batch::{BatchHeader, TimestampType};
use milena_protocol::records::{RecordView, Survey, records};
use milena_protocol::types::{NO_TIMESTAMP, Offset, Timestamp};

use super::ValidateConfig;
use super::error::{RecordFault, Rejections, ValidationError};

/// The result of checking a batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Walked {
    /// The largest timestamp, -1 if none is larger.
    pub(super) max_timestamp: Timestamp,
    /// Whether the records' offset deltas are 0, 1, 2 …
    pub(super) offsets_in_order: bool,
}

/// Walk over the records of a batch. Every bad record is named, but a broken structure ends the walk at once.
/// `survey` is that of the same records; `None` if their structure is broken.
pub(super) fn walk(
    uncompressed: &[u8],
    survey: Option<Survey>,
    header: &BatchHeader,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Result<Walked, ValidationError> {
    match survey.and_then(|survey| walk_good_batch(survey, header, config, now)) {
        Some(walked) => Ok(walked),
        None => walk_each_record(uncompressed, header, config, now),
    }
}

/// Fast path: checks only the earliest and the latest timestamp. Returns `None` if a record may be invalid.
fn walk_good_batch(
    survey: Survey,
    header: &BatchHeader,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Option<Walked> {
    let first = header.base_timestamp.checked_add(survey.timestamp_delta_min)?;
    let last = header.base_timestamp.checked_add(survey.timestamp_delta_max)?;
    let is_in_range = |timestamp| {
        config.timestamp_type == TimestampType::LogAppendTime
            || timestamp_out_of_range(timestamp, 0, config, now).is_none()
    };
    // Without negative times no difference wraps, so every timestamp between two good ones is good.
    let is_good = header.attributes.timestamp_type() == TimestampType::CreateTime
        && (survey.has_keys || !config.compacted)
        && (0..=last).contains(&first)
        && now >= 0
        && is_in_range(first)
        && is_in_range(last);
    is_good.then_some(Walked { max_timestamp: last, offsets_in_order: survey.offsets_in_order })
}

fn walk_each_record(
    uncompressed: &[u8],
    header: &BatchHeader,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Result<Walked, ValidationError> {
    let mut walked = Walked { max_timestamp: NO_TIMESTAMP, offsets_in_order: true };
    let mut rejections = Rejections::default();
    for (record, index) in records(uncompressed, header.records_count).zip(0_i32..) {
        let record = record.map_err(ValidationError::Records)?;
        let timestamp = header.record_timestamp(record.timestamp_delta);
        if let Some(fault) = fault(&record, timestamp, header, config, now) {
            rejections.add(index, fault);
        }
        walked.max_timestamp = walked.max_timestamp.max(timestamp);
        walked.offsets_in_order &= record.offset_delta == index;
    }
    if rejections.is_empty() {
        return Ok(walked);
    }
    Err(ValidationError::Rejected { topic_partition: config.topic_partition.clone(), rejections })
}

fn fault(
    record: &RecordView<'_>,
    timestamp: Timestamp,
    header: &BatchHeader,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Option<RecordFault> {
    if config.compacted && record.key.is_none() {
        return Some(RecordFault::NoKey);
    }
    let offset = header.base_offset.wrapping_add(i64::from(record.offset_delta));
    if config.timestamp_type == TimestampType::CreateTime && timestamp != NO_TIMESTAMP {
        return timestamp_out_of_range(timestamp, offset, config, now);
    }
    (header.attributes.timestamp_type() == TimestampType::LogAppendTime).then(|| RecordFault::TimestampType {
        offset,
        timestamp,
        key_bytes: record.key.map_or(0, <[u8]>::len),
        value_bytes: record.value.map_or(0, <[u8]>::len),
    })
}

pub(super) fn timestamp_out_of_range(
    timestamp: Timestamp,
    offset: Offset,
    config: &ValidateConfig<'_>,
    now: Timestamp,
) -> Option<RecordFault> {
    let age = now.wrapping_sub(timestamp);
    let out_of_range = age > config.timestamp_before_max_ms || age.wrapping_neg() > config.timestamp_after_max_ms;
    out_of_range.then(|| RecordFault::Timestamp {
        timestamp,
        offset,
        earliest: now.wrapping_sub(config.timestamp_before_max_ms),
        latest: now.wrapping_add(config.timestamp_after_max_ms),
    })
}

#[cfg(test)]
mod tests {
    use milena_protocol::records::{BatchBuilder, survey};
    use milena_protocol::{BatchView, TopicPartition};
    use proptest::prelude::*;

    use super::*;
    use crate::LogConfig;

    proptest! {
        #[test]
        fn the_short_way_accepts_good_batches_and_no_others(
            records in prop::collection::vec((-2_i64..12, any::<bool>()), 1..5),
            (compacted, before_ms, after_ms) in (any::<bool>(), 0_i64..8, 0_i64..8),
            corruption in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
        ) {
            let mut batch = BatchBuilder::new();
            for (timestamp, has_key) in &records {
                batch.append(*timestamp, has_key.then_some(b"key"), Some(b"value"), []);
            }
            let batch = batch.build().unwrap();
            let view = BatchView::parse(&batch).unwrap();
            let mut bytes = view.record_bytes().to_vec();
            if let Some((position, byte)) = corruption {
                *position.get_mut(&mut bytes) = byte;
            }
            let name = TopicPartition::new("topic", 0);
            let config = ValidateConfig {
                compacted,
                timestamp_before_max_ms: before_ms,
                timestamp_after_max_ms: after_ms,
                ..ValidateConfig::new(&name, &LogConfig::default())
            };

            let surveyed = survey(&bytes, view.header().records_count);
            let short = surveyed.and_then(|surveyed| walk_good_batch(surveyed, view.header(), &config, 5));
            if short.is_some() || (corruption.is_none() && records.iter().all(|(timestamp, _)| *timestamp >= 0)) {
                prop_assert_eq!(short, walk_each_record(&bytes, view.header(), &config, 5).ok());
            }
        }
    }
}
