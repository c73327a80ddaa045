//! Clients that keep Kafka's rules: idempotent producers with `acks=all`, one with `acks=1`, and a consumer.

use std::collections::VecDeque;

use milena_partition_core::{AccessError, Acks};
use milena_protocol::record_batch::batches;
use milena_protocol::records::{BatchBuilder, Header};
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use rand::Rng;

use crate::contents::{Record, decode};
use crate::messages::{Address, Bytes, Message, ProduceError, ReadAnswer};
use crate::world::{Event, World};

const IN_FLIGHT_MAX: usize = 5;
const TIMEOUT_MS: i64 = 150;

struct Batch {
    id: u64,
    records: Vec<u8>,
}

/// A producer. The first one is not idempotent and takes `acks=1` for enough.
pub(crate) struct Producer {
    index: usize,
    next_batch: u64,
    next_number: u64,
    /// Sent and not acknowledged, oldest first.
    in_flight: VecDeque<Batch>,
    has_been_acknowledged: bool,
    connection: u64,
    leader: i32,
    last_answer: Timestamp,
    pub(crate) is_done: bool,
}

impl Producer {
    pub(crate) fn new(index: usize) -> Producer {
        Producer {
            index,
            next_batch: 0,
            next_number: 0,
            in_flight: VecDeque::new(),
            has_been_acknowledged: false,
            connection: 0,
            leader: 1,
            last_answer: 0,
            is_done: false,
        }
    }

    pub(crate) fn is_idempotent(producer: u64) -> bool {
        producer > 0
    }

    pub(crate) fn has_everything_acknowledged(&self) -> bool {
        self.in_flight.is_empty()
    }

    fn acks(&self) -> Acks {
        if Producer::is_idempotent(self.index as u64) { Acks::All } else { Acks::Leader }
    }

    pub(crate) fn on_tick(&mut self, leader: Option<i32>, world: &mut World) {
        world.soon(12, Event::ProducerTicks(self.index));
        if !self.in_flight.is_empty() && world.now - self.last_answer > TIMEOUT_MS {
            self.connect(leader, world);
        }
        // A leader that does not know the producer yet takes any sequence as its first: that one has to arrive alone.
        let window = if self.has_been_acknowledged { IN_FLIGHT_MAX } else { 1 };
        if !self.is_done && self.in_flight.len() < window {
            let batch = self.next(world);
            self.send(&batch, world);
            if self.in_flight.is_empty() {
                self.last_answer = world.now;
            }
            self.in_flight.push_back(batch);
        }
    }

    fn next(&mut self, world: &mut World) -> Batch {
        let count = world.random.random_range(1..=world.profile.batch_records_max);
        let mut builder = BatchBuilder::new();
        if self.acks() == Acks::All {
            builder = builder.producer(self.index as i64, 0, self.next_number as i32);
        }
        for number in self.next_number..self.next_number + count {
            let value = Record::value(self.index as u64, number);
            let (key, bytes) = (Record::key(value).to_be_bytes(), value.to_be_bytes());
            if Record::is_tombstone(value) {
                builder.append(world.now, Some(&key), None, [Header { key: b"value", value: Some(&bytes) }]);
            } else {
                builder.append(world.now, Some(&key), Some(&bytes), []);
            }
        }
        self.next_number += count;
        self.next_batch += 1;
        Batch { id: self.next_batch, records: builder.build().expect("nothing is compressed").to_vec() }
    }

    fn send(&self, batch: &Batch, world: &mut World) {
        let produce = Message::Produce { batch: batch.id, acks: self.acks(), records: Bytes(batch.records.clone()) };
        world.send(Address::Producer(self.index), Address::Broker(self.leader), self.connection, produce);
    }

    /// Opens another connection and sends everything again in order. With `acks=1` it is given up instead.
    fn connect(&mut self, leader: Option<i32>, world: &mut World) {
        self.connection = world.next_connection();
        self.leader = leader.unwrap_or(self.leader);
        self.last_answer = world.now;
        if self.acks() == Acks::Leader {
            self.in_flight.clear();
        }
        for batch in &self.in_flight {
            self.send(batch, world);
        }
    }

