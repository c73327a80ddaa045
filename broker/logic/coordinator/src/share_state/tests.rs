//! The share coordinator's fences, late writes, limits, and random histories with replays of the cut log.

use kafka_protocol::ResponseError::{self, FencedLeaderEpoch, FencedStateEpoch, InvalidRequest};
use milena_metadata::image::{MILENA_VERSION, MetadataImage};
use milena_metadata::record::{FeatureLevelRecord, PartitionRecord, Record, TopicRecord};
use proptest::prelude::*;
use uuid::Uuid;

use super::batches::tests::{any_batches, batch, by_offset};
use super::decide::BATCHES_MAX;
use super::*;
use crate::test_support::{Driver, LogEntry, Recount};

type States = Driver<ShareStateShard>;

const TOPIC: Uuid = Uuid::from_u128(7);
const PARTITIONS: i32 = 120;
const SWEEP_MS: Millis = 1_000;

impl Recount for ShareStateShard {
    fn recount(&self) -> usize {
        assert_eq!(self.snapshots.len(), self.states.len());
        self.states.iter().map(|(key, state)| weight(key, &state.value)).sum()
    }
}

fn partition(partition_id: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id: TOPIC,
        replicas: vec![1],
        isr: vec![1],
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: 1,
        leader_recovery_state: 0,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: Vec::new(),
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
    }
}

fn states() -> States {
    states_at(10)
}

fn states_at(feature_level: i16) -> States {
    let mut states = States::new(ShareStateSettings { updates_per_snapshot: 3, cold_snapshot_interval_ms: 1_000 });
    let mut records = vec![Record::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC })];
    records.push(Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level }));
    records.extend((0..PARTITIONS).map(|index| Record::Partition(partition(index))));
    states.image = MetadataImage::from_records(&records, 1, 1);
    states
}

fn initialize(state_epoch: i32, start_offset: Offset) -> StateRequest {
    StateRequest::Initialize { state_epoch, start_offset }
}

fn read(leader_epoch: i32) -> StateRequest {
    StateRequest::Read { leader_epoch, log: EpochStarts::default() }
}

fn write((state_epoch, leader_epoch): (i32, i32), start_offset: Offset, batches: &[StateBatch]) -> StateRequest {
    let state_batches = batches.to_vec();
    StateRequest::Write(StateWrite {
        state_epoch,
        leader_epoch,
        start_offset,
        state_batches,
        delivery_complete_count: -1,
    })
}

fn send(states: &mut States, partition: i32, request: StateRequest) -> Result<StateReply, ResponseError> {
    let key = SharePartitionKey { group: "g".into(), topic_id: TOPIC, partition };
    states.call((key, request, None)).map_err(|refusal| refusal.error)
}

/// Replays the log from `offset` on into a new shard.
fn reload_from(states: &mut States, offset: Offset) {
    let cut = states.log.drain(..offset as usize).collect::<Vec<_>>();
    states.reload();
    states.log.splice(..0, cut);
}

/// A proxy delivered a deletion after the group had been initialized again, and an initialization after the deletion.
#[test]
fn a_change_that_may_be_older_than_the_last_reset_is_refused() {
    let key = SharePartitionKey { group: "g".into(), topic_id: TOPIC, partition: 0 };
    let meanwhile: [fn(&mut States); 3] = [|_| {}, |states| states.advance(2 * SWEEP_MS), |states| states.reload()];
    for (reset, start_offset) in [(initialize(1, 7), 7), (StateRequest::Delete, -1)] {
        for event in meanwhile {
            let mut states = states();
            states.advance(10);
            let sent_after = Some(states.now);
            send(&mut states, 0, reset.clone()).unwrap();
            event(&mut states);

            for late in [initialize(1, 3), write((1, 0), 9, &[]), StateRequest::Delete] {
                let refusal = states.call((key.clone(), late, sent_after)).unwrap_err();
                assert_eq!(refusal.error, ResponseError::CoordinatorNotAvailable);
            }
            assert_eq!(send(&mut states, 0, StateRequest::Summary).unwrap().summary.start_offset, start_offset);
            states.advance(1);
            states.call((key.clone(), initialize(1, 3), Some(states.now))).unwrap();
        }
    }
}

