//! What a leader knows of its followers, what it asks the controller, and what it acknowledges.

use super::*;

fn fetch_of(replica_id: i32, log_start_offset: Offset, fetch_offset: Offset) -> FollowerFetch {
    let broker_epoch = 10 + i64::from(replica_id);
    FollowerFetch {
        replica_id,
        broker_epoch,
        leader_epoch: 3,
        fetch_offset,
        last_fetched_epoch: -1,
        log_start_offset,
        cleaned: 0,
    }
}

fn committed(leader_epoch: LeaderEpoch, partition_epoch: i32) -> AlterPartitionOutcome {
    AlterPartitionOutcome::Committed { leader_epoch, partition_epoch, isr: vec![1, 2, 3] }
}

/// Broker 3 is joining, and has ten records. Broker 2 has all twelve.
fn joining() -> (Test, AlterPartition) {
    let mut test = Test::leading(&[1, 2]);
    let change = test.fetch(3, 13, 10).unwrap().alter_partition.expect("3 joins");
    _ = test.run(|core, context| core.on_log(log(12, 5), context));
    _ = test.fetch(2, 12, 12).unwrap();
    (test, change)
}

#[test]
fn a_joining_follower_holds_the_high_watermark_even_if_it_falls_behind() {
    let (mut test, _) = joining();
    test.now += LAG_MS + 1;
    _ = test.fetch(2, 12, 12).unwrap();
    assert_eq!(test.high_watermark(), 10, "the controller may have accepted it");
}

#[test]
fn only_the_outcome_of_the_present_change_counts() {
    let (_, present) = joining();
    for (change, outcome, is_taken) in [
        (present.clone(), committed(3, 8), true),
        (present.clone(), committed(3, 7), true),
        (present.clone(), committed(3, 6), false),
        (present.clone(), committed(4, 8), false),
        (AlterPartition { leader_epoch: 2, ..present.clone() }, committed(3, 8), false),
        (AlterPartition { partition_epoch: 6, ..present.clone() }, committed(3, 8), false),
    ] {
        let (mut test, _) = joining();
        _ = test.alter(&change, &outcome);
        assert_eq!(test.core.follower_logs()[1].is_in_sync, is_taken, "{change:?}, {outcome:?}");
    }
}

#[test]
fn a_superseded_change_is_not_sent_again() {
    let (mut test, change) = joining();
    _ = test.alter(&change, &AlterPartitionOutcome::Unknown);
    _ = test.alter(&change, &AlterPartitionOutcome::Superseded);
    assert_eq!((test.run(PartitionCore::on_tick).alter_partition, test.core.maximal_in_sync()), (None, vec![1, 2, 3]));
}

#[test]
fn a_change_names_the_broker_epoch_in_which_each_member_has_fetched() {
    let members_after = |prepare: fn(&mut Test)| {
        let mut test = Test::leading(&[1, 2]);
        prepare(&mut test);
        members(&test.fetch(3, 13, 10).unwrap().alter_partition.expect("3 joins"))
    };
    assert_eq!(members_after(|_| {}), [(1, 11), (2, 12), (3, 13)], "the metadata knows that of a silent one");
    let restarted = |test: &mut Test| {
        _ = test.fetch(2, 12, 10).unwrap();
        test.image = brokers(&[], [11, 22, 13]);
    };
    assert_eq!(members_after(restarted), [(1, 11), (2, 12), (3, 13)], "the controller must notice the restart");
}

#[test]
fn a_replica_that_is_not_registered_here_yet_has_no_broker_epoch() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&PartitionRegistration { replicas: vec![1, 3, 4], ..registration(1, 3, 7, &[1, 4]) });
    let change = test.fetch(3, 13, 10).unwrap().alter_partition.expect("3 joins");
    assert_eq!(members(&change), [(1, 11), (4, -1), (3, 13)]);
    assert!(test.fetch(4, 0, 10).is_ok());
}

