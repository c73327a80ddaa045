//! A source that returns no records below its end offset.

use super::*;

const RETENTION_MS: i64 = 100_000;

/// A compacted topic whose copy has the offsets 0 to 19.
fn compacted() -> World {
    let mut world = World::caught_up();
    world.compact(Some(RETENTION_MS));
    world.elect_here();
    world.run(1_000);
    world
}

/// A cutover that lacks the offsets 20 to 29, which the source's remote storage does not deliver.
fn with_slow_store(local_start: Option<Offset>) -> World {
    let mut world = compacted();
    world.source.push(batch(20, 30, 3));
    (world.slow_end, world.local_start) = (30, local_start);
    world.set(MirrorState::Ending);
    world.run(30_000);
    assert_eq!(world.metadata.stored.stop_offset, None, "the cutover has skipped records");
    world
}

/// Three empty responses counted as a gap, and the cutover filled it with an empty batch.
#[test]
fn a_cutover_waits_for_records_that_may_be_in_remote_storage() {
    for (local_start, reason) in [(Some(30), "begin in its remote storage"), (None, "does not say")] {
        let mut world = with_slow_store(local_start);
        let progress = world.progress();
        let error = progress.error.unwrap();
        assert!(error.contains("the offsets 20 to 29") && error.contains(reason), "{error}");
        assert_eq!(progress.lag_records, Some(10));

        world.slow_end = 0;
        world.run(1_000);
        assert_eq!((world.metadata.stored.stop_offset, world.progress().error), (Some(30), None));
        assert_eq!(BatchHeader::parse(world.ours.batches.last().unwrap()).unwrap().records_count, 10);
    }
}

#[test]
fn force_gives_up_the_records_and_does_not_take_their_offsets() {
    let mut world = with_slow_store(Some(30));
    assert!(world.progress().error.unwrap().contains("--stop --force"));
    world.set(MirrorState::Forced);
    world.run(1_000);
    assert_eq!(world.metadata.stored.stop_offset, Some(20));
}

#[test]
fn a_last_batch_in_remote_storage_is_still_compared() {
    let mut world = compacted();
    world.source = Log::of([batch(0, 10, 3), sparse(10, 20, 3, "b", |_| true), batch(20, 30, 3)]);
    (world.slow_end, world.local_start) = (20, Some(20));
    world.elect_here();
    world.check_waits("the offsets 19 to 29");
    world.slow_end = 0;
    world.check_fails("different records");
}

#[test]
fn inconclusive_responses_are_no_gap() {
    let mut world = compacted();
    world.response = Some(fetched(Bytes::new(), 30));
    world.run(30_000);
    assert_eq!(world.progress().lag_records, Some(10));
}

#[test]
fn a_topic_that_is_not_compacted_has_no_gap_at_its_end() {
    let mut world = World::caught_up();
    world.source.end = 30;
    world.run(30_000);
    assert_eq!(world.progress().lag_records, Some(10));
}

/// The copy must not count as complete while it waits for the configs, because it would then no longer be late.
#[test]
fn a_late_copy_fails_at_a_gap_that_was_proven_before_the_configs_were_read() {
    let mut world = compacted();
    world.cleanup = None;
    world.source.end = 30;
    world.response = Some(fetched(Bytes::new(), 30));
    world.run(RETENTION_MS);
    world.response = None;
    world.run(5_000);
    world.cleanup = Some(cleanup(Some(RETENTION_MS)));
    world.check_fails("compacted the offsets 20 to 29");
}
