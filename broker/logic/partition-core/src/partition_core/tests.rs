//! A core with brokers 1, 2 and 3 of epochs 11, 12 and 13; broker 1 is the local one.

mod following;
mod leading;

use std::sync::Arc;

use milena_metadata::MetadataImage;
use milena_metadata::record::{PartitionRecord, Record, RegisterBrokerRecord};
use uuid::Uuid;

use milena_protocol::Timestamp;

use super::*;
use crate::alter_partition::InSyncReplica;
use crate::follower::FetchedBatches;
use crate::{AlterPartitionOutcome, FollowerLog, ReadPosition};

const LAG_MS: i64 = 1_000;

struct Test {
    core: PartitionCore,
    image: Arc<MetadataImage>,
    now: Timestamp,
    is_stale: bool,
}

fn brokers(fenced: &[i32], epochs: [i64; 3]) -> Arc<MetadataImage> {
    let registration = |(id, broker_epoch): (i32, i64)| {
        Record::RegisterBroker(RegisterBrokerRecord {
            broker_id: id,
            is_migrating_zk_broker: false,
            incarnation_id: Uuid::from_u128(1),
            broker_epoch,
            end_points: vec![],
            features: vec![],
            rack: None,
            fenced: fenced.contains(&id),
            in_controlled_shutdown: false,
            log_dirs: vec![],
            cordoned_log_dirs: None,
        })
    };
    let records: Vec<_> = (1..).zip(epochs).map(registration).collect();
    Arc::new(MetadataImage::from_records(&records, 0, 0))
}

fn registration(leader: i32, leader_epoch: i32, partition_epoch: i32, isr: &[i32]) -> PartitionRegistration {
    PartitionRegistration::from(&PartitionRecord {
        partition_id: 0,
        topic_id: Uuid::from_u128(1),
        replicas: vec![1, 2, 3],
        isr: isr.to_vec(),
        removing_replicas: vec![],
        adding_replicas: vec![],
        leader,
        leader_recovery_state: 0,
        leader_epoch,
        partition_epoch,
        directories: vec![],
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
    })
}

fn log(log_end_offset: Offset, flushed: Offset) -> LogPosition {
    let last_epoch = if log_end_offset > 0 { 1 } else { -1 };
    LogPosition { log_start_offset: 0, log_end_offset, last_epoch, flushed, cleaned: 0 }
}

/// The response of a leader that has committed 12 records, and has nothing before `first_offset`.
fn records(first_offset: Option<Offset>, log_start_offset: Offset) -> FetchOutcome {
    let batches = first_offset.map(|first_offset| FetchedBatches { first_offset, newest_epoch: 3, has_gap: false });
    let gap_end = first_offset.unwrap_or(0);
    FetchOutcome::Records { batches, high_watermark: 12, log_start_offset, gap_end, cleaned_everywhere: 0 }
}

impl Test {
    fn position(&mut self) -> FetchPosition {
        self.run(|core, context| core.next_fetch(context)).expect("another broker leads").1.position()
    }

    fn respond(&mut self, read_for: FetchPosition, outcome: FetchOutcome) -> (Option<FollowerAction>, Effects) {
        let (fetched, is_stale) = (FetchedPartition::new(read_for, outcome, ()), self.is_stale);
        let (opened, effects) = self.run(|core, context| core.on_fetch_response(fetched, is_stale, |_| None, context));
        (opened.map(|(action, ())| action), effects)
    }

    /// Responds to the follower's next fetch.
    fn respond_to_next(&mut self, outcome: FetchOutcome) -> Option<FollowerAction> {
        let position = self.position();
        self.respond(position, outcome).0
    }

    /// A log with ten records, of which five are committed.
    fn new(flush_messages: i64) -> Test {
        let settings = Settings { min_in_sync_replicas: 2, flush_messages, replica_lag_time_max_ms: LAG_MS };
        let core = PartitionCore::new(1, settings, log(10, 5), 5);
        Test { core, image: brokers(&[], [11, 12, 13]), now: 5_000, is_stale: false }
    }

