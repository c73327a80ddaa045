//! `--reset-offsets`: finds the new offsets.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use milena_client::{
    Client, Error, GroupKind, ResponseError, TopicPartition, check, consumer::time_before, groups, timestamp,
};
use regex::Regex;

use super::{error_text, failed};
use crate::{
    java,
    offsets_file::{self, Plan},
    options::{Opt, Options, flag, value},
    shell::{End, Shell},
};

/// The options that select the target of the reset, except [`TO_CURRENT`].
pub(crate) const OPTIONS: &[Opt] = &[
    value(&["to-offset"], "offset", "Reset to this offset."),
    value(&["from-file"], "file", "Reset to the offsets in this CSV file."),
    value(&["to-datetime"], "YYYY-MM-DDThh:mm:ss.sss", "Reset to the first offset at or after this time (UTC)."),
    value(&["by-duration"], "PnDTnHnMnS", "Reset to the first offset within this duration before now."),
    flag(&["to-earliest"], "Reset to the earliest offset."),
    flag(&["to-latest"], "Reset to the latest offset."),
    value(&["shift-by"], "number", "Shift the committed offsets by this number of records, backwards if negative."),
];
pub(crate) const TO_CURRENT: Opt =
    flag(&["to-current"], "Keep the committed offsets; partitions without a committed offset get the latest offset.");

/// The names of these options.
pub(crate) const TARGET_OPTIONS: [&str; 8] =
    ["to-offset", "shift-by", "to-datetime", "by-duration", "to-earliest", "to-latest", "to-current", "from-file"];

pub(crate) const EXECUTE_AND_DRY_RUN: &str = "Option [reset-offsets] only accepts one of [execute] and [dry-run]";

/// An offset for each partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;

/// The target of a reset.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ResetTarget {
    Offset(i64),
    Shifted(i64),
    /// The first offset at or after this time; also `timestamp::EARLIEST` and `LATEST`.
    Time(i64),
    Committed,
    These(Vec<offsets_file::Row>),
}

/// Refuses two of these options together.
pub(crate) fn check_target_options(options: &Options, target_options: &[&str]) -> Result<(), End> {
    target_options.iter().try_for_each(|option| {
        let others: Vec<&str> = target_options.iter().copied().filter(|other| other != option).collect();
        options.excludes(option, &others)
    })
}

/// Reads the one of `target_options` that was given.
pub(crate) fn reset_target(options: &Options, target_options: &[&str], groups: &[String]) -> Result<ResetTarget, End> {
    let Some(option) = options.only_one_of(target_options) else {
        let target_options = target_options.iter().map(|option| format!("[{option}]")).collect::<Vec<_>>().join(", ");
        return Err(options
            .usage(format!("Option '[reset-offsets]' requires one of the following scenarios: {target_options}")));
    };
    let text = options.value(option)?.unwrap_or_default();
    let wrong = || End::failed(format!("Cannot parse argument '{text}' of option {option}"));
    Ok(match option {
        "to-offset" => ResetTarget::Offset(text.parse().map_err(|_| wrong())?),
        "shift-by" => ResetTarget::Shifted(text.parse().map_err(|_| wrong())?),
        "to-datetime" => ResetTarget::Time(time(text).ok_or_else(wrong)?),
        "by-duration" => ResetTarget::Time(time_before(text).ok_or_else(wrong)?),
        "to-earliest" => ResetTarget::Time(timestamp::EARLIEST),
        "to-latest" => ResetTarget::Time(timestamp::LATEST),
        "to-current" => ResetTarget::Committed,
        _ => ResetTarget::These(offsets_file::read(text, groups)?),
    })
}

/// Milliseconds since 1970 of a date and time, in UTC if it names no offset.
fn time(text: &str) -> Option<i64> {
    let (_, clock) = text.split_once('T')?;
    let has_zone = clock.contains(['+', '-', 'Z']);
    let text = format!("{text}{}", if has_zone { "" } else { "Z" });
    let time: Timestamp = text.parse().ok().or_else(|| as_iso_8601(&text)?.parse().ok())?;
    Some(time.as_millisecond())
}

