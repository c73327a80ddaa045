//! Random histories of one window, against a model that knows each offset by itself.
//!
//! Members fetch, acknowledge, leave and fall silent. Writes succeed, fail, or are stored without an answer. The leader
//! changes, and compaction and retention remove records. Every second history has a dead-letter topic.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::*;

const MEMBERS: [&str; 3] = ["a", "b", "c"];

struct Model {
    bench: Bench,
    random: SmallRng,
    /// What the share coordinator has.
    stored_start: Offset,
    stored: BTreeMap<Offset, (i8, i16)>,
    /// The change that is being stored, and the offsets whose accepts it would confirm.
    writing: Option<(Change, BTreeSet<Offset>)>,
    log_start: Offset,
    holders: BTreeMap<Offset, (&'static str, Millis)>,
    /// Accepted, and not yet in a change.
    accepted: BTreeSet<Offset>,
    confirmed: BTreeSet<Offset>,
    /// Accepted or rejected at some time, or delivered as often as the limit allows.
    may_be_finished: BTreeSet<Offset>,
    /// With a dead-letter topic: accepted at some time, or in that topic.
    settled: BTreeSet<Offset>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let (mut random, mut bench, mut end) = (SmallRng::seed_from_u64(seed), Bench::new(0, 0), 0);
        for _ in 0..40 {
            let start = end + if random.random_bool(0.1) { random.random_range(1..60) } else { 0 };
            end = start + random.random_range(1..12);
            bench.log.push(Batch { offsets: start..end, is_aborted: random.random_bool(0.15) });
        }
        bench.config.delivery_count_limit = random.random_range(2..8);
        bench.config.partition_max_record_locks = random.random_range(10..100);
        bench.config.has_dead_letter_topic = seed.is_multiple_of(2);
        let (stored, holders) = (BTreeMap::new(), BTreeMap::new());
        let [accepted, confirmed, may_be_finished, settled] = Default::default();
        Self {
            bench,
            random,
            stored_start: 0,
            stored,
            writing: None,
            log_start: 0,
            holders,
            accepted,
            confirmed,
            may_be_finished,
            settled,
        }
    }

    fn step(&mut self) {
        let (member, config) = (MEMBERS[self.random.random_range(0..3)], self.bench.config);
        match self.random.random_range(0..100) {
            0..30 => self.fetch(member),
            30..55 => self.acknowledge(member),
            55..80 => self.write(0.8),
            80..85 => self.write_letters(0.5),
            85..92 => {
                self.bench.now += self.random.random_range(0..60);
                self.bench.window.expire(self.bench.now, &config);
                self.holders.retain(|_, (_, lock_ends)| *lock_ends > self.bench.now);
            }
            92..95 => {
                self.bench.window.release(member, &config);
                self.holders.retain(|_, (holder, _)| *holder != member);
            }
            95..97 => self.change_leader(),
            97 if self.bench.log.len() > 1 => {
                _ = self.bench.log.remove(self.random.random_range(0..self.bench.log.len() - 1));
            }
            _ => {
                self.log_start += self.random.random_range(0..6);
                self.bench.window.on_log_start(self.log_start, &config);
                if !config.has_dead_letter_topic {
                    self.holders = self.holders.split_off(&self.log_start);
                }
            }
        }
        self.check_nothing_is_lost(self.bench.window.start_offset());
    }

    fn fetch(&mut self, member: &'static str) {
        self.bench.window.on_log_start(self.log_start, &self.bench.config);
        let (max_records, batch_size) = (self.random.random_range(1..30), self.random.random_range(1..20));
        let request = AcquireRequest {
            member: member.into(),
            max_records,
            batch_size,
            is_exact: self.random.random(),
            is_first: true,
        };
        let delivered = self.bench.fetch(&request);
        let count: i64 = delivered.iter().map(|(first, last, _)| last - first + 1).sum();
        assert!(!request.is_exact || count <= max_records);
        assert!(delivered.is_sorted_by(|before, after| before.1 < after.0));

        let limit = self.bench.config.delivery_count_limit;
        for (first, last, delivery_count) in delivered {
            assert!(first <= last && (1..=limit).contains(&delivery_count));
            for offset in first..=last {
                let before = self.holders.insert(offset, (member, self.bench.now + 100));
                assert_eq!(before, None, "{offset} has two holders");
                assert!(!self.confirmed.contains(&offset), "{offset} comes again after a confirmed accept");
                assert!(!self.bench.log.iter().any(|batch| batch.is_aborted && batch.offsets.contains(&offset)));
                assert!(self.stored.get(&offset).is_none_or(|(_, stored)| *stored < delivery_count));
                if delivery_count == limit {
                    self.may_be_finished.insert(offset);
                }
            }
        }
    }

