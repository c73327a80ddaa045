//! Clients that run while the brokers change: of Java, of librdkafka, and a Streams application.
//!
//! Two producers write numbered records to the three partitions of `lines`, and two consumers in groups read them. A share
//! consumer may read them, too.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::CString,
    process::Command,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    client::{Client, ClientContext},
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    metadata::{MetadataPartition, MetadataTopic},
    producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer, ThreadedProducer},
};
use tempfile::TempDir;

use super::site::Site;
use crate::{
    Outcome,
    cluster::{Release, Tools},
    crash_groups::client,
    daemon::Daemon,
    java::{self, SHORT_LIVED_JVM},
    zookeeper::setup::{require, until},
};

const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(100);
pub(super) const PARTITIONS: usize = 3;
/// The topics that the clients use.
pub(super) const TOPICS: [&str; 3] = ["lines", "counts", "transactions"];
const WRITERS: [&str; 2] = ["java", "librdkafka"];

pub(super) struct Clients {
    bootstrap: String,
    /// `compat-tests/java/MovingClients.java`.
    java: (Daemon, TempDir),
    streams: Option<(Daemon, TempDir)>,
    has_share_consumer: bool,
    transactional: ThreadedProducer<DefaultProducerContext>,
    /// The clients of the two threads.
    in_threads: (Weak<BaseProducer>, Weak<BaseConsumer>),
    shared: Arc<Shared>,
    writer: Option<thread::JoinHandle<Outcome>>,
}

/// What the threads of librdkafka's clients share.
#[derive(Default)]
struct Shared {
    is_stopped: AtomicBool,
    sent: AtomicUsize,
    seen: Mutex<Vec<String>>,
    /// What the writer last knew of its producer, for the message of a failure.
    producer_state: Mutex<String>,
}

impl Clients {
    pub(super) fn start(site: &mut Site) -> Outcome<Self> {
        for topic in TOPICS {
            create_topic(site, topic, &format!("--partitions {PARTITIONS}"))?;
        }
        let protocol = match site.layout.release {
            Release::V4_4_0 | Release::V4_3_1 | Release::V4_0_1 => "consumer",
            Release::V3_9_1 | Release::V3_7_2 | Release::V3_3_2 | Release::V2_8_2 => "classic",
        };
        Self::connect(&site.tools, [site.bootstrap(), site.bootstrap_with_scram()], protocol)
    }

    /// Starts the clients on a cluster that already has the [`TOPICS`]. `protocol` is the Java consumer's `group.protocol`.
    pub(super) fn connect(tools: &Tools, [bootstrap, with_scram]: [String; 2], protocol: &str) -> Outcome<Self> {
        let arguments = [bootstrap.clone(), with_scram, protocol.to_owned()];
        let java = java::start_beside(tools, "MovingClients", &arguments)?;

        let shared = Arc::new(Shared::default());
        let (producer, consumer) = (Arc::new(producer(&bootstrap)?), Arc::new(member(&bootstrap)?));
        let in_threads = (Arc::downgrade(&producer), Arc::downgrade(&consumer));
        let (for_writer, for_reader) = (Arc::clone(&shared), Arc::downgrade(&shared));
        let writer = thread::spawn(move || write_numbers(&producer, &for_writer));
        thread::spawn(move || {
            while let Some(shared) = for_reader.upgrade() {
                if let Some(Ok(message)) = consumer.poll(PAUSE) {
                    shared.seen.lock().expect("nobody panics with this lock").push(text(message.payload()));
                }
            }
        });

        let mut config = client(&bootstrap);
        config.set("transactional.id", "librdkafka").set("transaction.timeout.ms", "900000").set("log_level", "0");
        let transactional = config.create()?;
        let mut clients = Self {
            bootstrap,
            java,
            streams: None,
            has_share_consumer: false,
            transactional,
            in_threads,
            shared,
            writer: Some(writer),
        };
        clients.ask("start", 0)?;
        clients.transactional.init_transactions(PATIENCE)?;
        Ok(clients)
    }

    /// Starts `compat-tests/java/WordCount.java`, which counts the words of `lines` exactly once.
    pub(super) fn add_streams(&mut self, site: &Site, group_protocol: &str) -> Outcome {
        let (dir, jars) = (tempfile::tempdir()?, site.tools.apps_class_path());
        java::compile("WordCount", &jars, dir.path())?;
        let mut java = Command::new("java");
        java.args(SHORT_LIVED_JVM).args(["-Dlog4j2.level=ERROR", "-cp", &format!("{}:{jars}", dir.path().display())]);
        java.args(["WordCount", &self.bootstrap]).arg(dir.path().join("state")).arg(group_protocol);
        self.streams = Some((Daemon::start(&mut java)?, dir));
        Ok(())
    }

