//! Java's and librdkafka's idempotent producers against one broker, with any delays.
//!
//! The log judges a batch as Kafka does. The checks use only what the application is told, and what the logs contain.

use std::collections::VecDeque;

use kafka_protocol::ResponseError::{
    InvalidProducerEpoch, NotEnoughReplicas, OutOfOrderSequenceNumber, UnknownTopicOrPartition,
};
use proptest::prelude::*;

use super::*;

const IN_FLIGHT_MAX: usize = 5;
const NAME: &str = "t";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Library {
    /// Retries one batch at a time.
    Java,
    /// Retries all batches together, and takes an acknowledgement for that of all earlier batches.
    Librdkafka,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    Send,
    /// The next request of the open connection reaches the broker.
    Arrive,
    /// The same for a connection that the producer has closed.
    ArriveLate,
    Respond,
    Reconnect,
    GiveUp,
    ToggleReplicas,
    CreateTopic,
    DeleteTopic,
}

/// A batch of one record.
#[derive(Clone, Copy, Debug)]
struct Request {
    record: usize,
    epoch: ProducerEpoch,
    sequence: i32,
}

#[derive(Default)]
struct Connection {
    requests: VecDeque<Request>,
    responses: VecDeque<(Request, Result<(), ResponseError>)>,
    refusals: ConnectionRefusals,
}

#[derive(Default)]
struct Broker {
    refusals: BrokerRefusals,
    /// One log for each topic that had the name.
    logs: Vec<Vec<Request>>,
    has_topic: bool,
    lacks_replicas: bool,
    holds_nothing: bool,
}

struct Batch {
    record: usize,
    sequence: Option<i32>,
    is_in_flight: bool,
}

#[derive(Default)]
struct Producer {
    batches: VecDeque<Batch>,
    records: usize,
    epoch: ProducerEpoch,
    next_sequence: i32,
    next_acknowledged: i32,
    is_draining: bool,
    needs_bump: bool,
    /// Java's producer has given a batch up, and waits for the outcome of the later ones.
    is_unresolved: bool,
    delivered: Vec<usize>,
    given_up: Vec<usize>,
}

struct World {
    library: Library,
    broker: Broker,
    producer: Producer,
    open: Connection,
    closed: Vec<Connection>,
}

impl Broker {
    fn serve(&mut self, connection: &mut Connection) {
        let Some(request) = connection.requests.pop_front() else { return };
        let writer =
            TransactionalWriter { producer_id: 7, producer_epoch: request.epoch, base_sequence: request.sequence };
        let batch = SentBatch::new(NAME, Uuid::nil(), 0, writer);
        let refusals = &mut connection.refusals;

        let held = self.gap_before(writer).and_then(|gap| {
            let topic = ReachedTopic { id: Uuid::from_u128(self.logs.len() as u128), name: NAME };
            refusals.hold(&mut self.refusals, batch, topic, gap)
        });
        let outcome = held.map_or_else(|| self.append(request), Err);
        match outcome {
            Ok(()) if refusals.on_appended(batch) => self.refusals.on_appended(batch),
            Err(error) if held.is_none() => refusals.on_refused(&mut self.refusals, batch, error),
            _ => {}
        }
        connection.responses.push_back((request, outcome));
    }

    fn gap_before(&self, writer: TransactionalWriter) -> Option<SequenceGap> {
        let last = self.logs.last()?.last().map(|last| (last.epoch, last.sequence));
        let gap = SequenceGap { expected: expected(writer, last), leader_epoch: 0, has_previous_leader: false };
        (self.has_topic && !self.lacks_replicas && !self.holds_nothing && leaves_gap(writer, last)).then_some(gap)
    }

    fn append(&mut self, request: Request) -> Result<(), ResponseError> {
        let log = self.logs.last_mut().filter(|_| self.has_topic).ok_or(UnknownTopicOrPartition)?;
        if self.lacks_replicas {
            return Err(NotEnoughReplicas);
        }
        if let Some(last) = log.last() {
            let is_same = |stored: &Request| (stored.epoch, stored.sequence) == (request.epoch, request.sequence);
            if request.epoch < last.epoch {
                return Err(InvalidProducerEpoch);
            } else if log.iter().rev().take(IN_FLIGHT_MAX).any(is_same) {
                return Ok(());
            } else if request.sequence != if request.epoch == last.epoch { last.sequence + 1 } else { 0 } {
                return Err(OutOfOrderSequenceNumber);
            }
        }
        log.push(request);
        Ok(())
    }
}