#[test]
fn only_a_follower_that_is_out_of_sync_is_sent_back_to_the_log_start() {
    let (mut test, change) = joining();
    let send_back = |test: &mut Test, fetch: FollowerFetch| test.run(|core, context| core.send_back(&fetch, context));
    assert_eq!([2, 3].map(|id| send_back(&mut test, fetch_of(id, 4, 10))), [None, None]);

    _ = test.alter(&change, &AlterPartitionOutcome::NotAttempted);
    assert_eq!(send_back(&mut test, FollowerFetch { broker_epoch: 12, ..fetch_of(3, 4, 10) }), None);
    let start = EpochEndOffset { leader_epoch: 0, end_offset: 0 };
    assert_eq!(send_back(&mut test, fetch_of(3, 4, 10)), Some(ReadPosition::Diverges(start)));
    assert_eq!(test.run(PartitionCore::on_tick).alter_partition, None, "what it has fetched counts no more");
}

#[test]
fn the_bounds_of_a_followers_log_are_known_even_if_its_fetch_is_refused() {
    let mut test = Test::leading(&[1, 2]);
    let refused = test.run(|core, context| core.on_follower_fetch(&fetch_of(3, 4, 11), None, context));
    assert_eq!(refused, Err(AccessError::OffsetOutOfRange));
    let [silent, beyond] = test.core.follower_logs().try_into().unwrap();
    assert_eq!(silent, FollowerLog { id: 2, is_in_sync: true, offsets: None });
    assert_eq!(beyond, FollowerLog { id: 3, is_in_sync: false, offsets: Some(4..11) });

    assert!(silent.may_have(&(0..1)));
    assert_eq!([0..4, 0..5, 10..20, 11..20].map(|wanted| beyond.may_have(&wanted)), [false, true, true, false]);
}

#[test]
fn a_follower_whose_log_diverges_is_told_so_and_has_nothing() {
    let mut test = Test::leading(&[1, 2]);
    let end = EpochEndOffset { leader_epoch: 1, end_offset: 8 };
    for fetch_offset in [10, 15] {
        let fetch = FollowerFetch { last_fetched_epoch: 1, ..fetch_of(2, 0, fetch_offset) };
        let result = test.run(|core, context| core.on_follower_fetch(&fetch, Some(end), context));
        assert_eq!(result, Ok((ReadPosition::Diverges(end), Effects::default())));
    }
}

#[test]
fn followers_of_an_idle_partition_get_the_whole_lag_time_for_a_new_record() {
    let mut test = Test::leading(&[1, 2, 3]);
    _ = [2, 3].map(|id| test.fetch(id, 10 + i64::from(id), 10).unwrap());
    test.now += 10 * LAG_MS;
    _ = test.run(|core, context| core.on_log(log(11, 5), context));
    assert_eq!(test.run(PartitionCore::on_tick).alter_partition, None);
    test.now += LAG_MS + 1;
    assert_eq!(members(&test.run(PartitionCore::on_tick).alter_partition.expect("both leave")), [(1, 11)]);
}

#[test]
fn min_insync_replicas_may_be_the_number_of_replicas() {
    let mut test = Test::leading(&[1, 2]);
    let settings = Settings { min_in_sync_replicas: 3, flush_messages: i64::MAX, replica_lag_time_max_ms: LAG_MS };
    _ = test.run(|core, context| core.on_settings(settings, context));
    assert_eq!(test.core.check_append(None, Acks::All), Err(AccessError::NotEnoughReplicas));
}

#[test]
fn an_acknowledgement_waits_for_exactly_what_its_acks_and_the_flush_setting_ask() {
    // Five of ten records are flushed and committed.
    for (flush_messages, acks, end_offset, waits_for) in [
        (i64::MAX, Acks::Leader, 10, None),
        (i64::MAX, Acks::All, 5, None),
        (i64::MAX, Acks::All, 6, Some((Some(6), None))),
        (6, Acks::Leader, 10, None),
        (5, Acks::Leader, 10, Some((None, Some(10)))),
        (5, Acks::None, 10, None),
        (1, Acks::Leader, 5, None),
        (1, Acks::All, 6, Some((Some(6), Some(6)))),
    ] {
        let mut test = Test::new(flush_messages);
        _ = test.metadata(&registration(1, 3, 7, &[1, 2]));
        let wait = test.core.acknowledgement(acks, end_offset).map(|wait| (wait.high_watermark, wait.flushed));
        assert_eq!(wait, waits_for, "flush.messages={flush_messages}, {acks:?}, end {end_offset}");
    }
}

