//! `kafka-consumer-groups.sh --reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use milena_client::{
    Client, Error, TopicPartition, check,
    consumer::time_before,
    error::code,
    groups::{commit, committed, describe},
    timestamp,
};
use regex::Regex;

use super::{chosen, error_text, failed};
use crate::{
    java, offsets_file,
    options::Options,
    shell::{End, Shell},
};

/// Options that say where to.
const PLACES: [&str; 8] =
    ["to-offset", "shift-by", "to-datetime", "by-duration", "to-earliest", "to-latest", "to-current", "from-file"];

type Offsets = BTreeMap<TopicPartition, i64>;

/// Where offsets are moved to.
#[derive(Debug, PartialEq, Eq)]
enum Place {
    Offset(i64),
    Shifted(i64),
    /// The first offset since then; also `timestamp::EARLIEST` and `LATEST`.
    Time(i64),
    Committed,
    These(Vec<offsets_file::Row>),
}

pub(super) async fn run(client: &mut Client, options: &Options, shell: &mut Shell) -> Result<(), End> {
    let (execute, export) = (options.has("execute"), options.has("export"));
    if execute && options.has("dry-run") {
        return Err(options.usage("Option [reset-offsets] only accepts one of [execute] and [dry-run]"));
    }
    for place in PLACES {
        let others: Vec<&str> = PLACES.into_iter().filter(|other| *other != place).collect();
        options.excludes(place, &others)?;
    }
    if !execute && !options.has("dry-run") {
        shell.complain(
            "WARN: No action will be performed as the --execute option is missing. Add --dry-run to say that this is meant.",
        );
    }
    let groups = chosen(client, options).await?;
    let place = place(options, &groups)?;
    let mut plan = BTreeMap::new();
    for group in groups {
        let described = client.operation("describeConsumerGroups", async |client| describe(client, &group).await).await;
        let state = match described {
            Ok(described) => described.state,
            Err(error) if error.is(code::GROUP_ID_NOT_FOUND) => "Dead".to_owned(),
            Err(error) => return Err(failed(error)),
        };
        if !["Empty", "Dead"].contains(&&*state) {
            shell.say(error_text(&format!(
                "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
            )));
            plan.insert(group, Offsets::new());
            continue;
        }
        let offsets = planned(client, options, &group, &place, shell).await?;
        if execute && !offsets.is_empty() {
            let done =
                client.operation("alterConsumerGroupOffsets", async |client| commit(client, &group, &offsets).await);
            done.await.map_err(failed)?;
        }
        plan.insert(group, offsets);
    }
    let is_of_one_group = options.values("group").len() == 1;
    shell.say(if export { offsets_file::export(&plan, is_of_one_group) } else { table(&plan) });
    if export && !is_of_one_group {
        offsets_file::warnings(&plan).for_each(|warning| shell.complain(warning));
    }
    Ok(())
}

