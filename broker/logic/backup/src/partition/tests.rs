//! A backup of a simulated partition, whose source changes between any two requests. Every point is restored, and
//! compared with the source's full history.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_protocol::record_batch::batches;
use milena_protocol::records::{BatchBuilder, records};
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::*;
use crate::chunk::Chunk;
use crate::manifest::{Manifest, Topic};
use crate::object::{Name, ObjectRef, pack, unpack};
use crate::restore::{Replay, Request};

const TOMBSTONES_MS: i64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    offset: Offset,
    key: u8,
    /// Unique among all histories. `None` for a tombstone.
    value: Option<u32>,
}

#[derive(Debug, Clone)]
struct SourceBatch {
    offsets: Range<Offset>,
    leader_epoch: LeaderEpoch,
    records: Vec<Record>,
    written_ms: Timestamp,
    first_cleaned_ms: Option<Timestamp>,
}

struct World {
    random: SmallRng,
    now: Timestamp,
    cleanup: Cleanup,
    /// All records of the present history, also the deleted ones.
    history: Vec<Record>,
    /// The leader epoch of each record in `history`.
    epochs: Vec<LeaderEpoch>,
    log: Vec<SourceBatch>,
    start: Offset,
    leader_epoch: LeaderEpoch,
    /// Records from this offset on are not compacted yet.
    cleaned_end: Offset,
    partition: Partition,
    chunks: Vec<(Chunk, Bytes)>,
}

impl World {
    fn end(&self) -> Offset {
        self.history.len() as Offset
    }

    fn change_source(&mut self) {
        self.now += if self.random.random_ratio(1, 60) { 2 * TOMBSTONES_MS } else { 5 };
        match self.random.random_range(0..100) {
            0..40 => self.append(),
            40..50 if self.cleanup.compacts => self.compact(),
            40..44 => self.start = self.random.random_range(self.start..=self.end()),
            50 => self.leader_epoch += 1,
            51 => self.elect_uncleanly(),
            _ => {}
        }
    }

    fn append(&mut self) {
        let offsets = self.end()..self.end() + self.random.random_range(1..4);
        let record = |offset| {
            let value = self.random.random_ratio(3, 4).then(|| self.random.random());
            Record { offset, key: self.random.random_range(0..8), value }
        };
        let records: Vec<Record> = offsets.clone().map(record).collect();
        self.history.extend(&records);
        let (leader_epoch, written_ms) = (self.leader_epoch, self.now);
        self.epochs.resize(self.history.len(), leader_epoch);
        self.log.push(SourceBatch { offsets, leader_epoch, records, written_ms, first_cleaned_ms: None });
    }

    fn compact(&mut self) {
        let newest: BTreeMap<u8, Offset> = self.history.iter().map(|record| (record.key, record.offset)).collect();
        for batch in &mut self.log {
            let keeps_tombstones = self.now < *batch.first_cleaned_ms.get_or_insert(self.now) + TOMBSTONES_MS;
            batch.records.retain(|it| newest[&it.key] == it.offset && (it.value.is_some() || keeps_tombstones));
        }
        self.log.retain(|batch| !batch.records.is_empty());
        self.cleaned_end = self.end();
    }

    fn elect_uncleanly(&mut self) {
        self.truncate();
        self.leader_epoch += 1;
        (0..self.random.random_range(0..6)).for_each(|_| self.append());
    }

    /// The cluster restarts from an older copy of its disks, and uses its later epochs again.
    fn set_back(&mut self) {
        self.truncate();
        self.now += 1;
        self.leader_epoch = self.epochs.last().map_or(1, |epoch| epoch + 1);
        (0..self.random.random_range(0..6)).for_each(|_| self.append());
    }

    fn truncate(&mut self) {
        for _ in 0..self.random.random_range(1..4) {
            if let Some(batch) = self.log.pop_if(|it| it.offsets.start >= self.cleaned_end.max(self.start)) {
                self.history.truncate(batch.offsets.start as usize);
            }
        }
        self.epochs.truncate(self.history.len());
    }

    /// The response to OffsetForLeaderEpoch.
    fn epoch_end(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let earlier = &self.epochs[..self.epochs.partition_point(|it| *it <= epoch)];
        (earlier.last().copied().unwrap_or(-1), earlier.len() as Offset)
    }