    /// Mostly for offsets that the member holds.
    fn acknowledge(&mut self, member: &'static str) {
        let holds = |offset: &Offset| self.holders.get(offset).is_some_and(|(holder, _)| *holder == member);
        let held: Vec<Offset> = self.holders.keys().copied().filter(holds).collect();
        let Some(&first) = held.get(self.random.random_range(0..=held.len()) / 2) else { return };
        let last = first + self.random.random_range(0..=(first..Offset::MAX).take_while(holds).count() as i64);
        let is_holder = (first..=last).all(|offset| holds(&offset));
        let count = if self.random.random() { 1 } else { last - first + 1 };
        let types: Vec<i8> =
            (0..count).map(|_| [ACCEPT, ACCEPT, RELEASE, REJECT, RENEW][self.random.random_range(0..5)]).collect();

        assert_eq!(self.bench.acknowledge(member, first, last, &types).is_ok(), is_holder);
        for (offset, kind) in (first..=last).zip(types.into_iter().cycle()).filter(|_| is_holder) {
            self.holders.remove(&offset);
            match kind {
                RENEW => _ = self.holders.insert(offset, (member, self.bench.now + 100)),
                RELEASE => {}
                _ => _ = self.may_be_finished.insert(offset),
            }
            if kind == ACCEPT {
                self.accepted.insert(offset);
                self.settled.insert(offset);
            }
        }
    }

    /// Begins a write, or ends it.
    fn write(&mut self, success: f64) {
        let Some((change, accepted)) = self.writing.take() else {
            self.writing = self.bench.window.next_change().map(|change| (change, std::mem::take(&mut self.accepted)));
            return;
        };
        let is_confirmed = self.random.random_bool(success);
        if is_confirmed || self.random.random() {
            self.stored_start = self.stored_start.max(change.start_offset);
            for batch in change.batches {
                let state = (batch.delivery_state, batch.delivery_count);
                self.stored.extend((batch.first_offset..=batch.last_offset).map(|offset| (offset, state)));
            }
            self.check_nothing_is_lost(self.stored_start);
        }
        if is_confirmed {
            self.bench.window.on_stored();
            self.confirmed.extend(accepted);
        } else {
            self.bench.window.store_again();
        }
    }

    /// Writes the first dead letters. The answer may get lost.
    fn write_letters(&mut self, success: f64) {
        let count = self.random.random_range(1..20);
        let dead: Vec<_> = self.bench.window.dead_records(&self.bench.config).take(count).collect();
        for record in &dead {
            assert!(self.may_be_finished.contains(&record.offset), "{record:?} was not given up");
            assert_eq!(self.stored[&record.offset], (ARCHIVING, record.delivery_count));
            self.settled.insert(record.offset);
        }
        if self.random.random_bool(success) {
            self.bench.window.archive(&dead);
        }
    }

    fn change_leader(&mut self) {
        let mut batches: Vec<StateBatch> = Vec::new();
        for (&offset, &(state, count)) in self.stored.range(self.stored_start..) {
            match batches.last_mut() {
                Some(last) if *last == stored(last.first_offset, offset - 1, state, count) => last.last_offset = offset,
                _ => batches.push(stored(offset, offset, state, count)),
            }
        }
        self.bench.window = Window::new(self.stored_start, &batches);
        self.bench.window.on_log_start(self.log_start, &self.bench.config);
        self.writing = None;
        self.holders.clear();
        self.accepted.clear();
    }

    fn check_nothing_is_lost(&self, start_offset: Offset) {
        let records = self.bench.log.iter().filter(|batch| !batch.is_aborted).flat_map(|batch| batch.offsets.clone());
        for offset in records.take_while(|offset| *offset < start_offset).filter(|offset| *offset >= self.log_start) {
            assert!(self.may_be_finished.contains(&offset), "{offset} is lost");
            let is_settled = !self.bench.config.has_dead_letter_topic || self.settled.contains(&offset);
            assert!(is_settled, "{offset} has no dead letter");
        }
        for (offset, _) in self.stored.range(..start_offset).filter(|(_, (state, _))| *state == ARCHIVING) {
            assert!(self.settled.contains(offset), "{offset} has lost its dead letter");
        }
    }

    /// One member accepts everything that is left.
    fn finish(&mut self) {
        for member in MEMBERS {
            self.bench.window.release(member, &self.bench.config);
        }
        self.holders.clear();
        let end = self.bench.log.last().unwrap().offsets.end;
        for _ in 0..2 * end {
            if self.bench.window.start_offset() >= end {
                break;
            }
            self.fetch("a");
            for offset in std::mem::take(&mut self.holders).into_keys() {
                self.bench.acknowledge("a", offset, offset, &[ACCEPT]).unwrap();
                self.may_be_finished.insert(offset);
                self.settled.insert(offset);
            }
            self.write_letters(1.0);
            (0..3).for_each(|_| self.write(1.0));
        }
        assert!(self.bench.window.start_offset() >= end, "{:?}", self.bench.window);
        self.check_nothing_is_lost(end);
    }
}

#[test]
fn no_record_is_lost_has_two_holders_or_comes_again_after_a_confirmed_accept() {
    for seed in 0..300 {
        println!("seed {seed}");
        let mut model = Model::new(seed);
        (0..300).for_each(|_| model.step());
        model.finish();
    }
}