    fn leading(isr: &[i32]) -> Test {
        let mut test = Test::new(i64::MAX);
        assert_eq!(test.metadata(&registration(1, 3, 7, isr)).start_leader_epoch, Some(3));
        test
    }

    fn run<T>(&mut self, event: impl FnOnce(&mut PartitionCore, &Context<'_>) -> T) -> T {
        let image = Arc::clone(&self.image);
        event(&mut self.core, &Context { now: self.now, broker_epoch: 11, brokers: &image.brokers })
    }

    fn metadata(&mut self, registration: &PartitionRegistration) -> Effects {
        self.run(|core, context| core.on_metadata(registration, context))
    }

    fn fetch(&mut self, replica_id: i32, broker_epoch: i64, fetch_offset: Offset) -> Result<Effects, AccessError> {
        let fetch = FollowerFetch {
            replica_id,
            broker_epoch,
            leader_epoch: 3,
            fetch_offset,
            last_fetched_epoch: -1,
            log_start_offset: 0,
            cleaned: 0,
        };
        self.run(|core, context| core.on_follower_fetch(&fetch, None, context)).map(|(_, effects)| effects)
    }

    /// Broker 3 fetches at 10; its log starts at `log_start_offset`.
    fn fetch_at_the_end(&mut self, log_start_offset: Offset) -> Effects {
        let (leader_epoch, last_fetched_epoch) = (3, -1);
        let (replica_id, broker_epoch, fetch_offset) = (3, 13, 10);
        let fetch = FollowerFetch {
            replica_id,
            broker_epoch,
            leader_epoch,
            fetch_offset,
            last_fetched_epoch,
            log_start_offset,
            cleaned: 0,
        };
        self.run(|core, context| core.on_follower_fetch(&fetch, None, context)).expect("it may fetch").1
    }

    fn alter(&mut self, change: &AlterPartition, outcome: &AlterPartitionOutcome) -> Effects {
        self.run(|core, context| core.on_alter_partition(change, outcome, context))
    }

    fn high_watermark(&self) -> Offset {
        self.core.published().high_watermark
    }
}

fn members(change: &AlterPartition) -> Vec<(i32, i64)> {
    change.new_isr.iter().map(|InSyncReplica { broker_id, broker_epoch }| (*broker_id, *broker_epoch)).collect()
}

#[test]
fn the_slowest_in_sync_replica_holds_the_high_watermark() {
    let mut test = Test::leading(&[1, 2, 3]);
    assert_eq!(test.fetch(2, 12, 10).unwrap().high_watermark, None);
    assert_eq!(test.fetch(3, 13, 8).unwrap().high_watermark, Some(8));
    assert_eq!(test.fetch(3, 13, 6).unwrap().high_watermark, None, "it never goes back");
}

#[test]
fn below_min_insync_replicas_nothing_is_taken_and_nothing_is_committed() {
    let mut test = Test::leading(&[1]);
    assert_eq!(test.core.check_append(None, Acks::All), Err(AccessError::NotEnoughReplicas));
    assert_eq!(test.core.check_append(None, Acks::Leader), Ok(3));
    assert_eq!(test.high_watermark(), 5);
    let settings = Settings { min_in_sync_replicas: 1, flush_messages: i64::MAX, replica_lag_time_max_ms: LAG_MS };
    assert_eq!(test.run(|core, context| core.on_settings(settings, context)).high_watermark, Some(10));
}

/// All records are deleted: the follower's own may be others until it has dropped them.
#[test]
fn a_follower_joins_only_without_records_below_the_log_start() {
    let mut test = Test::leading(&[1, 2]);
    let log = LogPosition { log_start_offset: 10, ..log(10, 10) };
    assert_eq!(test.run(|core, context| core.on_log(log, context)).high_watermark, Some(10));
    assert_eq!(test.fetch_at_the_end(0).alter_partition, None);
    assert!(test.fetch_at_the_end(10).alter_partition.is_some());
}

#[test]
fn a_joining_follower_counts_before_and_after_the_controller_answers() {
    let mut test = Test::leading(&[1, 2]);
    assert_eq!(test.fetch(2, 12, 10).unwrap().high_watermark, Some(10));
    let change = test.fetch(3, 13, 10).unwrap().alter_partition.expect("it has caught up");
    assert_eq!(members(&change), [(1, 11), (2, 12), (3, 13)]);
    _ = test.run(|core, context| core.on_log(log(12, 5), context));
    assert_eq!(test.fetch(2, 12, 12).unwrap().high_watermark, None, "3 may be in sync already");
    let isr = vec![1, 2, 3];
    let committed = AlterPartitionOutcome::Committed { leader_epoch: 3, partition_epoch: 8, isr };
    assert_eq!(test.alter(&change, &committed).high_watermark, None);
    assert_eq!(test.fetch(3, 13, 12).unwrap().high_watermark, Some(12));
}

#[test]
fn one_change_at_a_time_and_an_unknown_outcome_is_asked_for_again() {
    let mut test = Test::leading(&[1]);
    let change = test.fetch(2, 12, 10).unwrap().alter_partition.expect("2 joins");
    assert_eq!(test.fetch(3, 13, 10).unwrap().alter_partition, None);
    _ = test.alter(&change, &AlterPartitionOutcome::Unknown);
    assert_eq!(test.core.maximal_in_sync(), [1, 2]);
    assert_eq!(test.run(PartitionCore::on_tick).alter_partition, Some(change.clone()));
    assert_eq!(test.run(PartitionCore::on_tick).alter_partition, None);
    _ = test.alter(&change, &AlterPartitionOutcome::NotAttempted);
    assert_eq!(test.core.maximal_in_sync(), [1]);
}

#[test]
fn an_answer_that_newer_metadata_has_overtaken_changes_nothing() {
    let mut test = Test::leading(&[1, 2]);
    let change = test.fetch(3, 13, 10).unwrap().alter_partition.expect("3 joins");
    _ = test.metadata(&registration(1, 3, 9, &[1]));
    let isr = vec![1, 2, 3];
    _ = test.alter(&change, &AlterPartitionOutcome::Committed { leader_epoch: 3, partition_epoch: 8, isr });
    assert_eq!((test.core.maximal_in_sync(), test.core.partition_epoch()), (vec![1], 9));
    _ = test.metadata(&registration(1, 3, 8, &[1, 2, 3]));
    assert_eq!(test.core.maximal_in_sync(), [1], "an older image does not return");
}

#[test]
fn a_second_follower_joins_once_the_first_has() {
    let mut test = Test::leading(&[1]);
    let first = test.fetch(2, 12, 10).unwrap().alter_partition.unwrap();
    assert_eq!(test.fetch(3, 13, 10).unwrap().alter_partition, None, "one change at a time");
    let outcome = AlterPartitionOutcome::Committed { leader_epoch: 3, partition_epoch: 8, isr: vec![1, 2] };
    let second = test.run(|core, context| core.on_alter_partition(&first, &outcome, context)).alter_partition.unwrap();
    assert_eq!(second.new_isr.iter().map(|replica| replica.broker_id).collect::<Vec<_>>(), [1, 2, 3]);
}

/// Its broker was fenced when it asked for the log end, and nobody has written since.
#[test]
fn a_follower_joins_when_its_broker_is_unfenced() {
    let mut test = Test::leading(&[1, 2]);
    test.image = brokers(&[3], [11, 12, 13]);
    assert_eq!(test.fetch(3, 13, 10).unwrap().alter_partition, None);
    assert_eq!(test.run(PartitionCore::on_tick).alter_partition, None);
    test.image = brokers(&[], [11, 12, 13]);
    let change = test.run(PartitionCore::on_tick).alter_partition.unwrap();
    assert_eq!(change.new_isr.iter().map(|replica| replica.broker_id).collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn who_may_not_join() {
    let mut test = Test::leading(&[1, 2]);
    _ = test.fetch(2, 12, 10).unwrap();
    assert_eq!(test.fetch(3, 13, 9).unwrap().alter_partition, None, "it lacks committed records");
    test.image = brokers(&[3], [11, 12, 13]);
    assert_eq!(test.fetch(3, 13, 10).unwrap().alter_partition, None, "it is fenced");
    test.image = brokers(&[], [11, 12, 14]);
    assert_eq!(test.fetch(3, 13, 10), Err(AccessError::NotLeader), "it is an earlier incarnation");
    assert_eq!(test.fetch(3, 15, 10).unwrap().alter_partition, None, "its registration is not known here yet");
    assert_eq!(test.fetch(3, 14, 10), Err(AccessError::NotLeader), "a newer incarnation has fetched");
    assert_eq!(test.fetch(4, 14, 10), Err(AccessError::NotLeader), "it is no replica");
}

#[test]
fn a_follower_needs_everything_from_before_this_leader_epoch() {
    let mut test = Test::leading(&[1]);
    assert_eq!(
        test.fetch(2, 12, 7).unwrap().alter_partition,
        None,
        "above the high watermark, below the epoch's start"
    );
    assert!(test.fetch(2, 12, 10).unwrap().alter_partition.is_some());
}

#[test]
fn a_caught_up_follower_that_is_about_to_join_holds_the_high_watermark() {
    let mut test = Test::leading(&[1, 2]);
    let change = test.fetch(3, 13, 10).unwrap().alter_partition.expect("3 joins");
    _ = test.alter(&change, &AlterPartitionOutcome::NotAttempted);
    _ = test.run(|core, context| core.on_log(log(12, 5), context));
    assert_eq!(test.fetch(2, 12, 12).unwrap().high_watermark, Some(10));
    test.now += LAG_MS + 1;
    _ = test.fetch(2, 12, 12).unwrap();
    assert_eq!(test.high_watermark(), 12, "it stands still: nothing waits for it");
}

#[test]
fn a_follower_that_fell_behind_leaves_and_counts_until_that_is_committed() {
    let mut test = Test::leading(&[1, 2, 3]);
    test.now += LAG_MS + 1;
    _ = test.fetch(2, 12, 10).unwrap();
    let change = test.run(PartitionCore::on_tick).alter_partition.expect("3 leaves");
    assert_eq!(members(&change), [(1, 11), (2, 12)]);
    assert_eq!(test.high_watermark(), 5);
    let isr = vec![1, 2];
    let committed = AlterPartitionOutcome::Committed { leader_epoch: 3, partition_epoch: 8, isr };
    assert_eq!(test.alter(&change, &committed).high_watermark, Some(10));
}

#[test]
fn with_flush_messages_1_only_flushed_records_count() {
    let mut test = Test::new(1);
    let effects = test.metadata(&registration(1, 3, 7, &[1, 2]));
    assert!(effects.sync, "what it has not flushed yet is to be committed, too");
    assert_eq!(test.fetch(2, 12, 10).unwrap().high_watermark, None, "the leader has flushed 5 records");
    let wait = test.core.acknowledgement(Acks::Leader, 10).expect("acks=1 waits for the disk");
    assert_eq!((wait.high_watermark, wait.flushed), (None, Some(10)));
    assert_eq!(test.run(|core, context| core.on_log(log(10, 10), context)).high_watermark, Some(10));
    assert_eq!(wait.outcome(&test.core.published()), Some(Ok(())));
    assert_eq!(test.core.acknowledgement(Acks::All, 10), None);
}

#[test]
fn a_truncation_takes_the_flushed_end_and_the_high_watermark_back() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(2, 3, 7, &[1, 2]));
    _ = test.run(|core, context| core.on_log(log(4, 4), context));
    let published = test.core.published();
    assert_eq!((published.flushed, published.high_watermark), (4, 4));
}

/// An older copy of a disk went on after a gap where a tombstone had been, and kept the deleted key.
#[test]
fn a_stale_log_starts_anew_at_a_gap_unless_an_election_counts_on_it() {
    for (elr, expected) in [([3], FollowerAction::StartAt(0)), ([1], FollowerAction::Append)] {
        let mut test = Test { is_stale: true, ..Test::new(i64::MAX) };
        _ = test.metadata(&PartitionRegistration { elr: vec![1], ..registration(2, 3, 7, &[2]) });
        _ = test.metadata(&PartitionRegistration { elr: elr.to_vec(), ..registration(2, 3, 8, &[2]) });
        assert_eq!(test.respond_to_next(records(Some(11), 0)), Some(expected));
    }
}

#[test]
fn a_follower_fetches_from_its_log_end_and_follows_the_leaders_bounds() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(2, 3, 7, &[1, 2]));
    let (leader, fetch) = test.run(|core, context| core.next_fetch(context)).expect("2 leads");
    assert_eq!((leader, fetch.leader_epoch, fetch.fetch_offset, fetch.last_fetched_epoch), (2, 3, 10, 1));
    let (action, effects) = test.respond(fetch.position(), records(None, 3));
    assert_eq!(
        (action, effects.high_watermark, effects.log_start_offset),
        (Some(FollowerAction::None), Some(10), Some(3))
    );
    assert_eq!(test.respond_to_next(records(Some(10), 3)), Some(FollowerAction::Append));
    assert_eq!(test.run(|core, context| core.on_log(log(15, 5), context)).high_watermark, Some(12));
}

