//! Clients of plain records: idempotent producers with `acks=all` and consumers, of librdkafka and sometimes of Java, which live
//! through all faults as applications do. What they were told goes to the `checker`.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::SmallRng};
use rdkafka::{
    ClientContext, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::{KafkaError, RDKafkaErrorCode},
    producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer},
};

use super::{
    PARTITIONS,
    java::JavaClient,
    nodes::{Nodes, PATIENCE, until, until_within},
};
use crate::{
    Outcome,
    checker::{Checker, Record, Sender},
    cluster::Tools,
    crash_groups::{NO_OFFSET, client, log_poll_error},
    load::read_to_end,
};

pub(crate) const TOPIC: &str = "records";

/// How long a round waits for a client's thread. The client's own timeouts expire first, and give better messages.
const CLIENT_END_TIMEOUT: Duration = Duration::from_mins(5);
const PRODUCERS: usize = 2;
/// So many records of a producer are waiting for their acknowledgements at most.
const IN_FLIGHT: i32 = 500;
/// The limit if a Kafka broker may lead. After a leader change, Kafka can answer a third batch with OUT_OF_ORDER_SEQUENCE_NUMBER.
/// librdkafka then raises its producer epoch, and sends the first batch again, although it may be in the log.
pub(crate) const IN_FLIGHT_TO_KAFKA: i32 = 2;
/// Between two records of a producer, on average.
const PAUSE_MS: u64 = 2;

/// All clients of the topic.
pub(crate) struct Records {
    checker: Checker,
    stop: Arc<AtomicBool>,
    producers: Vec<JoinHandle<Outcome<Produced>>>,
    consumer: JoinHandle<Outcome<Consumed>>,
    ends: Arc<Mutex<Option<Vec<i64>>>>,
    java: Option<JavaClient>,
}

impl Records {
    /// Starts all clients; with those of Java, if there are tools for them.
    pub(crate) fn start(bootstrap: &str, java: Option<&Tools>, random: &mut SmallRng) -> Outcome<Self> {
        Self::start_with(IN_FLIGHT, bootstrap, java, random)
    }

    /// Starts all clients on a cluster in which some brokers run Kafka.
    pub(crate) fn start_beside_kafka(bootstrap: &str, java: Option<&Tools>, random: &mut SmallRng) -> Outcome<Self> {
        Self::start_with(IN_FLIGHT_TO_KAFKA, bootstrap, java, random)
    }

    fn start_with(in_flight: i32, bootstrap: &str, java: Option<&Tools>, random: &mut SmallRng) -> Outcome<Self> {
        let mut checker = Checker::default();
        let stop = Arc::new(AtomicBool::new(false));
        // The order is that of one producer in one partition, so that each pair has a name.
        let mut names = || {
            let senders = (0..PARTITIONS).map(|partition| Sender { partition, idempotent: true });
            senders.map(|sender| checker.producer(sender)).collect::<Vec<_>>()
        };
        let java = java.map(|tools| JavaClient::start(tools, bootstrap, random.random(), names())).transpose()?;
        let mut producers = Vec::new();
        for _ in 0..PRODUCERS {
            let producing =
                Producing { bootstrap: bootstrap.to_owned(), names: names(), in_flight, stop: Arc::clone(&stop) };
            let random = SmallRng::from_rng(random);
            producers.push(thread::spawn(move || producing.run(random)));
        }
        let ends = Arc::new(Mutex::new(None));
        let (bootstrap, until) = (bootstrap.to_owned(), Arc::clone(&ends));
        let consumer = thread::spawn(move || consume(&bootstrap, &until));
        Ok(Self { checker, stop, producers, consumer, ends, java })
    }

    /// Stops the clients and judges what they saw and what is there. How many records were acknowledged.
    pub(crate) fn finish(self, nodes: &Nodes<'_>) -> Outcome<usize> {
        self.finish_at(|partition| {
            let partitions = nodes.partitions(1, TOPIC)?;
            let leader = partitions.get(partition as usize).and_then(|row| usize::try_from(row.leader_id.0).ok());
            Ok(nodes.node(leader.ok_or_else(|| format!("a leader is missing: {partitions:?}"))?).bootstrap())
        })
    }

