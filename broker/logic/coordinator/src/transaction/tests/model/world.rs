//! One run of the model, and its checks.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Error;
use milena_metadata::image::MetadataImage;
use milena_metadata::record::{FeatureLevelRecord, Record};
use milena_protocol::control_record::TransactionResult::{self, Abort, Commit};
use milena_protocol::{ProducerEpoch, ProducerId};

use super::super::driver::{ID, topic};
use super::TIMEOUT_MS;
use super::leaders::{Batch, Leaders, Marker};
use super::producer::{Belief, Kind, Phase, Plan, Producer};
use crate::model::{Disconnected, Network, Schedule};
use crate::record::CoordinatorRecord as _;
use crate::record::golden::written;
use crate::shard::{Millis, ProducerIdAndEpoch, RecordContext, Shard};
use crate::test_support::{Driver, LogEntry, Recount, WALL_AT_ZERO};
use crate::transaction::TransactionShard;
use crate::transaction::record::{TransactionLogValue, TransactionRecord};
use crate::transaction::request::{TransactionEffect, TransactionReply, TransactionRequest};
use crate::transaction::settings::TransactionSettings;
use crate::transaction::state::TransactionState as State;
use crate::transaction::transition::Transaction;
use crate::weight::Weigh;

const SETTINGS: TransactionSettings = TransactionSettings {
    transaction_max_timeout_ms: TIMEOUT_MS,
    transactional_id_expiration_ms: 100 * TIMEOUT_MS,
    transaction_abort_timed_out_transaction_cleanup_interval_ms: 2 * TIMEOUT_MS,
    transaction_remove_expired_transaction_cleanup_interval_ms: 2 * TIMEOUT_MS,
};
const PRODUCERS_MAX: usize = 3;
const ROUNDS_MAX: usize = 500;
/// The network's number for a client that only describes the transaction.
const OBSERVER: usize = usize::MAX;

#[derive(Clone, Copy, Debug)]
enum Event {
    /// An open transaction times out.
    Pause,
    /// The id is unused for so long that it expires.
    Expiry,
    NewProducer(Kind),
    /// A batch of this producer times out.
    BatchTimeout(usize),
}

/// Work of the brokers that can be late.
#[derive(Clone, Copy, Debug)]
enum Job {
    Append(Batch),
    Mark(Marker),
    AbortTimedOut(ProducerIdAndEpoch),
}

/// A producer, and what the model knows about it.
#[derive(Debug)]
struct Client {
    producer: Producer,
    /// The batch whose partition the leader is adding or verifying.
    batch: Option<Batch>,
    /// Another producer has asked for the transactional id.
    has_rival: bool,
    /// Another producer has got the transactional id.
    is_fenced: bool,
    was_fenced_at_send: bool,
    /// A late EndTxn has ended a later transaction of the same epoch.
    is_misled: bool,
}

impl Client {
    fn new(producer: Producer) -> Self {
        Self { producer, batch: None, has_rival: false, is_fenced: false, was_fenced_at_send: false, is_misled: false }
    }
}

pub(super) struct World {
    network: Network<TransactionShard>,
    clients: Vec<Client>,
    leaders: Leaders,
    /// The jobs, each with the round in which it is due.
    jobs: Vec<(usize, Job)>,
    round: usize,
    last_producer_id: ProducerId,
    timed_out: BTreeSet<ProducerIdAndEpoch>,
    expired: BTreeSet<ProducerId>,
    /// The number of records that have been checked.
    checked: usize,
}

impl Recount for TransactionShard {
    fn recount(&self) -> usize {
        self.transactions.recount(Weigh::weight)
    }
}