/// Kafka failed to load the whole partition of `__share_group_state`.
#[test]
fn a_batch_that_ends_at_the_highest_offset_is_refused() {
    let mut states = states();
    send(&mut states, 0, initialize(0, 0)).unwrap();
    for (last_offset, expected) in [(Offset::MAX - 1, None), (Offset::MAX, Some(InvalidRequest))] {
        assert_eq!(send(&mut states, 0, write((0, 0), 0, &[batch(5, last_offset, 0, 1)])).err(), expected);
    }
}

#[test]
fn a_write_with_a_malformed_batch_is_refused_as_a_whole() {
    let mut states = states();
    send(&mut states, 0, initialize(0, 0)).unwrap();
    let records = states.log.len();
    for malformed in [batch(-1, 5, 0, 1), batch(6, 5, 0, 1), batch(5, 5, 0, -1), batch(5, 5, -1, 1), batch(5, 5, 5, 1)]
    {
        assert_eq!(send(&mut states, 0, write((0, 0), 0, &[batch(0, 0, 2, 1), malformed])), Err(InvalidRequest));
    }
    assert_eq!(states.log.len(), records);

    for state in 0..=4 {
        send(&mut states, 0, write((0, 0), -1, &[batch(0, 0, state, 0)])).unwrap();
    }
}

#[test]
fn checks_come_in_kafkas_order() {
    let mut states = states();
    let unknown = ResponseError::UnknownTopicOrPartition;
    for (partition, request, error) in [
        (-1, StateRequest::Summary, InvalidRequest),
        (PARTITIONS, read(0), InvalidRequest),
        (PARTITIONS, write((0, 0), 0, &[]), InvalidRequest),
        (PARTITIONS, initialize(0, 0), unknown),
        (PARTITIONS, StateRequest::Summary, unknown),
        (PARTITIONS, StateRequest::Delete, unknown),
    ] {
        assert_eq!(send(&mut states, partition, request), Err(error));
    }
    assert_eq!(send(&mut states, 0, StateRequest::Summary).unwrap().summary.start_offset, -1);
    assert!(states.log.is_empty());
}

/// KAFKA-20743: a request with epoch -1 overwrote the state of a newer leader.
#[test]
fn older_epochs_are_fenced_and_minus_one_is_refused() {
    let mut states = states();
    send(&mut states, 0, initialize(5, -1)).unwrap();
    send(&mut states, 0, read(3)).unwrap();
    for (request, error) in [
        (initialize(4, 0), FencedStateEpoch),
        (initialize(-1, 0), InvalidRequest),
        (read(2), FencedLeaderEpoch),
        (read(-1), InvalidRequest),
        (write((4, 2), 0, &[]), FencedLeaderEpoch),
        (write((5, -1), 0, &[]), InvalidRequest),
        (write((4, 3), 0, &[]), FencedStateEpoch),
        (write((-1, 3), 0, &[]), InvalidRequest),
    ] {
        assert_eq!(send(&mut states, 0, request), Err(error));
    }

    send(&mut states, 0, initialize(6, 10)).unwrap();
    assert_eq!(send(&mut states, 0, read(2)), Err(FencedLeaderEpoch));
}

#[test]
fn a_decision_that_undoes_something_breaks_an_invariant() {
    invariant::return_errors_on_this_thread();
    let mut states = states();
    send(&mut states, 0, initialize(5, 10)).unwrap();
    let (key, state) = states.shard.states.first_key_value().unwrap();
    let refusal = |record| states.shard.check(&Outcome { records: vec![record], ..Outcome::default() }).unwrap_err();

    let older = ShareSnapshotValue { state_epoch: 4, ..state.value.clone() };
    assert!(refusal(ShareStateRecord::Snapshot(key.clone(), older)).to_string().ends_with("falls from 5 to 4"));
    let earlier = ShareUpdateValue { start_offset: 9, ..ShareUpdateValue::default() };
    assert!(refusal(ShareStateRecord::Update(key.clone(), earlier)).to_string().ends_with("falls from 10 to 9"));
}

/// KAFKA-21516: a late copy of a reset delivered all accepted records again.
#[test]
fn late_requests_undo_nothing() {
    for first in [initialize(1, -1), initialize(1, 0)] {
        let mut states = states();
        let accepted = write((1, 0), 10, &[batch(12, 15, 2, 1)]);
        for request in [first.clone(), accepted, write((1, 0), 5, &[batch(5, 13, 0, 2)]), first] {
            send(&mut states, 0, request).unwrap();
        }
        states.reload();
        let reply = send(&mut states, 0, read(0)).unwrap();
        assert_eq!((reply.summary.start_offset, reply.batches), (10, vec![batch(10, 11, 0, 2), batch(12, 15, 2, 1)]));
    }
}

