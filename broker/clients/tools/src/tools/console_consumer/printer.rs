//! Prints the records of a consumer or a share consumer until a limit, an error or a signal ends it.

use std::{io::Write, ops::ControlFlow, time::Duration};

use milena_client::{
    Error, TopicPartition,
    consumer::{Acknowledge, Consumer, ShareConsumer},
    records::Record,
};
use tokio::time::{Instant, timeout};

use super::{
    decoder::Decoder,
    formatter::{Formatter, Origin},
};
use crate::{
    options::{Opt, Options, flag, value},
    shell::{End, Shell},
    signals::{interruption, second_signal},
};

/// Output that a consumer gathers for one write. It is less than the shell's buffer, so that the buffer seldom writes by itself.
const WRITE_BYTES: usize = 6 * 1024;

/// The options of both console consumers.
pub(crate) const OPTIONS: &[Opt] = &[
    value(&["max-messages"], "number", "Exit after this number of records."),
    value(&["timeout-ms"], "ms", "Exit if no record arrives within this time."),
    value(&["formatter"], "class", "One of Kafka's own formatters."),
    value(
        &["formatter-property"],
        "key=value",
        "How records are printed: print.timestamp, print.partition, print.offset, print.delivery, print.headers, \
         print.key, print.value, key.separator, line.separator, headers.separator, null.literal, key.deserializer, \
         value.deserializer, headers.deserializer. With schema.registry.url, Avro, Protobuf and JSON Schema are \
         printed as JSON. guess.formats=true guesses the format from the bytes, without a registry.",
    ),
    value(&["formatter-config"], "file", "Properties file with the same settings as --formatter-property."),
    value(&["key-deserializer"], "class", "A deserializer of org.apache.kafka.common.serialization, for keys."),
    value(&["value-deserializer"], "class", "A deserializer of org.apache.kafka.common.serialization, for values."),
    flag(&["enable-systest-events"], "Print shutdown_complete on exit."),
    value(&["property"], "key=value", "Deprecated: use --formatter-property."),
    value(&["consumer-property"], "key=value", "Deprecated: use --command-property."),
];

/// The source of the records.
pub(crate) enum Reader {
    Consumer(Box<Consumer>),
    /// A share consumer, its topic, and the acknowledgement for a printed record.
    Share(Box<ShareConsumer>, String, Acknowledge),
}

