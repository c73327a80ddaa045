use super::*;
use crate::replica::waiters::FetchWaiters;

const END: Offsets = Offsets { high_watermark: 0, last_stable: 0, log_start: 0 };
const MOVED: Offsets = Offsets { high_watermark: 1, ..END };

fn topic() -> TopicKey {
    TopicKey::Name("t".into())
}

fn requested(index: i32, fetch_offset: Offset) -> FetchPartition {
    FetchPartition {
        index,
        current_leader_epoch: -1,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset: -1,
        max_bytes: 1 << 20,
        high_watermark: Offset::MAX,
        cleaned: 0,
        has_readers: false,
        stream: milena_protocol::fetch_request::Stream::None,
    }
}

pub(in crate::fetch) fn name(slots: &mut Slots, partitions: impl IntoIterator<Item = i32>) {
    slots.name(&topic(), &partitions.into_iter().map(|index| requested(index, 0)).collect::<Vec<_>>());
}

/// Plans the due slots with this result, and returns their partitions.
fn plan(slots: &mut Slots, (metadata_offset, now): (i64, Timestamp), at_end: Option<Offsets>) -> Vec<i32> {
    let due = slots.take_due(metadata_offset, now);
    for index in &due {
        slots.planned(*index, true, at_end);
    }
    due.iter().map(|index| slots.wanted(*index).partition).collect()
}

fn settle(slots: &mut Slots) -> Vec<i32> {
    plan(slots, (0, 0), Some(END))
}

/// Slots after a full fetch that found nothing.
fn quiet(partitions: impl IntoIterator<Item = i32>) -> Slots {
    let mut slots = Slots::default();
    name(&mut slots, partitions);
    settle(&mut slots);
    slots
}

fn report_change(slots: &Slots, index: usize) {
    let partition = FetchWaiters::default();
    partition.watch(&slots.waiter, index);
    partition.wake_all();
}

fn responded(slots: &Slots) -> Vec<(i32, Offset)> {
    slots.of_full_fetch().flatten().map(|(wanted, _)| (wanted.partition, wanted.position.fetch_offset)).collect()
}

#[test]
fn a_session_plans_only_what_moved_or_changed() {
    let mut slots = quiet(0..1000);
    slots.begin_incremental();
    assert_eq!(settle(&mut slots), [0; 0]);
    slots.name(&topic(), &[requested(7, 1), requested(8, 0)]);
    report_change(&slots, 3);
    assert_eq!(settle(&mut slots), [3, 7]);
    assert_eq!(settle(&mut slots), [0; 0]);
}

#[test]
fn a_full_fetch_in_another_order_plans_only_what_moved() {
    let mut slots = quiet(0..4);
    slots.begin_full();
    slots.name(&topic(), &[requested(2, 0), requested(3, 5), requested(0, 0), requested(1, 0)]);
    assert_eq!(settle(&mut slots), [3]);
    assert_eq!(responded(&slots), [(2, 0), (3, 5), (0, 0), (1, 0)]);
}

#[test]
fn a_change_of_a_partition_that_is_left_out_waits_for_its_return() {
    let mut slots = quiet(0..2);
    slots.begin_full();
    name(&mut slots, [0]);
    report_change(&slots, 1);
    assert_eq!((settle(&mut slots), responded(&slots)), (vec![], vec![(0, 0)]));
    slots.begin_full();
    name(&mut slots, [0, 1]);
    assert_eq!(settle(&mut slots), [1]);
}

