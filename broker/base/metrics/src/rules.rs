//! Applies a rules file of Prometheus' JMX exporter to the MBeans of [`table`](crate::table).
//!
//! A rule's pattern is matched against `domain<key=value, key=value><>Attribute: value`, and the first match decides.
//! Source: `JmxCollector` of the exporter's release 1.0.1.

mod file;
mod names;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;

use milena_jvm::{Groups, Pattern};
use xxhash_rust::xxh3::xxh3_128;

use crate::families::{Families, push_label};
use crate::table::Metric;
use crate::value::Value;
use names::{ObjectPattern, safe_name, snake_case};

/// The rules of one file, with a cache of their results.
#[derive(Debug)]
pub struct Rules {
    list: Vec<Rule>,
    has_lowercase_names: bool,
    has_lowercase_labels: bool,
    included: Vec<ObjectPattern>,
    excluded: Vec<ObjectPattern>,
    /// The cached results by a hash of MBean and attribute, each with the number of the last scrape that used it.
    known: HashMap<u128, (u64, Option<Series>)>,
    scrapes: u64,
    text: String,
}

#[derive(Debug)]
struct Rule {
    pattern: Pattern,
    /// A fast filter without lookarounds that matches everything that `pattern` matches.
    filter: Pattern,
    name: Option<String>,
    labels: Vec<(String, String)>,
    value: Option<String>,
    factor: f64,
    kind: &'static str,
    help: Option<String>,
    has_snake_case: bool,
}

/// The series that a rule produces for an attribute.
#[derive(Debug)]
struct Series {
    name: Box<str>,
    labels: Box<str>,
    kind: &'static str,
    help: Option<Box<str>>,
    value: Option<f64>,
    factor: f64,
}

impl Rules {
    /// Adds the series for one attribute of an MBean, if a rule matches it.
    pub(crate) fn apply(
        &mut self,
        metric: &Metric,
        labels: &[&str],
        attribute: &str,
        value: Value<'_>,
        to: &mut Families,
    ) {
        self.text.clear();
        self.text.extend([metric.bean, attribute].iter().chain(labels).flat_map(|part| [*part, "\0"]));
        let key = xxh3_128(self.text.as_bytes());
        if let Some((used, series)) = self.known.get_mut(&key) {
            *used = self.scrapes;
            return series.iter().for_each(|series| series.write(metric, value, to));
        }

        let (series, depends_on_value) = self.decide(metric, labels, attribute, value);
        if let Some(series) = &series {
            series.write(metric, value, to);
        }
        if !depends_on_value && !matches!(value, Value::Text(_)) {
            self.known.insert(key, (self.scrapes, series));
        }
    }

    /// Ends a scrape and drops the cache entries that it did not use, such as those of a deleted topic.
    pub(crate) fn forget_unused(&mut self) {
        self.known.retain(|_, (used, _)| *used == self.scrapes);
        self.scrapes += 1;
    }

    /// Applies the first matching rule. Returns the series, and whether the rule captured a part of the value.
    fn decide(&self, metric: &Metric, labels: &[&str], attribute: &str, value: Value<'_>) -> (Option<Series>, bool) {
        let (domain, mut keys) = metric.object_name();
        keys.extend(metric.labels.iter().copied().zip(labels.iter().copied()));
        let is_among = |patterns: &[ObjectPattern]| patterns.iter().any(|pattern| pattern.matches(domain, &keys));
        if is_among(&self.excluded) || !(self.included.is_empty() || is_among(&self.included)) {
            return (None, false);
        }

        let bean = keys.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ");
        for rule in &self.list {
            let attribute = if rule.has_snake_case { snake_case(attribute) } else { attribute.to_owned() };
            let mut text = format!("{domain}<{bean}><>{attribute}: ");
            let value_start = text.len();
            match value {
                Value::Number(number) => _ = write!(text, "{number}"),
                Value::Text(state) => text.push_str(state),
                Value::Meter(_) | Value::Durations(..) => unreachable!("an attribute is a number or a text"),
            }
            // Captures cost far more than a match.
            if rule.filter.matches(&text).unwrap_or(false)
                && let Ok(Some(captures)) = rule.pattern.groups(&text)
            {
                let depends_on_value = captures.last_end() > Some(value_start);
                return (self.series(rule, &captures, domain, &keys, &attribute), depends_on_value);
            }
        }
        (None, false)
    }

    fn series(
        &self,
        rule: &Rule,
        found: &Groups<'_>,
        domain: &str,
        keys: &[(&str, &str)],
        attribute: &str,
    ) -> Option<Series> {
        let expand = |template: &str| found.expand(template).unwrap_or_default();
        let value = rule.value.as_ref().map(|value| expand(value).trim().parse()).transpose().ok()?;
        let (name, labels): (String, Vec<(String, String)>) = match &rule.name {
            Some(name) => (expand(name), rule.labels.iter().map(|(key, value)| (expand(key), expand(value))).collect()),
            None => (
                format!("{domain}_{}_{attribute}", keys.first()?.1),
                keys[1..].iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
            ),
        };

        let spelled =
            |name: &str, is_lower: bool| if is_lower { safe_name(name).to_lowercase() } else { safe_name(name) };
        let mut name = spelled(&name, self.has_lowercase_names);
        // The exporter's library reserves these suffixes.
        while let Some(bare) = ["_total", "_created", "_bucket", "_info"].iter().find_map(|end| name.strip_suffix(end))
        {
            name.truncate(bare.len());
        }
        if name.is_empty() {
            return None;
        }
        if rule.kind == "counter" {
            name.push_str("_total");
        }

        let labels =
            labels.iter().map(|(key, value)| (spelled(key, self.has_lowercase_labels).replace(':', "_"), value));
        let labels: BTreeMap<_, _> = labels.filter(|(key, value)| !key.is_empty() && !value.is_empty()).collect();
        let mut text = String::new();
        for (key, value) in labels {
            push_label(&mut text, &key, value);
        }
        let help = rule.help.as_ref().map(|help| expand(help).into());
        Some(Series { name: name.into(), labels: text.into(), kind: rule.kind, help, value, factor: rule.factor })
    }
}

