//! Random histories against a model that fits on a page: a commit that was acknowledged is what is read, until a later one, a
//! deletion or retention; nothing pending is ever read; and a shard that is loaded from the records, compacted or not, says the same.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::group::Group;
use crate::group::membership::RetentionStart;
use crate::record::CoordinatorRecord;
use crate::test_support::LogEntry;

/// The last one has members, the others are simple.
const GROUPS: [&str; 3] = ["a", "b", "members"];
const TOPICS: [&str; 2] = ["t", "u"];
const PARTITIONS: i32 = 2;

#[derive(Clone, Copy, Debug)]
enum Step {
    Commit { at: usize, offset: i64, generation_ago: i32 },
    CommitInTransaction { at: usize, offset: i64, producer_id: i64 },
    EndTransaction { producer_id: i64, result: TransactionResult },
    DeleteOffset { at: usize },
    DeleteGroup { group: usize },
    RecreateTopic { topic: usize },
    Join,
    Advance { hours: i64 },
    Reload { is_compacted: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let at = 0..GROUPS.len() * TOPICS.len() * PARTITIONS as usize;
    let producer_id = 1..4_i64;
    let result = prop_oneof![Just(TransactionResult::Commit), Just(TransactionResult::Abort)];
    prop_oneof![
        6 => (at.clone(), 0..1_000_i64, 0..4_i32).prop_map(|(at, offset, generation)| {
            Step::Commit { at, offset, generation_ago: (generation - 2_i32).max(0) }
        }),
        4 => (at.clone(), 0..1_000_i64, producer_id.clone()).prop_map(|(at, offset, producer_id)| {
            Step::CommitInTransaction { at, offset, producer_id }
        }),
        3 => (producer_id, result).prop_map(|(producer_id, result)| Step::EndTransaction { producer_id, result }),
        1 => at.prop_map(|at| Step::DeleteOffset { at }),
        1 => (0..GROUPS.len()).prop_map(|group| Step::DeleteGroup { group }),
        1 => (0..TOPICS.len()).prop_map(|topic| Step::RecreateTopic { topic }),
        1 => Just(Step::Join),
        2 => prop_oneof![Just(1), Just(72), Just(168)].prop_map(|hours| Step::Advance { hours }),
        2 => any::<bool>().prop_map(|is_compacted| Step::Reload { is_compacted }),
    ]
}

/// Group, topic and partition, by their indexes.
type OffsetKey = (usize, usize, i32);

fn key_at(at: usize) -> OffsetKey {
    let partitions = PARTITIONS as usize;
    (at / partitions / TOPICS.len(), at / partitions % TOPICS.len(), (at % partitions) as i32)
}

#[derive(Clone, Copy, Debug)]
struct Known {
    offset: i64,
    /// Which commit it was.
    turn: usize,
    since: Millis,
}

struct Model {
    groups: Groups,
    member: Member,
    topic_ids: [u128; TOPICS.len()],
    committed: BTreeMap<OffsetKey, Known>,
    pending: BTreeMap<i64, BTreeMap<OffsetKey, Known>>,
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            groups: groups(),
            member: Member::new(GROUPS[2], &TOPICS[..1]),
            topic_ids: [1, 2],
            committed: BTreeMap::new(),
            pending: BTreeMap::new(),
        };
        model.publish_topics();
        model
    }

    fn publish_topics(&mut self) {
        let topics: Vec<_> = TOPICS.into_iter().zip(self.topic_ids).collect();
        self.groups.set_topic_ids(&topics);
    }

    fn forget(&mut self, is_gone: impl Fn(&OffsetKey) -> bool) {
        self.committed.retain(|key, _| !is_gone(key));
        for offsets in self.pending.values_mut() {
            offsets.retain(|key, _| !is_gone(key));
        }
    }

    fn is_pending(&self, key: &OffsetKey) -> bool {
        self.pending.values().any(|offsets| offsets.contains_key(key))
    }

    fn take(&mut self, turn: usize, step: Step) {
        let since = self.groups.now;
        match step {
            Step::Commit { at, offset, generation_ago } => {
                let (group, topic, partition) = key_at(at);
                let mut request = commit_request(GROUPS[group], TOPICS[topic], partition, offset);
                request.topics[0].topic_id = Uuid::from_u128(self.topic_ids[topic]);
                if group == 2 {
                    request.member_id = to_str_bytes(&self.member.id);
                    request.generation_id_or_member_epoch = self.member.generation - generation_ago;
                }
                let error = self.groups.commit(9, request);
                assert!(group == 2 || error == 0, "simple groups take everything: {error}");
                let is_stale = group == 2 && self.member.generation >= 0 && generation_ago > 0;
                assert!(!is_stale || error != 0, "a stale generation");
                if error == 0 {
                    self.committed.insert((group, topic, partition), Known { offset, turn, since });
                }
            }
            Step::CommitInTransaction { at, offset, producer_id } => {
                let (group, topic, partition) = key_at(at);
                let producer = ProducerIdAndEpoch { producer_id, producer_epoch: 0 };
                let mut request = transactional_request(producer, GROUPS[group], -1, TOPICS[topic], partition, offset);
                if group == 2 {
                    request.member_id = to_str_bytes(&self.member.id);
                    request.generation_id_or_member_epoch = self.member.generation;
                }
                if self.groups.commit_in_transaction_of(request) == 0 {
                    let offsets = self.pending.entry(producer_id).or_default();
                    offsets.insert((group, topic, partition), Known { offset, turn, since });
                }
            }
            Step::EndTransaction { producer_id, result } => {
                self.groups.end_transaction(ProducerIdAndEpoch { producer_id, producer_epoch: 1 }, result);
                for (key, offset) in self.pending.remove(&producer_id).unwrap_or_default() {
                    let is_latest = self.committed.get(&key).is_none_or(|known| known.turn < offset.turn);
                    if result == TransactionResult::Commit && is_latest {
                        self.committed.insert(key, offset);
                    }
                }
            }
            Step::DeleteOffset { at } => {
                let (group, topic, partition) = key_at(at);
                if self.groups.delete_offset(GROUPS[group], TOPICS[topic], partition) == (0, Some(0)) {
                    self.forget(|key| *key == (group, topic, partition));
                }
            }
            Step::DeleteGroup { group } => {
                let request = GroupRequest::DeleteGroup { group: GROUPS[group].into() };
                if self.groups.call(request) == GroupReply::DeleteGroup(Ok(())) {
                    self.forget(|key| key.0 == group);
                }
            }
            Step::RecreateTopic { topic } => {
                self.topic_ids[topic] += 10;
                self.publish_topics();
                self.forget(|key| key.1 == topic);
            }
            Step::Join => {
                self.member = Member::new(GROUPS[2], &TOPICS[..1]);
                self.groups.settle(std::slice::from_mut(&mut self.member));
            }
            Step::Advance { hours } => {
                self.groups.advance(hours * 60 * MINUTE);
                self.expire();
            }
            Step::Reload { is_compacted } => {
                if is_compacted {
                    self.compact();
                }
                self.groups.reload();
            }
        }
    }

    /// What is older than its retention may be gone, and must be once all was looked at after that. How long a group has been
    /// empty is for the group to say.
    fn expire(&mut self) {
        let (now, retention, check_interval) = (self.groups.now, 7 * DAY, 10 * MINUTE);
        for (key, known) in self.committed.clone() {
            let (group, topic, partition) = key;
            let state = self.groups.shard.groups.get(GROUPS[group]);
            let start = match state.map(Group::retention_start) {
                Some(RetentionStart::Empty(since)) => since - WALL_AT_ZERO,
                Some(RetentionStart::Never) => now,
                Some(RetentionStart::Commit) | None => known.since,
            };
            let is_gone = self.groups.fetch(false, GROUPS[group], TOPICS[topic], partition).0 == -1;
            assert!(!is_gone || now - start >= retention && !self.is_pending(&key), "{key:?} went too early");
            let is_due = now - start >= retention + check_interval && !self.is_pending(&key);
            assert!(is_gone || !is_due, "{key:?} has expired");
            if is_gone {
                self.committed.remove(&key);
            }
        }
    }

    /// As the cleaner does below the last stable offset: aborted records go, and those whose key has a later one.
    fn compact(&mut self) {
        let key = |record: &GroupRecord| {
            let mut key = bytes::BytesMut::new();
            record.write_key(&mut key).unwrap();
            key
        };
        let mut open: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        let mut dropped = Vec::new();
        for (index, entry) in self.groups.log.iter().enumerate() {
            match entry {
                LogEntry::Record(RecordContext { producer: Some(producer), .. }, _) => {
                    open.entry(producer.producer_id).or_default().push(index);
                }
                LogEntry::Record(..) => {}
                LogEntry::Marker(producer, result) => {
                    let records = open.remove(&producer.producer_id).unwrap_or_default();
                    if *result == TransactionResult::Abort {
                        dropped.extend(records);
                    }
                }
            }
        }
        let last_stable = open.values().flatten().copied().min().unwrap_or(self.groups.log.len());
        dropped.retain(|index| *index < last_stable);
        let mut latest = BTreeMap::new();
        for (index, entry) in self.groups.log[..last_stable].iter().enumerate() {
            if let (LogEntry::Record(_, record), false) = (entry, dropped.contains(&index)) {
                dropped.extend(latest.insert(key(record), index));
            }
        }
        for index in dropped {
            // Takes its place, and says nothing.
            let nobody = ProducerIdAndEpoch { producer_id: -1, producer_epoch: -1 };
            self.groups.log[index] = LogEntry::Marker(nobody, TransactionResult::Abort);
        }
    }

    fn check(&mut self) {
        for at in 0..GROUPS.len() * TOPICS.len() * PARTITIONS as usize {
            let key = key_at(at);
            let (group, topic, partition) = (GROUPS[key.0], TOPICS[key.1], key.2);
            let committed = self.committed.get(&key).map_or(-1, |known| known.offset);
            assert_eq!(self.groups.fetch(false, group, topic, partition), (committed, 0), "{key:?}");
            let stable = if self.is_pending(&key) { (-1, 88) } else { (committed, 0) };
            assert_eq!(self.groups.fetch(true, group, topic, partition), stable, "{key:?}");
        }
    }
}

proptest! {
    #[test]
    fn what_was_acknowledged_is_read_and_nothing_else(steps in prop::collection::vec(step(), 1..60)) {
        let mut model = Model::new();
        for (turn, step) in steps.into_iter().enumerate() {
            model.take(turn, step);
            model.check();
        }
        model.groups.reload();
        model.check();
    }
}