/// Java's `SimpleDateFormat` accepts numbers of any width and spaces before them, and ignores text after the zone.
fn as_iso_8601(text: &str) -> Option<String> {
    let pattern = r"^N-N-NTN:N:N\.N[ \t]*(Z|[+-]\d\d(?::\d\d)?)".replace('N', r"[ \t]*(\d+)");
    let (_, [numbers @ .., zone]) = Regex::new(&pattern).expect("the pattern is valid").captures(text)?.extract::<8>();
    let [year, month, day, hour, minute, second, ms] = numbers.map(|number| number.parse::<u16>().ok());
    let ms = ms.filter(|ms| *ms < 1000)?;
    Some(format!("{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{ms:03}{zone}", year?, month?, day?, hour?, minute?, second?))
}

/// The partitions that were named as `topic` or `topic:0,1`. They must exist.
pub(crate) async fn partitions(client: &mut Client, topics: &[&str]) -> Result<BTreeSet<TopicPartition>, Error> {
    client.operation("describeTopics", async |client| find_partitions(client, topics).await).await
}

async fn find_partitions(client: &mut Client, topics: &[&str]) -> Result<BTreeSet<TopicPartition>, Error> {
    let names: BTreeSet<&str> = topics.iter().map(|topic| topic.split(':').next().unwrap_or_default()).collect();
    let names: Vec<&str> = names.into_iter().collect();
    let mut present = BTreeSet::new();
    for topic in client.metadata(Some(&names)).await?.topics {
        check(topic.error_code, None).map_err(Error::at_once)?;
        let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
        present.extend(topic.partitions.iter().map(|partition| TopicPartition::new(&name, partition.partition_index)));
    }
    let mut wanted = BTreeSet::new();
    for topic in topics {
        match listed(topic) {
            Some(partitions) => wanted.extend(partitions?),
            None => wanted.extend(present.iter().filter(|partition| partition.topic == **topic).cloned()),
        }
    }
    missing(wanted.difference(&present)).map_or(Ok(wanted), Err)
}

/// The partitions of `topic:0,1`; `None` for a topic alone.
pub(super) fn listed(argument: &str) -> Option<Result<BTreeSet<TopicPartition>, Error>> {
    let (name, list) = argument.split_once(':')?;
    let list = list.trim_end_matches(':');
    let partition = |index: &str| {
        let message = format!("Invalid partition '{index}' specified in topic arg '{argument}''");
        Ok(TopicPartition::new(name, index.parse().map_err(|_| Error::local("InvalidRequestException", message))?))
    };
    Some(java::split(list, ',').map(partition).collect())
}

fn missing<'a>(partitions: impl Iterator<Item = &'a TopicPartition>) -> Option<Error> {
    let list = partitions.map(ToString::to_string).collect::<Vec<_>>().join(",");
    let message = format!("The partitions \"{list}\" do not exist");
    (!list.is_empty()).then(|| Error::new(ResponseError::UnknownTopicOrPartition, Some(&message)).at_once())
}

/// Fails at the first row of a file whose partition does not exist.
async fn check_rows(client: &mut Client, rows: &[&offsets_file::Row]) -> Result<(), Error> {
    let names: BTreeSet<&str> = rows.iter().map(|row| &*row.partition.topic).collect();
    let topics = client.topics(Some(&Vec::from_iter(names)), false).await?;
    for offsets_file::Row { location, partition, .. } in rows {
        let error = match topics.get(&partition.topic) {
            Some(Ok(topic)) if topic.leaders.get(partition.partition as usize).is_some() => continue,
            Some(Err(error)) if !error.is(ResponseError::UnknownTopicOrPartition) => error.clone(),
            _ => missing([partition].into_iter()).expect("one partition is missing"),
        };
        return Err(Error { message: format!("{error} ({location})"), ..error });
    }
    Ok(())
}

/// Computes the new offsets for the groups of one kind.
pub(crate) struct Reset<'a> {
    pub(crate) kind: GroupKind,
    pub(crate) options: &'a Options,
    pub(crate) target: ResetTarget,
}

