//! Compaction at the source, and copies that are too slow for it.

use super::*;

const RETENTION_MS: i64 = 100_000;

/// A compacted topic whose copy has caught up, and has then paused.
fn paused_for(time_ms: i64) -> World {
    let mut world = World::caught_up();
    world.change(|terms| terms.delete_retention_ms = Some(RETENTION_MS));
    world.run(20_000);
    world.set(MirrorState::Paused);
    world.run(time_ms);
    world.set(MirrorState::Mirroring);
    world
}

/// What the source has behind offset 20, its end, and the offsets that a failure names.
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
    world.change(|terms| terms.delete_retention_ms = Some(RETENTION_MS));
    world.elapsed_ms = 5 * RETENTION_MS;
    world.check_copies_up_to(85);
}

#[test]
fn half_of_the_time_gives_one_warning() {
    let world = paused_for(RETENTION_MS * 4 / 10);
    assert!(world.notices.is_empty() && world.progress().trouble.is_none());
    let world = paused_for(RETENTION_MS * 6 / 10);
    assert_eq!(world.notices, [Notice::FallsBehind]);
    assert!(world.progress().trouble.unwrap().contains("delete.retention.ms"));
}

#[test]
fn only_compacted_topics_report_what_they_have_reached() {
    for (retention_ms, reports) in [(None, 0), (Some(86_400_000), 0), (Some(RETENTION_MS), 3), (Some(1), 30)] {
        let mut world = World::caught_up();
        world.change(|terms| terms.delete_retention_ms = retention_ms);
        world.run(30_000);
        assert_eq!(world.findings.len(), reports, "{retention_ms:?}");
    }
}

#[test]
fn empty_answers_of_a_tier_or_a_full_answer_are_no_gap() {
    for (retention_ms, is_idle) in [(None, true), (Some(RETENTION_MS), false)] {
        let mut world = World::caught_up();
        world.change(|terms| terms.delete_retention_ms = retention_ms);
        world.answer = Some(Answer::Records { records: Bytes::new(), start: 0, end: 30, is_idle });
        world.run(30_000);
        assert_eq!(world.progress().lag_records, Some(10));
    }
}