/// Reads as the leader of a log with these epochs and their start offsets. Returns the start offset and the batches.
fn read_with(states: &mut States, epochs: &[(i32, Offset)]) -> (Offset, Vec<StateBatch>) {
    let starts = epochs.iter().map(|&(leader_epoch, start_offset)| EpochStart { leader_epoch, start_offset });
    let log = EpochStarts::from_tagged_fields(&EpochStarts(starts.collect()).to_tagged_fields());
    let reply = send(states, 0, StateRequest::Read { leader_epoch: epochs.last().unwrap().0, log }).unwrap();
    (reply.summary.start_offset, reply.batches)
}

#[test]
fn a_state_forgets_the_offsets_beyond_the_end_of_its_epoch() {
    let written = vec![batch(12, 15, 2, 1), batch(16, 19, 0, 2)];
    for (level, epochs, start_offset, batches, finished) in [
        (10, &[(0, 0), (3, 5)][..], 10, written.clone(), -1),
        (10, &[(0, 0), (3, 5), (4, 20), (5, 21)], 10, written.clone(), -1),
        (10, &[(7, 500)], 10, written.clone(), -1),
        (10, &[(3, 0), (4, 19)], 10, vec![batch(12, 15, 2, 1), batch(16, 18, 0, 2)], 4),
        (10, &[(3, 0), (4, 14), (5, 90)], 10, vec![batch(12, 13, 2, 1)], 2),
        (10, &[(0, 0), (4, 4)], 4, Vec::new(), 0),
        (9, &[(0, 0), (4, 4)], 10, written.clone(), -1),
    ] {
        let mut states = states_at(level);
        send(&mut states, 0, initialize(1, -1)).unwrap();
        send(&mut states, 0, write((1, 3), 10, &written)).unwrap();
        // A read alone says nothing about the log's records.
        send(&mut states, 0, read(epochs.last().unwrap().0)).unwrap();
        assert_eq!(read_with(&mut states, epochs), (start_offset, batches.clone()), "{epochs:?}");

        states.reload();
        let StateReply { summary, batches: stored } = send(&mut states, 0, read(9)).unwrap();
        assert_eq!((summary.start_offset, summary.delivery_complete_count, stored), (start_offset, finished, batches));
    }
}

#[test]
fn a_reset_is_cut_too_and_the_progress_after_a_cut_stays() {
    let mut states = states();
    send(&mut states, 0, initialize(1, 15)).unwrap();
    assert_eq!(read_with(&mut states, &[(0, 0), (2, 5)]).0, 5);

    send(&mut states, 0, write((1, 2), 25, &[])).unwrap();
    assert_eq!([&[(0, 0), (2, 5)][..], &[(0, 0), (2, 5), (3, 25)]].map(|log| read_with(&mut states, log).0), [25; 2]);
}

#[test]
fn the_count_of_finished_records_falls_only_when_the_start_offset_rises() {
    let mut states = states();
    send(&mut states, 0, initialize(0, 0)).unwrap();
    for (start_offset, delivery_complete_count, expected) in [(5, 3, 3), (5, 2, 3), (4, 9, 3), (-1, 9, 3), (6, 1, 1)] {
        let write = StateWrite {
            state_epoch: 0,
            leader_epoch: 0,
            start_offset,
            delivery_complete_count,
            state_batches: Vec::new(),
        };
        send(&mut states, 0, StateRequest::Write(write)).unwrap();
        assert_eq!(send(&mut states, 0, StateRequest::Summary).unwrap().summary.delivery_complete_count, expected);
    }
}

#[test]
fn every_read_writes_a_record_and_a_snapshot_follows_the_updates() {
    let mut states = states();
    send(&mut states, 0, initialize(1, 0)).unwrap();
    for _ in 0..8 {
        send(&mut states, 0, read(0)).unwrap();
    }
    let letter = |record: &_| if matches!(record, ShareStateRecord::Update(..)) { 'u' } else { 'S' };
    assert_eq!(states.records().iter().map(letter).collect::<String>(), "SuuuSuuuS");
}

