use milena_protocol::records::BatchBuilder;
use uuid::Uuid;

use super::*;

/// A batch for each pair of a first offset and an end.
fn batches(ranges: &[(Offset, Offset)]) -> Vec<u8> {
    let batch = |&(first, end): &(Offset, Offset)| {
        let mut builder = BatchBuilder::new().base_offset(first);
        for _ in first..end {
            builder.append(0, None, None, []);
        }
        builder.build().unwrap().to_vec()
    };
    ranges.iter().flat_map(batch).collect()
}

/// The first offsets of the batches that a log with this end must take. The partition starts at 11.
fn missing(at: Offset, ranges: &[(Offset, Offset)], log_end: Offset) -> Result<Vec<Offset>, Refusal> {
    let records = batches(ranges);
    let mut entry = Entry { partition: 0, start: 11, at, records: &records };
    entry.check()?;
    entry.skip_to(log_end)?;
    Ok(batch_headers(entry.records).map(|header| header.base_offset).collect())
}

#[test]
fn a_retry_neither_duplicates_nor_skips() {
    for (log_end, expected) in [
        (20, Ok(vec![22, 30])),
        (25, Ok(vec![30])),
        (32, Ok(vec![])),
        (40, Ok(vec![])),
        (19, Err(Refusal::Incomplete { log_end: 19, expected: 20 })),
        (0, Err(Refusal::Incomplete { log_end: 0, expected: 20 })),
        (22, Err(Refusal::Different { log_end: 22 })),
        (27, Err(Refusal::Different { log_end: 27 })),
        (31, Err(Refusal::Different { log_end: 31 })),
    ] {
        assert_eq!(missing(20, &[(22, 25), (30, 32)], log_end), expected);
    }
    assert_eq!(missing(20, &[], 19), Err(Refusal::Incomplete { log_end: 19, expected: 20 }));
}

#[test]
fn the_first_batches_go_to_a_log_that_has_moved_or_not() {
    for (at, log_end) in [(0, 0), (0, 10), (11, 0), (11, 10)] {
        assert_eq!(missing(at, &[(10, 13), (13, 14)], log_end), Ok(vec![10, 13]));
    }
    assert_eq!(missing(0, &[(10, 13), (13, 14)], 13), Ok(vec![13]));

    let entry = Entry { start: 11, ..Entry::default() };
    assert_eq!([10, 50].map(|first| entry.moves_log(&(0..0), first)), [Some(10), Some(11)]);
    assert_eq!(entry.moves_log(&(11..11), 10), Some(10), "a former follower has only learned the log start");
    assert_eq!([0..5, 11..11, 30..30].map(|log| entry.moves_log(&log, 50)), [None; 3]);
}

#[test]
fn batches_before_the_previous_one_or_out_of_order_are_malformed() {
    for ranges in [&[(19, 22)][..], &[(22, 25), (24, 26)], &[(Offset::MAX - 1, Offset::MAX)]] {
        assert_eq!(missing(20, ranges, 20), Err(Refusal::Malformed));
    }
    assert_eq!(missing(-1, &[], 0), Err(Refusal::Malformed));
}

#[test]
fn only_a_gap_or_an_empty_partition_is_padded() {
    let end = |at, range| batch_headers(&padding(at, &range)).next().map(|header| header.next_offset());
    assert_eq!([end(7, 2..9), end(0, 9..9), end(9, 9..9)], [Some(9); 3]);
    assert_eq!([end(9, 2..9), end(0, 0..0)], [None; 2]);
}

#[test]
fn only_its_own_abort_markers_may_follow_the_saved_batches() {
    assert_eq!(check_end(State::Restoring, 9, 7, 9), Ok(()));
    assert_eq!(check_end(State::Finishing, 11, 7, 9), Ok(()));
    assert_eq!(check_end(State::Finishing, 11, 10, 9), Err(Refusal::Different { log_end: 11 }));
    assert_eq!(check_end(State::Restoring, 11, 7, 9), Err(Refusal::Different { log_end: 11 }));
    assert_eq!(check_end(State::Restoring, 8, 7, 9), Err(Refusal::Incomplete { log_end: 8, expected: 9 }));
    assert_eq!(check_end(State::Finishing, 8, 7, 9), Err(Refusal::Lost { log_end: 8, expected: 9 }));
}

#[test]
fn a_request_that_is_cut_off_or_too_long_is_refused() {
    let target = Target { name: "t".to_owned(), topic_id: Uuid::max(), restore_id: Uuid::nil(), partitions: 2 };
    let request = |count| {
        let entries = vec![Entry { partition: 1, start: 2, at: 3, records: b"records" }; count];
        Request::Leader { target: target.clone(), step: Step::Finish, timeout_ms: 5, entries }
    };
    let bytes = request(2).encode();
    assert_eq!(Request::decode(&bytes), Some(request(2)));
    assert!((0..bytes.len()).all(|length| Request::decode(&bytes[..length]).is_none()));
    assert_eq!(Request::decode(&request(PARTITIONS_MAX + 1).encode()), None);
}

#[test]
fn a_batch_has_limits_and_only_requests_that_name_a_topic() {
    let begin = |partitions| {
        let configs = [("retention.ms".to_owned(), "1".to_owned())].into();
        Request::Begin(NewTopic {
            name: "t".to_owned(),
            restore_id: Uuid::max(),
            partitions,
            replication_factor: 1,
            configs,
        })
    };
    for (requests, is_valid) in [
        (vec![begin(100); TOPICS_MAX], true),
        (vec![begin(1); TOPICS_MAX + 1], false),
        (vec![begin(10_001)], true),
        (vec![begin(10_000), begin(-1), begin(1)], false),
        (vec![Request::ListCopied], false),
        (vec![Request::Batch(Vec::new())], false),
    ] {
        let bytes = Request::Batch(requests.clone()).encode();
        assert_eq!(Request::decode(&bytes), is_valid.then_some(Request::Batch(requests)));
        assert_eq!(Request::decode(&bytes[..bytes.len() - 1]), None);
    }
}

#[test]
fn the_responses_for_batches_and_disks_are_read_whole_or_not_at_all() {
    let bytes = encode_batch(&[(0, b"ok".to_vec()), (29, Vec::new())]);
    assert_eq!(decode_batch(&bytes), Some(vec![(0, &b"ok"[..]), (29, &b""[..])]));
    assert!((0..bytes.len()).all(|length| decode_batch(&bytes[..length]).is_none()));

    let logs = [(milena_protocol::TopicIdPartition::new(Uuid::max(), 3), 7)].into();
    let disks = vec![space::Disk { total_bytes: u64::MAX, usable_bytes: 1 << 63, logs }, space::Disk::default()];
    let bytes = encode_disks(&disks);
    assert_eq!(decode_disks(&bytes), Some(disks));
    assert!((0..bytes.len()).all(|length| decode_disks(&bytes[..length]).is_none()));
}
