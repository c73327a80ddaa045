//! `kafka-producer-perf-test.sh` (`org.apache.kafka.tools.ProducerPerformance`).
//!
//! A thread creates the records. Latency is measured from a record's creation, so it includes the wait in
//! `buffer.memory`, as in Kafka.

mod load;
mod statistics;

use std::{sync::Arc, time::Duration};

use milena_client::{
    producer::{Outcome, Producer, Sent},
    properties::Properties,
};
use milena_protocol::kafka_uuid;
use tokio::{sync::mpsc, time::Instant};
use uuid::Uuid;

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Deprecation, Library, Opt, Options, flag, value},
    shell::{End, Shell},
    table,
};
use load::Load;
use statistics::Statistics;

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["command-property"], "key=value …", "Producer configs; they override --command-config."),
    value(&["topic"], "topic", "The topic to send to."),
    value(&["num-records"], "number", "How many records to send."),
    value(&["throughput"], "number", "Records per second; -1 for no limit."),
    value(&["record-size"], "bytes", "Send records of this size, filled with random letters."),
    value(&["payload-file"], "file", "Send lines of this file, chosen at random."),
    value(&["payload-delimiter"], "regex", "What separates the payloads in the file; a line break by default."),
    flag(&["payload-monotonic"], "Send increasing numbers, starting at 0."),
    value(
        &["key-distribution"],
        "none|range|random",
        "none: no keys (the default). range: keys from --record-key-range in order. random: keys from that range at \
         random.",
    ),
    value(&["record-key-range"], "number", "The number of distinct keys. Keys are numbers, starting at 0."),
    value(&["random-seed"], "number", "The seed of random keys and payloads; 0 by default."),
    value(&["transactional-id"], "id", "Send in transactions with this id."),
    value(&["transaction-duration-ms"], "ms", "Send in transactions of this length; 3000 by default."),
    value(&["warmup-records"], "number", "Print a second summary that excludes this number of initial records."),
    value(&["reporting-interval"], "ms", "The time between two reports; 5000 by default."),
    flag(&["print-metrics"], "Print the totals of sent and failed records at the end."),
    value(&["producer-props"], "key=value …", "Deprecated: use --command-property."),
    value(&["producer.config"], "file", "Deprecated: use --command-config."),
];

const RENAMED: [(&str, &str); 2] = [("producer-props", "command-property"), ("producer.config", "command-config")];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let mut options = Options::parse_as(
        Library::Argparse4j,
        "This tool is used to verify the producer performance.",
        OPTIONS,
        arguments,
    )?;
    let load = Arc::new(Load::of(&options, shell)?);
    shell.rename(&mut options, &RENAMED, Deprecation::USUAL)?;
    let interval = Duration::from_millis(positive(&options, "reporting-interval")?.unwrap_or(5_000));
    let transaction_time = Duration::from_millis(positive(&options, "transaction-duration-ms")?.unwrap_or(3_000));
    let mut properties = producer_properties(&options, shell)?;
    let client = shell.client_with(&options, &mut properties)?;
    let mut producer = Producer::new(client, options.required("topic")?, &properties).await.map_err(End::of_class)?;
    if load.warmup_count > 0 {
        let later = "Steady state results will print after the complete test summary.";
        shell.say(format_args!("Warmup first {} records. {later}", load.warmup_count));
        shell.flush();
    }
    producer.find_topic().await.map_err(End::of_class)?;

    let (sender, mut records) = mpsc::channel((producer.buffer_bytes() / load.record_bytes()).max(1));
    let (mut report, mut last_commit) = (Report::new(interval), Instant::now());
    let generator = Arc::clone(&load);
    std::thread::spawn(move || generator.generate(&sender));
    while producer.gather(&mut records, usize::MAX).await {
        for Outcome { records, result } in Box::pin(producer.flush()).await {
            match result {
                Ok(()) => report.add(&records, load.steady_since.get().copied(), shell),
                Err(error) if properties.get("transactional.id").is_some() => return Err(End::of_class(error)),
                Err(error) => shell.complain(vec![error.with_class(); records.len()].join("\n")),
            }
        }
        if last_commit.elapsed() >= transaction_time {
            producer.commit().await.map_err(End::of_class)?;
            last_commit = Instant::now();
        }
        shell.progress(report.total.count, load.count, "records");
    }
    producer.commit().await.map_err(End::of_class)?;

    shell.say(report.total.summary(Instant::now(), "records"));
    if let Some(steady) = &report.steady {
        shell.say(steady.summary(Instant::now(), "steady state records"));
    }
    if options.has("print-metrics") {
        let totals =
            [("record-error-total", load.count - report.total.count), ("record-send-total", report.total.count)];
        shell.say(table::metrics("producer-metrics", &properties.text("client.id", ""), &totals));
    }
    Ok(())
}

fn positive(options: &Options, name: &str) -> Result<Option<u64>, End> {
    match options.parsed::<i64>(name)? {
        Some(..=0) => Err(options.usage(format!("--{name} should be greater than zero."))),
        number => Ok(number.map(i64::unsigned_abs)),
    }
}

fn producer_properties(options: &Options, shell: &Shell) -> Result<Properties, End> {
    let mut properties = shell.merged(options, "command-config", "command-property")?;
    // In this tool one option takes several pairs.
    if let Some(word) = options.words().find(|word| !word.contains('=') || !options.has("command-property")) {
        return Err(options.usage(format!("unrecognized arguments: '{word}'")));
    }
    properties.set_pairs(options.words());
    properties.set_default("client.id", "perf-producer-client");
    if let Some(id) = options.value("transactional-id")? {
        properties.set("transactional.id", id);
    } else if options.has("transaction-duration-ms") {
        let id = kafka_uuid::encode(Uuid::from_u128(rand::random()));
        properties.set_default("transactional.id", &format!("performance-producer-{id}"));
    }
    Ok(properties)
}

/// The statistics so far.
struct Report {
    interval: Duration,
    total: Statistics,
    /// Since the last printed line.
    window: Statistics,
    /// Since the warm-up.
    steady: Option<Statistics>,
}

impl Report {
    fn new(interval: Duration) -> Self {
        let now = Instant::now();
        Self { interval, total: Statistics::since(now), window: Statistics::since(now), steady: None }
    }

    /// Counts acknowledged records, and prints a line if one is due.
    fn add(&mut self, records: &[Sent], steady_since: Option<Instant>, shell: &mut Shell) {
        let now = Instant::now();
        for record in records {
            let (latency_ms, bytes) =
                (((now - record.created).as_micros() as u64 + 500) / 1000, record.value_bytes.unwrap_or(0));
            if let Some(since) = steady_since.filter(|since| record.created >= *since) {
                if self.steady.is_none() {
                    self.window = Statistics::since(since);
                }
                self.steady.get_or_insert_with(|| Statistics::since(since)).add(latency_ms, bytes);
            }
            self.total.add(latency_ms, bytes);
            self.window.add(latency_ms, bytes);
        }
        if now - self.window.start >= self.interval {
            if steady_since == Some(self.window.start) {
                shell.say("In steady state.");
            }
            shell.say(self.window.window(now));
            shell.flush();
            self.window = Statistics::since(now);
        }
    }
}