impl Producer {
    fn next_request(&mut self, library: Library) -> Option<Request> {
        if self.batches.iter().all(|batch| !batch.is_in_flight) {
            self.is_draining = false;
            if self.is_unresolved && self.batches.iter().all(|batch| batch.sequence.is_none()) {
                self.needs_bump |= self.next_acknowledged != self.next_sequence;
                self.is_unresolved = false;
            }
            if self.needs_bump {
                self.bump_epoch();
            }
        }

        let index = self.batches.iter().position(|batch| !batch.is_in_flight)?;
        let batch = &mut self.batches[index];
        let waits = match library {
            Library::Java if batch.sequence.is_some() => index > 0,
            Library::Java => self.is_unresolved,
            Library::Librdkafka => self.is_draining,
        };
        if waits || self.needs_bump || index >= IN_FLIGHT_MAX {
            return None;
        }
        let sequence = *batch.sequence.get_or_insert(self.next_sequence);
        self.next_sequence = self.next_sequence.max(sequence + 1);
        batch.is_in_flight = true;
        Some(Request { record: batch.record, epoch: self.epoch, sequence })
    }

    fn bump_epoch(&mut self) {
        self.epoch += 1;
        (self.next_sequence, self.next_acknowledged, self.needs_bump, self.is_unresolved) = (0, 0, false, false);
        self.batches.iter_mut().for_each(|batch| batch.sequence = None);
    }

    fn on_response(
        &mut self,
        library: Library,
        request: Request,
        outcome: Result<(), ResponseError>,
    ) -> Result<(), String> {
        let Some(index) = self.batches.iter().position(|batch| batch.record == request.record) else { return Ok(()) };
        match outcome {
            Ok(()) => {
                let first = if library == Library::Librdkafka { 0 } else { index };
                self.delivered.extend(self.batches.drain(first..=index).map(|batch| batch.record));
                self.next_acknowledged = request.sequence + 1;
                return Ok(());
            }
            // Java's producer sends new batches beside a retry, and simply repeats one that comes too early.
            Err(OutOfOrderSequenceNumber) if library == Library::Java && index > 0 => {}
            Err(OutOfOrderSequenceNumber) if library == Library::Java => self.needs_bump = true,
            Err(OutOfOrderSequenceNumber) if request.sequence > self.next_acknowledged => self.needs_bump = true,
            Err(OutOfOrderSequenceNumber | InvalidProducerEpoch) => return Err(format!("{request:?} is fatal")),
            Err(_) => {}
        }
        (self.batches[index].is_in_flight, self.is_draining) = (false, true);
        Ok(())
    }

    /// The oldest batch expires. Only Java's producer lets it expire in flight.
    fn give_up(&mut self, library: Library) {
        let Some(batch) = self.batches.pop_front_if(|batch| library == Library::Java || !batch.is_in_flight) else {
            return;
        };
        self.given_up.push(batch.record);
        match library {
            Library::Java => self.is_unresolved |= batch.sequence.is_some(),
            Library::Librdkafka => self.needs_bump = true,
        }
    }
}

