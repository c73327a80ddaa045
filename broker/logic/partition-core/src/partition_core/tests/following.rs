//! A follower's fetches, and how responses and its own log change its state.

use super::*;

fn following() -> Test {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(2, 3, 7, &[1, 2]));
    test
}

/// Broker 1 is being added to the partition.
fn adding(partition_epoch: i32, isr: &[i32], elr: &[i32]) -> PartitionRegistration {
    PartitionRegistration { adding_replicas: vec![1], elr: elr.to_vec(), ..registration(2, 3, partition_epoch, isr) }
}

#[test]
fn an_added_replica_continues_its_old_log_across_a_gap_only_if_an_election_may_count_on_it() {
    let settled = registration(2, 3, 7, &[2]);
    for (metadata, expected) in [
        (vec![adding(7, &[2], &[])], FollowerAction::StartAt(0)),
        (vec![adding(7, &[2], &[]), adding(8, &[2, 3], &[])], FollowerAction::StartAt(0)),
        (vec![adding(7, &[1, 2], &[])], FollowerAction::Append),
        (vec![adding(7, &[2], &[1])], FollowerAction::Append),
        (vec![adding(7, &[2], &[]), adding(8, &[1, 2], &[])], FollowerAction::Append),
        (vec![adding(7, &[1, 2], &[]), adding(8, &[2], &[])], FollowerAction::Append),
        (vec![settled], FollowerAction::Append),
    ] {
        let mut test = Test::new(i64::MAX);
        for registration in &metadata {
            _ = test.metadata(registration);
        }
        assert_eq!(test.respond_to_next(records(Some(11), 0)), Some(expected), "{metadata:?}");
    }
}

/// The next leader may have removed the marker of a transaction whose records were copied from the last one.
#[test]
fn a_stale_log_is_continued_across_a_gap_only_in_the_leader_epoch_in_which_it_was_empty() {
    let mut test = Test { is_stale: true, ..Test::new(i64::MAX) };
    _ = test.metadata(&registration(2, 3, 7, &[2, 3]));
    _ = test.run(|core, context| core.on_log(log(0, 0), context));
    assert_eq!(test.respond_to_next(records(Some(4), 0)), Some(FollowerAction::Append));
    _ = test.run(|core, context| core.on_log(log(10, 0), context));
    assert_eq!(test.respond_to_next(records(Some(11), 0)), Some(FollowerAction::Append));

    _ = test.metadata(&registration(3, 4, 8, &[2, 3]));
    assert_eq!(test.respond_to_next(records(Some(11), 0)), Some(FollowerAction::StartAt(0)));
}

#[test]
fn the_log_start_follows_the_leaders_only_within_the_log() {
    for (leaders_start, expected) in [(0, None), (1, Some(1)), (10, Some(10)), (11, None)] {
        let mut test = following();
        test.respond_to_next(records(None, 0));
        let position = test.position();
        assert_eq!(test.respond(position, records(None, leaders_start)).1.log_start_offset, expected);
    }
}

#[test]
fn a_follower_lags_until_it_knows_that_it_has_all_committed_records() {
    let mut test = following();
    assert_eq!((test.core.lags(), test.core.lag()), (true, 0));
    test.respond_to_next(records(None, 0));
    assert_eq!((test.core.lags(), test.core.lag()), (true, 2));
    _ = test.run(|core, context| core.on_log(log(12, 5), context));
    assert_eq!((test.core.lags(), test.core.lag()), (false, 0));
    assert!(!Test::leading(&[1, 2]).core.lags());
}

#[test]
fn a_follower_asks_any_leader_but_none() {
    let mut test = Test::new(i64::MAX);
    for (epoch, leader) in [(3, -1), (4, 0), (5, 2)] {
        _ = test.metadata(&registration(leader, epoch, epoch, &[2]));
        let (published, known) = (test.core.published(), (leader >= 0).then_some(leader));
        assert_eq!(test.run(|core, context| core.next_fetch(context)).map(|(leader, _)| leader), known);
        assert_eq!([published.followed_leader(), published.leader(1)], [known; 2]);
        assert_eq!((published.leads_since, published.epoch_start_offset), (-1, -1));
    }
    assert_eq!(Test::leading(&[1]).core.published().leader(1), Some(1));
}

#[test]
fn a_partition_without_metadata_has_no_leader_and_takes_the_first_epochs() {
    let mut test = Test::new(i64::MAX);
    assert_eq!(
        (test.core.published().standing, test.core.published().leader_epoch),
        (Standing::Followed { leader: -1 }, -1)
    );
    _ = test.metadata(&registration(2, 0, 0, &[2]));
    assert_eq!(test.core.published().check_replica(0), Ok(()));
    _ = test.metadata(&registration(2, 1, 1, &[2]));
    assert_eq!(test.core.published().check_replica(0), Err(AccessError::FencedLeaderEpoch));
}

#[test]
fn a_sync_is_due_after_flush_messages_records() {
    for (flush_messages, flushed, is_due) in [(3, 7, true), (3, 8, false), (1, 9, true), (0, 10, false)] {
        let effects = Test::new(flush_messages).run(|core, context| core.on_log(log(10, flushed), context));
        assert_eq!(effects.sync, is_due, "flush.messages={flush_messages}, {flushed} flushed");
    }
}

#[test]
fn a_broken_invariant_fails_the_partition_at_its_last_high_watermark() {
    invariant::return_errors_on_this_thread();
    let mut test = following();
    assert!(test.core.check_order().is_ok());
    _ = test.run(|core, context| core.on_log(log(10, 11), context));
    assert!(test.core.check_order().is_err());
    test.core.on_broken(3);
    assert_eq!((test.core.published().standing, test.high_watermark()), (Standing::Failed, 3));
}

#[test]
fn a_fetch_that_has_passed_the_throttle_may_be_repeated_until_it_has_a_response() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(2, 3, 7, &[2, 3]));
    assert!(test.core.lags());
    test.core.set_fetch_admitted(true);
    assert!(!test.core.lags());
    test.respond_to_next(records(None, 0));
    assert!(test.core.lags());
}