impl World {
    /// A cluster with this `transaction.version`, whose first producer gets `epoch`.
    pub(super) fn new(version: i16, epoch: ProducerEpoch, kind: Kind, plans: &[Plan]) -> Self {
        let mut driver = Driver::new(SETTINGS);
        let feature = FeatureLevelRecord { name: "transaction.version".into(), feature_level: version };
        driver.image = MetadataImage::empty().apply(&[Record::FeatureLevel(feature)], 0, 1).0;
        let earlier = ProducerIdAndEpoch { producer_id: 0, producer_epoch: epoch - 1 };
        let value = Some(TransactionLogValue::initial(earlier, TIMEOUT_MS, 0, WALL_AT_ZERO));
        let record = TransactionRecord { transactional_id: ID.into(), value };
        driver.log.push(LogEntry::Record(RecordContext { offset: 0, producer: None }, record));
        driver.reload();
        Self {
            network: Network::new(driver, |driver, _| Some(format!("{:?}", durable_state(&driver.shard)))),
            clients: vec![Client::new(Producer::new(kind, plans))],
            leaders: Leaders::default(),
            jobs: Vec::new(),
            round: 0,
            last_producer_id: 0,
            timed_out: BTreeSet::new(),
            expired: BTreeSet::new(),
            checked: 1,
        }
    }

    pub(super) fn run(mut self, schedule: &mut Schedule) {
        self.step(schedule, 0);
        while self.clients.iter().any(|client| client.producer.phase != Phase::Closed) {
            self.round += 1;
            assert!(self.round < ROUNDS_MAX, "a producer makes no progress: {:?}", self.clients);
            if let Some(event) = schedule.fault(&self.possible_events()) {
                self.on_event(schedule, event);
            }
            self.run_jobs(schedule);
            for index in 0..self.clients.len() {
                self.step(schedule, index);
            }
        }

        schedule.calmly(|schedule| {
            self.deliver_late_requests(schedule);
            self.round += ROUNDS_MAX;
            self.run_jobs(schedule);
            self.on_event(schedule, Event::Pause);
            self.run_jobs(schedule);
        });
        assert!(self.transaction().is_none_or(|it| it.state.is_idle()), "{:?} stays open", self.transaction());
        self.leaders.assert_none_is_open();
        self.check_beliefs();
        self.check_replay(0);
    }