    /// Fetches until the partition is complete or waits. A fetch never reports a diverging epoch, so only the
    /// comparison protects the chain.
    fn catch_up(&mut self, leader_epoch: LeaderEpoch) {
        while let Some(fetch) = self.partition.next_fetch(leader_epoch) {
            self.change_source();
            let found = self.log.iter().filter(|batch| batch.offsets.end > fetch.offset);
            let bytes: Vec<u8> = found.take(self.random.random_range(1..4)).flat_map(encode).collect();
            if leader_epoch != self.leader_epoch {
                self.partition.on_failure("fenced", self.now);
            } else if let Some(epoch) = self.partition.epoch_to_look_up(leader_epoch) {
                let found = self.epoch_end(epoch);
                self.partition.on_epoch_end(leader_epoch, Some(found));
            } else if !(self.start..=self.end()).contains(&fetch.offset) {
                self.partition.on_divergence();
            } else if self.random.random_ratio(1, 20) {
                // Remote storage is slow.
                for _ in 0..EMPTY_RESPONSES {
                    self.partition.on_empty_response(
                        leader_epoch,
                        self.end(),
                        Evidence::Remote,
                        self.cleanup,
                        self.now,
                    );
                }
            } else if bytes.is_empty() {
                self.partition.on_empty_response(
                    leader_epoch,
                    self.end(),
                    Evidence::EmptyOnDisk,
                    self.cleanup,
                    self.now,
                );
            } else if let Some((extent, bytes)) = self.partition.on_records(0, leader_epoch, &bytes, self.now).unwrap()
            {
                let object = ObjectRef::new(Name { time_ms: 0, random: self.chunks.len() as u64 }, bytes);
                self.chunks
                    .push((Chunk { object, topic: String::new(), extents: vec![extent] }, bytes.to_vec().into()));
            }
        }
    }

    /// Returns the source's history at the point, unless the partition is stale.
    fn make_point(&mut self) -> Option<Vec<Record>> {
        while self.partition.stale.is_none() {
            self.partition.begin_round();
            self.partition.on_log_start(self.start, self.cleanup, self.now, self.random.random());
            self.change_source();
            let leader_epoch = self.leader_epoch;
            let history = self.history.clone();
            self.partition.on_end(self.end(), self.now);
            self.catch_up(leader_epoch);
            if self.partition.is_settled(leader_epoch) {
                self.partition.finish_point(self.cleanup);
                return Some(history);
            }
        }
        None
    }

    /// Restores the partition. The restore is interrupted after every chunk.
    fn restore(&self) -> Vec<Record> {
        let topic = Topic { partitions: vec![self.partition.clone()], ..Topic::default() };
        let mut log_end = 0;
        let mut restored = Vec::new();
        loop {
            let mut replay = Replay::new(&topic, self.chunks.iter().map(|(chunk, _)| chunk.clone()).collect()).unwrap();
            replay.resume([log_end]);
            let Some(chunk) = replay.chunks().next().cloned() else {
                replay.check_complete().unwrap();
                return restored;
            };

            let mut request = Request::new();
            replay.take(&chunk, &self.chunks[chunk.object.name.random as usize].1, &mut request).unwrap();
            let appended = &request[&0];
            assert_eq!(appended.at, log_end);
            for batch in batches(&appended.records).map(Result::unwrap) {
                let header = batch.header();
                assert!(header.base_offset >= log_end);
                log_end = header.next_offset();
                restored.extend(records(batch.record_bytes(), header.records_count).map(Result::unwrap).map(|it| {
                    Record {
                        offset: header.base_offset + i64::from(it.offset_delta),
                        key: it.key.unwrap()[0],
                        value: it.value.map(|value| u32::from_be_bytes(value.try_into().unwrap())),
                    }
                }));
            }
        }
    }
}

fn encode(batch: &SourceBatch) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(batch.offsets.start).leader_epoch(batch.leader_epoch);
    for record in &batch.records {
        let value = record.value.map(u32::to_be_bytes);
        let delta = (record.offset - batch.offsets.start) as i32;
        let value = value.as_ref().map(|it| &it[..]);
        builder.append_with_offset_delta(delta, batch.written_ms, Some(&[record.key]), value, []);
    }
    let mut bytes = builder.build().unwrap();
    let header = milena_protocol::BatchHeader::parse(&bytes).unwrap();
    let last_offset_delta = (batch.offsets.end - 1 - batch.offsets.start) as i32;
    milena_protocol::BatchHeader { last_offset_delta, ..header }.write(&mut bytes);
    milena_protocol::record_batch::recompute_crc(&mut bytes);
    bytes.to_vec()
}