impl Reader {
    /// `take` returns the outcome of the record, and whether it wants another one.
    async fn poll(&mut self, mut take: impl FnMut(Origin<'_>, &Record<'_>) -> (Fate, bool)) -> Result<(), Error> {
        match self {
            Self::Consumer(consumer) => {
                let polling = consumer.poll(|partition, record| {
                    let origin =
                        Origin { topic: &partition.topic, partition: partition.partition, delivery_count: None };
                    let (_, wants_more) = take(origin, record);
                    if wants_more { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                polling.await
            }
            Self::Share(consumer, topic, of_printed) => {
                let topic = topic.as_str();
                let polling = consumer.poll(|it| {
                    let origin = Origin { topic, partition: it.partition, delivery_count: Some(it.delivery_count) };
                    let (fate, wants_more) = take(origin, it.record);
                    let acknowledge = match fate {
                        Fate::Printed => *of_printed,
                        Fate::Skipped => Acknowledge::Reject,
                        Fate::Failed => Acknowledge::Release,
                    };
                    if wants_more { ControlFlow::Continue(acknowledge) } else { ControlFlow::Break(acknowledge) }
                });
                polling.await
            }
        }
    }

    async fn close(self) {
        match self {
            Self::Consumer(consumer) => Box::pin(consumer.close()).await,
            Self::Share(consumer, ..) => Box::pin(consumer.close()).await,
        }
    }
}

/// The outcome of printing a record.
#[derive(Clone, Copy)]
enum Fate {
    Printed,
    /// The record cannot be formatted, and the tool continues.
    Skipped,
    /// The tool ends.
    Failed,
}

/// Prints records and counts them.
pub(crate) struct Printer {
    formatter: Formatter,
    decoder: Option<Decoder>,
    skips_errors: bool,
    /// A share consumer acknowledges each record when it is printed, so it writes each record at once.
    is_unbuffered: bool,
    /// The first offset of each partition that is in the output's buffer. No commit may cover these records.
    unwritten: Vec<(TopicPartition, i64)>,
    unwritten_bytes: usize,
    count: i64,
    count_max: i64,
    silence_max: Duration,
    line: Vec<u8>,
}

impl Printer {
    /// With the option `skip_option`, the printer continues after a record that cannot be formatted.
    pub(crate) fn new(options: &Options, skip_option: &str, shell: &Shell) -> Result<Self, End> {
        let mut properties = shell.file_of(options, "formatter-config")?;
        for (option, key) in [("key-deserializer", "key.deserializer"), ("value-deserializer", "value.deserializer")] {
            if let Some(class) = options.value(option)? {
                properties.set(key, class);
            }
        }
        properties.set_pairs(options.values("formatter-property"));
        let timeout_ms = options.parsed::<i64>("timeout-ms")?.and_then(|ms| u64::try_from(ms).ok());
        let mut class = options.value("formatter")?;
        let decoder = Decoder::new(&mut class, &mut properties, shell)?;
        let formatter = Formatter::new(class, &properties)?;
        Ok(Self {
            decoder: decoder.filter(|_| matches!(formatter, Formatter::Columns(_))),
            formatter,
            skips_errors: options.has(skip_option),
            is_unbuffered: false,
            unwritten: Vec::new(),
            unwritten_bytes: 0,
            count: 0,
            count_max: options.parsed("max-messages")?.filter(|count| *count != -1).unwrap_or(i64::MAX),
            silence_max: timeout_ms.map_or(Duration::MAX, Duration::from_millis),
            line: Vec::new(),
        })
    }

    /// Prints records, closes the reader, and reports their number.
    pub(crate) async fn run(mut self, mut reader: Reader, options: &Options, shell: &mut Shell) -> Result<(), End> {
        let ended = tokio::select! {
            ended = self.print_all(&mut reader, shell) => ended,
            end = interruption()? => Err(end),
        };
        if let Reader::Consumer(consumer) = &mut reader {
            for (partition, offset) in &self.unwritten {
                consumer.unread(partition, *offset);
            }
        }

        // A second Ctrl-C does not wait for a coordinator that is gone.
        tokio::select! {
            () = reader.close() => {}
            Ok(_) = second_signal() => {}
        }

        shell.complain(format_args!("Processed a total of {} messages", self.count));
        if options.has("enable-systest-events") {
            shell.say("shutdown_complete");
        }
        ended
    }

    async fn print_all(&mut self, reader: &mut Reader, shell: &mut Shell) -> Result<(), End> {
        self.is_unbuffered = matches!(reader, Reader::Share(..));
        let mut last_record = Instant::now();
        while self.count < self.count_max {
            let (count_before, time_left) = (self.count, self.silence_max.saturating_sub(last_record.elapsed()));
            if let Reader::Share(consumer, ..) = &mut *reader
                && self.count_max < i64::MAX
            {
                consumer.limit(self.count_max - self.count);
            }
            let mut printed = Ok(Fate::Printed);
            let polling = reader.poll(|origin, record| {
                printed = self.print(origin, record, shell);
                (*printed.as_ref().unwrap_or(&Fate::Failed), printed.is_ok() && self.count < self.count_max)
            });
            let error = match timeout(time_left, polling).await {
                Ok(polled) => polled.err().map(|error| error.with_class()),
                Err(_) => Some("org.apache.kafka.common.errors.TimeoutException".to_owned()),
            };
            printed?;
            self.flush(shell)?;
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

    fn print(&mut self, origin: Origin<'_>, record: &Record<'_>, shell: &mut Shell) -> Result<Fate, End> {
        self.count += 1;
        self.line.clear();
        let [key, value] = self.decoder.as_mut().map(|it| it.texts(origin, record, shell)).unwrap_or_default();
        let (key, value) = (key.as_deref().or(record.key), value.as_deref().or(record.value));
        let record = &Record { key, value, headers: record.headers.clone(), ..*record };
        match self.formatter.format(origin, record, &mut self.line).map_err(|error| error.with_class()) {
            Ok(()) => self.write_line(origin, record.offset, shell)?,
            Err(error) if self.skips_errors => {
                shell.complain(format_args!("ERROR Error processing message, skipping this message: {error}"));
                return Ok(Fate::Skipped);
            }
            Err(error) => {
                self.flush(shell)?;
                return Err(End::failed(format!("ERROR Unknown error when running consumer: {error}")));
            }
        }
        Ok(Fate::Printed)
    }

    fn write_line(&mut self, origin: Origin<'_>, offset: i64, shell: &mut Shell) -> Result<(), End> {
        let is_noted =
            |(last, _): &(TopicPartition, i64)| last.partition == origin.partition && last.topic == origin.topic;
        if !self.unwritten.last().is_some_and(is_noted) {
            self.unwritten.push((TopicPartition::new(origin.topic, origin.partition), offset));
        }
        self.unwritten_bytes += self.line.len();
        shell.output().write_all(&self.line).map_err(|_| output_closed(shell))?;

        if self.is_unbuffered || self.unwritten_bytes >= WRITE_BYTES { self.flush(shell) } else { Ok(()) }
    }

    fn flush(&mut self, shell: &mut Shell) -> Result<(), End> {
        shell.output().flush().map_err(|_| output_closed(shell))?;
        self.unwritten.clear();
        self.unwritten_bytes = 0;
        Ok(())
    }
}

fn output_closed(shell: &mut Shell) -> End {
    shell.complain("Unable to write to standard out, closing consumer.");
    End::said("")
}