    fn possible_events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        match self.transaction().map(|transaction| transaction.state) {
            Some(State::Ongoing) => events.push(Event::Pause),
            Some(state) if state.is_idle() => events.push(Event::Expiry),
            _ => {}
        }
        if self.clients.len() < PRODUCERS_MAX {
            events.push(Event::NewProducer(Kind::Librdkafka));
            let version = self.network.coordinator.image.features.transaction_version();
            events.push(Event::NewProducer(if version >= 2 { Kind::Java2 } else { Kind::Java1 }));
        }
        let can_time_out = |index: &usize| self.clients[*index].producer.can_time_out();
        events.extend((0..self.clients.len()).filter(can_time_out).map(Event::BatchTimeout));
        events
    }

    fn on_event(&mut self, schedule: &mut Schedule, event: Event) {
        let check_interval = Millis::from(SETTINGS.transaction_abort_timed_out_transaction_cleanup_interval_ms);
        match event {
            Event::Pause => self.network.coordinator.advance(Millis::from(TIMEOUT_MS) + check_interval),
            Event::Expiry => {
                // No request is late by days.
                self.deliver_late_requests(schedule);
                self.network.coordinator.now += Millis::from(SETTINGS.transactional_id_expiration_ms);
                self.network.coordinator.advance(0);
            }
            Event::NewProducer(kind) => self.clients.push(Client::new(Producer::new(kind, &[Plan::Commits(2)]))),
            Event::BatchTimeout(index) => {
                self.network.disconnect(self.connection(index));
                self.clients[index].producer.fail();
            }
        }
        self.observe(schedule);
    }

    fn deliver_late_requests(&mut self, schedule: &mut Schedule) {
        schedule.calmly(|schedule| (0..5).for_each(|_| self.describe(schedule, OBSERVER)));
    }

    fn describe(&mut self, schedule: &mut Schedule, connection: usize) {
        self.network.send(schedule, connection, TransactionRequest::Describe { transactional_id: ID.into() });
        while self.network.receive(schedule, connection).is_none() {}
        self.observe(schedule);
    }

    /// The leader that asks about a producer's batch has its own connection, and may reach another coordinator.
    fn connection(&self, index: usize) -> usize {
        2 * index + usize::from(matches!(self.clients[index].producer.phase, Phase::Writing(_)))
    }

    /// The producer sends its next request unless it waits, and handles the response if that has arrived.
    fn step(&mut self, schedule: &mut Schedule, index: usize) {
        if self.clients[index].producer.phase == Phase::Closed {
            return;
        }
        let connection = self.connection(index);
        if !self.network.is_waiting(connection) {
            self.send(schedule, index);
        }
        let result = match self.network.receive(schedule, connection) {
            None | Some(Err(Disconnected)) => return,
            Some(Ok(TransactionReply::Producer(next))) => Ok(Some(next)),
            Some(Ok(TransactionReply::Done)) => Ok(None),
            Some(Ok(TransactionReply::Verified(errors))) => errors.into_values().next().map_or(Ok(None), Err),
            Some(Ok(TransactionReply::Error(error))) => Err(error),
            Some(Ok(reply)) => panic!("{reply:?}"),
        };
        match result {
            Ok(next) => self.on_success(schedule, index, next),
            Err(Error::ConcurrentTransactions) => {}
            Err(error) => self.on_error(index, error),
        }
    }

    fn send(&mut self, schedule: &mut Schedule, index: usize) {
        let connection = self.connection(index);
        let client = &mut self.clients[index];
        client.was_fenced_at_send = client.is_fenced;
        self.last_producer_id += 1;
        let request = client.producer.request(self.last_producer_id);
        if let (Phase::Writing(partition), Some(producer)) = (client.producer.phase, client.producer.id) {
            let guard = (client.producer.kind != Kind::Java2).then(|| self.leaders.markers(partition, producer));
            client.batch =
                Some(Batch { origin: (index, client.producer.beliefs.len() - 1), partition, producer, guard });
        }

        if client.producer.phase == Phase::Starting {
            self.clients.iter_mut().for_each(|other| other.has_rival = other.producer.id.is_some());
            schedule.calmly(|schedule| self.network.send(schedule, connection, request));
        } else {
            self.network.send(schedule, connection, request);
        }
        self.observe(schedule);
    }

    fn on_success(&mut self, schedule: &mut Schedule, index: usize, next: Option<ProducerIdAndEpoch>) {
        let Client { producer, batch, was_fenced_at_send, .. } = &self.clients[index];
        // A former coordinator may confirm an EndTxn that it has logged. The partition's leader checks each batch.
        let is_confirmation = producer.kind == Kind::Java2 && self.network.failovers > 0;
        let may_succeed = is_confirmation || matches!(producer.phase, Phase::Writing(_));
        assert!(!was_fenced_at_send || may_succeed, "the fenced {producer:?} succeeds");

        match (producer.phase, *batch) {
            (Phase::Starting, _) => self.clients.iter_mut().for_each(|it| it.is_fenced = it.producer.id.is_some()),
            (Phase::Writing(_), Some(batch)) => {
                if let Some(delay) = schedule.fault(&[2, 6]) {
                    self.jobs.push((self.round + delay, Job::Append(batch)));
                    return self.clients[index].producer.fail();
                }
                if !self.append(batch) {
                    return self.on_error(index, Error::ProducerFenced);
                }
            }
            _ => {}
        }
        self.clients[index].producer.on_success(next);

        // A producer with `transaction.version` 2 does not use its connection until EndTxn. This request without an
        // effect lets the network replace the coordinator at the other end.
        let Producer { kind, phase, .. } = self.clients[index].producer;
        if (kind, phase) == (Kind::Java2, Phase::Writing(0)) {
            self.describe(schedule, 2 * index);
        }
    }

    /// Checks "no needless death". An error that only aborts the transaction needs a reason too.
    fn on_error(&mut self, index: usize, error: Error) {
        let client = &mut self.clients[index];
        let Producer { kind, phase, id, .. } = client.producer;
        let has_lost = client.has_rival || id.is_some_and(|id| self.timed_out.contains(&id));
        let has_reason = match error {
            Error::ProducerFenced => has_lost,
            Error::InvalidProducerIdMapping => has_lost || id.is_some_and(|id| self.expired.contains(&id.producer_id)),
            _ => false,
        };
        assert!(
            has_reason || client.is_misled,
            "no needless death: {kind:?} gets {error:?} while {phase:?} (timed out or superseded: {has_lost})"
        );
        client.producer.on_error(error);
    }

    fn append(&mut self, batch: Batch) -> bool {
        let is_appended = self.leaders.append(batch);
        let awaits_marker = self.transaction().is_some_and(|transaction| {
            let partitions = transaction.partitions().and_then(|partitions| partitions.values().next());
            transaction.value.producer_id == batch.producer.producer_id
                && partitions.is_some_and(|partitions| partitions.contains(&batch.partition))
        });
        assert!(!is_appended || awaits_marker, "no marker will end {batch:?}");
        assert!(!is_appended || !self.clients[batch.origin.0].is_fenced, "a fenced producer writes {batch:?}");
        is_appended
    }

    fn run_jobs(&mut self, schedule: &mut Schedule) {
        while let Some(position) = self.jobs.iter().position(|(due, _)| *due <= self.round) {
            let (_, job) = self.jobs.remove(position);
            schedule.trace(|| format!("{job:?}"));
            match job {
                Job::Append(batch) => _ = self.append(batch),
                Job::Mark(marker) => self.mark(schedule, marker),
                Job::AbortTimedOut(producer) => {
                    self.last_producer_id += 1;
                    let new_producer_id = Some(self.last_producer_id);
                    self.report(TransactionRequest::AbortTimedOut {
                        transactional_id: ID.into(),
                        producer,
                        new_producer_id,
                    });
                    if self.network.coordinator.log.len() > self.checked {
                        self.timed_out.insert(producer);
                    }
                }
            }
            self.observe(schedule);
        }
    }

    /// Writes a marker, perhaps twice. Only a former coordinator's marker is rejected, and that is not retried.
    fn mark(&mut self, schedule: &mut Schedule, marker: Marker) {
        let decided = self.transaction().and_then(|transaction| prepared_result(transaction.state));
        let copies = schedule.fault(&[2]).unwrap_or(1);
        if (0..copies).all(|_| self.leaders.mark(marker, decided)) {
            let Marker { partition, producer, coordinator_epoch, .. } = marker;
            let partitions = topic(&[partition]);
            let transactional_id = ID.into();
            self.report(TransactionRequest::MarkersWritten {
                transactional_id,
                producer,
                coordinator_epoch,
                partitions,
            });
        }
    }

    fn report(&mut self, request: TransactionRequest) {
        assert_eq!(self.network.coordinator.call(request), TransactionReply::Done);
    }

    /// Turns the coordinator's new effects into jobs, and checks its new records.
    fn observe(&mut self, schedule: &mut Schedule) {
        let mut jobs = Vec::new();
        for effect in std::mem::take(&mut self.network.coordinator.effects) {
            match effect {
                TransactionEffect::AbortTimedOut { producer, .. } => jobs.push(Job::AbortTimedOut(producer)),
                TransactionEffect::WriteMarkers {
                    producer,
                    coordinator_epoch,
                    result,
                    transaction_version,
                    partitions,
                    ..
                } => jobs.extend(partitions.into_values().flatten().map(|partition| {
                    Job::Mark(Marker { partition, producer, coordinator_epoch, result, transaction_version })
                })),
            }
        }
        for job in jobs {
            self.jobs.push((self.round + schedule.fault(&[2, 6]).unwrap_or(0), job));
        }

        let records = self.network.coordinator.log.len();
        if self.checked < records {
            (self.checked..records).for_each(|offset| self.check_record(offset));
            self.checked = records;
            self.check_replay(records - 1);
        }
    }

    fn check_record(&mut self, offset: usize) {
        let log = &self.network.coordinator.log;
        let Some(before) = &record(&log[offset - 1]).value else { return };
        let Some(after) = &record(&log[offset]).value else {
            // The coordinator forgets who was fenced. Each living producer may become its next one.
            let living = self.clients.iter().filter(|client| client.producer.phase != Phase::Closed).count();
            for client in &mut self.clients {
                self.expired.extend(client.producer.id.map(|id| id.producer_id));
                client.has_rival |= living > 1;
                client.is_fenced = false;
            }
            self.expired.insert(before.producer_id);
            return;
        };
        let is_new_id = after.producer_id != before.producer_id && after.producer_epoch == 0;
        let is_same_id = after.producer_id == before.producer_id && after.producer_epoch >= before.producer_epoch;
        assert!(is_new_id || is_same_id, "{before:?} is followed by {after:?}");

        let result = |value: &TransactionLogValue| State::from_id(value.transaction_status).and_then(prepared_result);
        if result(before).is_some() {
            self.leaders.assert_none_is_open();
        }
        if let Some(result) = result(after) {
            let keeps_epoch = |client: &&mut Client| client.producer.id == Some(after.producer());
            for client in self.clients.iter_mut().filter(keeps_epoch) {
                client.is_misled |= client.producer.phase != Phase::Ending(result);
            }
        }
    }

    /// The bytes of the records from `first_offset` on give the live state.
    fn check_replay(&self, first_offset: usize) {
        let Driver { shard: live, log, .. } = &self.network.coordinator;
        let mut replayed = TransactionShard::new(0);
        for entry in &log[first_offset..] {
            let (key, value) = written(record(entry));
            let record = TransactionRecord::read(&key, value.as_deref()).unwrap().unwrap();
            replayed.apply(RecordContext { offset: 0, producer: None }, record);
        }
        assert_eq!(durable_state(&replayed), durable_state(live));
        assert_eq!(replayed.ages, live.ages);
    }

    fn check_beliefs(&self) {
        for (index, Client { producer, .. }) in self.clients.iter().enumerate().filter(|(_, it)| !it.is_misled) {
            for (number, (belief, plan)) in producer.beliefs.iter().zip(&producer.plans).enumerate() {
                let committed = self.leaders.committed.get(&(index, number)).copied().unwrap_or(0);
                let is_right = match belief {
                    Belief::NotCommitted => committed == 0,
                    Belief::InDoubt => committed == 0 || committed == plan.partitions(),
                    Belief::Committed => committed == plan.partitions(),
                };
                assert!(is_right, "{plan:?} is {belief:?} for its producer, and committed in {committed} partitions");
            }
        }
    }

    fn transaction(&self) -> Option<&Transaction> {
        self.network.coordinator.shard.transactions.get(ID)
    }
}

fn record(entry: &LogEntry<TransactionRecord>) -> &TransactionRecord {
    let LogEntry::Record(_, record) = entry else { panic!("this topic has no markers") };
    record
}

fn prepared_result(state: State) -> Option<TransactionResult> {
    match state {
        State::PrepareCommit => Some(Commit),
        State::PrepareAbort => Some(Abort),
        _ => None,
    }
}

/// The id's value. Only the live coordinator knows which markers it has written.
fn durable_state(shard: &TransactionShard) -> Option<TransactionLogValue> {
    let transaction = shard.transactions.get(ID)?;
    let mut value = transaction.value.clone();
    value.transaction_partitions.take_if(|_| transaction.state.awaits_markers());
    Some(value)
}