impl Series {
    fn write(&self, metric: &Metric, value: Value<'_>, to: &mut Families) {
        let ((Some(number), _) | (None, Value::Number(number))) = (self.value, value) else { return };
        let family = to.get(&self.name, self.kind, self.help.as_deref().unwrap_or(metric.help));
        family.line(&self.name, &self.labels, number * self.factor);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scrape::tests::{assert_has, sample};
    use crate::{Dialect, Scrape, table};

    fn lines(file: &str) -> Vec<String> {
        let mut dialect = Dialect::Rules(Rules::parse(file).unwrap());
        let first = sample(&mut dialect);
        assert_eq!(first, sample(&mut dialect), "the second scrape comes from the cache");
        first.into_iter().filter(|line| !line.starts_with("milena") && !line.contains("consumergroup")).collect()
    }

    #[test]
    fn the_first_rule_that_matches_names_a_series() {
        let file = r#"
lowercaseOutputName: true
rules:
- pattern: kafka.(\w+)<type=(.+), name=(.+)PerSec, (.+)=(.+)><>Count
  name: kafka_$1_$2_$3
  type: COUNTER
  labels: {"$4": "$5", empty: "", fixed: 1}
- pattern: "kafka.server<type=raft-metrics><>(?<what>.+): (.+)"
  name: raft_${what}
  value: 1
  labels: {$1: $2}
- pattern: <type=RequestMetrics, name=(.+), request=(.+)><>(50)thPercentile
  name: $1_seconds
  valueFactor: 0.001
  labels: {quantile: 0.$3}
- pattern: BytesInPerSec><>one_minute_rate
  attrNameSnakeCase: true
- pattern: kafka.(?!server|(net)work)\w+<.*(?<!Start), partition=(.+)><>Value
  name: size_$2
- pattern: .*, topic=orders><>Count
  name: never
"#;
        let expected = [
            "kafka_server_brokertopicmetrics_bytesin_total{fixed=\"1\",topic=\"orders\"} 50",
            "kafka_server_brokertopicmetrics_one_minute_rate{name=\"BytesInPerSec\"} 10",
            "raft_current_state{current_state=\"leader\"} 1",
            "size_0 1234",
            "totaltimems_seconds{quantile=\"0.50\"} 0.0025",
        ];
        assert_eq!(lines(file), expected);
    }

    #[test]
    fn without_rules_every_number_has_the_default_form() {
        let lines = lines("");
        assert_has(&lines, &["kafka_log_Log_Value{name=\"Size\",partition=\"0\",topic=\"orders\"} 1234"]);
        assert!(!lines.iter().any(|line| line.contains("current_state")), "{lines:#?}");
    }

    #[test]
    fn object_names_choose_the_beans() {
        for file in [
            r#"{"includeObjectNames": ["kafka.l?g:type=Log,*", "kafka.server:type=BrokerTopicMetrics"]}"#,
            "whitelistObjectNames: ['kafka.*:*']\nblacklistObjectNames: ['*.server:*', '*:name=Total*,*']",
        ] {
            assert_eq!(lines(file), ["kafka_log_Log_Value{name=\"Size\",partition=\"0\",topic=\"orders\"} 1234"]);
        }
    }

    #[test]
    fn a_captured_value_is_never_taken_from_the_cache() {
        let rules = Rules::parse("rules: [{pattern: 'Value: (.+)', name: size, value: $1}]").unwrap();
        let mut dialect = Dialect::Rules(rules);
        for size in [1, 2] {
            let mut scrape = Scrape::new(&mut dialect, Vec::new());
            scrape.put(&table::LOG_SIZE, &["orders", "0"], size);
            assert!(scrape.finish().unwrap().ends_with(format!("\nsize {size}\n").as_bytes()));
        }
    }

    #[test]
    fn the_cache_forgets_a_series_that_has_gone() {
        let mut dialect = Dialect::Rules(Rules::parse("").unwrap());
        sample(&mut dialect);
        Scrape::new(&mut dialect, Vec::new()).finish().unwrap();
        assert!(matches!(dialect, Dialect::Rules(rules) if rules.known.is_empty()));
    }

    #[test]
    fn refuses_what_it_cannot_honour() {
        for (file, reason) in [
            ("httpServer: {authentication: {basic: {username: a}}}", "httpServer.authentication"),
            ("httpServer: {ssl: {}}", "httpServer.ssl"),
            ("rules: [{pattern: '('}]", "rule 1"),
            ("rules: [{name: a}, {type: METER}]", "rule 2"),
            ("rules: 3", "rules"),
            ("rules: [", "line"),
            ("just text", "keys"),
        ] {
            let refusal = Rules::parse(file).unwrap_err();
            assert!(refusal.contains(reason), "{file}: {refusal}");
        }
    }
}