    pub(crate) fn on_response(
        &mut self,
        connection: u64,
        batch: u64,
        outcome: &Result<Offset, ProduceError>,
        leader: Option<i32>,
        world: &mut World,
    ) {
        if connection != self.connection {
            return;
        }
        let is_oldest = self.in_flight.front().is_some_and(|oldest| oldest.id == batch);
        match outcome {
            Ok(_) => {
                self.last_answer = world.now;
                self.has_been_acknowledged = true;
                self.in_flight.retain(|sent| sent.id != batch);
            }
            // Trying again does not help. Kafka's clients end here, too.
            Err(ProduceError::OutOfOrderSequence { sequence, last_sequence, is_far_back })
                if sequence <= last_sequence || is_oldest =>
            {
                if !is_far_back {
                    world.history.give_up(self.index as u64, *sequence, *last_sequence);
                }
                self.in_flight.clear();
                self.is_done = true;
            }
            // It is tried again at the next timeout, in order.
            Err(ProduceError::OutOfOrderSequence { .. } | ProduceError::Storage) => {}
            Err(ProduceError::Refused(_)) => self.connect(leader, world),
        }
    }
}

/// A consumer that reads the partition from its start.
pub(crate) struct Consumer {
    offset: Offset,
    last_fetched_epoch: LeaderEpoch,
    leader_epoch: LeaderEpoch,
    connection: u64,
    asked: Option<Timestamp>,
}

impl Consumer {
    pub(crate) fn new() -> Consumer {
        Consumer { offset: 0, last_fetched_epoch: NO_LEADER_EPOCH, leader_epoch: -1, connection: 0, asked: None }
    }

    /// `leader` and its epoch are what some broker says. Like Kafka's clients, it does not return to an older epoch.
    pub(crate) fn on_tick(&mut self, leader: Option<(i32, LeaderEpoch)>, world: &mut World) {
        world.soon(15, Event::ConsumerTicks);
        if self.asked.is_some_and(|asked| world.now - asked < TIMEOUT_MS) {
            return;
        }
        let Some((leader, leader_epoch)) = leader.filter(|(_, epoch)| *epoch >= self.leader_epoch) else { return };
        if world.profile.is_tiered && world.random.random_ratio(1, 30) {
            (self.offset, self.last_fetched_epoch) = (world.history.deleted_up_to, NO_LEADER_EPOCH);
        }
        self.leader_epoch = leader_epoch;
        self.connection = world.next_connection();
        self.asked = Some(world.now);
        let (offset, last_fetched_epoch) = (self.offset, self.last_fetched_epoch);
        let read = Message::Read { leader_epoch, offset, last_fetched_epoch };
        world.send(Address::Consumer, Address::Broker(leader), self.connection, read);
    }

    pub(crate) fn on_response(
        &mut self,
        connection: u64,
        outcome: &Result<ReadAnswer, AccessError>,
        world: &mut World,
    ) {
        if connection != self.connection {
            return;
        }
        self.asked = None;
        let answer = match outcome {
            Ok(answer) => answer,
            Err(AccessError::OffsetOutOfRange) => {
                if self.offset >= world.history.deleted_up_to {
                    let offset = self.offset;
                    world.history.violations.push(format!("consumer: offset {offset} was read and is out of range"));
                }
                (self.offset, self.last_fetched_epoch) = (world.history.deleted_up_to, NO_LEADER_EPOCH);
                return;
            }
            Err(_) => return,
        };
        match answer.diverges_at {
            // A copy of a compacted log may lack a whole epoch. Kafka's clients compare only the offset.
            Some(offset) if world.profile.ages && offset >= self.offset => self.last_fetched_epoch = NO_LEADER_EPOCH,
            Some(offset) => {
                let violation = format!("consumer: {} records were read, the log diverges at {offset}", self.offset);
                world.history.violations.push(violation);
            }
            None => {}
        }
        if let Some(latest) = answer.latest_offset {
            let before = world.history.latest_offset;
            if latest < before {
                world
                    .history
                    .violations
                    .push(format!("consumer: the latest offset goes back from {before} to {latest}"));
            }
            world.history.latest_offset = before.max(latest);
        }
        for (offset, record) in decode(&answer.records.0) {
            if world.history.committed.get(offset as usize) != Some(&record) {
                world.history.violations.push(format!("consumer: {record:?} at {offset} is not what was committed"));
            }
        }
        if let Some(last) = batches(&answer.records.0).map_while(Result::ok).last() {
            self.offset = self.offset.max(last.header().next_offset());
            self.last_fetched_epoch = last.header().leader_epoch;
        }
    }
}
