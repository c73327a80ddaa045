//! Groups the segments that are merged when they are cleaned, so that repeated cleanings do not leave ever smaller
//! segments. Pure. Source: `Cleaner.groupSegmentsBySize`.

use milena_protocol::types::Offset;

use crate::log_config::LogConfig;
use crate::segment::SegmentSizes;

/// Returns the number of segments in each group, in order. `end_offset` is an upper bound for the end of the last
/// segment.
pub(super) fn group(segments: &[SegmentSizes], config: &LogConfig, end_offset: Offset) -> Vec<usize> {
    let log_bytes_max = config.segment_bytes.max(0) as u64;
    let index_bytes_max = config.segment_index_bytes.max(0) as u64;
    let mut groups: Vec<usize> = Vec::new();
    let mut sum = SegmentSizes { base_offset: 0, log_bytes: 0, offset_index_bytes: 0, time_index_bytes: 0 };
    for (index, segment) in segments.iter().enumerate() {
        let last_offset = segments.get(index + 1).map_or(end_offset, |next| next.base_offset) - 1;
        let fits = sum.log_bytes + segment.log_bytes <= log_bytes_max
            && sum.offset_index_bytes + segment.offset_index_bytes <= index_bytes_max
            && sum.time_index_bytes + segment.time_index_bytes <= index_bytes_max
            && (segment.log_bytes == 0 || last_offset - sum.base_offset <= i64::from(i32::MAX));
        match groups.last_mut() {
            Some(count) if fits => {
                *count += 1;
                sum.log_bytes += segment.log_bytes;
                sum.offset_index_bytes += segment.offset_index_bytes;
                sum.time_index_bytes += segment.time_index_bytes;
            }
            _ => {
                groups.push(1);
                sum = *segment;
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(sizes: &[(Offset, u64, u64)], expected: &[usize]) {
        let config = LogConfig { segment_bytes: 100, segment_index_bytes: 50, ..LogConfig::default() };
        let segments: Vec<SegmentSizes> = sizes
            .iter()
            .map(|&(base_offset, log_bytes, index_bytes)| SegmentSizes {
                base_offset,
                log_bytes,
                offset_index_bytes: index_bytes,
                time_index_bytes: 0,
            })
            .collect();
        assert_eq!(group(&segments, &config, i64::from(i32::MAX) + 100), expected);
    }

    #[test]
    fn neighbours_become_one_while_all_of_it_fits() {
        check(&[(0, 50, 1), (10, 50, 1), (20, 1, 1), (30, 200, 1), (40, 1, 1)], &[2, 1, 1, 1]);
        check(&[(0, 10, 30), (10, 10, 20), (20, 10, 1)], &[2, 1]);
        check(&[], &[]);
    }

    #[test]
    fn offsets_stay_within_31_bits_of_the_first_unless_nothing_is_there() {
        check(&[(0, 10, 1), (10, 10, 1)], &[1, 1]);
        check(&[(0, 10, 1), (10, 0, 1)], &[2]);
        check(&[(100, 10, 1), (110, 10, 1)], &[2]);
    }
}
