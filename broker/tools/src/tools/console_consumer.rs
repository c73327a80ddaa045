//! `kafka-console-consumer.sh` (`org.apache.kafka.tools.consumer.ConsoleConsumer`).
//!
//! As with Kafka's tool, `--timeout-ms` and errors of brokers end it with a message and exit code 0.

mod formatter;

use std::{collections::BTreeSet, io::Write, ops::ControlFlow, time::Duration};

use milena_client::{
    TopicPartition,
    consumer::{Consumer, Subscription},
    properties::Properties,
    records::Record,
    timestamp,
};
use tokio::time::{Instant, timeout};

use crate::{
    options::{
        BOOTSTRAP_SERVER, COMMAND_CONFIG, COMMAND_PROPERTY, Deprecation, NEW_CONSUMER, Opt, Options, flag, value,
    },
    shell::{End, Shell},
    signals::{impatience, interruption},
    topic_filter,
};
use formatter::Formatter;

const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    COMMAND_PROPERTY,
    NEW_CONSUMER,
    value(&["topic"], "topic", "The topic to read."),
    value(&["include"], "regex", "Read all topics whose names match."),
    value(&["group"], "group", "Join this consumer group and commit offsets."),
    value(&["partition"], "number", "Read only this partition, without a group."),
    value(&["offset"], "offset", "With --partition, where to begin: a number, earliest or latest (the default)."),
    flag(&["from-beginning"], "Begin with the first record where the group has no offset."),
    value(&["max-messages"], "number", "End after so many records."),
    value(&["timeout-ms"], "ms", "End when no record arrives for so long."),
    value(&["isolation-level"], "level", "read_committed hides open and aborted transactions."),
    value(&["formatter"], "class", "One of Kafka's own formatters."),
    value(
        &["formatter-property"],
        "key=value",
        "How records are printed: print.timestamp, print.partition, print.offset, print.headers, print.key, print.value, \
         key.separator, line.separator, headers.separator, null.literal, key.deserializer, value.deserializer, \
         headers.deserializer.",
    ),
    value(&["formatter-config"], "file", "Properties file with the keys of --formatter-property."),
    value(&["key-deserializer"], "class", "A deserializer of org.apache.kafka.common.serialization, for keys."),
    value(&["value-deserializer"], "class", "A deserializer of org.apache.kafka.common.serialization, for values."),
    flag(&["skip-message-on-error"], "Continue behind a record that cannot be formatted."),
    flag(&["enable-systest-events"], "Print shutdown_complete at the end."),
    value(&["property"], "key=value", "Deprecated: use --formatter-property."),
    value(&["consumer-property"], "key=value", "Deprecated: use --command-property."),
    value(&["consumer.config"], "file", "Deprecated: use --command-config."),
];

const RENAMED: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer.config", "command-config"),
    ("property", "formatter-property"),
];

const DEPRECATION: Deprecation = Deprecation {
    notice: "Option --OLD is deprecated and will be removed in a future version. Use --NEW instead.",
    conflict: "Options --OLD and --NEW cannot be specified together.",
};

const PROTOCOL_HINT: &str = "The consumer rebalance protocol (KIP-848) is production-ready! Set group.protocol=consumer to \
                             try it out. See https://kafka.apache.org/documentation/#consumer_rebalance_protocol";

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to read data from Kafka topics and outputs it to standard output.";
    let mut options = Options::parse(purpose, OPTIONS, arguments)?;
    let subscription = subscription(&options)?;
    options.required("bootstrap-server")?;
    shell.rename(&mut options, &RENAMED, DEPRECATION)?;
    let mut properties = consumer_properties(&options, shell)?;
    let mut printer = Printer::new(&options, shell)?;
    let client = shell.client_with(&options, &mut properties)?;
    let mut consumer = Consumer::new(client, subscription, &properties).map_err(End::of_class)?;
    if consumer.is_classic_member() {
        shell.complain(PROTOCOL_HINT);
    }
    let ended = tokio::select! {
        ended = printer.print_all(&mut consumer, shell) => ended,
        end = interruption()? => Err(end),
    };
    // A second Ctrl-C does not wait for a coordinator that is gone.
    tokio::select! {
        () = consumer.close() => {}
        Ok(_) = impatience() => {}
    }
    shell.complain(format_args!("Processed a total of {} messages", printer.count));
    if options.has("enable-systest-events") {
        shell.say("shutdown_complete");
    }
    ended
}

fn subscription(options: &Options) -> Result<Subscription, End> {
    options.requires_either("topic", "include")?;
    let Some(partition) = options.parsed("partition")? else {
        if options.has("offset") {
            return Err(options.usage("The partition is required when offset is specified."));
        }
        return topic_filter::subscription(options);
    };
    let topic =
        options.value("topic")?.ok_or_else(|| options.usage("The topic is required when partition is specified."))?;
    let offset = match (options.value("offset")?, options.has("from-beginning")) {
        (Some(_), true) => return Err(options.usage("Options from-beginning and offset cannot be specified together.")),
        (None, true) => timestamp::EARLIEST,
        (None, false) => timestamp::LATEST,
        (Some(word), _) if word.eq_ignore_ascii_case("earliest") => timestamp::EARLIEST,
        (Some(word), _) if word.eq_ignore_ascii_case("latest") => timestamp::LATEST,
        (Some(word), _) => word.parse().ok().filter(|offset| *offset >= 0).ok_or_else(|| {
            let valid = "Valid values are 'earliest', 'latest', or a non-negative long.";
            options.usage(format!("The provided offset value '{word}' is incorrect. {valid}"))
        })?,
    };
    Ok(Subscription::Partition(TopicPartition::new(topic, partition), offset))
}

