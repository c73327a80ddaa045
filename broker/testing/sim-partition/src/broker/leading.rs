//! A broker as the leader: appends, fetches of followers and consumers, DeleteRecords.

use std::collections::BTreeSet;

use bytes::BytesMut;
use milena_partition_core::{
    AccessError, AckWait, Acks, FetchOutcome, FollowerFetch, Published, ReadPosition, read_position,
};
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::error::ProducerStateError;
use milena_storage::{AppendError, AppendOrigin, Prepared, Reason};
use rand::Rng;

use super::{Process, SEGMENT_BYTES};
use crate::clients::Producer;
use crate::contents::{Contents, Record, decode};
use crate::history::History;
use crate::messages::{Address, Bytes, Message, Payload, ProduceError, ReadAnswer};
use crate::planted::Planted;
use crate::world::{Event, World};

/// How often a leader sends the next row without a fetch.
const SEND_AHEAD: f64 = 0.3;

/// No answer to a follower, and so no append, is larger.
const BATCH_BYTES_MAX: u64 = 2_000;

/// A Produce request that has not been answered.
#[derive(Clone, Debug)]
pub(crate) struct Append {
    leader: i32,
    from: Address,
    connection: u64,
    batch: u64,
    acks: Acks,
    pub(crate) leader_epoch: LeaderEpoch,
    first_offset: Offset,
    values: Vec<u64>,
    state: AppendState,
}

#[derive(Clone, Copy, Debug)]
enum AppendState {
    /// The thread of the request has not got further yet: nobody looks at the wait.
    Appended(AckWait),
    Waits(AckWait),
    /// It leaves after the answers to earlier requests of the connection.
    Settled(Result<Offset, ProduceError>),
}

impl Append {
    /// Whether its request looks at the published state and waits for another one.
    pub(crate) fn waits(&self) -> bool {
        matches!(self.state, AppendState::Waits(_))
    }

    /// Settles it if the published state says so.
    fn look_at(&mut self, published: &Published, history: &mut History) {
        if let AppendState::Waits(wait) = self.state
            && let Some(outcome) = wait.outcome(published)
        {
            if outcome.is_ok() {
                self.acknowledge(published, history);
            }
            self.state = AppendState::Settled(outcome.map(|()| self.first_offset).map_err(ProduceError::Refused));
        }
    }

    fn acknowledge(&self, published: &Published, history: &mut History) {
        if self.acks == Acks::All {
            history.acknowledge(self.leader, self.leader_epoch, published, self.first_offset, &self.values);
        }
    }
}

impl Process {
    #[expect(clippy::too_many_arguments, reason = "the fields of the request")]
    pub(super) fn on_produce(
        &mut self,
        from: Address,
        connection: u64,
        batch: u64,
        acks: Acks,
        records: &[u8],
        contents: &mut Contents,
        world: &mut World,
    ) {
        let mut append = Append {
            leader: self.id,
            from,
            connection,
            batch,
            acks,
            leader_epoch: self.core.published().leader_epoch,
            first_offset: -1,
            values: decode(records).into_iter().map(|(_, record)| record.value).collect(),
            state: AppendState::Settled(Err(ProduceError::Storage)),
        };
        append.state = match self.append_as_leader(&mut append, records, contents, world) {
            Ok(Some(wait)) => AppendState::Appended(wait),
            Ok(None) => {
                append.acknowledge(&self.core.published(), &mut world.history);
                AppendState::Settled(Ok(append.first_offset))
            }
            Err(error) => AppendState::Settled(Err(error)),
        };
        let number = self.next_append;
        self.next_append += 1;
        self.appends.insert(number, append);
        // Threads are slow now and then.
        let delay = if world.random.random_range(0..30) == 0 { 300 } else { 0 };
        world.soon(delay, Event::Acknowledges { broker: self.id, incarnation: self.incarnation, append: number });
    }