    /// Starts a share consumer that accepts the records of `lines`, and rejects those of `poison`.
    pub(super) fn add_share_consumer(&mut self, site: &mut Site) -> Outcome {
        self.ask("set-up-readers", 0)?;
        // A broker that knows this topic also knows the configs of the group.
        create_topic(site, "poison", "--partitions 1")?;
        self.ask("start-reader", 0)?;
        self.has_share_consumer = true;
        Ok(())
    }

    /// Gives the share consumer a record to reject. Its dead-letter topic must then have that of each stage.
    pub(super) fn until_dead_letter(&mut self, stage: usize) -> Outcome {
        self.ask("poison", stage)?;
        until(|| {
            let found = values(&self.bootstrap, "dlq.readers")?;
            let has_all = (0..=stage).all(|stage| found.contains(&format!("poison {stage}")));
            require(has_all, &format!("a dead letter of each stage, not {found:?}; {}", self.java.0.errors()))
        })
    }

    /// Kafka's last broker answers Metadata without any broker while it stops. librdkafka 2.12 then drops all addresses, and
    /// never connects again, also not to a Kafka. Milena's last broker lists itself, so the clients get no help after its stop.
    pub(super) fn after_kafka_has_stopped(&self) -> Outcome {
        let (producer, consumer) = (self.in_threads.0.upgrade(), self.in_threads.1.upgrade());
        producer.iter().try_for_each(|producer| add_brokers(producer.client(), &self.bootstrap))?;
        consumer.iter().try_for_each(|consumer| add_brokers(consumer.client(), &self.bootstrap))?;
        add_brokers(self.transactional.client(), &self.bootstrap)
    }

    /// Gives the Java program a command, and returns its answer.
    pub(super) fn ask(&mut self, command: &str, stage: usize) -> Outcome<Vec<String>> {
        let (java, _) = &mut self.java;
        let before = java.lines().len();
        java.say(&format!("{command} {stage}"))?;
        java.until(command, |java| {
            let lines = java.lines().split_off(before);
            match lines.iter().find(|line| *line == "ok" || line.starts_with("failed ")) {
                Some(end) if end != "ok" => Err(format!("{command} {end}").into()),
                end => Ok(end.map(|_| after_prefix("=", &lines))),
            }
        })
    }

    /// Opens three transactions. One of them will be aborted.
    pub(super) fn open_transactions(&mut self, stage: usize) -> Outcome {
        self.ask("open", stage)?;
        self.transactional.begin_transaction()?;
        self.write_in_transaction(&format!("librdkafka before {stage}"))
    }

    /// Writes to the open transactions and ends them. Exactly the committed ones of all stages must be there.
    pub(super) fn end_transactions(&mut self, opened_in: usize) -> Outcome {
        self.ask("end", opened_in)?;
        self.write_in_transaction("librdkafka after")?;
        self.transactional.commit_transaction(PATIENCE)?;

        let of_stage = |stage| {
            let before = ["committed", "librdkafka"].map(|who| format!("{who} before {stage}"));
            before.into_iter().chain(["committed after", "librdkafka after"].map(str::to_owned))
        };
        let expected: Vec<String> = (0..=opened_in).flat_map(of_stage).collect();
        // The markers follow the answer.
        until(|| {
            let found = values(&self.bootstrap, "transactions")?;
            require(found == expected, &format!("{expected:?}, not {found:?}"))
        })
    }

    fn write_in_transaction(&self, value: &str) -> Outcome {
        let record = BaseRecord::<(), _>::to("transactions").partition(0).payload(value);
        self.transactional.send(record).map_err(|(error, _)| error)?;
        Ok(self.transactional.flush(PATIENCE)?)
    }

    /// Waits until each reader has seen a new record of each writer in each partition.
    pub(super) fn until_progress(&mut self) -> Outcome {
        if let Some(writer) = self.writer.take_if(|writer| writer.is_finished()) {
            return Err(format!("librdkafka's producer has ended: {:?}", writer.join()).into());
        }
        let sent = [self.ask("sent", 0)?.concat().parse()?, self.shared.sent.load(Ordering::Acquire)];
        self.until_seen(sent.map(|sent| sent + PARTITIONS))
    }