#[test]
fn an_idle_shard_needs_one_record_for_each_state_and_writes_no_more() {
    let mut states = states();
    for partition in 0..PARTITIONS {
        send(&mut states, partition, initialize(1, 0)).unwrap();
        send(&mut states, partition, if partition < 110 { read(0) } else { StateRequest::Delete }).unwrap();
    }
    states.advance(2 * SWEEP_MS);
    assert_eq!((states.shard.first_needed_offset(), states.log.len()), (240, 350));

    reload_from(&mut states, 240);
    states.advance(10 * SWEEP_MS);
    assert_eq!(states.log.len(), 350);
}

#[test]
fn states_end_with_their_topic_also_if_the_shard_misses_the_deletion() {
    for hears_of_it in [true, false] {
        let mut states = states();
        send(&mut states, 0, initialize(1, 0)).unwrap();
        let without = MetadataImage::default();
        if hears_of_it {
            let delta = MetadataDelta::between(&states.image, &without);
            states.publish(without, &delta);
        } else {
            states.image = without;
            states.advance(SWEEP_MS);
        }
        assert!(matches!(states.log[..], [_, LogEntry::Record(_, ShareStateRecord::Tombstone(_))]));
        assert_eq!((states.shard.weight(), states.shard.first_needed_offset()), (0, 2));
    }
}

#[test]
fn batches_and_memory_are_limited() {
    let mut states = states();
    send(&mut states, 0, initialize(1, 0)).unwrap();
    let most: Vec<_> = (0..BATCHES_MAX as i64).map(|index| batch(2 * index + 2, 2 * index + 2, 2, 1)).collect();
    states.memory = 1_000_000;
    assert_eq!(send(&mut states, 0, write((1, 0), 0, &most)), Err(ResponseError::CoordinatorNotAvailable));

    states.memory = usize::MAX;
    send(&mut states, 0, write((1, 0), 0, &most)).unwrap();
    assert_eq!(send(&mut states, 0, write((1, 0), 0, &[batch(0, 0, 0, 1)])), Err(InvalidRequest));

    states.memory = 0;
    assert_eq!(send(&mut states, 1, initialize(1, 0)), Err(ResponseError::CoordinatorNotAvailable));
    send(&mut states, 0, write((1, 0), 100, &[batch(101, 101, 0, 1)])).unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    Reset(Offset),
    Write(Offset, Vec<StateBatch>),
    Delete,
    Wait,
    /// Replays the log from this percentage of the unneeded records on.
    Reload(i64),
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..10i64).prop_map(Step::Reset),
        8 => (-1..25i64, any_batches()).prop_map(|(start_offset, batches)| Step::Write(start_offset, batches)),
        1 => Just(Step::Delete),
        2 => Just(Step::Wait),
        2 => prop_oneof![Just(100), 0..100i64].prop_map(Step::Reload),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_replay_of_the_cut_log_has_all_writes(steps in prop::collection::vec((0..3i32, any_step()), 0..60)) {
        let mut states = states();
        let mut model: BTreeMap<i32, (Offset, Vec<StateBatch>)> = BTreeMap::new();
        for (state_epoch, (partition, step)) in (0..).zip(steps) {
            match step {
                Step::Reset(start_offset) => {
                    send(&mut states, partition, initialize(state_epoch, start_offset)).unwrap();
                    model.insert(partition, (start_offset, Vec::new()));
                }
                Step::Write(start_offset, mut batches) => {
                    batches.retain(|batch| batch.first_offset <= batch.last_offset);
                    let written = send(&mut states, partition, write((state_epoch, 0), start_offset, &batches));
                    prop_assert_eq!(written.is_ok(), model.contains_key(&partition));
                    if let Some((start, all)) = model.get_mut(&partition) {
                        *start = start_offset.max(*start);
                        all.extend(batches);
                    }
                }
                Step::Delete => {
                    send(&mut states, partition, StateRequest::Delete).unwrap();
                    model.remove(&partition);
                }
                Step::Wait => states.advance(SWEEP_MS),
                Step::Reload(percent) => {
                    let offset = states.shard.first_needed_offset() * percent / 100;
                    reload_from(&mut states, offset);
                }
            }

            let view = |start: Offset, batches: &[StateBatch]| (start, by_offset(batches, start));
            let stored = states.shard.states.iter();
            let stored = stored.map(|(key, State { value, .. })| (key.partition, view(value.start_offset, &value.state_batches)));
            let expected = model.iter().map(|(partition, (start, batches))| (*partition, view(*start, batches)));
            prop_assert_eq!(stored.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
        }
    }
}