fn table(records: &[Record]) -> BTreeMap<u8, u32> {
    let newest: BTreeMap<u8, Option<u32>> = records.iter().map(|record| (record.key, record.value)).collect();
    newest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn world(seed: u64, compacts: bool) -> World {
    World {
        random: SmallRng::seed_from_u64(seed),
        now: 0,
        cleanup: Cleanup { compacts, tombstones_ms: TOMBSTONES_MS },
        history: Vec::new(),
        epochs: Vec::new(),
        log: Vec::new(),
        start: 0,
        leader_epoch: 0,
        cleaned_end: 0,
        partition: Partition::default(),
        chunks: Vec::new(),
    }
}

#[test]
fn every_point_restores_the_sources_records_at_that_point() {
    let mut compared = 0;
    for seed in 0..200 {
        let mut world = world(seed, seed % 2 == 0);
        let mut previous_ms = 0;
        for _ in 0..10 {
            let is_set_back = world.random.random_ratio(1, 8);
            if is_set_back {
                world.set_back();
            }
            (0..world.random.random_range(0..30)).for_each(|_| world.change_source());
            if is_set_back || world.random.random_ratio(1, 4) {
                world.partition = unpack(&pack(&world.partition)).unwrap();
            }
            world.partition.begin_point(previous_ms);
            let history = world.make_point();
            previous_ms = world.partition.attempt.target.map_or(world.now, |(_, read_ms)| read_ms);
            let (Some(history), Some(saved)) = (history, world.partition.saved) else { continue };

            let mut restored = world.restore();
            restored.retain(|record| record.offset >= saved.start);
            assert_eq!(saved.end, history.len() as Offset, "seed {seed}");
            assert!(restored.iter().all(|record| history[record.offset as usize] == *record), "seed {seed}");
            if !world.cleanup.compacts {
                assert_eq!(restored, history[saved.start as usize..], "seed {seed}");
            } else if !saved.is_late {
                assert_eq!(table(&restored), table(&history), "seed {seed}");
            }
            compared += usize::from(!saved.is_late);
        }
    }
    assert!(compared > 1_500, "only {compared} points were compared");
}

/// A batch with two offsets, of which the first `count` have a record.
fn batch(base_offset: Offset, leader_epoch: LeaderEpoch, count: i64, written_ms: Timestamp) -> SourceBatch {
    let records = (base_offset..base_offset + count).map(|offset| Record { offset, key: 0, value: Some(0) }).collect();
    SourceBatch { offsets: base_offset..base_offset + 2, leader_epoch, records, written_ms, first_cleaned_ms: None }
}

const LEADER_EPOCH: LeaderEpoch = 9;

/// Saves two batches of `epoch` with the offsets 0 to 3 and the timestamp 10. A new process then tries to continue that
/// chain from a source that has these batches, and a new one after them.
fn continued(
    epoch: LeaderEpoch,
    has_topic_id: bool,
    mut source: Vec<SourceBatch>,
    epoch_end: Option<(LeaderEpoch, Offset)>,
) -> Partition {
    let World { mut partition, cleanup, .. } = world(0, true);
    partition.on_log_start(0, cleanup, 0, 1);
    partition.on_end(4, 0);
    let saved = [0, 2].map(|offset| encode(&batch(offset, epoch, 2, 10))).concat();
    partition.on_records(0, LEADER_EPOCH, &saved, 0).unwrap();
    partition.finish_point(cleanup);

    let mut partition: Partition = unpack(&pack(&partition)).unwrap();
    partition.begin_point(0);
    if !has_topic_id {
        partition.compare_again();
    }
    partition.on_log_start(0, cleanup, 0, 2);
    partition.on_end(6, 0);
    source.push(batch(4, LEADER_EPOCH, 2, 20));
    while let Some(fetch) = partition.next_fetch(LEADER_EPOCH) {
        if partition.epoch_to_look_up(LEADER_EPOCH).is_some() {
            partition.on_epoch_end(LEADER_EPOCH, epoch_end);
        } else {
            let bytes: Vec<u8> = source.iter().filter(|it| it.offsets.end > fetch.offset).flat_map(encode).collect();
            partition.on_records(0, LEADER_EPOCH, &bytes, 0).unwrap();
        }
    }
    partition
}

#[test]
fn a_chain_outlives_the_compaction_of_its_last_batch_only_with_a_proof() {
    let first = || vec![batch(0, 3, 2, 10)];
    for (case, epoch, has_topic_id, source, epoch_end, expected) in [
        ("unchanged", 3, false, vec![batch(2, 3, 2, 10)], None, true),
        ("partly compacted", 3, true, vec![batch(2, 3, 1, 10)], None, true),
        ("only its header is left", 3, true, vec![batch(2, 3, 0, 10)], None, true),
        ("partly compacted, without a topic id", 3, false, vec![batch(2, 3, 1, 10)], None, false),
        ("other records", 3, true, vec![batch(2, 3, 2, 9)], Some((3, 4)), false),
        ("a later batch", 3, true, vec![batch(2, 3, 1, 11)], Some((3, 4)), false),
        ("a batch of another epoch", 3, true, vec![batch(2, 4, 1, 10)], Some((3, 4)), false),
        ("removed", 3, true, first(), Some((3, 4)), true),
        ("removed, and the epoch's first is compacted", 3, true, vec![batch(0, 3, 1, 10)], Some((3, 4)), true),
        ("removed in epoch 0", 0, true, vec![], Some((0, 4)), true),
        ("removed, without a topic id", 3, false, first(), Some((3, 4)), false),
        ("removed, without an epoch", -1, true, vec![], Some((-1, 4)), false),
        ("removed, and epochs prove nothing", 3, true, first(), None, false),
        ("the epoch ends one offset early", 3, true, first(), Some((3, 3)), false),
        ("the source lacks the epoch", 3, true, first(), Some((2, 4)), false),
        ("the epoch's first is removed too", 3, true, vec![], Some((3, 4)), false),
        ("the epoch was used again", 3, true, vec![batch(0, 3, 1, 11)], Some((3, 4)), false),
    ] {
        assert_eq!(continued(epoch, has_topic_id, source, epoch_end).is_caught_up(LEADER_EPOCH), expected, "{case}");
    }
}

/// In a cluster that is set back, a changelog's first batch gets the same offsets, epoch and timestamp again.
#[test]
fn a_compacted_batch_proves_nothing_if_another_partition_has_another_history() {
    let with = |found: SourceBatch| continued(3, true, vec![found], Some((3, 4)));
    let unchanged = || with(batch(2, 3, 2, 10));
    let mut shorter = unchanged();
    shorter.on_end(3, 0);
    let mut purged = unchanged();
    purged.on_divergence();

    for (case, other, continues) in [
        ("unchanged", unchanged(), true),
        ("purged", purged, true),
        ("shorter", shorter, false),
        ("changed", with(batch(2, 3, 2, 11)), false),
    ] {
        let partitions = vec![unchanged(), with(batch(2, 3, 1, 10)), with(batch(0, 3, 0, 10)), other];
        let topics = [("t".to_owned(), Topic { partitions, ..Topic::default() })].into();
        let mut manifest = Manifest { topics, ..Manifest::default() };
        doubt_indirect_proofs(manifest.partitions_mut());
        let found: Vec<bool> = manifest.partitions().map(|(_, _, it)| it.is_caught_up(LEADER_EPOCH)).collect();
        assert_eq!(found[..3], [true, continues, continues], "{case}");
    }
}

#[test]
fn the_weekly_copy_includes_the_partitions_that_have_not_grown() {
    let week = COMPACTED_CHAIN_MS + 1;
    for (compacts, now, end, expected) in
        [(true, week, 1, true), (true, week, 0, false), (true, 5, 1, false), (false, week, 1, false)]
    {
        let cleanup = Cleanup { compacts, tombstones_ms: TOMBSTONES_MS };
        let mut partitions = [end, 0].map(|end| {
            let mut partition = Partition::default();
            partition.on_log_start(0, cleanup, 0, 1);
            partition.begin_point(0);
            partition.on_end(end, now);
            partition
        });
        Partition::renew(&mut partitions, cleanup);
        let are_replaced = partitions.map(|mut it| it.on_log_start(0, cleanup, now, 2).is_some());
        assert_eq!(are_replaced, [expected; 2], "{compacts}, {now}, {end}");
    }
}

#[test]
fn records_that_were_deleted_before_they_were_saved_are_reported() {
    let mut world = world(0, false);
    world.partition.on_log_start(5, world.cleanup, 0, 1);
    assert_eq!(world.partition.on_log_start(9, world.cleanup, 0, 2), Some(ChainEnd::Lost(5..9)));
    assert_eq!(world.partition.on_log_start(9, world.cleanup, 0, 3), None);
}

#[test]
fn a_chain_with_impossible_offsets_in_its_manifest_is_replaced() {
    for batches_end in [4, 6] {
        let mut world = world(0, false);
        world.partition.on_log_start(5, world.cleanup, 0, 1);
        world.partition.chain.as_mut().unwrap().batches_end = batches_end;
        assert!(matches!(world.partition.on_log_start(5, world.cleanup, 0, 2), Some(ChainEnd::Replaced(_))));
        assert_eq!(world.partition.on_log_start(5, world.cleanup, 0, 3), None);
    }
}

#[test]
fn a_users_build_keeps_the_last_range_after_a_broken_invariant() {
    milena_protocol::invariant::return_errors_on_this_thread();
    let mut world = world(0, false);
    world.partition.on_log_start(0, world.cleanup, 0, 1);
    world.partition.on_end(0, 0);
    world.partition.finish_point(world.cleanup);

    // The records below this end have not been fetched.
    world.partition.on_end(5, 0);
    world.partition.finish_point(world.cleanup);
    assert_eq!(world.partition.saved.map(|saved| saved.end), Some(0));
    assert!(world.partition.stale.unwrap().contains("an invariant is broken"));
}

#[test]
fn empty_responses_without_evidence_complete_no_partition() {
    for (compacts, high_watermark, evidence) in [
        (false, 5, Evidence::EmptyOnDisk),
        (true, 4, Evidence::EmptyOnDisk),
        (true, 5, Evidence::Remote),
        (true, 5, Evidence::NoLocalStart),
    ] {
        let World { mut partition, cleanup, .. } = world(0, compacts);
        partition.on_log_start(0, cleanup, 0, 1);
        let mut warnings = Vec::new();
        for now in [0, FAILURE_TIMEOUT_MS] {
            partition.on_end(5, now);
            for _ in 0..EMPTY_RESPONSES {
                warnings.extend(partition.on_empty_response(0, high_watermark, evidence, cleanup, now));
            }
            assert!(!partition.is_caught_up(0), "{evidence:?} completes the partition");
        }
        let reason = partition.stale.unwrap();
        assert!(reason.contains("the offsets 0 to 4"), "{reason}");
        assert_eq!(warnings, [reason]);
    }
}

#[test]
fn one_empty_response_from_the_leaders_disk_completes_a_compacted_partition() {
    let World { mut partition, cleanup, .. } = world(0, true);
    partition.on_log_start(0, cleanup, 0, 1);
    partition.on_end(5, 0);
    assert_eq!(partition.on_empty_response(0, 5, Evidence::EmptyOnDisk, cleanup, 0), None);
    assert!(partition.is_caught_up(0));
}

#[test]
fn a_batch_that_the_quota_never_allows_does_not_block_the_point() {
    let mut world = world(0, true);
    world.partition.on_log_start(0, world.cleanup, 0, 1);
    (0..THROTTLED_RESPONSES).for_each(|_| world.partition.on_throttled(0));
    assert!(world.partition.waits() && world.partition.stale.is_none());
    world.partition.on_throttled(FAILURE_TIMEOUT_MS);
    assert!(world.partition.stale.is_some());
}

#[test]
fn a_corrupt_batch_is_not_saved() {
    let mut world = world(0, false);
    world.append();
    world.partition.on_log_start(0, world.cleanup, 0, 1);
    world.partition.on_end(world.end(), 0);
    let mut bytes = encode(&world.log[0]);
    *bytes.last_mut().unwrap() ^= 1;
    assert!(world.partition.on_records(0, 0, &bytes, 0).is_err());
    assert_eq!(world.partition.next_fetch(0).map(|fetch| fetch.offset), Some(0));
}