/// A new replica emptied its log, took the response for its former log end as the response for offset 0, and joined with a hole.
#[test]
fn a_row_for_another_position_changes_nothing() {
    let mut test = Test::new(i64::MAX);
    _ = test.metadata(&registration(2, 3, 7, &[2, 3]));
    let (present, before) = (test.position(), test.core.clone());
    let outcomes = [
        FetchOutcome::Records {
            batches: None,
            high_watermark: 12,
            log_start_offset: 3,
            gap_end: 0,
            cleaned_everywhere: 9,
        },
        records(Some(20), 0),
        FetchOutcome::Diverging(EpochEndOffset { leader_epoch: 1, end_offset: 2 }),
        FetchOutcome::OutOfRange { log_start_offset: 40, log_end_offset: 50 },
    ];
    for read_for in [
        FetchPosition { fetch_offset: 20, ..present },
        FetchPosition { fetch_offset: 5, ..present },
        FetchPosition { last_fetched_epoch: 2, ..present },
        FetchPosition { leader_epoch: 2, ..present },
    ] {
        for outcome in outcomes {
            assert_eq!(test.respond(read_for, outcome), (None, Effects::default()), "{read_for:?}, {outcome:?}");
        }
    }
    assert_eq!(test.core, before);
}

#[test]
fn a_follower_says_that_it_has_records_only_once_they_are_flushed() {
    let mut test = Test::new(1);
    _ = test.metadata(&registration(2, 3, 7, &[1, 2]));
    assert_eq!(test.run(|core, context| core.next_fetch(context)), None);
    _ = test.run(|core, context| core.on_log(log(10, 10), context));
    assert!(test.run(|core, context| core.next_fetch(context)).is_some());
}

