//! `kafka-console-consumer.sh` (`org.apache.kafka.tools.consumer.ConsoleConsumer`).
//!
//! As with Kafka's tool, `--timeout-ms` and errors of brokers end it with a message and exit code 0.

mod decoder;
mod formatter;
pub(super) mod printer;

use std::{collections::BTreeSet, sync::LazyLock};

use milena_client::{
    consumer::{Consumer, Subscription},
    properties::Properties,
    timestamp,
};

use crate::{
    options::{
        BOOTSTRAP_SERVER, COMMAND_CONFIG, COMMAND_PROPERTY, Deprecation, NEW_CONSUMER, Opt, Options, flag, value,
    },
    shell::{End, Shell},
    topic_filter,
};
use printer::{Printer, Reader};

pub(super) static OPTIONS: LazyLock<Vec<Opt>> = LazyLock::new(|| [OWN_OPTIONS, printer::OPTIONS].concat());
const OWN_OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    COMMAND_PROPERTY,
    NEW_CONSUMER,
    value(&["topic"], "topic", "The topic to read."),
    value(&["include"], "regex", "Read all topics whose names match."),
    value(&["group"], "group", "Join this consumer group and commit offsets."),
    value(&["partition"], "number", "Read only this partition, without a group."),
    value(
        &["offset"],
        "offset",
        "With --partition, the offset to start at: a number, earliest or latest (the default).",
    ),
    flag(&["from-beginning"], "Start at the earliest offset if the group has no committed offset."),
    value(&["isolation-level"], "level", "read_committed hides open and aborted transactions."),
    flag(&["skip-message-on-error"], "Continue after a record that cannot be formatted."),
    value(&["consumer.config"], "file", "Deprecated: use --command-config."),
];

const RENAMED: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer.config", "command-config"),
    ("property", "formatter-property"),
];

pub(super) const DEPRECATION: Deprecation = Deprecation {
    notice: "Option --OLD is deprecated and will be removed in a future version. Use --NEW instead.",
    conflict: "Options --OLD and --NEW cannot be specified together.",
};

const PROTOCOL_HINT: &str = "The consumer rebalance protocol (KIP-848) is production-ready! Set group.protocol=consumer to \
                             try it out. See https://kafka.apache.org/documentation/#consumer_rebalance_protocol";

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to read data from Kafka topics and outputs it to standard output.";
    let mut options = Options::parse(purpose, &OPTIONS, arguments)?;
    let subscription = subscription(&options)?;
    options.required("bootstrap-server")?;
    shell.rename(&mut options, &RENAMED, DEPRECATION)?;
    let mut properties = consumer_properties(&options, shell)?;
    let printer = Printer::new(&options, "skip-message-on-error", shell)?;
    let client = shell.client_with(&options, &mut properties)?;
    let consumer = Consumer::new(client, subscription, &properties).map_err(End::of_class)?;
    if consumer.is_classic_member() {
        shell.complain(PROTOCOL_HINT);
    }
    printer.run(Reader::Consumer(Box::new(consumer)), &options, shell).await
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
    Ok(Subscription::Partitions(topic.to_owned(), [(partition, offset)].into()))
}

/// The settings of a consumer. `group.id` is there if an option or a property names a group.
pub(super) fn properties_with_group(
    options: &Options,
    old_file_option: &str,
    shell: &Shell,
) -> Result<Properties, End> {
    let mut properties = shell.file_of(options, "command-config")?;
    let in_file = properties.0.remove("group.id");
    properties.set_pairs(options.values("command-property"));

    let groups = [options.value("group")?.map(str::to_owned), in_file, properties.0.remove("group.id")];
    match &Vec::from_iter(groups.into_iter().flatten().collect::<BTreeSet<_>>())[..] {
        [] => {}
        [group] => properties.set("group.id", group),
        groups => {
            return Err(options.usage(format!(
                "The group ids provided in different places (directly using '--group', via '--consumer-property', or via \
                 '--{old_file_option}') do not match. Detected group ids: '{}'",
                groups.join("', '")
            )));
        }
    }
    Ok(properties)
}

fn consumer_properties(options: &Options, shell: &Shell) -> Result<Properties, End> {
    let mut properties = properties_with_group(options, "consumer.config", shell)?;
    if properties.get("group.id").is_none() {
        properties.set("group.id", &format!("console-consumer-{}", rand::random_range(0..100_000)));
        properties.set_default("enable.auto.commit", "false");
    } else if options.has("partition") {
        return Err(options.usage("Options group and partition cannot be specified together."));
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