    /// The same for any cluster. `leader` returns the address of a partition's leader.
    pub(crate) fn finish_at(mut self, leader: impl Fn(i32) -> Outcome<String>) -> Outcome<usize> {
        self.stop.store(true, Ordering::Release);
        let mut all_produced = Vec::new();
        for producer in self.producers {
            all_produced.push(join("a producer", producer, CLIENT_END_TIMEOUT)??);
        }
        if let Some(java) = &mut self.java {
            all_produced.push(java.finish_producing()?);
        }
        let mut reads = Vec::new();
        for partition in 0..PARTITIONS {
            reads.push(until("a partition is read", || read_to_end(&leader(partition)?, TOPIC, partition, 0))?);
        }
        for produced in all_produced {
            for (name, end) in produced.sent {
                self.checker.sent(name, end);
            }
            for (name, number, offset) in produced.acknowledged {
                let mut all = reads.iter().flat_map(|read| &read.records);
                let find = || all.find(|(_, record)| (record.producer, record.number) == (name, number));
                let offset = (offset == NO_OFFSET).then(find).flatten().map_or(offset, |(found, _)| *found);
                self.checker.acknowledged(name, offset, number, 1);
            }
        }
        let ends: Vec<i64> = reads.iter().map(|read| read.records.len() as i64).collect();
        *self.ends.lock().map_err(|_| "a client panicked")? = Some(ends.clone());
        let mut all_consumed = vec![join("the consumer", self.consumer, CLIENT_END_TIMEOUT)??];
        if let Some(java) = self.java {
            all_consumed.push(java.finish_consuming(&ends)?);
        }
        for consumed in all_consumed {
            for (partition, records) in (0..).zip(consumed) {
                self.checker.consumed(partition, 0, &records)?;
            }
        }
        for (partition, read) in (0..).zip(&reads) {
            self.checker.read(partition, read)?;
        }
        match self.checker.batches_acknowledged() {
            0 => Err("nothing was ever acknowledged".into()),
            acknowledged => Ok(acknowledged),
        }
    }
}

/// Waits for a client's thread. librdkafka can deadlock, and its timeouts then never expire.
fn join<T>(client: &str, thread: JoinHandle<T>, timeout: Duration) -> Outcome<T> {
    let has_ended =
        || if thread.is_finished() { Ok(()) } else { Err("see \"Known problems of clients\" in the manual".into()) };
    until_within(timeout, &format!("{client} ends"), has_ended)?;
    thread.join().map_err(|_| format!("{client} panicked").into())
}

/// What a producer has learned.
pub(crate) struct Produced {
    /// By name, the end of the numbers that were used.
    pub(crate) sent: Vec<(usize, u64)>,
    /// Name, number and offset.
    pub(crate) acknowledged: Vec<(usize, u64, i64)>,
}

#[derive(Default)]
struct Answered {
    /// Name, number and offset.
    acknowledged: Vec<(usize, u64, i64)>,
    /// The first refusal.
    refused: Option<String>,
}

#[derive(Clone, Default)]
struct Answers(Arc<Mutex<Answered>>);

impl ClientContext for Answers {}

impl ProducerContext for Answers {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let mut answers = self.0.lock().expect("nobody panics with this lock");
        match result {
            Ok(message) => {
                let record = Record::parse(message.payload().unwrap_or_default()).expect("this client's own record");
                answers.acknowledged.push((record.producer, record.number, message.offset()));
            }
            Err((error, message)) => {
                let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
                answers.refused.get_or_insert(format!("the record {value} was refused: {error}"));
            }
        }
    }
}

struct Producing {
    bootstrap: String,
    /// The checker's name for this producer in each partition.
    names: Vec<usize>,
    /// Maximum records without an acknowledgement.
    in_flight: i32,
    stop: Arc<AtomicBool>,
}