/// The end of a reassignment removes replicas, so it begins a leader epoch; the leader may stay.
#[test]
fn a_wait_goes_on_in_the_next_epoch_of_the_same_leader() {
    let mut test = Test::leading(&[1, 2]);
    let wait = test.core.acknowledgement(Acks::All, 10).expect("2 has not fetched yet");
    _ = test.metadata(&registration(1, 4, 8, &[1, 2]));
    assert_eq!(wait.outcome(&test.core.published()), None);
    _ = test.metadata(&registration(1, 5, 9, &[1]));
    let settings = Settings { min_in_sync_replicas: 1, flush_messages: i64::MAX, replica_lag_time_max_ms: LAG_MS };
    _ = test.run(|core, context| core.on_settings(settings, context));
    assert_eq!(wait.outcome(&test.core.published()), Some(Ok(())));
    _ = test.metadata(&registration(1, 7, 11, &[1]));
    assert_eq!(wait.outcome(&test.core.published()), Some(Err(AccessError::NotLeader)), "another led in epoch 6");
}

#[test]
fn waits_end_with_the_term_and_the_end_of_a_partition_is_final() {
    let mut test = Test::leading(&[1, 2]);
    let wait = test.core.acknowledgement(Acks::All, 10).expect("2 has not fetched yet");
    assert_eq!(wait.outcome(&test.core.published()), None);
    _ = test.metadata(&registration(2, 4, 8, &[1, 2]));
    assert_eq!(wait.outcome(&test.core.published()), Some(Err(AccessError::NotLeader)));
    test.core.on_failed();
    _ = test.metadata(&registration(1, 5, 9, &[1, 2]));
    assert_eq!(test.core.check_append(None, Acks::Leader), Err(AccessError::Offline));
    test.core.on_deleted();
    assert_eq!(wait.outcome(&test.core.published()), Some(Err(AccessError::Deleted)));
}

