//! Elections on both sides, former leaders, and topics that the source has lost.

use milena_protocol::Codec;
use milena_protocol::legacy::{Magic, MessageSetBuilder};

use super::*;

fn other(first: Offset, end: Offset, epoch: i32) -> Bytes {
    sparse(first, end, epoch, "b", |_| true)
}

/// One compressed message of format 1, with the records of [`batch`] or [`other`].
fn old(first: Offset, end: Offset, value: &str) -> Bytes {
    let mut builder = MessageSetBuilder::new(Magic::V1).compression(Codec::Gzip);
    for offset in first..end {
        builder.append(offset, START_MS - 500, None, Some(format!("{value}{offset}").as_bytes()));
    }
    builder.build().unwrap().into()
}

#[test]
fn clean_elections_on_both_sides_change_nothing() {
    let mut world = World::caught_up();
    world.elect_there(20);
    world.source.push(batch(20, 30, 4));
    world.check_copies_up_to(30);

    world.elect_here();
    world.source.push(batch(30, 40, 4));
    world.check_copies_up_to(40);
}

#[test]
fn our_own_truncation_is_copied_again() {
    let mut world = World::caught_up();
    world.ours = Log::of([batch(0, 10, 0)]);
    world.change(|metadata| metadata.leader_epoch = 2);
    world.check_copies_up_to(20);
}

#[test]
fn other_records_at_our_last_offsets_fail_the_copy_also_after_an_election_here() {
    for replacement in [other(10, 20, 4), other(10, 25, 4), batch(10, 25, 4), batch(15, 20, 4)] {
        let mut world = World::caught_up();
        world.elect_there(10);
        world.source.push(replacement);
        world.source.push(other(30, 40, 4));
        world.source.delete_up_to(5);
        world.check_fails("different records");
        world.elect_here();
        world.check_fails("different records");
    }
}

#[test]
fn the_epoch_shows_a_divergence_that_compaction_has_hidden_also_after_a_resume() {
    let mut world = World::caught_up();
    world.elect_there(10);
    world.source.push(other(25, 30, 4));
    world.check_fails("diverge at offset 10");

    world.set(MirrorState::Failed);
    world.set(MirrorState::Mirroring);
    assert_eq!(world.copy.failure(), None);
    world.check_fails("diverge at offset 10");
}

/// The manual names this limit.
#[test]
fn only_a_leader_that_knows_the_epoch_finds_a_divergence_in_removed_batches() {
    let diverged = || {
        let mut world = World::caught_up();
        world.elect_there(10);
        world.source.push(other(10, 20, 4));
        world.source.push(other(20, 30, 4));
        world.source.delete_up_to(20);
        world
    };
    diverged().check_fails("diverge at offset 10");

    let mut world = diverged();
    world.elect_here();
    world.check_copies_up_to(30);
    assert_eq!(world.ours.start, 20);
}

#[test]
fn a_new_leader_here_learns_the_sources_epoch_from_the_comparison() {
    let mut world = World::caught_up();
    world.elect_here();
    world.run(STEP_MS);
    let fetch = world.copy.next_request(world.local(), world.now()).unwrap().fetch.unwrap();
    assert_eq!((fetch.offset, fetch.last_fetched_epoch, fetch.compares), (20, 3, false));
}

#[test]
fn a_source_that_ends_before_us_fails_the_copy() {
    for end in [10, 19] {
        let mut world = World::caught_up();
        world.elect_there(end);
        world.check_fails(&format!("only this cluster has the offsets {end} to 19"));
    }
}

#[test]
fn a_lower_high_watermark_of_a_new_leader_is_waited_for() {
    let mut world = World::caught_up();
    world.elect_there(20);
    world.lower_end = Some(10);
    world.check_waits("OFFSET_NOT_AVAILABLE");
    world.lower_end = None;
    world.check_copies_up_to(20);
}

#[test]
fn a_former_leader_with_a_short_log_fails_nothing() {
    let mut world = World::caught_up();
    world.elect_here();
    world.source = Log::of([batch(0, 10, 2)]);
    world.route.leader_epoch = 2;
    // The brokers with newer Metadata do not respond.
    world.listings = Some(vec![Listing::Found(world.route)]);
    world.check_waits("the source ends at offset 10");

    let newer = Route { leader: 2, leader_epoch: 3, ..world.route };
    world.listings = Some(vec![Listing::Found(world.route), Listing::Found(newer)]);
    (world.route, world.source) = (newer, Log::of([batch(0, 10, 3), batch(10, 20, 3)]));
    world.check_copies_up_to(20);
}

