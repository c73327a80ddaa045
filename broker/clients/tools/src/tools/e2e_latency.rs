//! `kafka-e2e-latency.sh` (`org.apache.kafka.tools.EndToEndLatency`): sends one record at a time, and waits until a consumer
//! has it. The consumer has no group and commits nothing.

use std::{collections::BTreeMap, ops::ControlFlow, time::Duration};

use milena_client::{
    Client, Error, ResponseError,
    consumer::{Consumer, Subscription},
    producer::{Producer, Record},
    timestamp,
    topics::NewTopic,
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use crate::{
    group_tools::reset,
    java::decimal,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, optional, value},
    shell::{End, Shell},
    topic_changes,
};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["topic"], "topic", "The topic; it is created if it is missing. No other producer may write to it."),
    value(&["num-records"], "number", "How many records to send."),
    value(&["producer-acks"], "acks", "1 or all."),
    value(&["record-size"], "bytes", "The size of each value."),
    optional(&["record-key-size"], "bytes", "The size of each key; 0 by default."),
    optional(&["num-headers"], "number", "Headers of each record; 0 by default."),
    optional(&["record-header-key-size"], "bytes", "The size of each header's name; 0 by default."),
    value(&["record-header-size"], "bytes", "The size of each header's value; 0 by default, -1 for null."),
];

/// The options in the order in which older releases took their values. Only the last one may be missing.
const POSITIONS: [&str; 6] =
    ["bootstrap-server", "topic", "num-records", "producer-acks", "record-size", "command-config"];
const RECORD_BYTES_MAX: usize = 1 << 30;
const POLL_TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool measures end-to-end latency in Kafka by sending messages and timing their reception.";
    let options = Options::parse(purpose, OPTIONS, &named(arguments, shell)?)?;
    POSITIONS[..5].iter().try_for_each(|name| options.required(name).map(drop))?;
    let (topic, acks) = (options.required("topic")?, options.required("producer-acks")?);
    if !["1", "all"].contains(&acks) {
        let why = "Latency testing requires synchronous acknowledgement. Please use '1' or 'all'.";
        return Err(options.usage(format!("Invalid value for --producer-acks. {why}")));
    }
    let count = number(&options, "num-records", 1)?;
    let shape = Shape::read(&options)?;

    let mut properties = shell.file_of(&options, "command-config")?;
    let mut client = shell.client_with(&options, &mut properties)?;
    let ends = Box::pin(prepare(&mut client, topic, shell)).await?;
    properties.set_pairs(["linger.ms=0", "fetch.max.wait.ms=0", "auto.offset.reset=latest"]);
    properties.set("acks", acks);
    let mut consumer =
        Consumer::new(shell.client(&options)?, Subscription::Partitions(topic.to_owned(), ends), &properties)?;
    let mut producer = Producer::new(client, topic, &properties).await?;

    let mut latencies = Latencies::default();
    for index in 0..count {
        let latency = Box::pin(round_trip(&mut producer, &mut consumer, &shape, b'A' + (index % 26) as u8)).await?;
        if index % 1000 == 0 {
            shell.say(format_args!("{index}\t{}", decimal(latency.as_nanos() as f64 / 1e6)));
            shell.flush();
        }
        latencies.add(latency);
    }
    shell.say(latencies.summary());
    Ok(())
}

/// Converts positional arguments to named options.
fn named(arguments: &[String], shell: &mut Shell) -> Result<Vec<String>, End> {
    if arguments.is_empty() || arguments.iter().any(|word| word.starts_with("--")) {
        return Ok(arguments.to_vec());
    }
    if !(5..=6).contains(&arguments.len()) {
        return Err(End::failed(format!(
            "Invalid number of arguments. Expected 5 or 6 positional arguments, but got {}. Usage: bootstrap-server topic \
             num-records producer-acks record-size [optional] command-config",
            arguments.len()
        )));
    }

    shell.say(format_args!(
        "WARNING: Positional argument usage is deprecated and will be removed in Apache Kafka 5.0. Please use named arguments \
         instead: --{}",
        POSITIONS.join(", --")
    ));
    Ok(POSITIONS.iter().zip(arguments).map(|(name, value)| format!("--{name}={value}")).collect())
}

/// The value of an option, which must be at least `least`; 0 by default.
fn number(options: &Options, name: &str, least: i32) -> Result<i32, End> {
    let rule = match least {
        1 => "a positive integer",
        0 => "a non-negative integer",
        _ => "a non-negative integer or -1 for null header value",
    };
    let number = Some(options.parsed(name)?.unwrap_or(0)).filter(|number| *number >= least);
    number.ok_or_else(|| options.usage(format!("Value for --{name} must be {rule}.")))
}

/// The sizes of each record.
struct Shape {
    value_bytes: usize,
    key_bytes: usize,
    header_key_bytes: usize,
    /// `None` for null.
    header_value_bytes: Option<usize>,
    headers: usize,
}