#[test]
fn a_coordinator_appends_only_in_the_epoch_in_which_it_decided() {
    let mut test = Test::leading(&[1, 2]);
    assert_eq!(test.core.check_append(Some(3), Acks::All), Ok(3));
    assert_eq!(test.core.check_append(Some(2), Acks::All), Err(AccessError::NotLeader));
    test.core.on_stopped();
    assert_eq!(test.core.check_append(None, Acks::Leader), Err(AccessError::NotLeader));
}

#[test]
fn alone_its_log_end_is_the_high_watermark() {
    let mut test = Test::new(i64::MAX);
    let mut alone = registration(1, 3, 7, &[1]);
    alone.replicas = vec![1];
    let effects = test.metadata(&alone);
    assert_eq!(effects.high_watermark, Some(10), "min.insync.replicas above the number of replicas is capped");
    assert_eq!(test.run(|core, context| core.on_log(log(12, 5), context)).high_watermark, Some(12));
    assert_eq!(test.run(|core, context| core.on_log(log(12, 5), context)).high_watermark, None);
    assert_eq!(test.core.acknowledgement(Acks::All, 12), None);
}

/// A log that is closed is not on a failing disk, and metadata that comes late must not give it a leader.
#[test]
fn a_stopped_partition_stays_so() {
    let mut test = Test::leading(&[1, 2]);
    test.core.on_failed();
    assert!(!test.core.published().is_given_up());
    test.core.on_stopped();
    test.core.on_failed();
    _ = test.metadata(&registration(1, 5, 9, &[1, 2]));
    assert_eq!(test.core.published().standing, Standing::Stopped);
    assert!(test.core.published().is_given_up());
}

