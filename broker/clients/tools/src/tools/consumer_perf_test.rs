//! `kafka-consumer-perf-test.sh` (`org.apache.kafka.tools.ConsumerPerformance`).

use std::{ops::ControlFlow, time::Duration};

use jiff::Zoned;
use milena_client::{consumer::Consumer, properties::Properties};
use tokio::time::{Instant, timeout};

use crate::{
    java::format_date,
    options::{
        BOOTSTRAP_SERVER, COMMAND_CONFIG, COMMAND_PROPERTY, Deprecation, NEW_CONSUMER, Opt, Options, flag, optional,
        value,
    },
    shell::{End, Shell},
    table, topic_filter,
};

pub(super) const OPTIONS: &[Opt] = &[
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    COMMAND_PROPERTY,
    NEW_CONSUMER,
    value(&["topic"], "topic", "The topic to read."),
    value(&["include"], "regex", "Read all topics whose names match."),
    value(&["group"], "group", "The consumer group; a new one by default."),
    value(&["num-records"], "number", "How many records to read."),
    value(&["fetch-size"], "bytes", "Sets max.partition.fetch.bytes."),
    flag(&["from-latest"], "Start at the latest offset if the group has no committed offset."),
    optional(&["timeout"], "ms", "Exit if no record arrives within this time; 10000 by default."),
    flag(&["show-detailed-stats"], "Print a line for each reporting interval instead of the summary."),
    value(&["reporting-interval"], "ms", "The time between two reports; 5000 by default."),
    value(&["date-format"], "pattern", "As for Java's SimpleDateFormat; yyyy-MM-dd HH:mm:ss:SSS by default."),
    flag(&["hide-header"], "Do not print the names of the columns."),
    flag(&["print-metrics"], "Print the totals of bytes and records at the end."),
    value(&["socket-buffer-size"], "bytes", "Has no effect: the kernel chooses the size of the socket buffer."),
    value(&["messages"], "number", "Deprecated: use --num-records."),
    value(&["consumer.config"], "file", "Deprecated: use --command-config."),
    value(&["threads", "num-fetch-threads"], "number", "Has no effect; accepted for old scripts."),
];

const DEPRECATION: Deprecation = Deprecation {
    notice: "Warning: --OLD is deprecated. Use --NEW instead.",
    conflict: "Option \"[OLD]\" can't be used with option \"[NEW]\"",
};

const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, \
                       fetch.MB.sec, fetch.nMsg.sec";

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let mut options = Options::parse("This tool is used to verify the consumer performance.", OPTIONS, arguments)?;
    options.required("bootstrap-server")?;
    options.requires_either("topic", "include")?;
    options.requires_either("messages", "num-records")?;
    shell.rename(&mut options, &[("messages", "num-records"), ("consumer.config", "command-config")], DEPRECATION)?;
    let (mut properties, is_detailed) = (consumer_properties(&options, shell)?, options.has("show-detailed-stats"));
    let client = shell.client_with(&options, &mut properties)?;
    let mut consumer = Consumer::new(client, topic_filter::subscription(&options)?, &properties)?;
    let start = date(&options)?;
    if !options.has("hide-header") {
        shell.say(format_args!("{}, {COLUMNS}", if is_detailed { "time, threadId" } else { "start.time, end.time" }));
        shell.flush();
    }
    let totals = consume(&mut consumer, &options, shell).await;
    let end = date(&options)?;
    consumer.close().await;
    let totals = totals?;
    if !is_detailed {
        shell.say(format_args!("{start}, {end}, {}", totals.columns(&Totals::default())));
    }
    if options.has("print-metrics") {
        let totals = [("bytes-consumed-total", totals.bytes), ("records-consumed-total", totals.records)];
        shell.say(table::metrics("consumer-fetch-manager-metrics", &properties.text("client.id", ""), &totals));
    }
    Ok(())
}