#[test]
fn a_topic_is_lost_only_if_all_brokers_say_so() {
    let recreated = Listing::Found(Route { topic_id: Uuid::from_u128(8), leader: 1, leader_epoch: 0 });
    for (listing, words) in [(Listing::Missing, "has deleted the topic"), (recreated, "created it again: its id")] {
        let mut world = World::caught_up();
        world.elect_here();
        world.listings = Some(vec![listing, listing]);
        world.check_waits(words);
        world.listings = Some(vec![listing, listing, Listing::Found(world.route)]);
        world.check_copies_up_to(20);

        world.elect_here();
        world.listings = Some(vec![listing; 3]);
        world.run(4_000);
        assert_eq!(world.copy.failure(), None, "a broker that has just started may know no topic");
        world.check_fails(words);
    }
}

#[test]
fn a_missing_acl_is_named_and_fails_nothing() {
    let mut world = World::caught_up();
    let code = ResponseError::TopicAuthorizationFailed.code();
    (world.response, world.listings) = (Some(SourceResponse::Refused(code)), Some(vec![Listing::Refused(code); 3]));
    world.check_waits("needs Read and Describe");
    (world.response, world.listings) = (None, None);
    world.check_copies_up_to(20);
}

#[test]
fn a_batch_across_our_log_end_fails_the_copy() {
    for straddling in [batch(15, 25, 3), old(15, 25, "a")] {
        let mut world = World::caught_up();
        world.source = Log::of([straddling]);
        world.check_fails("offsets 15 to 19");
    }
}

#[test]
fn the_remaining_records_of_a_compacted_batch_are_compared() {
    let odd = |value: &str, epoch| sparse(10, 20, epoch, value, |offset| offset % 2 == 1);
    let cases = [
        (batch(10, 20, 0), odd("a", 3), true),
        (odd("a", 0), batch(10, 20, 3), true),
        (sparse(10, 20, 0, "a", |_| false), batch(10, 20, 3), true),
        (old(10, 20, "a"), old(10, 20, "a"), true),
        (batch(14, 20, 0), old(10, 20, "a"), true),
        (old(10, 20, "a"), batch(14, 20, -1), true),
        (batch(10, 20, 0), odd("b", 3), false),
        (odd("b", 0), batch(10, 20, 3), false),
        (old(10, 20, "a"), old(10, 20, "b"), false),
        (batch(14, 20, 0), old(10, 20, "b"), false),
    ];
    for (ours, theirs, are_same) in cases {
        let mut world = World::new(Log::of([theirs, batch(20, 30, 3)]));
        world.ours = Log::of([ours]);
        world.elect_here();
        if are_same {
            world.check_copies_up_to(30);
        } else {
            world.check_fails("different records");
        }
    }
}

#[test]
fn a_damaged_batch_of_the_source_is_no_divergence() {
    let mut world = World::caught_up();
    let mut corrupt = batch(10, 20, 3).to_vec();
    corrupt[70] ^= 1;
    world.source = Log::of([Bytes::from(corrupt)]);
    world.elect_here();
    world.check_waits("fails its CRC check");
}

#[test]
fn a_topic_joins_only_with_the_sources_end_and_batch() {
    let joining = |ours: Log| {
        let mut world = World::new(Log::of([batch(0, 10, 3), batch(10, 20, 3), batch(20, 30, 3)]));
        (world.ours, world.metadata.stored.joins_at) = (ours, Some(20));
        // The controller stores this for a source that does not name the time of its stop.
        world.metadata.stored.reached = Some(Reached { offset: 20, at_ms: 0 });
        world.compact(Some(DAY_MS));
        world.elect_here();
        world
    };
    let mut world = joining(Log::of([batch(10, 20, 0)]));
    world.check_copies_up_to(30);
    let parted = Finding::Reached(Reached { offset: 20, at_ms: START_MS - 500 }, Some(DAY_MS));
    assert!(world.findings.ends_with(&[parted, Finding::Joined]), "{:?}", world.findings);

    joining(Log::of([other(10, 20, 0)])).check_fails("different records");
    joining(Log::of([batch(10, 20, 0), batch(20, 22, 0)])).check_fails("only this cluster has the offsets 20 to 21");
    joining(Log::of([batch(0, 10, 0)])).check_fails("only the source has the offsets 10 to 19");
}

#[test]
fn an_empty_copy_notices_a_source_that_starts_lower_unless_its_start_is_its_own() {
    let restored = |joined_at| {
        let mut world = World::caught_up();
        world.source.delete_up_to(20);
        world.check_copies_up_to(20);
        world.source = Log::of([batch(0, 10, 3), other(10, 20, 4), other(20, 30, 4)]);
        world.metadata.stored.joined_at = joined_at;
        world.elect_here();
        world
    };
    restored(None).check_fails("may have been restored");
    restored(Some(20)).check_copies_up_to(30);
}