impl World {
    fn new(library: Library, broker: Broker) -> Self {
        Self { library, broker, producer: Producer::default(), open: Connection::default(), closed: Vec::new() }
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        let (producer, broker) = (&mut self.producer, &mut self.broker);
        match step {
            Step::Write => {
                producer.batches.push_back(Batch { record: producer.records, sequence: None, is_in_flight: false });
                producer.records += 1;
            }
            Step::Send => self.open.requests.extend(producer.next_request(self.library)),
            Step::Arrive => broker.serve(&mut self.open),
            Step::ArriveLate => {
                self.closed.retain(|connection| !connection.requests.is_empty());
                self.closed.reverse();
                self.closed.first_mut().into_iter().for_each(|connection| broker.serve(connection));
            }
            Step::Respond => {
                let Some((request, outcome)) = self.open.responses.pop_front() else { return Ok(()) };
                producer.on_response(self.library, request, outcome)?;
            }
            Step::Reconnect => {
                self.closed.push(std::mem::take(&mut self.open));
                producer.batches.iter_mut().for_each(|batch| batch.is_in_flight = false);
            }
            Step::GiveUp => producer.give_up(self.library),
            Step::ToggleReplicas => broker.lacks_replicas ^= true,
            Step::DeleteTopic if broker.has_topic => {
                broker.has_topic = false;
                broker.refusals.on_topic_deleted(NAME);
                // A new log cannot tell a stale copy of a delivered batch from a producer's first batch.
                self.closed.clear();
            }
            Step::CreateTopic if !broker.has_topic => {
                broker.has_topic = true;
                broker.logs.push(Vec::new());
            }
            Step::CreateTopic | Step::DeleteTopic => {}
        }
        Ok(())
    }

    /// Runs the steps, ends all faults, and checks what the application ends up with.
    fn run(mut self, steps: &[Step]) -> Result<(), String> {
        steps.iter().try_for_each(|step| self.step(*step))?;
        self.broker.lacks_replicas = false;
        self.step(Step::CreateTopic)?;
        for _ in 0..self.producer.batches.len() + 4 {
            for step in [Step::Send, Step::Arrive, Step::ArriveLate, Step::Respond] {
                (0..2 * IN_FLIGHT_MAX).try_for_each(|_| self.step(step))?;
            }
        }

        let Producer { batches, delivered, given_up, epoch, .. } = &self.producer;
        if !batches.is_empty() {
            return Err(format!("the producer is stuck at record {}", batches[0].record));
        }
        let is_stored = |record: &usize| self.broker.logs.iter().flatten().any(|stored| stored.record == *record);
        if let Some(lost) = delivered.iter().find(|record| !is_stored(record)) {
            return Err(format!("the delivered record {lost} is lost"));
        }
        // After a producer has given a batch up, it bumps its epoch and may write the later ones twice.
        let is_ordered = |log: &Vec<Request>| log.is_sorted_by(|earlier, later| earlier.record < later.record);
        if given_up.is_empty() && !self.broker.logs.iter().all(is_ordered) {
            return Err(format!("records are repeated or reordered: {:?}", self.broker.logs));
        }
        if given_up.is_empty() && self.broker.logs.len() == 1 && *epoch > 0 {
            return Err("the producer has bumped its epoch without need".to_owned());
        }
        Ok(())
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Each case has only some kinds of faults, so that the stricter checks apply often.
    any::<[bool; 2]>().prop_flat_map(|[gives_up, recreates]| {
        let step = prop_oneof![
            12 => Just(Step::Write), 20 => Just(Step::Send), 14 => Just(Step::Arrive), 4 => Just(Step::ArriveLate),
            10 => Just(Step::Respond), 3 => Just(Step::Reconnect), 3 => Just(Step::ToggleReplicas),
            5 => Just(Step::CreateTopic), 2 => Just(if recreates { Step::DeleteTopic } else { Step::Send }),
            2 => Just(if gives_up { Step::GiveUp } else { Step::Send }),
        ];
        proptest::collection::vec(step, 0..150)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(500) })]

    #[test]
    fn no_delivered_record_is_lost_and_no_producer_is_stuck(steps in steps()) {
        for library in [Library::Java, Library::Librdkafka] {
            prop_assert_eq!(World::new(library, Broker::default()).run(&steps), Ok(()), "{:?}", library);
        }
    }
}

#[test]
fn the_model_loses_a_record_if_the_broker_holds_nothing() {
    use Step::{Arrive, CreateTopic, Send, Write};
    let run = |library, holds_nothing| {
        let broker = Broker { holds_nothing, ..Broker::default() };
        World::new(library, broker).run(&[Write, Write, Send, Send, Arrive, CreateTopic, Arrive])
    };
    assert_eq!(run(Library::Librdkafka, true), Err("the delivered record 0 is lost".to_owned()));
    assert!(run(Library::Java, true).is_err());
    assert_eq!([run(Library::Librdkafka, false), run(Library::Java, false)], [Ok(()), Ok(())]);
}