    /// Stops the writers. Each reader must have seen each record once, and in order.
    pub(super) fn finish(mut self) -> Outcome {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.writer.take().ok_or("no writer")?.join().map_err(|_| "the writer has panicked")??;
        let sent = [self.ask("stop", 0)?.concat().parse()?, self.shared.sent.load(Ordering::Acquire)];
        self.until_seen(sent)?;

        let stored = ("a new consumer", values(&self.bootstrap, "lines")?);
        for (reader, seen) in self.seen().into_iter().chain([stored]) {
            each_once(&seen, sent).map_err(|error| format!("{reader}: {error}"))?;
        }
        if self.streams.is_some() {
            let counts = self.counts()?;
            let is_exact = |seen: &[String]| seen.iter().zip(1..).all(|(count, due)| *count == format!("{due}"));
            let wrong: Vec<_> = counts.iter().filter(|(_, seen)| !is_exact(seen)).collect();
            require(wrong.is_empty(), &format!("Streams counts 1, 2, 3 …, not {wrong:?}"))?;
            require(counted(&counts) == sent, &format!("Streams counts {sent:?} records, not {:?}", counted(&counts)))?;
        }
        Ok(())
    }

    /// Waits until each reader has come so far with each writer.
    fn until_seen(&mut self, ends: [usize; 2]) -> Outcome {
        let last = |(writer, end)| (end - PARTITIONS..end).map(move |number| format!("{writer} {number}"));
        let due: Vec<String> = WRITERS.into_iter().zip(ends).flat_map(last).collect();
        until(|| {
            for (reader, seen) in self.seen() {
                let missing: Vec<_> = due.iter().filter(|value| !seen.contains(value)).collect();
                let producer = self.shared.producer_state.lock().expect("nobody panics with this lock").clone();
                let expected = format!("{reader} sees {missing:?}; {producer}; {}", self.java.0.errors());
                require(missing.is_empty(), &expected)?;
            }
            if self.has_share_consumer {
                each_at_least_once(&after_prefix("shared ", &self.java.0.lines()), ends)
                    .map_err(|error| format!("the share consumer: {error}; {}", self.java.0.errors()))?;
            }
            let Some((streams, _)) = &self.streams else { return Ok(()) };
            let has_counted = counted(&self.counts()?).iter().zip(ends).all(|(count, end)| *count >= end);
            require(has_counted, &format!("Streams counts {ends:?} records; {}", streams.errors()))
        })
    }

    fn seen(&self) -> [(&'static str, Vec<String>); 2] {
        let of_librdkafka = self.shared.seen.lock().expect("nobody panics with this lock").clone();
        [("Java's consumer", after_prefix("seen ", &self.java.0.lines())), ("librdkafka's consumer", of_librdkafka)]
    }

    /// The counts that Streams has written for each word.
    fn counts(&self) -> Outcome<BTreeMap<String, Vec<String>>> {
        let mut counts = BTreeMap::<_, Vec<_>>::new();
        for (word, count) in read(&self.bootstrap, "counts")? {
            counts.entry(word).or_default().push(count);
        }
        Ok(counts)
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Release);
    }
}

#[expect(unsafe_code, reason = "the crate rdkafka has no method for it")]
fn add_brokers(client: &Client<impl ClientContext>, bootstrap: &str) -> Outcome {
    let bootstrap = CString::new(bootstrap)?;
    // SAFETY: the client and the string outlive the call, which any thread may make.
    unsafe { rdkafka::bindings::rd_kafka_brokers_add(client.native_ptr(), bootstrap.as_ptr()) };
    Ok(())
}

fn counted(counts: &BTreeMap<String, Vec<String>>) -> [usize; 2] {
    WRITERS.map(|writer| counts.get(writer).map_or(0, Vec::len))
}

/// Checks the values of `lines`, of which each writer has sent so many.
fn each_once(seen: &[String], sent: [usize; 2]) -> Outcome {
    for (writer, end) in WRITERS.into_iter().zip(sent) {
        let numbers = after_prefix(&format!("{writer} "), seen).into_iter().map(|number| number.parse());
        let numbers = numbers.collect::<Result<Vec<usize>, _>>()?;
        for partition in 0..PARTITIONS {
            let found: Vec<_> = numbers.iter().copied().filter(|number| number % PARTITIONS == partition).collect();
            let is_exact = found.iter().copied().eq((partition..end).step_by(PARTITIONS));
            require(is_exact, &format!("each third number of {writer} below {end}, not {found:?}"))?;
        }
    }
    Ok(())
}

