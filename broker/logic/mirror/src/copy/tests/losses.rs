//! A source that has declared offsets lost.

use super::*;

fn lose_below(world: &mut World, end: Offset) {
    world.source.delete_up_to(end);
    world.lost = 0..end;
}

#[test]
fn the_log_start_passes_lost_offsets_only_after_the_metadata_has_them() {
    let mut world = World::caught_up();
    world.records_losses = false;
    lose_below(&mut world, 10);
    world.source.push(batch(20, 30, 3));
    world.run(2_000);
    assert_eq!((world.ours.start, world.ours.end), (0, 30));
    let local = world.local();
    assert_eq!([(); 2].map(|()| world.copy.new_loss(local)), [Some(0..10), None]);

    world.elect_here();
    world.run(2_000);
    assert_eq!(world.ours.start, 0);

    world.records_losses = true;
    world.run(2_000);
    assert_eq!((world.ours.start, world.metadata.quarantine), (10, Quarantine::Recorded { start: 0, end: 10 }));
}

#[test]
fn a_paused_copy_learns_of_a_loss_after_the_source_has_deleted_more() {
    let mut world = World::caught_up();
    world.set(MirrorState::Paused);
    lose_below(&mut world, 10);
    world.source.delete_up_to(20);
    world.set(MirrorState::Mirroring);
    world.run(2_000);
    assert_eq!((world.ours.start, world.metadata.quarantine), (20, Quarantine::Recorded { start: 0, end: 10 }));
}

#[test]
fn a_copy_that_ends_inside_the_lost_offsets_fails_and_keeps_its_records() {
    let mut world = World::caught_up();
    world.source.push(batch(20, 30, 3));
    world.source.push(batch(30, 40, 3));
    lose_below(&mut world, 30);
    world.check_fails("the source has lost the offsets 20 to 29 before");
    assert_eq!(world.ours.start, 0);
}

#[test]
fn a_new_copy_records_no_loss_below_its_start() {
    let mut world = World::new(Log::of([batch(0, 10, 3), batch(10, 20, 3)]));
    lose_below(&mut world, 10);
    world.check_copies_up_to(20);
    assert_eq!(world.metadata.quarantine, Quarantine::Recorded { start: 0, end: 0 });
}

#[test]
fn without_a_quarantine_lost_records_stay_until_the_source_deletes_newer_ones() {
    let mut world = World::caught_up();
    world.change(|metadata| metadata.quarantine = Quarantine::Unavailable);
    lose_below(&mut world, 10);
    world.run(2_000);
    assert_eq!(world.ours.start, 0);
    assert!(world.progress().error.unwrap().contains("has lost the offsets 0 to 9"));

    world.source.delete_up_to(11);
    world.run(2_000);
    assert_eq!((world.ours.start, world.progress().error), (11, None));
}