#[test]
fn a_leader_that_has_resigned_acknowledges_nothing() {
    let mut test = Test::leading(&[1, 2]);
    test.core.set_resigned(true);
    assert_eq!(test.core.published().standing, Standing::Followed { leader: -1 });
    let wait = test.core.acknowledgement(Acks::Leader, 10).expect("it must not leave");
    assert_eq!(wait.outcome(&test.core.published()), Some(Err(AccessError::NotLeader)));
}

#[test]
fn newer_metadata_of_the_same_leader_epoch_begins_no_epoch() {
    let mut test = Test::leading(&[1, 2]);
    _ = test.run(|core, context| core.on_log(LogPosition { last_epoch: 3, ..log(12, 5) }, context));
    assert_eq!(test.metadata(&registration(1, 3, 8, &[1, 2, 3])).start_leader_epoch, None);
    assert_eq!((test.core.published().epoch_start_offset, test.core.epoch_ahead()), (10, None));
}

#[test]
fn metadata_is_acted_on_again_only_on_request() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(-1, 3, 0, &[1]));
    assert_eq!(test.metadata(&registration(1, 3, 0, &[1])).start_leader_epoch, None);
    test.core.expect_metadata_again();
    assert_eq!(test.metadata(&registration(1, 3, 0, &[1])).start_leader_epoch, Some(3));
}

/// Broker 3 has reached the log end of its previous fetch, but not the high watermark.
fn about_to_join() -> Test {
    let mut test = Test::leading(&[1, 2]);
    _ = test.fetch(2, 12, 10).unwrap();
    _ = test.fetch(3, 13, 0).unwrap();
    assert_eq!(throttled_followers(&mut test), [3]);
    commit(&mut test, 12);
    assert_eq!(test.fetch(3, 13, 10).unwrap().alter_partition, None);
    test
}

fn commit(test: &mut Test, end_offset: Offset) {
    _ = test.run(|core, context| core.on_log(log(end_offset, 5), context));
    _ = test.fetch(2, 12, end_offset).unwrap();
}

fn throttled_followers(test: &mut Test) -> Vec<i32> {
    [2, 3].into_iter().filter(|id| test.run(|core, context| core.may_throttle(*id, context))).collect()
}

#[test]
fn a_follower_is_not_throttled_while_it_holds_the_high_watermark() {
    let mut test = about_to_join();
    commit(&mut test, 14);
    assert_eq!((test.high_watermark(), throttled_followers(&mut test)), (12, vec![]));
    test.now += LAG_MS + 1;
    commit(&mut test, 16);
    assert_eq!((test.high_watermark(), throttled_followers(&mut test)), (16, vec![3]));

    let (mut test, _) = joining();
    test.now += LAG_MS + 1;
    assert_eq!(throttled_followers(&mut test), [0; 0], "the controller may have accepted it");
}

#[test]
fn a_fenced_follower_that_has_caught_up_is_not_throttled_because_it_may_be_unfenced() {
    let mut test = about_to_join();
    test.image = brokers(&[3], [11, 12, 13]);
    assert_eq!(throttled_followers(&mut test), [0; 0]);
}

#[test]
fn a_restarted_follower_outside_the_isr_must_catch_up_again_before_it_holds_the_high_watermark() {
    let mut test = about_to_join();
    test.image = brokers(&[], [11, 12, 23]);
    _ = test.fetch(3, 23, 10).unwrap();
    commit(&mut test, 14);
    assert_eq!((test.high_watermark(), throttled_followers(&mut test)), (14, vec![3]));
}
