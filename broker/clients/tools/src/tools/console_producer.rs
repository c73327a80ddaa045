//! `kafka-console-producer.sh` (`org.apache.kafka.tools.ConsoleProducer`).
//!
//! As with Kafka's tool, a record that fails is reported on standard error, and changes the exit code only with `--sync`.

mod reader;

use std::{
    io::{self, BufRead, IsTerminal, Write},
    pin::pin,
};

use milena_client::{
    producer::{Outcome, Producer, Record},
    properties::Properties,
};
use tokio::sync::{
    mpsc::{self, Receiver, WeakSender},
    oneshot,
};

use crate::{
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, COMMAND_PROPERTY, Deprecation, Opt, Options, flag, optional, value},
    shell::{End, Shell},
    signals::{interruption, second_signal},
};
use reader::LineReader;

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    COMMAND_PROPERTY,
    value(&["topic"], "topic", "The topic to send to."),
    flag(&["sync"], "Wait for each record's acknowledgement, and exit at the first error."),
    optional(
        &["compression-codec"],
        "codec",
        "none, gzip, snappy, lz4 or zstd; gzip if the option is given without a value.",
    ),
    value(&["batch-size"], "bytes", "Sets batch.size."),
    value(&["message-send-max-retries"], "number", "Sets retries; 3 by default."),
    value(&["retry-backoff-ms"], "ms", "Sets retry.backoff.ms."),
    value(&["timeout"], "ms", "Sets linger.ms; 1000 by default, 0 on a terminal."),
    value(&["request-required-acks"], "acks", "Sets acks."),
    value(&["request-timeout-ms"], "ms", "Sets request.timeout.ms; 1500 by default."),
    value(&["metadata-expiry-ms"], "ms", "Sets metadata.max.age.ms."),
    value(&["max-block-ms"], "ms", "Sets max.block.ms."),
    value(&["max-memory-bytes"], "bytes", "Sets buffer.memory."),
    value(&["socket-buffer-size"], "bytes", "Has no effect: the kernel chooses the size of the socket buffer."),
    value(&["line-reader"], "class", "Only Kafka's LineMessageReader is built in."),
    value(
        &["reader-property"],
        "key=value",
        "How lines are read: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, \
         headers.key.separator, null.marker, ignore.error. A full line is h1:v1,h2:v2<tab>key<tab>value.",
    ),
    value(&["reader-config"], "file", "Properties file with the same settings as --reader-property."),
    value(&["property"], "key=value", "Deprecated: use --reader-property."),
    value(&["producer-property"], "key=value", "Deprecated: use --command-property."),
    value(&["producer.config"], "file", "Deprecated: use --command-config."),
    value(&["max-partition-memory-bytes"], "bytes", "Deprecated: use --batch-size."),
    flag(&["new-producer"], "Has no effect; accepted for old scripts."),
];

const RENAMED: [(&str, &str); 3] =
    [("producer-property", "command-property"), ("producer.config", "command-config"), ("property", "reader-property")];

const DEPRECATION: Deprecation = Deprecation {
    notice: "Warning: --OLD is deprecated and will be removed in a future version. Use --NEW instead.",
    conflict: "Options --NEW and --OLD cannot be specified together.",
};

/// Options that set a key of the producer.
const KEYS: [(&str, &str); 10] = [
    ("timeout", "linger.ms"),
    ("request-required-acks", "acks"),
    ("request-timeout-ms", "request.timeout.ms"),
    ("message-send-max-retries", "retries"),
    ("retry-backoff-ms", "retry.backoff.ms"),
    ("max-memory-bytes", "buffer.memory"),
    ("batch-size", "batch.size"),
    ("max-partition-memory-bytes", "batch.size"),
    ("metadata-expiry-ms", "metadata.max.age.ms"),
    ("max-block-ms", "max.block.ms"),
];