impl Reset<'_> {
    /// Whether the offsets of a group may be reset. That is also true for an id that no group of any kind has.
    pub(crate) async fn is_inactive(&self, client: &mut Client, group: &str, shell: &mut Shell) -> Result<bool, End> {
        let found = Box::pin(self.find(client, group)).await.map_err(|error| failed(self.kind, &error.with_class()))?;
        let refusal = match found {
            Some((kind, _)) if kind != self.kind => {
                let name = kind.name();
                format!("Group '{group}' is a {name} group. Use kafka-{name}-groups.sh to reset its offsets.")
            }
            Some((_, state)) if !["Empty", "Dead"].contains(&&*state) => format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            ),
            _ => return Ok(true),
        };
        shell.say(error_text(&refusal));
        Ok(false)
    }

    /// The kind and the state of a group. A coordinator calls a group unknown if the request is for another kind.
    async fn find(&self, client: &mut Client, group: &str) -> Result<Option<(GroupKind, String)>, Error> {
        let others =
            [GroupKind::Consumer, GroupKind::Streams, GroupKind::Share].into_iter().filter(|it| *it != self.kind);
        for kind in [self.kind].into_iter().chain(others) {
            match super::describe(client, kind, group).await {
                Err(error) if error.is(ResponseError::GroupIdNotFound) => {}
                Err(error) if error.is_unsupported_version() && kind != self.kind => {}
                described => return Ok(Some((kind, described?.state))),
            }
        }
        Ok(None)
    }

    /// Computes the new offsets of `wanted`, or of the partitions in the file. With `--execute`, also sets them.
    pub(crate) async fn apply(
        &self,
        client: &mut Client,
        group: &str,
        wanted: BTreeSet<TopicPartition>,
        present: &Offsets,
        shell: &mut Shell,
    ) -> Result<Offsets, End> {
        let lacking = wanted.iter().find(|partition| !present.contains_key(partition));
        if let (ResetTarget::Shifted(_), Some(partition)) = (&self.target, lacking) {
            let why = "since there is no current committed offset";
            return Err(self.options.usage(format!("Cannot shift offset for partition {partition} {why}")));
        }

        let planned = Box::pin(self.planned(client, group, wanted, present, shell)).await;
        let offsets = planned.map_err(|error| failed(self.kind, &error.with_class()))?;
        if self.options.has("execute") && !offsets.is_empty() {
            let is_share = self.kind == GroupKind::Share;
            let name = if is_share { "alterShareGroupOffsets" } else { "alterConsumerGroupOffsets" };
            let reason = |error: Error| if is_share { error.message } else { error.with_class() };
            client
                .operation(name, async |client| self.kind.set_offsets(client, group, &offsets).await)
                .await
                .map_err(|error| failed(self.kind, &reason(error)))?;
        }
        Ok(offsets)
    }

    async fn planned(
        &self,
        client: &mut Client,
        group: &str,
        wanted: BTreeSet<TopicPartition>,
        present: &Offsets,
        shell: &mut Shell,
    ) -> Result<Offsets, Error> {
        let kept = present.iter().filter(|(partition, _)| wanted.contains(partition));
        let mut kept: Offsets = kept.map(|(partition, offset)| (partition.clone(), *offset)).collect();
        let requested = match &self.target {
            ResetTarget::Time(time) => return at(client, wanted, *time, shell).await,
            ResetTarget::Committed => {
                let new = wanted.into_iter().filter(|partition| !kept.contains_key(partition)).collect();
                kept.extend(at(client, new, timestamp::LATEST, shell).await?);
                return Ok(kept);
            }
            ResetTarget::Offset(offset) => wanted.into_iter().map(|partition| (partition, *offset)).collect(),
            ResetTarget::Shifted(by) => {
                kept.into_iter().map(|(partition, offset)| (partition, offset.saturating_add(*by))).collect()
            }
            ResetTarget::These(rows) => {
                let rows: Vec<_> = rows.iter().filter(|row| row.group == group).collect();
                if rows.is_empty() {
                    shell.say(error_text(&format!("No reset plan for group {group} found.")));
                    return Ok(Offsets::new());
                }
                client.operation("describeTopics", async |client| check_rows(client, &rows).await).await?;
                rows.iter().map(|row| (row.partition.clone(), row.offset)).collect()
            }
        };
        within_range(client, requested, shell).await
    }
}

/// The committed offsets of a group.
pub(crate) async fn committed(client: &mut Client, group: &str) -> Result<Offsets, Error> {
    let positions = client.operation("listConsumerGroupOffsets", async |client| groups::committed(client, group).await);
    Ok(positions.await?.into_iter().map(|(partition, position)| (partition, position.offset)).collect())
}

