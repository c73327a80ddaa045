//! Writes the response to one scrape, in version 0.0.4 of Prometheus' text format.

use std::io;

use milena_jvm::Pattern;

use crate::families::{Families, Family, push_label};
use crate::rules::Rules;
use crate::table::{Kind, Metric};
use crate::value::{QUANTILES, Value};

const KEPT_BYTES_MAX: usize = 64 * 1024;

/// The naming scheme for Kafka's metrics. Metrics without an MBean have the same name in every dialect.
#[derive(Debug)]
pub enum Dialect {
    /// The names of [`table`](crate::table).
    Default,
    /// The names of Strimzi's Metrics Reporter.
    Reporter(Allowlist),
    /// The names that the rules of a JMX exporter file produce.
    Rules(Rules),
}

/// `prometheus.metrics.reporter.allowlist`: patterns for the names of Kafka's metrics.
#[derive(Debug)]
pub struct Allowlist(Pattern);

impl Allowlist {
    /// Parses a comma-separated list of patterns.
    pub fn new(patterns: &str) -> Result<Self, String> {
        let patterns: Vec<&str> = patterns.split(',').map(str::trim).collect();
        Pattern::new(&patterns.join("|")).map(Self).map_err(|error| error.to_string())
    }
}

/// The writer of one scrape. Add all series of one metric before those of the next.
///
/// It streams its output. With rules it buffers all lines until the end, because rules may give several metrics one
/// name.
#[derive(Debug)]
pub struct Scrape<'a, W> {
    dialect: &'a mut Dialect,
    out: io::Result<W>,
    families: Families,
    /// The current metric, and its name if the dialect has one for it.
    metric: Option<(&'static Metric, Option<String>)>,
    labels: String,
}

impl<'a, W: io::Write> Scrape<'a, W> {
    /// Begins a scrape.
    pub fn new(dialect: &'a mut Dialect, out: W) -> Self {
        Self { dialect, out: Ok(out), families: Families::default(), metric: None, labels: String::new() }
    }

    /// Adds a series. `labels` holds the values of the metric's first labels: a total omits the last ones.
    pub fn put<'v>(&mut self, metric: &'static Metric, labels: &[&str], value: impl Into<Value<'v>>) {
        self.put_value(metric, labels, value.into());

        let is_streamed = !matches!(self.dialect, Dialect::Rules(_)) && self.families.0.len() == 1;
        if let Some(Family(text)) =
            self.families.0.values_mut().next().filter(|it| is_streamed && it.0.len() > KEPT_BYTES_MAX)
        {
            write(&mut self.out, text);
            text.clear();
        }
    }

    /// Writes the rest, and returns the writer or its first error.
    pub fn finish(mut self) -> io::Result<W> {
        if let Dialect::Rules(rules) = self.dialect {
            rules.forget_unused();
        }
        self.flush();
        self.out
    }

    fn put_value(&mut self, metric: &'static Metric, labels: &[&str], value: Value<'_>) {
        if !self.metric.as_ref().is_some_and(|(present, _)| std::ptr::eq(*present, metric)) {
            self.begin(metric);
        }
        if let Dialect::Rules(rules) = self.dialect
            && !metric.bean.is_empty()
        {
            return value.attributes(metric.attribute, |attribute, value| {
                rules.apply(metric, labels, attribute, value, &mut self.families);
            });
        }
        let Some((_, Some(name))) = &self.metric else { return };

        self.labels.clear();
        metric.labels.iter().zip(labels).for_each(|(key, value)| push_label(&mut self.labels, key, value));
        let with = |key: &str, value: &str| {
            let mut labels = self.labels.clone();
            push_label(&mut labels, key, value);
            labels
        };
        let is_reporter = matches!(self.dialect, Dialect::Reporter(_));
        let family = self.families.get(name, metric.kind.name(), metric.help);
        match value {
            Value::Number(number) => family.line(name, &self.labels, number),
            Value::Meter(rates) if metric.kind == Kind::Gauge && !is_reporter => {
                family.line(name, &self.labels, rates.averages[0]);
            }
            Value::Meter(rates) => family.line(name, &self.labels, rates.count as f64),
            Value::Text(text) => family.line(name, &with(&metric.attribute.replace('-', "_"), text), 1.0),
            Value::Durations(total, _) if metric.kind == Kind::Histogram => {
                for (bound, count) in total.cumulative() {
                    family.line(&format!("{name}_bucket"), &with("le", &bound.to_string()), count as f64);
                }
                family.line(&format!("{name}_bucket"), &with("le", "+Inf"), total.count() as f64);
                family.line(&format!("{name}_sum"), &self.labels, total.seconds());
                family.line(&format!("{name}_count"), &self.labels, total.count() as f64);
            }
            Value::Durations(total, recent) => {
                for (share, label, _) in QUANTILES {
                    let label = if is_reporter { label.trim_end_matches('0') } else { label };
                    family.line(name, &with("quantile", label), recent.quantile_ms(share).unwrap_or(0.0));
                }
                let name = format!("{name}_count{}", if is_reporter { "" } else { "_total" });
                self.families.get(&name, "counter", metric.help).line(&name, &self.labels, total.count() as f64);
            }
        }
    }

    fn begin(&mut self, metric: &'static Metric) {
        if !matches!(self.dialect, Dialect::Rules(_)) {
            self.flush();
        }
        let name = match &self.dialect {
            Dialect::Reporter(Allowlist(allowed)) if !metric.bean.is_empty() => {
                let name = metric.reporter_name();
                let bare = name.trim_end_matches("_total").trim_end_matches("_info");
                [bare, &name].iter().any(|name| allowed.matches(name).unwrap_or(false)).then_some(name)
            }
            _ => Some(metric.name.to_owned()),
        };
        self.metric = Some((metric, name));
    }

    fn flush(&mut self) {
        for Family(text) in std::mem::take(&mut self.families.0).into_values() {
            write(&mut self.out, &text);
        }
    }
}