/// The same for a reader that may see records again, in any order, and beyond these ends.
fn each_at_least_once(seen: &[String], ends: [usize; 2]) -> Outcome {
    let seen: BTreeSet<&String> = seen.iter().collect();
    let all = |(writer, end): (&'static str, usize)| (0..end).map(move |number| format!("{writer} {number}"));
    let missing: Vec<_> = WRITERS.into_iter().zip(ends).flat_map(all).filter(|value| !seen.contains(value)).collect();
    require(missing.is_empty(), &format!("the records {missing:?}"))
}

/// Keeps at most one record in flight. With more, a leader change in Kafka can cause OUT_OF_ORDER_SEQUENCE_NUMBER. librdkafka then
/// raises its producer epoch and resends all unacknowledged records, which duplicates those that Kafka has already written.
fn write_numbers(producer: &BaseProducer, shared: &Shared) -> Outcome {
    while !shared.is_stopped.load(Ordering::Acquire) {
        producer.poll(PAUSE);
        let (number, waiting) = (shared.sent.load(Ordering::Acquire), producer.in_flight_count());
        *shared.producer_state.lock().expect("nobody panics with this lock") = format!(
            "librdkafka's producer is at {number}, {waiting} wait, fatal error: {:?}",
            producer.client().fatal_error()
        );
        if waiting == 0 {
            let value = format!("librdkafka {number}");
            let record = BaseRecord::<(), _>::to("lines").partition((number % PARTITIONS) as i32).payload(&value);
            shared.sent.store(number + 1, Ordering::Release);
            producer.send(record).map_err(|(error, _)| error)?;
        }
    }
    Ok(producer.flush(PATIENCE)?)
}

/// An idempotent producer that never gives up.
pub(super) fn producer(bootstrap: &str) -> Outcome<BaseProducer> {
    Ok(client(bootstrap).set("enable.idempotence", "true").set("message.timeout.ms", "0").create()?)
}

fn member(bootstrap: &str) -> Outcome<BaseConsumer> {
    let mut config = client(bootstrap);
    config.set("group.id", "librdkafka").set("auto.offset.reset", "earliest");
    config.set("partition.assignment.strategy", "cooperative-sticky");
    // It would give up its partitions when a move takes longer than its session.
    config.set("session.timeout.ms", "600000").set("max.poll.interval.ms", "600000");
    let consumer: BaseConsumer = config.create()?;
    consumer.subscribe(&["lines"])?;
    Ok(consumer)
}

/// Creates a topic with these options of `milena topics`, and waits until all brokers have it.
pub(super) fn create_topic(site: &mut Site, name: &str, options: &str) -> Outcome {
    let mut command = Command::new(&site.tools.milena);
    command.args(["topics", "--bootstrap-server", &site.bootstrap(), "--create", "--topic", name]);
    let output = command.args(options.split(' ')).output()?;
    require(output.status.success(), &format!("{name} is created: {output:?}"))?;
    site.until_whole(&[name])
}

/// The committed values of a topic.
pub(super) fn values(bootstrap: &str, topic: &str) -> Outcome<Vec<String>> {
    Ok(read(bootstrap, topic)?.into_iter().map(|(_, value)| value).collect())
}

fn read(bootstrap: &str, topic: &str) -> Outcome<Vec<(String, String)>> {
    let mut config = client(bootstrap);
    config.set("group.id", "never-joined").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    let consumer: BaseConsumer = config.set("fetch.wait.max.ms", "50").create()?;
    let metadata = consumer.fetch_metadata(Some(topic), PATIENCE)?;
    let mut unread: Vec<i32> =
        metadata.topics().iter().flat_map(MetadataTopic::partitions).map(MetadataPartition::id).collect();
    let mut partitions = TopicPartitionList::new();
    unread.iter().try_for_each(|partition| partitions.add_partition_offset(topic, *partition, Offset::Beginning))?;
    consumer.assign(&partitions)?;

    let (mut records, begun) = (Vec::new(), Instant::now());
    while !unread.is_empty() {
        require(begun.elapsed() < PATIENCE, &format!("the end of {topic}"))?;
        match consumer.poll(PAUSE) {
            Some(Ok(message)) => records.push((text(message.key()), text(message.payload()))),
            Some(Err(KafkaError::PartitionEOF(partition))) => unread.retain(|other| *other != partition),
            _ => {}
        }
    }
    Ok(records)
}

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

/// The rest of each line that begins with this prefix.
fn after_prefix(prefix: &str, lines: &[String]) -> Vec<String> {
    lines.iter().filter_map(|line| line.strip_prefix(prefix)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_repeated_or_late_record_is_noticed() {
        let passes = |numbers: &[u8]| {
            let seen: Vec<_> = numbers.iter().map(|number| format!("java {number}")).collect();
            each_once(&seen, [4, 0]).is_ok()
        };
        assert!(passes(&[1, 0, 3, 2]));
        assert!(!passes(&[0, 1, 2]) && !passes(&[0, 1, 1, 2, 3]) && !passes(&[3, 1, 2, 0]));
    }

    #[test]
    fn a_share_consumer_may_repeat_a_record_and_must_not_miss_one() {
        let seen = ["java 1", "java 0", "java 1", "librdkafka 1"].map(str::to_owned);
        assert!(each_at_least_once(&seen, [2, 0]).is_ok());
        assert!(each_at_least_once(&seen, [3, 0]).is_err() && each_at_least_once(&seen, [2, 2]).is_err());
    }
}