    fn append_as_leader(
        &mut self,
        append: &mut Append,
        records: &[u8],
        contents: &mut Contents,
        world: &mut World,
    ) -> Result<Option<AckWait>, ProduceError> {
        let leader_epoch = self.core.check_append(None, append.acks).map_err(ProduceError::Refused)?;
        let (records, log) = (BytesMut::from(records), &self.log);
        let prepared = Prepared::new(records, log.topic_partition(), log.config(), AppendOrigin::Client, world.now);

        let first = append.values.first().copied().unwrap_or_default();
        let (producer, _) = Record::origin(first);
        let is_known = !Producer::is_idempotent(producer)
            || self.log.active_producers().iter().any(|active| active.producer_id == producer as i64);
        let appended = self.log.append_prepared(prepared, leader_epoch);
        let info = appended.map_err(|error| match error {
            AppendError::Producer(ProducerStateError::OutOfOrderSequence(error)) => ProduceError::OutOfOrderSequence {
                sequence: error.sequence,
                last_sequence: error.last_sequence,
                is_far_back: contents.has_read_producers
                    && contents.offset_of(first).is_some_and(|offset| self.is_far_back(offset)),
            },
            _ => ProduceError::Storage,
        })?;
        append.first_offset = info.first_offset;
        if self.log.needs_write_back() {
            self.begin_sync(world);
        }
        if !info.duplicate {
            if !is_known && contents.has_record_of(producer, self.log.log_start_offset()) {
                let violation = format!("sequences: broker {} has forgotten producer {producer}", self.id);
                world.history.violations.push(violation);
            }
            if !is_known && world.history.has_tiered_record_of(producer, self.log.log_start_offset()) {
                let violation = format!("sequences: broker {} lacks producer {producer} of the tier", self.id);
                world.history.violations.push(violation);
            }
            if !is_known {
                world.history.take_as_first(leader_epoch, first);
            }
            contents.push(append.values.iter().map(|&value| Record { leader_epoch, value }));
        }
        self.on_log_changed(world);
        let wait = self.core.acknowledgement(append.acks, info.last_offset + 1);
        Ok(wait.filter(|_| append.acks != Acks::All || !world.has(Planted::AcknowledgeBeforeReplication)))
    }

    /// A log that was opened again or truncated reads its last segments to recognise a batch: at least one full segment.
    fn is_far_back(&self, offset: Offset) -> bool {
        let bytes_after = self.log.reader().bytes_between(offset, self.log.log_end_offset());
        // Out of range: it is deleted.
        bytes_after.map_or(true, |bytes_after| bytes_after + BATCH_BYTES_MAX > SEGMENT_BYTES as u64)
    }

    /// The thread of a request goes on after its append.
    pub(super) fn go_on(&mut self, append: u64, world: &mut World) {
        let published = self.core.published();
        if let Some(append) = self.appends.get_mut(&append)
            && let AppendState::Appended(wait) = append.state
        {
            let has_passed = wait.high_watermark.is_some_and(|end| published.high_watermark >= end);
            append.state = AppendState::Waits(wait);
            if has_passed && world.has(Planted::AcknowledgeWithoutEpoch) {
                append.acknowledge(&published, &mut world.history);
                append.state = AppendState::Settled(Ok(append.first_offset));
            }
        }
        self.answer_what_is_settled(world);
    }

    /// Every waiting request looks at the published state; answers leave in the order of a connection's requests.
    pub(super) fn answer_what_is_settled(&mut self, world: &mut World) {
        let published = self.core.published();
        let id = self.id;
        let mut held_back = BTreeSet::new();
        self.appends.retain(|_, append| {
            append.look_at(&published, &mut world.history);
            match append.state {
                AppendState::Settled(outcome) if !held_back.contains(&append.connection) => {
                    let answer = Message::ProduceAnswer { batch: append.batch, outcome };
                    world.send(Address::Broker(id), append.from, append.connection, answer);
                    false
                }
                _ => {
                    held_back.insert(append.connection);
                    true
                }
            }
        });
    }

    pub(super) fn on_fetch(
        &mut self,
        from: Address,
        connection: u64,
        fetch: &FollowerFetch,
        high_watermark: Offset,
        world: &mut World,
    ) {
        let checked = self.run(world, |core, log, context| {
            let (committed, epoch_start) = (high_watermark.max(fetch.cleaned), core.published().epoch_start_offset);
            let epoch_end = log.reader().certain_end_of_epoch(fetch.last_fetched_epoch, committed, epoch_start);
            match core.on_follower_fetch(fetch, epoch_end.expect("the disk is sound"), context) {
                Ok((position, effects)) => (Ok(position), effects),
                Err(refusal) => (Err(refusal), Default::default()),
            }
        });
        let log_start_offset = self.log.log_start_offset();
        let (answer, records) = match checked {
            Ok(ReadPosition::Agrees) => {
                let (answer, records) = self.row_at(fetch.fetch_offset, world);
                (Ok(answer), records)
            }
            Ok(ReadPosition::Diverges(end)) => {
                world.history.note_divergence(fetch.fetch_offset, log_start_offset);
                (Ok(FetchOutcome::Diverging(end)), Payload::Nothing)
            }
            Err(AccessError::OffsetOutOfRange) => {
                let log_end_offset = self.log.log_end_offset();
                (Ok(FetchOutcome::OutOfRange { log_start_offset, log_end_offset }), Payload::Nothing)
            }
            Err(refusal) => (Err(refusal), Payload::Nothing),
        };
        let mut last = records.last_batch();
        let answer = Message::FetchOutcome { fetch: *fetch, answer, records };
        world.send(Address::Broker(self.id), from, connection, answer);

        while let Some(header) = last.filter(|_| world.random.random_bool(SEND_AHEAD)) {
            let fetch = fetch.after(&header);
            let (answer, records) = self.row_at(fetch.fetch_offset, world);
            last = records.last_batch();
            world.send(Address::Broker(self.id), from, connection, Message::RowAhead { fetch, answer, records });
        }
    }