#[test]
fn new_metadata_another_viewer_and_time_make_all_due() {
    let mut slots = quiet(0..2);
    assert_eq!(plan(&mut slots, (1, 0), Some(END)), [0, 1]);
    assert_eq!(plan(&mut slots, (1, 4_999), Some(END)), [0; 0]);
    assert_eq!(plan(&mut slots, (1, 5_000), Some(END)), [0, 1]);
    assert_eq!(plan(&mut slots, (1, 0), Some(END)), [0, 1], "the clock was set back");
    for (host, planned) in [([10, 0, 0, 1], 2), ([10, 0, 0, 1], 0), ([10, 0, 0, 2], 2)] {
        let (principal, isolation) = (Principal::anonymous(), Isolation::ReadUncommitted);
        slots.set_viewer(Viewer {
            groups: Groups::NONE,
            principal,
            host: host.into(),
            replica_id: -1,
            isolation,
            version: 12,
            rack: Arc::default(),
        });
        assert_eq!(plan(&mut slots, (1, 0), Some(END)).len(), planned);
    }
}

#[test]
fn new_offsets_stay_due_until_the_session_has_sent_them() {
    let mut slots = quiet([0]);
    slots.begin_incremental();
    report_change(&slots, 0);
    // A throttled response has no partitions.
    assert_eq!(plan(&mut slots, (0, 0), Some(MOVED)), [0]);
    assert_eq!(plan(&mut slots, (0, 0), Some(MOVED)), [0]);
    assert!(slots.send(0, Sent { offsets: Some(MOVED), has_records: false, has_news: false }));
    plan(&mut slots, (0, 0), Some(MOVED));
    assert_eq!(plan(&mut slots, (0, 0), Some(MOVED)), [0; 0]);
}

#[test]
fn an_error_is_sent_each_time_and_so_is_the_first_good_row_after_it() {
    let mut slots = quiet([0]);
    slots.begin_incremental();
    for (offsets, is_sent) in [(None, true), (None, true), (Some(END), true), (Some(END), false)] {
        assert_eq!(slots.send(0, Sent { offsets, has_records: false, has_news: offsets.is_none() }), is_sent);
    }
}

#[test]
fn a_partition_that_returns_to_a_session_gets_a_row() {
    let mut slots = quiet([0, 1]);
    slots.begin_incremental();
    slots.forget(&topic(), &[1, 1, 9]);
    assert_eq!(slots.len(), 1);
    name(&mut slots, [1]);
    assert_eq!(slots.take_due(0, 0), [1]);
    assert!(slots.planned(1, true, Some(END)));
}

#[test]
fn partitions_with_records_move_to_the_tail() {
    let mut slots = quiet(0..3);
    slots.begin_incremental();
    slots.send(0, Sent { offsets: Some(END), has_records: true, has_news: false });
    assert_eq!(plan(&mut slots, (1, 0), None), [1, 2, 0]);
}

#[test]
fn a_partition_that_is_named_twice_counts_once_with_its_last_offset() {
    let mut slots = Slots::default();
    name(&mut slots, [1, 0]);
    slots.name(&TopicKey::Name("u".into()), &[requested(0, 3)]);
    slots.name(&topic(), &[requested(0, 9)]);
    assert_eq!(responded(&slots), [(1, 0), (0, 9), (0, 3)]);
}

#[test]
fn quiet_reads_are_counted_with_the_next_plan() {
    let mut slots = quiet([0]);
    slots.begin_full();
    name(&mut slots, [0]);
    slots.begin_incremental();
    slots.begin_incremental();
    assert_eq!((slots.take_reads(0), slots.take_reads(0)), (4, 0));
}

#[test]
fn slots_that_nobody_reads_are_freed() {
    let mut slots = quiet(0..1000);
    slots.begin_incremental();
    slots.send(0, Sent { offsets: Some(END), has_records: true, has_news: false });
    slots.forget(&topic(), &(2..1000).collect::<Vec<_>>());
    slots.shrink(usize::MAX);
    assert_eq!(slots.weight(), 2);
    slots.begin_incremental();
    assert_eq!(settle(&mut slots), [1, 0]);
    assert_eq!(slots.quiet().0.len(), 2, "the session still knows what it has told");
}

#[test]
fn a_long_name_weighs_as_much_as_its_memory() {
    let mut slots = Slots::default();
    slots.name(&TopicKey::Name("x".repeat(100 * SLOT_BYTES).into()), &[requested(0, 0)]);
    assert_eq!(slots.weight(), 101);
}
