mod model;

use std::ops::Range;

use kafka_protocol::ResponseError;
use milena_metadata::group_config::OffsetReset;
use milena_protocol::messages::share_fetch::AcknowledgementBatch;

use super::*;
use crate::ShareConfig;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

const CONFIG: ShareConfig = ShareConfig {
    record_lock_duration_ms: 100,
    delivery_count_limit: 5,
    partition_max_record_locks: 100,
    auto_offset_reset: OffsetReset::Earliest,
    renew_acknowledge_enable: true,
    is_read_committed: true,
    has_dead_letter_topic: false,
};

/// First offset, last offset and delivery count.
type Delivered = (Offset, Offset, i16);

/// A window on a log.
struct Bench {
    window: Window,
    log: Vec<Batch>,
    config: ShareConfig,
    now: Millis,
}

fn batch(offsets: Range<Offset>) -> Batch {
    Batch { offsets, is_aborted: false }
}

fn request(member: &str, max_records: i64) -> AcquireRequest {
    AcquireRequest { member: member.into(), max_records, batch_size: 500, is_exact: false, is_first: true }
}

fn acknowledgement(first_offset: Offset, last_offset: Offset, types: &[i8]) -> AcknowledgementBatch {
    AcknowledgementBatch { first_offset, last_offset, acknowledge_types: types.to_vec() }
}

fn stored(first_offset: Offset, last_offset: Offset, delivery_state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, delivery_state, delivery_count }
}

impl Bench {
    /// A log of `count` batches with `size` records each.
    fn new(count: i64, size: i64) -> Self {
        let log = (0..count).map(|index| batch(index * size..(index + 1) * size)).collect();
        Self { window: Window::new(0, &[]), log, config: CONFIG, now: 0 }
    }

    /// The offset from which the broker would read, and the batches that it would find.
    fn read(&self, max_records: i64) -> Option<(Offset, Vec<Batch>)> {
        let wanted = self.window.wanted(max_records, &self.config)?;
        let mut later = self.log.iter().filter(|batch| batch.offsets.end > wanted.start).peekable();
        let end = wanted.end + (later.peek()?.offsets.start - wanted.start).max(0);
        Some((wanted.start, later.take_while(|batch| batch.offsets.start < end).cloned().collect()))
    }

    fn fetch(&mut self, request: &AcquireRequest) -> Vec<Delivered> {
        let Some((from, batches)) = self.read(request.max_records) else { return Vec::new() };
        let ranges = self.window.acquire(request, from, &batches, self.now, &self.config);
        ranges.iter().map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
    }

    fn acknowledge(
        &mut self,
        member: &str,
        first: Offset,
        last: Offset,
        types: &[i8],
    ) -> Result<Counted, AcknowledgeError> {
        self.window.acknowledge(member, &[acknowledgement(first, last, types)], self.now, &self.config)
    }

    fn store(&mut self) -> Change {
        let change = self.window.next_change().unwrap();
        self.window.on_stored();
        change
    }
}

#[test]
fn a_delivery_ends_with_a_batch_unless_the_limit_is_exact() {
    let mut bench = Bench::new(9, 10);
    assert_eq!(bench.fetch(&request("a", 15)), [(0, 19, 1)]);
    assert_eq!(
        bench.fetch(&AcquireRequest { batch_size: 15, ..request("a", 45) }),
        [(20, 39, 1), (40, 59, 1), (60, 69, 1)]
    );
    assert_eq!(bench.fetch(&AcquireRequest { is_exact: true, ..request("a", 3) }), [(70, 72, 1)]);
    assert_eq!(bench.fetch(&AcquireRequest { is_exact: true, ..request("b", 9) }), [(73, 79, 1), (80, 81, 1)]);
}

#[test]
fn the_start_offset_moves_over_what_is_finished_and_stored() {
    let mut bench = Bench::new(1, 5);
    bench.fetch(&request("a", 5));
    let counted = bench.acknowledge("a", 0, 4, &[ACCEPT, REJECT, RELEASE, ACCEPT, ACCEPT]).unwrap();
    assert_eq!(counted, Counted { accepted: 3, released: 1, rejected: 1, ..Counted::default() });
    assert_eq!(bench.window.start_offset(), 0);

    let batches = vec![
        stored(0, 0, ACKNOWLEDGED, 1),
        stored(1, 1, ARCHIVED, 1),
        stored(2, 2, AVAILABLE, 1),
        stored(3, 4, ACKNOWLEDGED, 1),
    ];
    assert_eq!(bench.store(), Change { start_offset: 0, delivery_complete_count: 4, batches });
    assert_eq!((bench.window.start_offset(), bench.fetch(&request("b", 5))), (2, vec![(2, 2, 2)]));
}

