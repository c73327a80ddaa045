//! Compaction at the source, and copies that are too slow for it.

use super::*;

const RETENTION_MS: i64 = 100_000;

/// A compacted topic whose copy has caught up, and has then paused.
fn paused_for(time_ms: i64) -> World {
    let mut world = World::caught_up();
    world.compact(Some(RETENTION_MS));
    world.elect_here();
    world.run(20_000);
    world.set(MirrorState::Paused);
    world.run(time_ms);
    world.set(MirrorState::Mirroring);
    world
}

/// What the source has after offset 20, its end, and the offsets that a failure names.
fn gaps() -> [(Vec<Bytes>, Offset, &'static str); 5] {
    [
        (vec![batch(25, 30, 3)], 30, "offsets 20 to 24"),
        (vec![batch(20, 22, 3), batch(25, 30, 3)], 30, "offsets 22 to 24"),
        (vec![sparse(20, 30, 3, "a", |offset| offset != 23)], 30, "offsets 20 to 29"),
        // A marker that has lost its record.
        (vec![sparse(20, 21, 3, "a", |_| false), batch(21, 30, 3)], 30, "offsets 20 to 20"),
        (vec![], 20, "offsets 20 to 29"),
    ]
}

fn with_gap(mut world: World, batches: Vec<Bytes>) -> World {
    world.source.batches.extend(batches);
    world.source.end = 30;
    world
}

#[test]
fn a_copy_in_time_crosses_every_gap_also_with_a_new_leader() {
    for (batches, end, _) in gaps() {
        let mut world = with_gap(paused_for(RETENTION_MS * 8 / 10), batches);
        world.elect_here();
        world.check_copies_up_to(end);
    }
}

#[test]
fn a_late_copy_fails_at_every_gap_also_with_a_new_leader() {
    for (batches, _, words) in gaps() {
        let mut world = with_gap(paused_for(RETENTION_MS), batches);
        world.check_fails(words);
        world.elect_here();
        world.check_fails(words);
    }
}

#[test]
fn a_late_copy_without_a_gap_catches_up_and_is_in_time_again() {
    let mut world = paused_for(2 * RETENTION_MS);
    world.source.push(batch(20, 30, 3));
    world.check_copies_up_to(30);
    world.source.push(batch(35, 40, 3));
    world.check_copies_up_to(40);
}

#[test]
fn an_end_that_our_log_has_lost_does_not_count() {
    let mut world = paused_for(0);
    world.ours = Log::of([batch(0, 10, 0)]);
    world.source = Log::of([batch(0, 10, 3), batch(15, 20, 3)]);
    world.elect_here();
    world.check_fails("offsets 10 to 14");
}

#[test]
fn an_empty_log_is_never_late() {
    let mut world = World::new(Log::of((1..9).map(|index| batch(index * 10, index * 10 + 5, 3))));
    world.compact(Some(RETENTION_MS));
    world.elect_here();
    world.elapsed_ms = 5 * RETENTION_MS;
    world.check_copies_up_to(85);
}

#[test]
fn half_of_the_time_gives_one_warning() {
    let world = paused_for(RETENTION_MS * 4 / 10);
    assert!(world.notices.is_empty() && world.progress().error.is_none());
    let world = paused_for(RETENTION_MS * 6 / 10);
    assert_eq!(world.notices, [Notice::FallsBehind]);
    assert!(world.progress().error.unwrap().contains("delete.retention.ms"));
}

#[test]
fn a_topic_reports_what_it_has_reached_as_often_as_its_tombstones_need() {
    for (retention_ms, reports) in [(None, 0), (Some(DAY_MS), 1), (Some(RETENTION_MS), 4), (Some(1), 30)] {
        let mut world = World::caught_up();
        world.compact(retention_ms);
        world.elect_here();
        world.run(30_000);
        assert_eq!(world.findings.len(), reports, "{retention_ms:?}");
    }
}

#[test]
fn a_raised_value_or_another_policy_counts_only_after_the_copy_has_caught_up() {
    for (later, has_new_leader) in [(Some(DAY_MS), false), (Some(DAY_MS), true), (None, false), (None, true)] {
        let mut world = paused_for(RETENTION_MS / 2);
        world.set(MirrorState::Paused);
        world.compact(later);
        world.run(RETENTION_MS);
        if has_new_leader {
            world.elect_here();
        }
        world.set(MirrorState::Mirroring);
        with_gap(world, vec![batch(25, 30, 3)]).check_fails("offsets 20 to 24");
    }

    let mut world = paused_for(0);
    world.compact(Some(DAY_MS));
    world.run(2 * REFRESH_MS);
    world.set(MirrorState::Paused);
    world.run(2 * RETENTION_MS);
    world.elect_here();
    world.set(MirrorState::Mirroring);
    with_gap(world, vec![batch(25, 30, 3)]).check_copies_up_to(30);
}

/// This cluster's configs never change here, as during an outage or with excluded keys.
#[test]
fn a_compaction_that_only_the_source_knows_fails_a_late_copy() {
    for is_compacted in [true, false] {
        let mut world = World::caught_up();
        (world.response, world.cleanup) = (Some(SourceResponse::Broken("no connection".to_owned())), None);
        world.run(RETENTION_MS);
        (world.response, world.cleanup) =
            (None, Some(CleanupConfig { is_compacted, delete_retention_ms: RETENTION_MS }));
        with_gap(world, vec![batch(25, 30, 3)]).check_fails("offsets 20 to 24");
    }
}

#[test]
fn a_first_copy_takes_its_time_for_the_gaps_of_an_earlier_compaction() {
    let mut world = World::new(Log::of((1..9).map(|index| batch(index * 10, index * 10 + 5, 3))));
    world.cleanup = Some(CleanupConfig { is_compacted: false, delete_retention_ms: 0 });
    world.check_copies_up_to(85);
}

#[test]
fn a_gap_waits_for_the_configs_of_the_source() {
    let mut world = with_gap(paused_for(0), vec![batch(25, 30, 3)]);
    world.cleanup = None;
    world.check_waits("no right");
    world.cleanup = Some(cleanup(Some(RETENTION_MS)));
    world.check_copies_up_to(30);
}