fn place(options: &Options, groups: &[String]) -> Result<Place, End> {
    let Some(place) = options.only_one_of(&PLACES) else {
        let places = PLACES.map(|place| format!("[{place}]")).join(", ");
        return Err(
            options.usage(format!("Option '[reset-offsets]' requires one of the following scenarios: {places}"))
        );
    };
    let text = options.value(place)?.unwrap_or_default();
    let wrong = || End::failed(format!("Cannot parse argument '{text}' of option {place}"));
    Ok(match place {
        "to-offset" => Place::Offset(text.parse().map_err(|_| wrong())?),
        "shift-by" => Place::Shifted(text.parse().map_err(|_| wrong())?),
        "to-datetime" => Place::Time(time(text).ok_or_else(wrong)?),
        "by-duration" => Place::Time(time_before(text).ok_or_else(wrong)?),
        "to-earliest" => Place::Time(timestamp::EARLIEST),
        "to-latest" => Place::Time(timestamp::LATEST),
        "to-current" => Place::Committed,
        _ => Place::These(offsets_file::read(text, groups)?),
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

/// Java's `SimpleDateFormat` takes numbers of any width and blanks before them, and ignores text after the zone.
fn as_iso_8601(text: &str) -> Option<String> {
    let pattern = r"^N-N-NTN:N:N\.N[ \t]*(Z|[+-]\d\d(?::\d\d)?)".replace('N', r"[ \t]*(\d+)");
    let (_, [numbers @ .., zone]) = Regex::new(&pattern).expect("the pattern is valid").captures(text)?.extract::<8>();
    let [year, month, day, hour, minute, second, ms] = numbers.map(|number| number.parse::<u16>().ok());
    let ms = ms.filter(|ms| *ms < 1000)?;
    Some(format!("{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{ms:03}{zone}", year?, month?, day?, hour?, minute?, second?))
}

/// The partitions that were named as `topic` or `topic:0,1`. They must exist.
pub(super) async fn partitions(client: &mut Client, topics: &[&str]) -> Result<BTreeSet<TopicPartition>, Error> {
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
    (!list.is_empty()).then(|| Error::new(code::UNKNOWN_TOPIC_OR_PARTITION, Some(&message)).at_once())
}

/// Refuses the first row of a file that names no existing partition.
async fn check_rows(client: &mut Client, rows: &[&offsets_file::Row]) -> Result<(), Error> {
    let names: BTreeSet<&str> = rows.iter().map(|row| &*row.partition.topic).collect();
    let topics = client.topics(Some(&Vec::from_iter(names)), false).await?;
    for offsets_file::Row { place, partition, .. } in rows {
        let error = match topics.get(&partition.topic) {
            Some(Ok(topic)) if topic.leaders.get(partition.partition as usize).is_some() => continue,
            Some(Err(error)) if !error.is(code::UNKNOWN_TOPIC_OR_PARTITION) => error.clone(),
            _ => missing([partition].into_iter()).expect("one partition is missing"),
        };
        return Err(Error { message: format!("{error} ({place})"), ..error });
    }
    Ok(())
}

async fn planned(
    client: &mut Client,
    options: &Options,
    group: &str,
    place: &Place,
    shell: &mut Shell,
) -> Result<Offsets, End> {
    if let Place::These(rows) = place {
        let rows: Vec<_> = rows.iter().filter(|row| row.group == group).collect();
        if rows.is_empty() {
            shell.say(error_text(&format!("No reset plan for group {group} found")));
            return Ok(Offsets::new());
        }
        client.operation("describeTopics", async |client| check_rows(client, &rows).await).await.map_err(failed)?;
        return within_range(client, rows.iter().map(|row| (row.partition.clone(), row.offset)).collect(), shell).await;
    }
    let present = client.operation("listConsumerGroupOffsets", async |client| committed(client, group).await);
    let present: Offsets = present
        .await
        .map_err(failed)?
        .into_iter()
        .map(|(partition, committed)| (partition, committed.offset))
        .collect();
    let topics = options.values("topic");
    let wanted = if options.has("all-topics") {
        present.keys().cloned().collect()
    } else if topics.is_empty() {
        return Err(options.usage("One of the reset scopes should be defined: --all-topics, --topic."));
    } else {
        client.operation("describeTopics", async |client| partitions(client, &topics).await).await.map_err(failed)?
    };
    match place {
        Place::Offset(offset) => {
            within_range(client, wanted.into_iter().map(|partition| (partition, *offset)).collect(), shell).await
        }
        Place::Shifted(by) => {
            let mut shifted = Offsets::new();
            for partition in wanted {
                let Some(offset) = present.get(&partition) else {
                    let why = "since there is no current committed offset";
                    return Err(options.usage(format!("Cannot shift offset for partition {partition} {why}")));
                };
                shifted.insert(partition, offset.saturating_add(*by));
            }
            within_range(client, shifted, shell).await
        }
        Place::Time(time) => at(client, wanted, *time, shell).await,
        Place::Committed | Place::These(_) => {
            let (kept, new): (BTreeSet<_>, BTreeSet<_>) =
                wanted.into_iter().partition(|partition| present.contains_key(partition));
            let mut offsets = at(client, new, timestamp::LATEST, shell).await?;
            offsets.extend(present.into_iter().filter(|(partition, _)| kept.contains(partition)));
            Ok(offsets)
        }
    }
}

/// The first offset of each partition since a time. A partition without such a record gives its end.
async fn at(client: &mut Client, of: BTreeSet<TopicPartition>, time: i64, shell: &mut Shell) -> Result<Offsets, End> {
    let times: Offsets = of.into_iter().map(|partition| (partition, time)).collect();
    let found = client.operation("listOffsets", async |client| {
        client.offsets(&times).await?.into_iter().map(|(partition, offset)| Ok((partition, offset?))).collect()
    });
    let mut offsets: Offsets = found.await.map_err(failed)?;
    let late: BTreeSet<TopicPartition> =
        offsets.iter().filter(|(_, offset)| **offset < 0).map(|(partition, _)| partition.clone()).collect();
    if !late.is_empty() {
        for TopicPartition { topic, partition } in &late {
            let note = "is empty. Falling back to latest known offset.";
            shell.say(format_args!("\nWarn: Partition {partition} from topic {topic} {note}"));
        }
        offsets.extend(Box::pin(at(client, late, timestamp::LATEST, shell)).await?);
    }
    Ok(offsets)
}

/// Offsets between the start and the end of their partitions.
async fn within_range(client: &mut Client, mut offsets: Offsets, shell: &mut Shell) -> Result<Offsets, End> {
    let partitions: BTreeSet<TopicPartition> = offsets.keys().cloned().collect();
    let starts = at(client, partitions.clone(), timestamp::EARLIEST, shell).await?;
    let ends = at(client, partitions, timestamp::LATEST, shell).await?;
    for (partition, offset) in &mut offsets {
        let (start, end) =
            (starts.get(partition).copied().unwrap_or(0), ends.get(partition).copied().unwrap_or(i64::MAX));
        let (limit, how) = if *offset > end { (end, "higher than latest") } else { (start, "lower than earliest") };
        if *offset > end || *offset < start {
            shell.complain(format_args!(
                "WARN New offset ({offset}) is {how} offset for topic partition {partition}. Value will be set to {limit}"
            ));
            *offset = limit;
        }
    }
    Ok(offsets)
}

fn table(plan: &BTreeMap<String, Offsets>) -> String {
    let group_width = plan.keys().map(String::len).max().unwrap_or_default().max(15);
    let topics = plan.values().flat_map(|offsets| offsets.keys().map(|partition| partition.topic.len()));
    let topic_width = topics.max().unwrap_or_default().max(15);
    let line = |group: &str, topic: &str, partition: &str, offset: &str| {
        format!("\n{group:<group_width$} {topic:<topic_width$} {partition:<10} {offset}")
    };
    let mut text = line("GROUP", "TOPIC", "PARTITION", "NEW-OFFSET");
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