/// Maximum lines read ahead of the producer.
const LINES_AHEAD: usize = 512;

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "This tool helps to read data from standard input and publish it to Kafka.";
    let mut options = Options::parse(purpose, OPTIONS, arguments)?;
    let topic = options.required("topic")?.to_owned();
    shell.rename(&mut options, &RENAMED, DEPRECATION)?;
    if options.has("max-partition-memory-bytes") {
        shell.say("Warning: --max-partition-memory-bytes is deprecated and will be removed in Apache Kafka 5.0. Use --batch-size instead.");
    }
    if !options.has("bootstrap-server") {
        return Err(options.usage("Error while validating the bootstrap address\n"));
    }
    if let Some(class) = options.value("line-reader")?.filter(|class| !class.ends_with("LineMessageReader")) {
        return Err(End::failed(format!("This tool cannot load the Java class {class}")));
    }
    let reader = LineReader::new(shell.merged(&options, "reader-config", "reader-property")?).map_err(End::of_class)?;
    let mut properties = producer_properties(&options, shell)?;
    let client = shell.client_with(&options, &mut properties)?;
    let producer = Producer::new(client, &topic, &properties).await.map_err(End::of_class)?;

    // The thread cannot be stopped while it waits for a line. It gets a weak sender, so that Ctrl-C can end the channel.
    let (sender, records) = mpsc::channel(LINES_AHEAD);
    let (weak, (report, input_ended)) = (sender.downgrade(), oneshot::channel());
    let interrupted = interruption()?;
    std::thread::spawn(move || report.send(read_lines(reader, &weak)));
    let mut sending = pin!(send_all(producer, records, &options, shell));
    let ended = tokio::select! {
        failed = &mut sending => return failed,
        ended = input_ended => ended.unwrap_or(Ok(())),
        end = interrupted => Err(end),
    };
    drop(sender);
    tokio::select! {
        sent = sending => sent.and(ended),
        Ok(end) = second_signal() => Err(End { stderr: "Some records are not acknowledged.".to_owned(), ..end }),
    }
}

fn producer_properties(options: &Options, shell: &Shell) -> Result<Properties, End> {
    let mut properties = shell.merged(options, "command-config", "command-property")?;
    if properties.get("transactional.id").is_some() {
        return Err(End::of_class(properties.invalid("transactional.id", "This tool does not support transactions")));
    }
    for (option, key) in KEYS {
        if let Some(value) = options.value(option)? {
            properties.set(key, value);
        }
    }
    // Kafka's tool also overrides a `compression.type` among the properties.
    let usual = if options.has("compression-codec") { "gzip" } else { "none" };
    properties
        .set("compression.type", options.value("compression-codec")?.filter(|it| !it.is_empty()).unwrap_or(usual));
    properties.set_default("client.id", "console-producer");
    properties.set_default("linger.ms", if io::stdin().is_terminal() { "0" } else { "1000" });
    properties.set_default("request.timeout.ms", "1500");
    properties.set_default("retries", "3");
    Ok(properties)
}

/// Reads standard input until it or the channel ends.
fn read_lines(mut reader: LineReader, records: &WeakSender<Record>) -> Result<(), End> {
    let shows_prompt = io::stdin().is_terminal() && io::stdout().is_terminal();
    let mut lines = io::stdin().lock().split(b'\n');
    loop {
        if shows_prompt {
            // The main thread holds the lock of standard output.
            let _ = io::stderr().write_all(b">");
        }
        let Some(bytes) = lines.next() else { return Ok(()) };
        let bytes = bytes.map_err(|error| End::failed(format!("standard input: {error}")))?;
        // For Java a carriage return ends a line, too.
        for line in String::from_utf8_lossy(bytes.strip_suffix(b"\r").unwrap_or(&bytes)).split('\r') {
            let record = reader.read(line).map_err(End::of_class)?;
            if records.upgrade().is_none_or(|records| records.blocking_send(record).is_err()) {
                return Ok(());
            }
        }
    }
}

async fn send_all(
    mut producer: Producer,
    mut records: Receiver<Record>,
    options: &Options,
    shell: &mut Shell,
) -> Result<(), End> {
    let (topic, is_sync) = (options.required("topic")?, options.has("sync"));
    let size = |bytes: Option<usize>| bytes.map_or_else(|| "null".to_owned(), |bytes| format!("{bytes} bytes"));
    while producer.gather(&mut records, if is_sync { 1 } else { usize::MAX }).await {
        for Outcome { records, result } in Box::pin(producer.flush()).await {
            let Err(error) = result.map_err(|error| error.with_class()) else { continue };
            if is_sync {
                return Err(End::failed(format!("java.util.concurrent.ExecutionException: {error}")));
            }
            for record in records {
                let (key, value) = (size(record.key_bytes), size(record.value_bytes));
                shell.complain(format_args!(
                    "ERROR Error when sending message to topic {topic} with key: {key}, value: {value} with error: {error}"
                ));
            }
        }
    }
    Ok(())
}