/// KAFKA-18084: a record was acquired while its release was being written.
#[test]
fn a_released_record_goes_to_nobody_until_the_release_is_stored() {
    let mut bench = Bench::new(1, 5);
    bench.fetch(&request("a", 5));
    bench.acknowledge("a", 0, 4, &[RELEASE]).unwrap();
    let failed = bench.window.next_change();
    assert_eq!(bench.fetch(&request("b", 5)), []);

    bench.window.store_again();
    assert_eq!(Some(bench.store()), failed);
    assert_eq!(bench.fetch(&request("b", 5)), [(0, 4, 2)]);
}

/// KAFKA-18494: the holes between the stored ranges were skipped after a failover.
#[test]
fn holes_are_delivered_and_cannot_be_acknowledged_before() {
    let mut bench = Bench::new(3, 10);
    bench.window = Window::new(0, &[stored(5, 9, ACKNOWLEDGED, 1), stored(15, 19, AVAILABLE, 1)]);
    assert_eq!(bench.window.start_offset(), 0);
    assert_eq!(bench.fetch(&request("a", 1)), [(0, 4, 1)]);
    assert_eq!(bench.acknowledge("a", 10, 19, &[ACCEPT]).unwrap_err().0, ResponseError::InvalidRecordState);
    assert_eq!(bench.fetch(&request("a", 99)), [(10, 14, 1), (15, 19, 2), (20, 29, 1)]);
}

/// KAFKA-19953: the release of a member's records stopped at an offset of another member.
#[test]
fn a_member_that_leaves_releases_all_its_records_and_no_others() {
    let mut bench = Bench::new(1, 9);
    for member in ["a", "b", "a"] {
        bench.fetch(&AcquireRequest { is_exact: true, ..request(member, 3) });
    }
    bench.window.release("a", &CONFIG);
    bench.store();
    assert_eq!(bench.fetch(&request("c", 9)), [(0, 2, 2), (6, 8, 2)]);
}

/// KAFKA-19954: a start offset inside a batch made overlapping ranges.
#[test]
fn a_start_offset_may_lie_inside_a_batch() {
    let mut bench = Bench::new(2, 10);
    bench.window = Window::new(4, &[]);
    assert_eq!(bench.fetch(&request("a", 1)), [(4, 9, 1)]);
    bench.window.on_log_start(7, &CONFIG);
    assert_eq!(bench.fetch(&request("b", 99)), [(10, 19, 1)]);
    assert_eq!(bench.acknowledge("a", 4, 9, &[RELEASE]).unwrap().released, 3);
    assert_eq!(bench.store().batches, [stored(7, 9, AVAILABLE, 1)]);
}

#[test]
fn a_portion_is_halved_until_each_record_has_its_last_attempt_alone() {
    let mut bench = Bench::new(1, 8);
    let mut deliveries = Vec::new();
    while let [(first, last, count)] = bench.fetch(&request("a", 99))[..] {
        deliveries.push((last - first + 1, count));
        bench.acknowledge("a", first, last, &[RELEASE]).unwrap();
        bench.store();
    }
    let half = [(4, 4), (1, 5), (1, 5), (1, 5), (1, 5)];
    assert_eq!(deliveries, [&[(8, 1), (8, 2), (8, 3)][..], &half, &half].concat());
    assert_eq!((bench.window.start_offset(), bench.window.run_count()), (8, 0));
}

#[test]
fn a_consumer_that_never_acknowledges_fills_the_window_and_no_more() {
    let mut bench = Bench::new(1000, 10);
    while !bench.fetch(&request("a", 30)).is_empty() {}
    assert_eq!((bench.window.width(), bench.window.deadline()), (100, Some(100)));

    assert_eq!((bench.window.expire(99, &CONFIG), bench.window.expire(100, &CONFIG)), (0, 100));
    bench.store();
    assert_eq!(bench.fetch(&request("b", 40)), [(0, 29, 2), (30, 59, 2)]);
}

#[test]
fn a_huge_batch_is_acquired_in_parts() {
    let mut bench = Bench::new(1, 1 << 30);
    assert_eq!(bench.fetch(&request("a", 10)), [(0, 25_009, 1)]);
}

#[test]
fn a_renewal_begins_the_lock_again_and_is_not_stored() {
    let mut bench = Bench::new(1, 4);
    bench.fetch(&request("a", 4));
    bench.now = 50;
    assert!(!bench.acknowledge("a", 0, 1, &[RENEW]).unwrap().must_be_stored());
    assert_eq!((bench.window.next_change(), bench.window.expire(100, &CONFIG)), (None, 2));
    assert_eq!(bench.window.deadline(), Some(150));

    bench.config.renew_acknowledge_enable = false;
    assert_eq!(bench.acknowledge("a", 0, 1, &[RENEW]).unwrap_err().0, ResponseError::InvalidRecordState);
}

#[test]
fn aborted_and_removed_records_are_archived() {
    let mut bench = Bench::new(0, 0);
    let aborted = |offsets| Batch { offsets, is_aborted: true };
    bench.log = vec![aborted(1000..1200), batch(1200..1205), aborted(1205..1210), batch(1210..1215)];
    assert_eq!((bench.fetch(&request("a", 50)), bench.window.start_offset()), (vec![], 1200));
    assert_eq!(bench.fetch(&request("a", 50)), [(1200, 1204, 1), (1210, 1214, 1)]);

    bench.window.release("a", &CONFIG);
    bench.store();
    bench.log.drain(..3);
    assert_eq!((bench.fetch(&request("a", 50)), bench.window.start_offset()), (vec![(1210, 1214, 2)], 1210));
}