fn consumer_properties(options: &Options, shell: &Shell) -> Result<Properties, End> {
    let mut properties = shell.merged(options, "command-config", "command-property")?;
    let new_group = format!("perf-consumer-{}", rand::random_range(0..100_000));
    properties.set("group.id", options.value("group")?.unwrap_or(&new_group));
    properties.set("max.partition.fetch.bytes", options.value("fetch-size")?.unwrap_or("1048576"));
    properties.set("auto.offset.reset", if options.has("from-latest") { "latest" } else { "earliest" });
    properties.set("check.crcs", "false");
    properties.set_default("client.id", "perf-consumer-client");
    Ok(properties)
}

fn date(options: &Options) -> Result<String, End> {
    format_date(options.value("date-format")?.unwrap_or("yyyy-MM-dd HH:mm:ss:SSS"), &Zoned::now()).map_err(End::failed)
}

async fn consume(consumer: &mut Consumer, options: &Options, shell: &mut Shell) -> Result<Totals, End> {
    let wanted: u64 = options.parsed("num-records")?.unwrap_or_default();
    let silence_max = Duration::from_millis(options.parsed("timeout")?.unwrap_or(10_000));
    let interval = Duration::from_millis(options.parsed("reporting-interval")?.unwrap_or(5_000));
    if interval.is_zero() {
        return Err(End::failed("Reporting interval must be greater than 0."));
    }
    let start = Instant::now();
    let (mut totals, mut reported, mut last_record) = (Totals::default(), Totals::default(), start);
    while totals.records < wanted {
        let records_before = totals.records;
        let polling = consumer.poll(|_, record| {
            totals.records += 1;
            totals.bytes += (record.key.unwrap_or_default().len() + record.value.unwrap_or_default().len()) as u64;
            if totals.records < wanted { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let polled = timeout(silence_max.saturating_sub(last_record.elapsed()), polling).await;
        (totals.time, totals.rebalance_time) = (start.elapsed(), consumer.rebalance_time());
        let Ok(polled) = polled else {
            shell.say(format_args!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use \
                 the --timeout option to increase the timeout.",
                silence_max.as_millis()
            ));
            break;
        };
        polled?;
        if totals.records > records_before {
            last_record = Instant::now();
            if options.has("show-detailed-stats") && totals.time >= reported.time + interval {
                shell.say(format_args!("{}, 0, {}", date(options)?, totals.columns(&reported)));
                shell.flush();
                reported = totals;
            }
        }
        shell.progress(totals.records, wanted, "records");
    }
    Ok(totals)
}

/// The totals since the start of the test.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    records: u64,
    bytes: u64,
    time: Duration,
    rebalance_time: Duration,
}

impl Totals {
    /// The values of [`COLUMNS`]: amounts since the start, rates and times since `earlier`.
    fn columns(&self, earlier: &Self) -> String {
        let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let amounts = [megabytes(self.bytes - earlier.bytes), (self.records - earlier.records) as f64];
        let rates =
            |time: Duration| amounts.map(|amount| if time.is_zero() { 0.0 } else { amount / time.as_secs_f64() });
        let time = self.time.saturating_sub(earlier.time);
        let rebalancing = self.rebalance_time.saturating_sub(earlier.rebalance_time);
        let fetching = time.saturating_sub(rebalancing);
        let ([byte_rate, record_rate], [fetch_byte_rate, fetch_record_rate]) = (rates(time), rates(fetching));
        format!(
            "{:.4}, {byte_rate:.4}, {}, {record_rate:.4}, {}, {}, {fetch_byte_rate:.4}, {fetch_record_rate:.4}",
            megabytes(self.bytes),
            self.records,
            rebalancing.as_millis(),
            fetching.as_millis()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_of_fetching_leave_the_rebalance_out() {
        let totals = Totals {
            records: 100,
            bytes: 8 << 20,
            time: Duration::from_secs(4),
            rebalance_time: Duration::from_secs(3),
        };
        assert_eq!(totals.columns(&Totals::default()), "8.0000, 2.0000, 100, 25.0000, 3000, 1000, 8.0000, 100.0000");
    }
}