impl Producing {
    /// Produces until it is told to stop and everything is acknowledged.
    fn run(self, mut random: SmallRng) -> Outcome<Produced> {
        let answers = Answers::default();
        let producer: ThreadedProducer<Answers> = client(&self.bootstrap)
            .set("enable.idempotence", "true")
            // Sends again what a node that stands still has not answered.
            .set("socket.timeout.ms", "3000")
            .set("linger.ms", random.random_range(0..8).to_string())
            .create_with_context(answers.clone())?;
        let mut next = vec![0_u64; self.names.len()];
        // The first record of each partition goes alone. When its leader changes, librdkafka may send the second batch before
        // the first; a leader that does not know the producer takes any sequence number, and both are reported as delivered.
        for partition in 0..self.names.len() {
            self.send(&producer, partition, &mut next, &mut random)?;
        }
        flush(&producer)?;
        while !self.stop.load(Ordering::Acquire) {
            thread::sleep(Duration::from_millis(random.random_range(0..=2 * PAUSE_MS)));
            if producer.in_flight_count() >= self.in_flight {
                continue;
            }
            self.send(&producer, random.random_range(0..self.names.len()), &mut next, &mut random)?;
        }
        flush(&producer)?;
        let mut answers = answers.0.lock().map_err(|_| "a client panicked")?;
        match answers.refused.take() {
            Some(refused) => Err(refused.into()),
            None => Ok(Produced {
                sent: self.names.into_iter().zip(next).collect(),
                acknowledged: std::mem::take(&mut answers.acknowledged),
            }),
        }
    }

    fn send(
        &self,
        producer: &ThreadedProducer<Answers>,
        partition: usize,
        next: &mut [u64],
        random: &mut SmallRng,
    ) -> Outcome {
        let padding = "x".repeat(random.random_range(0..300));
        let value = format!("{}:{}:{padding}", self.names[partition], next[partition]);
        next[partition] += 1;
        let record = BaseRecord::<(), str, ()>::to(TOPIC).partition(partition as i32).payload(&value);
        producer
            .send(record)
            .map_err(|(error, _)| format!("{error}; the fatal error is {:?}", producer.client().fatal_error()))?;
        Ok(())
    }
}

fn flush(producer: &ThreadedProducer<Answers>) -> Outcome {
    Ok(producer.flush(PATIENCE).map_err(|error| format!("records are still not acknowledged: {error}"))?)
}

/// By partition: offsets and records, in the order of arrival.
pub(crate) type Consumed = Vec<Vec<(i64, Record)>>;

/// Reads all partitions until it has come to their ends, which it is told late.
fn consume(bootstrap: &str, ends: &Mutex<Option<Vec<i64>>>) -> Outcome<Consumed> {
    let consumer: BaseConsumer = client(bootstrap)
        .set("group.id", "never-joined")
        .set("enable.auto.commit", "false")
        // There is no reason to go anywhere else than on.
        .set("auto.offset.reset", "error")
        .set("fetch.wait.max.ms", "100")
        .create()?;
    let mut partitions = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        partitions.add_partition_offset(TOPIC, partition, Offset::Offset(0))?;
    }
    consumer.assign(&partitions)?;
    let mut consumed: Consumed = vec![Vec::new(); PARTITIONS as usize];
    let mut last = Instant::now();
    loop {
        match consumer.poll(Duration::from_millis(50)) {
            Some(Ok(message)) => {
                let record =
                    Record::parse(message.payload().unwrap_or_default()).ok_or("a damaged record was consumed")?;
                consumed[message.partition() as usize].push((message.offset(), record));
                last = Instant::now();
            }
            Some(Err(KafkaError::MessageConsumption(
                code @ (RDKafkaErrorCode::AutoOffsetReset | RDKafkaErrorCode::OffsetOutOfRange),
            ))) => return Err(format!("the consumer lost its place: {code}").into()),
            // The client goes on by itself.
            Some(Err(error)) => log_poll_error(TOPIC, &error),
            None => {}
        }
        if let Some(ends) = ends.lock().map_err(|_| "a client panicked")?.as_ref() {
            let next = consumed.iter().map(|records| records.last().map_or(0, |(offset, _)| offset + 1));
            if next.clone().zip(ends).all(|(next, end)| next >= *end) {
                return Ok(consumed);
            }
            if last.elapsed() > PATIENCE {
                return Err(
                    format!("the consumer stands at {:?}, the ends are {ends:?}", next.collect::<Vec<_>>()).into()
                );
            }
        } else {
            last = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    /// A consumer deadlocked inside librdkafka, and the round never ended.
    #[test]
    fn a_client_that_never_ends_fails_the_round() {
        let (_never_sent, receiver) = mpsc::channel::<()>();
        let error = join("the consumer", thread::spawn(move || receiver.recv()), Duration::ZERO).unwrap_err();
        assert!(error.to_string().contains("the consumer ends"), "{error}");
        assert_eq!(join("a producer", thread::spawn(|| 7), CLIENT_END_TIMEOUT).unwrap(), 7);
    }
}
