//! `kafka-get-offsets.sh` (`org.apache.kafka.tools.GetOffsetShell`).

use std::collections::BTreeMap;

use milena_client::{TopicPartition, check};

use crate::{
    java,
    options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value},
    shell::{End, Shell},
    topic_filter::{TopicFilter, is_internal},
};

pub(super) const OPTIONS: [Opt; 8] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(
        &["topic-partitions"],
        "topic1:1,topic2:0-3,topic3:5-",
        "Topic patterns (regular expressions), each with an optional partition or partition range. The end of a range \
         is exclusive.",
    ),
    value(&["topic"], "topic", "The topics, as a regular expression."),
    value(&["partitions"], "0,1,…", "The partitions of these topics."),
    value(
        &["time"],
        "time",
        "latest (-1, the default), earliest (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5), \
         earliest-pending-upload (-6), or milliseconds since 1970.",
    ),
    flag(&["exclude-internal-topics"], "Exclude internal topics."),
    value(&["offsets", "max-wait-ms"], "number", "Has no effect; accepted for old scripts."),
];

const TIMES: [(&str, i64); 6] = [
    ("latest", -1),
    ("earliest", -2),
    ("max-timestamp", -3),
    ("earliest-local", -4),
    ("latest-tiered", -5),
    ("earliest-pending-upload", -6),
];

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let options = Options::parse("An interactive shell for getting topic-partition offsets.", &OPTIONS, arguments)?;
    options.required("bootstrap-server")?;
    get(&options, shell).await.map_err(|end| End::failed(format!("Error occurred: {}", end.stderr)))
}

async fn get(options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (wanted, time) = (wanted(options)?, time(options.value("time")?.unwrap_or("latest"))?);
    let mut client = shell.client(options)?;
    let exclude_internal = options.has("exclude-internal-topics");
    let times = client.operation("listTopics", async |client| {
        let mut times = BTreeMap::new();
        for topic in client.metadata(None).await?.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            if !wanted.iter().any(|rule| rule.topic.allows(&name)) || exclude_internal && is_internal(&name) {
                continue;
            }
            check(topic.error_code, None)?;
            let partitions = topic.partitions.iter().map(|partition| partition.partition_index);
            let partitions = partitions.filter(|index| wanted.iter().any(|rule| rule.allows(&name, *index)));
            times.extend(partitions.map(|index| (TopicPartition::new(&name, index), time)));
        }
        Ok(times)
    });
    let times = times.await?;
    if times.is_empty() {
        return Err(End::failed("Could not match any topic-partitions with the specified filters"));
    }
    let offsets = client.list_offsets(&times).await?;
    let mut lines = BTreeMap::new();
    for (partition, offset) in offsets {
        match offset {
            Ok(-1) => {}
            Ok(offset) => {
                lines.insert(partition.to_string(), format!("{}:{}:{offset}", partition.topic, partition.partition));
            }
            Err(error) => shell.complain(format_args!(
                "Skip getting offsets for topic-partition {partition} due to error: {}",
                error.with_class()
            )),
        }
    }
    for line in lines.values() {
        shell.say(line);
    }
    Ok(())
}

fn time(text: &str) -> Result<i64, End> {
    let named = TIMES.iter().find(|(name, _)| *name == text).map(|(_, time)| *time);
    named.or_else(|| text.parse().ok()).ok_or_else(|| {
        End::failed(format!(
            "Malformed time argument {text}. Please use -1 or latest / -2 or earliest / -3 or max-timestamp / -4 or \
             earliest-local / -5 or latest-tiered / -6 or earliest-pending-upload, or a specified long format timestamp"
        ))
    })
}

/// Topics and some of their partitions.
#[derive(Debug)]
struct Rule {
    topic: TopicFilter,
    partitions: Partitions,
}

#[derive(Debug, PartialEq, Eq)]
enum Partitions {
    These(Vec<i32>),
    /// The end is exclusive.
    Range(i32, i32),
}

const ALL: Partitions = Partitions::Range(0, i32::MAX);

impl Rule {
    fn allows(&self, topic: &str, partition: i32) -> bool {
        let is_in = match &self.partitions {
            Partitions::These(list) => list.contains(&partition),
            Partitions::Range(start, end) => (*start..*end).contains(&partition),
        };
        is_in && self.topic.allows(topic)
    }
}

fn wanted(options: &Options) -> Result<Vec<Rule>, End> {
    let (topic, partitions) = (options.value("topic")?, options.value("partitions")?);
    if let Some(rules) = options.value("topic-partitions")? {
        if topic.is_some() || partitions.is_some() {
            return Err(End::failed("--topic-partitions cannot be used with --topic or --partitions"));
        }
        return java::split(rules, ',').map(rule).collect();
    }
    let partitions = match partitions.filter(|list| !list.trim_matches(',').is_empty()) {
        None => ALL,
        Some(list) => {
            Partitions::These(java::split(list, ',').map(str::parse).collect::<Result<_, _>>().map_err(|_| {
                let message = "--partitions expects a comma separated list of numeric partition ids, but received:";
                End::failed(format!("{message} {list}"))
            })?)
        }
    };
    Ok(vec![Rule { topic: TopicFilter::new(topic.unwrap_or(".*"))?, partitions }])
}

/// `topic`, `topic:1`, `topic:1-3`, `topic:1-`, `topic:-3`; the topic may be left out.
fn rule(text: &str) -> Result<Rule, End> {
    let invalid = || End::failed(format!("Invalid rule specification: {text}"));
    let (topic, partitions) = text.split_once(':').unwrap_or((text, ""));
    let number = |text: &str, default: i32| match text {
        "" => Ok(default),
        text => text.parse().map_err(|_| invalid()),
    };
    let partitions = match partitions.split_once('-') {
        None if partitions.is_empty() => ALL,
        None => Partitions::These(vec![number(partitions, 0)?]),
        Some((start, end)) => Partitions::Range(number(start, 0)?, number(end, i32::MAX)?),
    };
    Ok(Rule { topic: TopicFilter::new(if topic.is_empty() { ".*" } else { topic })?, partitions })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_names_partitions_in_five_ways() {
        for (text, partitions) in [
            ("a", ALL),
            ("a:1", Partitions::These(vec![1])),
            ("a:1-3", Partitions::Range(1, 3)),
            (":1-", Partitions::Range(1, i32::MAX)),
            ("a:-3", Partitions::Range(0, 3)),
        ] {
            let rule = rule(text).unwrap();
            assert_eq!(rule.partitions, partitions, "{text}");
            assert!(rule.topic.allows("a"));
        }
        assert!(rule("a:b").is_err());
    }

    #[test]
    fn a_time_is_a_word_or_a_number() {
        assert_eq!(time("earliest"), Ok(-2));
        assert_eq!(time("-1"), Ok(-1));
        assert!(time("soon").unwrap_err().stderr.starts_with("Malformed time argument soon. "));
    }

    #[test]
    fn partitions_are_chosen_as_kafka_chooses_them() {
        for option in ["topic-partitions", "partitions"] {
            crate::accepted::check(option, |list| {
                let rules = wanted(&crate::accepted::options(&OPTIONS, option, list)).ok()?;
                let all = ["a", "b"].into_iter().flat_map(|topic| (0..4).map(move |index| (topic, index)));
                let chosen = all.filter(|(topic, index)| rules.iter().any(|rule| rule.allows(topic, *index)));
                Some(chosen.map(|(topic, index)| format!("{topic}-{index}")).collect())
            });
        }
    }
}