/// The offset of each partition for a time; negative if no record is that new.
pub(crate) async fn list_offsets(
    client: &mut Client,
    of: &BTreeSet<TopicPartition>,
    time: i64,
) -> Result<Offsets, Error> {
    let times: Offsets = of.iter().map(|partition| (partition.clone(), time)).collect();
    let found = client.operation("listOffsets", async |client| {
        client.offsets(&times).await?.into_iter().map(|(partition, offset)| Ok((partition, offset?))).collect()
    });
    found.await
}

/// The first offset of each partition at or after a time, or the end offset if there is no such record.
async fn at(client: &mut Client, of: BTreeSet<TopicPartition>, time: i64, shell: &mut Shell) -> Result<Offsets, Error> {
    let mut offsets = list_offsets(client, &of, time).await?;
    let late: BTreeSet<TopicPartition> =
        offsets.iter().filter(|(_, offset)| **offset < 0).map(|(partition, _)| partition.clone()).collect();
    if !late.is_empty() {
        for TopicPartition { topic, partition } in &late {
            let note = "is empty. Falling back to latest known offset.";
            shell.say(format_args!("\nWarn: Partition {partition} from topic {topic} {note}"));
        }
        offsets.extend(list_offsets(client, &late, timestamp::LATEST).await?);
    }
    Ok(offsets)
}

/// Clamps each offset to the start and the end of its partition, and warns about each change.
async fn within_range(client: &mut Client, mut offsets: Offsets, shell: &mut Shell) -> Result<Offsets, Error> {
    let partitions: BTreeSet<TopicPartition> = offsets.keys().cloned().collect();
    let starts = list_offsets(client, &partitions, timestamp::EARLIEST).await?;
    let ends = list_offsets(client, &partitions, timestamp::LATEST).await?;
    for (partition, offset) in &mut offsets {
        let (start, end) =
            (starts.get(partition).copied().unwrap_or(0), ends.get(partition).copied().unwrap_or(i64::MAX));
        let (limit, how) = if *offset > end { (end, "higher than latest") } else { (start, "lower than earliest") };
        if *offset > end || *offset < start {
            shell.complain(format_args!(
                "WARN New offset ({offset}) is {how} offset for topic partition {partition}. Value will be set to {limit}."
            ));
            *offset = limit;
        }
    }
    Ok(offsets)
}

/// Prints a plan as the CSV of `--export`.
pub(crate) fn export(plan: &Plan, options: &Options, shell: &mut Shell) {
    let is_of_one_group = options.values("group").len() == 1;
    shell.say(offsets_file::export(plan, is_of_one_group));
    if !is_of_one_group {
        offsets_file::warnings(plan).for_each(|warning| shell.complain(warning));
    }
}

pub(crate) fn table(plan: &Plan) -> String {
    let group_width = plan.keys().map(String::len).max().unwrap_or_default().max(15);
    let topics = plan.values().flat_map(|offsets| offsets.keys().map(|partition| partition.topic.len()));
    let topic_width = topics.max().unwrap_or_default().max(15);
    let line = |group: &str, topic: &str, partition: &str, offset: &str| {
        format!("\n{group:<group_width$} {topic:<topic_width$} {partition:<10} {offset}")
    };
    let mut text = if plan.is_empty() { String::new() } else { line("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET") };
    for (group, offsets) in plan {
        for (TopicPartition { topic, partition }, offset) in offsets {
            text += &line(group, topic, &partition.to_string(), &offset.to_string());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_shown_as_a_table() {
        let plan = BTreeMap::from([("g".to_owned(), Offsets::from([(TopicPartition::new("a", 1), 7)]))]);
        assert!(table(&plan).ends_with("\ng               a               1          7"));
        assert_eq!(table(&Plan::new()), "");
    }

    #[test]
    fn a_time_without_a_zone_is_in_utc() {
        assert_eq!(time("2023-11-14T22:13:22.000"), Some(1_700_000_002_000));
        assert_eq!(time("2023-11-14T23:13:22.000+01:00"), Some(1_700_000_002_000));
        assert_eq!(time("2023-11-14"), None);
    }

    #[test]
    fn times_and_partitions_are_read_as_kafka_reads_them() {
        crate::accepted::check("to-datetime", |text| Some(vec![time(text)?.to_string()]));
        crate::accepted::check("topic-and-partitions", |text| {
            Some(listed(text)?.ok()?.iter().map(ToString::to_string).collect())
        });
    }
}