fn consumer_properties(options: &Options, shell: &Shell) -> Result<Properties, End> {
    let mut properties = shell.file_of(options, "command-config")?;
    let in_file = properties.0.remove("group.id");
    properties.set_pairs(options.values("command-property"));
    let groups = [options.value("group")?.map(str::to_owned), in_file, properties.0.remove("group.id")];
    match &Vec::from_iter(groups.into_iter().flatten().collect::<BTreeSet<_>>())[..] {
        [] => {
            properties.set("group.id", &format!("console-consumer-{}", rand::random_range(0..100_000)));
            properties.set_default("enable.auto.commit", "false");
        }
        [_] if options.has("partition") => {
            return Err(options.usage("Options group and partition cannot be specified together."));
        }
        [group] => properties.set("group.id", group),
        groups => {
            return Err(options.usage(format!(
                "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
                 '--consumer.config') do not match. Detected group ids: '{}'",
                groups.join("', '")
            )));
        }
    }
    if options.has("from-beginning") {
        if let Some(reset) = properties.get("auto.offset.reset").filter(|reset| *reset != "earliest") {
            return Err(End::failed(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        properties.set("auto.offset.reset", "earliest");
    }
    if let Some(level) = options.value("isolation-level")? {
        properties.set("isolation.level", level);
    }
    properties.set_default("client.id", "console-consumer");
    Ok(properties)
}

/// Prints records and counts them.
struct Printer {
    formatter: Formatter,
    skips_errors: bool,
    /// Write each record at once: a commit must not cover records that are still in a buffer when the reader goes away.
    is_unbuffered: bool,
    count: i64,
    count_max: i64,
    silence_max: Duration,
    line: Vec<u8>,
}

impl Printer {
    fn new(options: &Options, shell: &Shell) -> Result<Self, End> {
        let mut properties = shell.file_of(options, "formatter-config")?;
        for (option, key) in [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")] {
            if let Some(class) = options.value(option)? {
                properties.set(key, class);
            }
        }
        properties.set_pairs(options.values("formatter-property"));
        let timeout_ms = options.parsed::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
        Ok(Self {
            formatter: Formatter::new(options.value("formatter")?, &properties)?,
            skips_errors: options.has("skip-message-on-error"),
            is_unbuffered: false,
            count: 0,
            count_max: options.parsed("max-messages")?.filter(|count| *count != -1).unwrap_or(i64::MAX),
            silence_max: timeout_ms.map_or(Duration::MAX, Duration::from_millis),
            line: Vec::new(),
        })
    }

    async fn print_all(&mut self, consumer: &mut Consumer, shell: &mut Shell) -> Result<(), End> {
        self.is_unbuffered = consumer.commits();
        let mut last_record = Instant::now();
        while self.count < self.count_max {
            let (count_before, time_left) = (self.count, self.silence_max.saturating_sub(last_record.elapsed()));
            let mut printed = Ok(());
            let polling = consumer.poll(|partition, record| {
                printed = self.print(partition.partition, record, shell);
                if printed.is_ok() && self.count < self.count_max {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            let error = match timeout(time_left, polling).await {
                Ok(polled) => polled.err().map(|error| error.with_class()),
                Err(_) => Some("org.apache.kafka.common.errors.TimeoutException".to_owned()),
            };
            printed?;
            shell.output().flush().map_err(|_| output_closed(shell))?;
            if let Some(error) = error {
                shell.complain(format_args!("ERROR Error processing message, terminating consumer process: {error}"));
                break;
            }
            if self.count > count_before {
                last_record = Instant::now();
            }
        }
        Ok(())
    }

    fn print(&mut self, partition: i32, record: &Record<'_>, shell: &mut Shell) -> Result<(), End> {
        self.count += 1;
        self.line.clear();
        match self.formatter.format(partition, record, &mut self.line).map_err(|error| error.with_class()) {
            Ok(()) => shell.output().write_all(&self.line).map_err(|_| output_closed(shell))?,
            Err(error) if self.skips_errors => {
                shell.complain(format_args!("ERROR Error processing message, skipping this message: {error}"));
            }
            Err(error) => return Err(End::failed(format!("ERROR Unknown error when running consumer: {error}"))),
        }
        if self.is_unbuffered { shell.output().flush().map_err(|_| output_closed(shell)) } else { Ok(()) }
    }
}

fn output_closed(shell: &mut Shell) -> End {
    shell.complain("Unable to write to standard out, closing consumer.");
    End::said("")
}