#[test]
fn delete_records_answers_the_lowest_start_of_the_living() {
    let mut test = Test::leading(&[1, 2]);
    assert_eq!(test.run(|core, context| core.low_watermark(context)), Ok(-1), "not heard of yet");
    _ = test.fetch(2, 12, 10).unwrap();
    test.image = brokers(&[3], [11, 12, 13]);
    assert_eq!(test.run(|core, context| core.low_watermark(context)), Ok(0));
}

/// A replica that was away for longer than `delete.retention.ms` kept a value whose tombstone the others had removed.
#[test]
fn tombstones_wait_until_every_replica_has_compacted_them() {
    let mut test = Test::leading(&[1, 2]);
    let report = |test: &mut Test, replica_id, cleaned| {
        let fetch = FollowerFetch {
            replica_id,
            broker_epoch: 10 + i64::from(replica_id),
            leader_epoch: 3,
            fetch_offset: 10,
            last_fetched_epoch: -1,
            log_start_offset: 0,
            cleaned,
        };
        _ = test.run(|core, context| core.on_follower_fetch(&fetch, None, context)).unwrap();
        test.core.published().cleaned_everywhere
    };
    _ = test.run(|core, context| core.on_log(LogPosition { cleaned: 8, ..log(10, 10) }, context));
    assert_eq!(report(&mut test, 2, 9), 0, "broker 3 is out of sync, and counts");
    assert_eq!(report(&mut test, 3, 4), 4);
    assert_eq!(report(&mut test, 3, 10), 8, "the leader's own log counts");
    assert_eq!(report(&mut test, 3, 0), 0, "an emptied replica may copy records before their marker");

    _ = test.metadata(&registration(2, 4, 8, &[1, 2]));
    let outcome = FetchOutcome::Records {
        batches: None,
        high_watermark: 10,
        log_start_offset: 0,
        gap_end: 0,
        cleaned_everywhere: 9,
    };
    test.respond_to_next(outcome);
    assert_eq!(test.core.published().cleaned_everywhere, 9);
    _ = test.run(|core, context| core.on_log(log(6, 6), context));
    assert_eq!(test.core.published().cleaned_everywhere, 6, "other records take the place of truncated ones");
}