impl Shape {
    fn read(options: &Options) -> Result<Self, End> {
        let size = |name| number(options, name, 0).map(|number| number as usize);
        let shape = Self {
            value_bytes: size("record-size")?,
            key_bytes: size("record-key-size")?,
            header_key_bytes: size("record-header-key-size")?,
            header_value_bytes: number(options, "record-header-size", -1)?.try_into().ok(),
            headers: size("num-headers")?,
        };

        let header_bytes =
            size_of::<(String, Option<Vec<u8>>)>() + shape.header_key_bytes + shape.header_value_bytes.unwrap_or(0);
        let bytes = header_bytes.saturating_mul(shape.headers).saturating_add(shape.value_bytes + shape.key_bytes);
        if bytes > RECORD_BYTES_MAX {
            return Err(End::failed(format!(
                "A record may take at most {RECORD_BYTES_MAX} bytes, but these sizes need {bytes}."
            )));
        }
        Ok(shape)
    }

    fn record(&self, letter: u8) -> Record {
        let mut record = Record::new(Some(vec![letter; self.key_bytes]), Some(vec![letter; self.value_bytes]));
        let name = char::from(letter).to_string().repeat(self.header_key_bytes);
        record.headers = vec![(name, self.header_value_bytes.map(|bytes| vec![letter; bytes])); self.headers];
        record
    }
}

/// Creates the topic if it is missing, and returns the end of each partition.
async fn prepare(client: &mut Client, topic: &str, shell: &mut Shell) -> Result<BTreeMap<i32, i64>, Error> {
    if reset::partitions(client, &[topic]).await.is_err_and(|error| error.is(ResponseError::UnknownTopicOrPartition)) {
        shell.say(format_args!(
            "Topic \"{topic}\" does not exist. Will create topic with 1 partition(s) and replication factor = 1"
        ));
        let new = NewTopic { name: topic, partitions: Some(1), replication_factor: Some(1), ..NewTopic::default() };
        topic_changes::create(client, &new)
            .await
            .inspect_err(|_| shell.say(format_args!("Creation of topic {topic} failed")))?;
    }

    // A broker may learn of a new topic a moment later, so this retries.
    let found = client
        .operation("metadata", async |client| client.topics(Some(&[topic]), false).await?.remove(topic).transpose());
    found.await?;
    let partitions = reset::partitions(client, &[topic]).await?;
    let ends = reset::list_offsets(client, &partitions, timestamp::LATEST).await?;
    Ok(ends.into_iter().map(|(partition, end)| (partition.partition, end)).collect())
}

/// Sends a record of one letter, and checks that exactly this record arrives.
async fn round_trip(
    producer: &mut Producer,
    consumer: &mut Consumer,
    shape: &Shape,
    letter: u8,
) -> Result<Duration, End> {
    let (sender, mut receiver) = mpsc::channel(1);
    sender.try_send(shape.record(letter)).expect("the channel is empty");
    let sent = shape.record(letter);

    let start = Instant::now();
    producer.gather(&mut receiver, 1).await;
    producer.flush().await.into_iter().try_for_each(|outcome| outcome.result).map_err(End::of_class)?;
    let mut differences = Vec::new();
    while differences.is_empty() {
        let polling = consumer.poll(|_, read| {
            differences.push(difference(&sent, read));
            ControlFlow::Continue(())
        });
        let late = |_| {
            End::failed(format!("poll() timed out before finding a result (timeout:[{}ms])", POLL_TIMEOUT.as_millis()))
        };
        let time_left = POLL_TIMEOUT.checked_sub(start.elapsed()).unwrap_or_default();
        timeout(time_left, polling).await.map_err(late)??;
    }
    let latency = start.elapsed();

    match &differences[..] {
        [None] => Ok(latency),
        [Some(difference), ..] => Err(End::failed(difference)),
        all => Err(End::failed(format!("Only one result was expected during this test. We found [{}]", all.len()))),
    }
}

fn difference(sent: &Record, read: &milena_client::records::Record<'_>) -> Option<String> {
    for (part, sent, read) in [("value", sent.value.as_deref(), read.value), ("key", sent.key.as_deref(), read.key)] {
        if sent != read {
            let [sent, read] = [sent, read].map(|bytes| String::from_utf8_lossy(bytes.unwrap_or(b"null")));
            return Some(format!("The message {part} read [{read}] did not match the message {part} sent [{sent}]"));
        }
    }

    let headers = sent.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref()));
    let is_equal = headers.eq(read.headers().map(|header| (header.key, header.value)));
    (!is_equal).then(|| "The message headers read did not match the message headers sent".to_owned())
}

#[derive(Default)]
struct Latencies {
    /// The number of records for each whole millisecond.
    counts: BTreeMap<u128, u32>,
    count: u32,
    total: Duration,
}

impl Latencies {
    fn add(&mut self, latency: Duration) {
        *self.counts.entry(latency.as_millis()).or_default() += 1;
        self.count += 1;
        self.total += latency;
    }

    fn summary(&self) -> String {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| {
            let (rank, mut seen) = ((f64::from(self.count) * share) as u32, 0);
            let reached = self.counts.iter().find(|(_, count)| {
                seen += **count;
                seen > rank
            });
            reached.map_or(0, |(ms, _)| *ms)
        });
        let average = self.total.as_secs_f64() * 1000.0 / f64::from(self.count);
        format!("Avg latency: {average:.4} ms\nPercentiles: 50th = {p50}, 99th = {p99}, 99.9th = {p999}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_whole_milliseconds_of_the_sorted_records() {
        let mut latencies = Latencies::default();
        (0..200).for_each(|ms| latencies.add(Duration::from_micros(ms * 1000 + 700)));
        assert_eq!(latencies.summary(), "Avg latency: 100.2000 ms\nPercentiles: 50th = 100, 99th = 198, 99.9th = 199");
    }
}
