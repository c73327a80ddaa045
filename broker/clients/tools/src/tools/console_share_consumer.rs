//! `kafka-console-share-consumer.sh` (`org.apache.kafka.tools.consumer.ConsoleShareConsumer`).
//!
//! As with Kafka's tool, `--timeout-ms` and errors of brokers end it with a message and exit code 0.

use std::sync::LazyLock;

use milena_client::consumer::{Acknowledge, ShareConsumer};

use super::console_consumer::{
    DEPRECATION,
    printer::{self, Printer, Reader},
    properties_with_group,
};
use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, COMMAND_PROPERTY, Opt, Options, flag, value},
    shell::{End, Shell},
};

pub(super) static OPTIONS: LazyLock<Vec<Opt>> = LazyLock::new(|| [OWN_OPTIONS, printer::OPTIONS].concat());
const OWN_OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    COMMAND_PROPERTY,
    value(&["topic"], "topic", "The topic to read."),
    value(&["group"], "group", "The share group; console-share-consumer by default."),
    flag(&["reject"], "Reject each printed record instead of accepting it."),
    flag(&["release"], "Release each printed record, so that it is delivered again."),
    flag(&["reject-message-on-error"], "Reject a record that cannot be formatted, and continue."),
    value(&["consumer-config"], "file", "Deprecated: use --command-config."),
];

const RENAMED: [(&str, &str); 3] = [
    ("consumer-property", "command-property"),
    ("consumer-config", "command-config"),
    ("property", "formatter-property"),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose =
        "This tool helps to read data from Kafka topics using share groups and outputs it to standard output.";
    let mut options = Options::parse(purpose, &OPTIONS, arguments)?;
    if !options.has("topic") {
        return Err(options.usage("--topic is a required argument"));
    }
    options.required("bootstrap-server")?;
    let acknowledge = match (options.has("reject"), options.has("release")) {
        (true, true) => return Err(options.usage("At most one of --reject and --release may be specified.")),
        (true, false) => Acknowledge::Reject,
        (false, true) => Acknowledge::Release,
        (false, false) => Acknowledge::Accept,
    };
    shell.rename(&mut options, &RENAMED, DEPRECATION)?;

    let mut properties = properties_with_group(&options, "consumer-config", shell)?;
    properties.set_default("group.id", "console-share-consumer");
    properties.set_default("client.id", "console-share-consumer");
    let printer = Printer::new(&options, "reject-message-on-error", shell)?;
    let client = shell.client_with(&options, &mut properties)?;
    let topic = options.required("topic")?;
    let consumer = ShareConsumer::new(client, topic, &properties).map_err(End::of_class)?;
    printer.run(Reader::Share(Box::new(consumer), topic.to_owned(), acknowledge), &options, shell).await
}
