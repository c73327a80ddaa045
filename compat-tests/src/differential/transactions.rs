//! Transactions, with steps that are sometimes left out, repeated, or taken in the wrong epoch.
//!
//! Producers with an even index add their partitions before they write. The others use the versions of KIP-890, in which
//! writing adds a partition and every transaction has a new epoch.

use rand::Rng;

use super::{
    names::{AGING, Names},
    workload::{Brokers, GROUPS, TRANSACTIONAL_PRODUCERS, Workload, by_topic},
};
use crate::{
    Outcome,
    raw::{
        text,
        transactions::{Producer, add_offsets, add_partitions, by_topic_id, commit_in, end, go_on, init},
    },
};

const CONCURRENT_TRANSACTIONS: i16 = 51;

/// A transactional producer in one step.
#[derive(Clone, Copy)]
struct Sender {
    index: usize,
    id: i64,
    epoch: i16,
}

impl Sender {
    fn adds_by_writing(self) -> bool {
        self.index % 2 == 1
    }

    fn named(self, names: &Names) -> Producer {
        Producer {
            transactional_id: names.transactional_id(self.index),
            id: names.producers.own(self.id),
            epoch: self.epoch,
        }
    }
}

impl<B: Brokers> Workload<B> {
    pub(super) fn step_of_a_transaction(&mut self) -> Outcome {
        let index = self.random.random_range(0..TRANSACTIONAL_PRODUCERS);
        let sender = Sender { index, id: self.writers[index].id, epoch: self.some_epoch(index) };
        match self.random.random_range(0..100) {
            _ if sender.id < 0 => self.init_producer(sender),
            0..4 => self.init_producer(sender),
            4..60 => self.write_in_a_transaction(sender),
            60..72 => self.commit_in_a_transaction(sender),
            _ => self.end_transaction(sender),
        }
    }

    /// Starts anew, or asks for the next epoch (KIP-360). Both abort an open transaction.
    fn init_producer(&mut self, sender: Sender) -> Outcome {
        let version = self.random.random_range(0..=5);
        // With a stale epoch, Kafka 4.4.0 changes the transaction of the current producer.
        let is_current = sender.id >= 0 && sender.epoch == self.writers[sender.index].epoch;
        let goes_on = version >= 3 && is_current && self.once_in(2);
        for _ in 0..2 {
            let response = self
                .brokers
                .ask(version, |names| if goes_on { go_on(&sender.named(names)) } else { init(&sender.named(names)) })?;
            self.brokers.until_markers_are_written(sender.index)?;
            if response.error_code == 0 {
                self.writers[sender.index].continue_as(response.producer_id.0.max(0), response.producer_epoch);
            }
            if response.error_code != CONCURRENT_TRANSACTIONS {
                break;
            }
        }
        Ok(())
    }

    fn write_in_a_transaction(&mut self, sender: Sender) -> Outcome {
        let mut places = self.some_sorted_places(3);
        // The clock of a marker would decide when these segments roll.
        places.retain(|place| place.topic != AGING);
        if !sender.adds_by_writing() && !self.once_in(12) {
            let rows: Vec<_> = places.iter().map(|place| (*place, place.partition)).collect();
            let version = self.random.random_range(0..=3);
            self.brokers.ask(version, |names| {
                let topics = by_topic(&rows, |topic, partitions| (names.topic(topic).name, partitions));
                let topics: Vec<_> = topics.iter().map(|(name, partitions)| (*name, &partitions[..])).collect();
                add_partitions(version, &sender.named(names), &topics)
            })?;
        }
        let version = self.random.random_range(if sender.adds_by_writing() { 12..=13 } else { 3..=11 });
        self.produce(version, Some(sender.index), &places)
    }

    fn commit_in_a_transaction(&mut self, sender: Sender) -> Outcome {
        let group = self.random.random_range(0..GROUPS);
        if !sender.adds_by_writing() && !self.once_in(12) {
            let version = self.random.random_range(0..=4);
            self.brokers.ask(version, |names| add_offsets(&sender.named(names), &names.group(group)))?;
        }

        let version = self.random.random_range(if sender.adds_by_writing() { 5..=6 } else { 0..=4 });
        let place = self.some_places(1)[0];
        let (offset, leader_epoch, metadata) = self.some_commit(place);
        let make = |names: &Names| {
            let (group, topic) = (names.group(group), names.topic(place.topic).name);
            let mut request = commit_in(&sender.named(names), &group, topic, place.partition, offset);
            let row = &mut request.topics[0].partitions[0];
            (row.committed_leader_epoch, row.committed_metadata) = (leader_epoch, metadata.as_deref().map(text));
            request
        };
        if version < 6 {
            self.brokers.ask(version, make).map(drop)
        } else {
            self.brokers.ask(version, |names| by_topic_id(&make(names), &[names.topic(place.topic)])).map(drop)
        }
    }

    /// Ends the transaction, and sometimes does so again as if the answer was lost.
    fn end_transaction(&mut self, sender: Sender) -> Outcome {
        let version = if sender.adds_by_writing() { 5 } else { self.random.random_range(0..=4) };
        let mut commits = self.once_in(2);
        self.writers[sender.index].end_transaction();
        let mut has_committed = false;
        for _ in 0..=u8::from(self.once_in(8)) {
            // Avoids the deviations of `transactions/end-in-version-5`.
            if sender.adds_by_writing() && !has_committed {
                commits &= self.brokers.is_ongoing(sender.index)?;
            }
            let response = self.brokers.ask(version, |names| end(&sender.named(names), commits))?;
            self.brokers.until_markers_are_written(sender.index)?;
            if response.error_code == 0 && sender.adds_by_writing() {
                self.writers[sender.index].continue_as(response.producer_id.0, response.producer_epoch);
            }
            has_committed = commits && response.error_code == 0;
            commits ^= self.once_in(3);
        }
        Ok(())
    }
}