#[test]
fn a_refusal_changes_nothing() {
    let mut bench = Bench::new(2, 5);
    assert_eq!(bench.acknowledge("a", 0, 4, &[ACCEPT]).unwrap_err().0, ResponseError::InvalidRecordState);
    bench.fetch(&request("a", 1));
    bench.fetch(&request("b", 1));
    for ((first, last), error) in [
        ((5, 9), ResponseError::InvalidRecordState),
        ((3, 4), ResponseError::InvalidRecordState),
        ((4, 10), ResponseError::InvalidRequest),
        ((10, Offset::MAX), ResponseError::InvalidRequest),
    ] {
        let batches = [acknowledgement(0, 3, &[ACCEPT]), acknowledgement(first, last, &[ACCEPT])];
        assert_eq!(bench.window.acknowledge("a", &batches, 0, &CONFIG).unwrap_err().0, error, "{first} to {last}");
    }
    assert_eq!(bench.window.next_change(), None);
    assert_eq!(bench.acknowledge("a", 0, 4, &[ACCEPT]).unwrap().accepted, 5);
}

#[test]
fn a_delivery_that_is_taken_back_does_not_count() {
    let mut bench = Bench::new(1, 5);
    let ranges = bench.window.acquire(&request("a", 5), 0, &bench.log, 0, &CONFIG);
    bench.window.take_back("a", &ranges);
    assert_eq!(bench.fetch(&request("b", 5)), [(0, 4, 1)]);
}

#[test]
fn malformed_acknowledgements_are_recognized() {
    let one = |first, last, types: &[i8]| are_well_formed(&[acknowledgement(first, last, types)], false);
    assert!(one(0, 9, &[ACCEPT]) && one(3, 4, &[0, REJECT]) && one(-1, Offset::MAX, &[RELEASE]));
    assert!(!one(4, 3, &[ACCEPT]) && !one(0, 0, &[]) && !one(0, 2, &[1, 1]) && !one(-2, 0, &[ACCEPT]));
    assert!(!one(0, 0, &[-1]) && !one(0, 0, &[RENEW]) && are_well_formed(&[acknowledgement(0, 0, &[RENEW])], true));
    assert!(!are_well_formed(&[acknowledgement(5, 9, &[ACCEPT]), acknowledgement(0, 4, &[ACCEPT])], false));
}

fn dead(offset: Offset, delivery_count: i16, cause: Cause) -> DeadRecord {
    DeadRecord { offset, delivery_count, cause }
}

#[test]
fn a_record_is_archived_only_after_its_dead_letter_and_a_gap_gets_none() {
    let mut bench = Bench::new(1, 4);
    bench.config = ShareConfig { has_dead_letter_topic: true, delivery_count_limit: 2, ..CONFIG };
    bench.fetch(&request("a", 4));
    bench.acknowledge("a", 0, 3, &[0, REJECT, RELEASE, ACCEPT]).unwrap();
    assert_eq!(bench.window.dead_records(&bench.config).count(), 0);
    let change = bench.store();
    assert_eq!((change.delivery_complete_count, &change.batches[1]), (2, &stored(1, 1, ARCHIVING, 1)));

    assert_eq!(bench.fetch(&request("a", 4)), [(2, 2, 2)]);
    bench.window.expire(100, &bench.config);
    bench.store();
    let due: Vec<_> = bench.window.dead_records(&bench.config).collect();
    assert_eq!(due, [dead(1, 1, Cause::Rejected), dead(2, 2, Cause::Exhausted)]);
    assert_eq!((bench.fetch(&request("a", 4)), bench.window.start_offset()), (vec![], 1));

    bench.window.archive(&due);
    assert_eq!(bench.store().batches, [stored(1, 1, ARCHIVED, 1), stored(2, 2, ARCHIVED, 2)]);
    assert_eq!(bench.window.start_offset(), 4);
}

#[test]
fn a_loaded_dead_record_outlives_its_deletion_and_its_count_tells_the_cause() {
    let mut bench = Bench::new(2, 10);
    bench.window =
        Window::new(0, &[stored(2, 2, ARCHIVING, 1), stored(4, 4, AVAILABLE, 1), stored(6, 6, ARCHIVING, 5)]);
    bench.window.on_log_start(10, &CONFIG);
    assert_eq!((bench.fetch(&request("a", 99)), bench.window.start_offset()), (vec![(10, 19, 1)], 2));

    let due: Vec<_> = bench.window.dead_records(&CONFIG).collect();
    assert_eq!(due, [dead(2, 1, Cause::Rejected), dead(6, 5, Cause::Exhausted)]);
    bench.window.archive(&due);
    bench.store();
    assert_eq!(bench.window.start_offset(), 10);
}