    /// What a follower gets whose log agrees with this one up to `offset`.
    fn row_at(&self, offset: Offset, world: &mut World) -> (FetchOutcome, Payload) {
        let Published { high_watermark, cleaned_everywhere, .. } = self.core.published();
        let (records, gap_end) = self.read(offset, self.log.log_end_offset(), world);
        let log_start_offset = self.log.log_start_offset();
        (
            FetchOutcome::Records { batches: None, high_watermark, log_start_offset, gap_end, cleaned_everywhere },
            records,
        )
    }

    /// The batches from `offset` on, and the offset of the first one.
    fn read(&self, offset: Offset, upper_bound: Offset, world: &mut World) -> (Payload, Offset) {
        let max_bytes = world.random.random_range(100..2_000);
        let plan = self.log.reader().read(offset, max_bytes, upper_bound, true).expect("the offset is in range");
        let records = match plan.range {
            None => Payload::Nothing,
            Some(range) if world.random.random_bool(0.5) => Payload::OnDisk(range),
            Some(range) => Payload::Copied(Payload::OnDisk(range).arrive().expect("the log has these bytes")),
        };
        (records, plan.first_batch_offset)
    }

    pub(super) fn on_read(
        &mut self,
        from: Address,
        connection: u64,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        last_fetched_epoch: LeaderEpoch,
        world: &mut World,
    ) {
        let outcome = self.read_for_consumer(leader_epoch, offset, last_fetched_epoch, world);
        world.send(Address::Broker(self.id), from, connection, Message::ReadAnswer { outcome });
    }

    fn read_for_consumer(
        &self,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        last_fetched_epoch: LeaderEpoch,
        world: &mut World,
    ) -> Result<ReadAnswer, AccessError> {
        let published = self.core.published();
        published.check_leader(leader_epoch)?;
        let reader = self.log.reader();
        if world.profile.is_tiered && offset < reader.log_start_offset() {
            let records = self.read_tier(offset, world)?;
            return Ok(ReadAnswer { latest_offset: None, diverges_at: None, records });
        }
        let epoch_end = reader.end_offset_for_epoch(last_fetched_epoch);
        let position = read_position(offset, last_fetched_epoch, reader.log_start_offset(), epoch_end)?;
        if last_fetched_epoch == NO_LEADER_EPOCH && offset > reader.log_end_offset() {
            return Err(AccessError::OffsetOutOfRange);
        }
        let mut answer =
            ReadAnswer { latest_offset: published.latest_offset().ok(), diverges_at: None, records: Bytes::default() };
        match position {
            ReadPosition::Diverges(end) => answer.diverges_at = Some(end.end_offset),
            ReadPosition::Agrees => {
                answer.records =
                    Bytes(self.read(offset, published.high_watermark, world).0.arrive().unwrap_or_default());
            }
        }
        Ok(answer)
    }

    /// Deletes up to the high watermark.
    pub(super) fn on_delete_records(&mut self, world: &mut World) {
        let published = self.core.published();
        if published.check_leader(-1).is_err() {
            return;
        }
        let high_watermark = published.high_watermark;
        let log_start_offset = self.log.log_start_offset();
        // Right before this leader epoch, or anywhere.
        let up_to = match published.epoch_start_offset - 1 {
            edge if world.random.random_bool(0.5) && (log_start_offset..=high_watermark).contains(&edge) => edge,
            _ => world.random.random_range(log_start_offset..=high_watermark),
        };
        if world.profile.is_tiered {
            // Anywhere in the whole log. The local start follows the commit.
            let start = world.random.random_range(0..=up_to);
            world.history.delete(start);
            return self.ask_for_start(start, world);
        }
        self.log.delete_records(up_to, high_watermark, Reason::DeleteRecords).expect("the offset is in range");
        world.history.delete(up_to);
        self.on_log_changed(world);
    }
}
