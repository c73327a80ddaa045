//! The cutover, and the time after it.

use super::*;

fn stop_offset(world: &mut World) -> Option<Offset> {
    world.run(10_000);
    world.metadata.stored.stop_offset
}

#[test]
fn an_idle_partition_ends_after_one_fetch_and_one_question_for_the_end() {
    let mut world = World::caught_up();
    world.set(MirrorState::Stopping);
    assert_eq!(stop_offset(&mut world), None);
    world.set(MirrorState::Ending);
    world.run(2 * STEP_MS);
    assert!(matches!(world.findings[..], [Finding::Ended(20, Some(it))] if it.shared_end == 20 && !it.is_forced));
}

#[test]
fn the_end_waits_for_records_transactions_and_followers() {
    let mut world = World::caught_up();
    world.source.push(batch(20, 30, 3));
    world.has_open_transaction = true;
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), None);

    world.source.push(batch(30, 31, 3));
    (world.has_open_transaction, world.committed_max) = (false, 30);
    assert_eq!(stop_offset(&mut world), None);
    world.committed_max = Offset::MAX;
    assert_eq!(stop_offset(&mut world), Some(31));
}

#[test]
fn the_end_waits_for_records_that_the_source_has_not_committed() {
    let mut world = World::caught_up();
    world.log_end = Some(30);
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), None);
    assert!(world.progress().error.unwrap().contains("has not committed the offsets 20 to 29"));

    world.source.push(batch(20, 30, 3));
    assert_eq!(stop_offset(&mut world), Some(30));
}

#[test]
fn the_end_is_not_the_early_high_watermark_of_a_new_leader() {
    let mut world = World::caught_up();
    world.source.push(batch(20, 30, 3));
    world.elect_there(30);
    world.lower_end = Some(20);
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), None);
    world.lower_end = None;
    assert_eq!(stop_offset(&mut world), Some(30));
}

#[test]
fn the_end_needs_the_metadata_of_all_brokers() {
    let mut world = World::caught_up();
    // The former leader still responds, and the new one does not.
    let newer = Route { leader: 2, leader_epoch: 4, ..world.route };
    world.listings = Some(vec![Listing::Found(world.route), Listing::Found(newer)]);
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), None);
}

#[test]
fn the_stop_offset_is_the_sources_end_after_a_gap_and_in_an_empty_log() {
    let mut world = World::caught_up();
    world.compact(Some(100_000));
    world.elect_here();
    world.source.end = 30;
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), Some(30));
    let filler = world.ours.batches.last().unwrap();
    assert!(walk(filler).unwrap()[0].check_crc().is_ok());
    assert_eq!(BatchHeader::parse(filler).unwrap().records_count, 0);

    let mut world = World::new(Log { start: 70, end: 70, batches: Vec::new() });
    world.set(MirrorState::Ending);
    assert_eq!(stop_offset(&mut world), Some(70));
}

#[test]
fn force_needs_no_source_and_reports_a_committed_end() {
    let mut world = World::caught_up();
    world.response = Some(SourceResponse::Broken("no connection".to_owned()));
    world.committed_max = 10;
    world.set(MirrorState::Failed);
    world.set(MirrorState::Forced);
    assert_eq!(world.copy.next_log_operation(world.local(), world.now()), Some(LogOperation::Force));
    assert_eq!(stop_offset(&mut world), None);

    world.committed_max = 20;
    assert_eq!(stop_offset(&mut world), Some(20));
    assert_eq!((world.progress().source_end, world.progress().late_records), (Some(20), None));
}

#[test]
fn records_after_the_stop_are_late_unless_the_source_mirrors_them() {
    for (is_followed_back, late_records, notices) in [(false, 10, vec![Notice::LateRecords]), (true, 0, vec![])] {
        let mut world = World::caught_up();
        world.set(MirrorState::Ending);
        world.run(5_000);
        assert_eq!(world.progress().late_records, Some(0));

        world.source.push(batch(20, 30, 3));
        world.source.delete_up_to(25);
        world.run(5_000);
        assert!(world.copy.needs_writer_check(world.now()));
        world.copy.on_copy_at_source(is_followed_back.then(crate::api::Topic::default).as_ref(), 0, world.now());
        world.run(10_000);
        assert_eq!((world.progress().late_records, world.ours.start, world.ours.end), (Some(late_records), 0, 20));
        assert_eq!(world.notices, notices);
    }
}

#[test]
fn a_stopped_topic_does_not_fail_when_the_source_deletes_it() {
    let mut world = World::caught_up();
    world.set(MirrorState::Ending);
    world.run(5_000);
    world.response = Some(SourceResponse::Refused(ResponseError::UnknownTopicOrPartition.code()));
    world.listings = Some(vec![Listing::Missing; 3]);
    world.check_waits("deleted the topic");
    assert_eq!(world.progress().late_records, None);
}