/// Writes the text, unless an earlier write has failed.
fn write(out: &mut io::Result<impl io::Write>, text: &str) {
    if let Ok(writer) = out
        && let Err(error) = writer.write_all(text.as_bytes())
    {
        *out = Err(error);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Histogram, Meter, table};

    /// Returns the lines of a scrape that has each kind of value.
    pub(crate) fn sample(dialect: &mut Dialect) -> Vec<String> {
        let (meter, histogram) = (Meter::default(), Histogram::default());
        meter.add(50);
        meter.tick(Duration::from_secs(5));
        histogram.add(Duration::from_millis(3));
        let durations = Value::Durations(&histogram.total(), &histogram.recent());

        let mut scrape = Scrape::new(dialect, Vec::new());
        scrape.put(&table::BYTES_IN, &[], meter.rates());
        scrape.put(&table::BYTES_IN, &["orders"], meter.rates());
        scrape.put(&table::LOG_SIZE, &["orders", "0"], 1234);
        scrape.put(&table::RAFT_STATE, &[], Value::Text("leader"));
        scrape.put(&table::RAFT_REQUESTS, &[], 7);
        scrape.put(&table::REQUEST_TIME, &["Produce"], durations);
        scrape.put(&table::REQUEST_DURATION, &["Produce"], durations);
        scrape.put(&table::GROUP_MEMBERS, &["a\"} 1\n\\"], 2);
        let text = String::from_utf8(scrape.finish().unwrap()).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[track_caller]
    pub(crate) fn assert_has(lines: &[String], expected: &[&str]) {
        for line in expected {
            assert!(lines.iter().any(|it| it == line), "{line} is not among {lines:#?}");
        }
    }

    #[test]
    fn writes_each_kind_of_value_and_keeps_text_inside_its_label() {
        let expected = [
            "kafka_server_brokertopicmetrics_bytesin_total 50",
            r#"kafka_server_brokertopicmetrics_bytesin_total{topic="orders"} 50"#,
            r#"kafka_log_log_size{topic="orders",partition="0"} 1234"#,
            r#"kafka_server_raftmetrics_current_state{current_state="leader"} 1"#,
            r#"kafka_network_requestmetrics_totaltimems{request="Produce",quantile="0.50"} 2.5"#,
            r#"kafka_network_requestmetrics_totaltimems_count_total{request="Produce"} 1"#,
            r#"milena_request_duration_seconds_bucket{request="Produce",le="0.001"} 0"#,
            r#"milena_request_duration_seconds_bucket{request="Produce",le="0.003"} 1"#,
            r#"milena_request_duration_seconds_sum{request="Produce"} 0.003"#,
            r#"kafka_consumergroup_members{consumergroup="a\"} 1\n\\"} 2"#,
        ];
        assert_has(&sample(&mut Dialect::Default), &expected);
    }

    #[test]
    fn a_large_metric_is_written_in_parts_under_one_head() {
        let mut dialect = Dialect::Default;
        let mut scrape = Scrape::new(&mut dialect, Vec::new());
        (0..10_000).for_each(|index| scrape.put(&table::LOG_SIZE, &["orders", &index.to_string()], 1));
        assert!(scrape.families.0.values().all(|family| family.0.len() <= KEPT_BYTES_MAX));
        assert_eq!(String::from_utf8(scrape.finish().unwrap()).unwrap().lines().count(), 10_002);
    }

    #[test]
    fn the_reporter_has_other_names_and_an_allowlist() {
        let lines = sample(&mut Dialect::Reporter(Allowlist::new("kafka_server_raft.*, .*bytesinpersec").unwrap()));
        let expected = [
            r#"kafka_server_brokertopicmetrics_bytesinpersec_total{topic="orders"} 50"#,
            r#"kafka_server_raft_metrics_current_state_info{current_state="leader"} 1"#,
            "kafka_server_raft_channel_metrics_request 7",
        ];
        assert_has(&lines, &expected);
        assert!(!lines.iter().any(|line| line.starts_with("kafka_log")), "{lines:#?}");
    }
}