/// A log that was copied from Kafka had epoch 12. Its new records had epoch 0, and no follower truncated them.
#[test]
fn a_log_with_a_later_epoch_is_led_only_in_a_still_later_one() {
    let mut test = Test::new(i64::MAX);
    _ = test.run(|core, context| core.on_log(LogPosition { last_epoch: 12, ..log(10, 10) }, context));
    _ = test.metadata(&registration(1, 3, 7, &[1, 2]));
    assert_eq!(
        (test.core.epoch_ahead(), test.core.check_append(None, Acks::Leader)),
        (Some(12), Err(AccessError::NotLeader))
    );

    assert_eq!(test.metadata(&registration(1, 13, 8, &[1, 2])).start_leader_epoch, Some(13));
    assert_eq!((test.core.epoch_ahead(), test.core.check_append(None, Acks::Leader)), (None, Ok(13)));
}

#[test]
fn a_gap_in_a_sequence_knows_of_a_change_of_the_leader() {
    let (alone, all) = (&[1][..], &[1, 2, 3][..]);
    // Each step has a leader, its epoch and the replicas.
    for (case, steps, has_changed) in [
        ("a new topic", vec![(1, 0, all)], false),
        ("a new epoch of the first leader", vec![(1, 0, all), (1, 1, all)], false),
        ("a restart of the only replica", vec![(-1, 1, alone), (1, 2, alone)], false),
        ("an election", vec![(2, 0, all), (1, 1, all)], true),
        ("an election after a start", vec![(1, 4, all)], true),
        ("an epoch that was missed", vec![(1, 0, all), (1, 2, all)], true),
        ("a new epoch just after an election", vec![(2, 0, all), (1, 1, all), (1, 2, alone)], true),
        ("a move of the only replica", vec![(2, 0, all), (1, 1, alone)], true),
    ] {
        let mut test = Test::new(i64::MAX);
        for (leader, epoch, replicas) in steps {
            let registration = registration(leader, epoch, epoch, replicas);
            _ = test.metadata(&PartitionRegistration { replicas: registration.isr.clone(), ..registration });
        }
        let writer = TransactionalWriter { producer_id: 7, producer_epoch: 0, base_sequence: 2 };
        let gap = test.core.gap_before(writer, Some((0, 0))).unwrap();
        assert_eq!((gap.expected, gap.has_previous_leader), (Some(1), has_changed), "{case}");
    }
}
