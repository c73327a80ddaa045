//! `--list` and `--describe`.

use std::{cmp::Reverse, collections::BTreeMap};

use milena_client::{
    Error,
    mirrors::{Comparison, Group, Mirror, Partition, Progress, State, Topic, Unseen},
};
use milena_utils::text::{and_more, counted};

use super::session::{Session, refusal, section};
use crate::{
    options::Options,
    table::{columns, columns_without},
};

/// Maximum partitions in the table.
const ROWS_MAX: usize = 100;
const UNKNOWN: &str = "unknown";

type Row<'a> = (&'a Topic, &'a Partition);

pub(super) async fn run(session: &mut Session<'_>, options: &Options) -> Result<(), Error> {
    let mirrors = session.mirrors().await?;
    if options.has("json") {
        let json = serde_json::to_string_pretty(&mirrors).map_err(|error| refusal(error.to_string()))?;
        session.say(json.lines().map(str::to_owned));
    } else if options.has("list") {
        let row = |it: &Mirror| {
            vec![it.name.clone(), it.topics.len().to_string(), it.source_cluster_id.clone(), servers(it).to_owned()]
        };
        let headers = [("MIRROR", 0), ("TOPICS", 0), ("SOURCE-CLUSTER-ID", 0), ("BOOTSTRAP-SERVERS", 0)];
        session.say(columns(&headers, mirrors.iter().map(row).map(cells)).lines().map(str::to_owned));
    } else if mirrors.is_empty() {
        session.say(["There are no mirrors.".to_owned()]);
    } else {
        session.say(mirrors.iter().map(lines).collect::<Vec<_>>().join(&String::new()));
    }
    Ok(())
}

/// The address of the source.
pub(super) fn servers(mirror: &Mirror) -> &str {
    mirror.config.get("bootstrap.servers").and_then(Option::as_deref).unwrap_or("SOURCE")
}

pub(super) fn rows(topics: &[Topic]) -> impl Iterator<Item = Row<'_>> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)))
}

pub(super) fn seconds(milliseconds: i64) -> String {
    format!("{:.1}", milliseconds as f64 / 1000.0)
}

/// A line break in a cell would look like another row.
fn cells(row: Vec<String>) -> Vec<String> {
    row.into_iter().map(|cell| cell.replace('\n', "?")).collect()
}

fn lines(mirror: &Mirror) -> Vec<String> {
    let mut states: BTreeMap<State, usize> = BTreeMap::new();
    for topic in &mirror.topics {
        *states.entry(topic.state).or_default() += 1;
    }
    let states: Vec<String> = states.iter().map(|(state, count)| format!("{count} {}", state.name())).collect();
    let mut lines = vec![
        format!("Mirror {} of the cluster {} at {}", mirror.name, mirror.source_cluster_id, servers(mirror)),
        format!("Topics: {}", if states.is_empty() { "none".to_owned() } else { states.join(", ") }),
    ];
    lines.extend(total_lag(&mirror.topics));
    lines.extend(unknown_late_writes(&mirror.topics));

    let late = rows(&mirror.topics).filter_map(|(topic, partition)| {
        let late = partition.progress.as_ref()?.late_records.filter(|late| *late > 0)?;
        Some(format!("{}-{}: {}", topic.name, partition.index, counted(late as usize, "offset")))
    });
    let mut groups: Vec<&Group> = mirror.groups.iter().collect();
    groups.sort_by_key(|group| {
        Reverse((group.is_unseen, group.partitions_behind, group.partitions_ahead, group.partitions_not_copied))
    });
    for part in [
        table(&mirror.topics),
        problems(mirror),
        not_seen(mirror),
        section("Late writes at the source, which were not copied because they came after the cutover:", late),
        section("Groups:", groups.into_iter().map(group)),
        section("Users without a SCRAM credential in this cluster:", mirror.missing_users.iter().cloned()),
    ] {
        if !part.is_empty() {
            lines.push(String::new());
            lines.extend(part);
        }
    }
    lines
}

/// The lag of the partitions that are not cut over.
fn total_lag(topics: &[Topic]) -> Option<String> {
    let copied: Vec<Option<&Progress>> = rows(topics).filter(is_copied).map(|(_, it)| it.progress.as_ref()).collect();
    let known: Vec<&Progress> = copied.iter().flatten().copied().filter(|it| it.lag_records.is_some()).collect();
    let records = known.iter().filter_map(|it| it.lag_records).fold(0, i64::saturating_add);
    let time = known.iter().map(|it| it.lag_ms).collect::<Option<Vec<i64>>>().and_then(|all| all.into_iter().max());
    let time = time.map_or_else(|| "an unknown time".to_owned(), |time| format!("at most {} s", seconds(time)));
    match (copied.len() - known.len(), known.len()) {
        (0, 0) => None,
        (0, _) => Some(format!("Lag: {records} records and {time}")),
        (_, 0) => Some("Lag: unknown".to_owned()),
        (unknown, _) => Some(format!(
            "Lag: unknown in {}; {records} records and {time} in the others",
            counted(unknown, "partition")
        )),
    }
}

fn unknown_late_writes(topics: &[Topic]) -> Option<String> {
    let stopped = rows(topics).filter(|(_, partition)| partition.stop_offset.is_some());
    let count = stopped.filter(|(_, it)| it.progress.as_ref().is_none_or(|it| it.late_records.is_none())).count();
    (count > 0).then(|| format!("Late writes at the source: unknown in {}", counted(count, "partition")))
}

pub(super) fn is_copied((topic, partition): &Row<'_>) -> bool {
    topic.state != State::Stopped && partition.stop_offset.is_none()
}

fn table(topics: &[Topic]) -> Vec<String> {
    let mut shown: Vec<Row<'_>> = rows(topics).collect();
    let count = shown.len();
    if count == 0 {
        return Vec::new();
    }
    if count > ROWS_MAX {
        shown.sort_by_key(|row| {
            let lag = row.1.progress.as_ref().and_then(|progress| progress.lag_records);
            Reverse((row.0.state == State::Failed, is_copied(row), lag.unwrap_or(i64::MAX)))
        });
        shown.truncate(ROWS_MAX);
    }

    let hidden: &[&str] = if shown.iter().any(|(_, it)| it.stop_offset.is_some()) { &[] } else { &["STOP-OFFSET"] };
    let headers = ["TOPIC", "PARTITION", "STATE", "SOURCE-END", "END", "STOP-OFFSET", "LAG", "LAG-SECONDS"];
    let table = columns_without(hidden, &headers.map(|name| (name, 0)), shown.iter().map(row).map(cells));
    let mut lines: Vec<String> = table.lines().map(str::to_owned).collect();
    if count > ROWS_MAX {
        lines.push(format!(
            "These {ROWS_MAX} of {count} partitions are furthest behind. Use --topics to select other topics, or \
             --json to show all partitions."
        ));
    }
    lines
}

fn row(row: &Row<'_>) -> Vec<String> {
    let (topic, partition) = *row;
    let progress = partition.progress.as_ref();
    let number = |value: Option<i64>| value.map_or_else(|| UNKNOWN.to_owned(), |value| value.to_string());
    let lag = |text: String| if is_copied(row) { text } else { "-".to_owned() };
    vec![
        topic.name.clone(),
        partition.index.to_string(),
        topic.state.name().to_owned(),
        number(progress.and_then(|it| it.source_end)),
        number(progress.map(|it| it.end)),
        partition.stop_offset.map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
        lag(number(progress.and_then(|it| it.lag_records))),
        lag(progress.and_then(|it| it.lag_ms).map_or_else(|| UNKNOWN.to_owned(), seconds)),
    ]
}

/// Lists the reasons of failed topics, and all errors. Each message appears once, with the first topic, partition or
/// group that it concerns.
pub(super) fn problems(mirror: &Mirror) -> Vec<String> {
    let failed = mirror.topics.iter().filter(|topic| topic.state == State::Failed);
    let failed = failed.map(|topic| format!("{}: {}", topic.name, topic.reason.as_deref().unwrap_or(UNKNOWN)));

    let of_mirror = mirror.errors.iter().map(|error| {
        let group = error.group.as_ref().map(|group| format!("group {group}"));
        (error.topic.clone().or(group), &*error.message)
    });
    let of_partitions = rows(&mirror.topics).filter_map(|(topic, partition)| {
        let message = partition.progress.as_ref()?.error.as_deref()?;
        Some((Some(format!("{}-{}", topic.name, partition.index)), message))
    });
    let mut subjects: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (subject, message) in of_mirror.chain(of_partitions) {
        subjects.entry(message).or_default().extend(subject);
    }
    let mut errors: Vec<(&str, Vec<String>)> = subjects.into_iter().collect();
    errors.sort_by_key(|(_, subjects)| !subjects.is_empty());
    let errors = errors.into_iter().map(|(message, subjects)| match &subjects[..] {
        [] => message.to_owned(),
        [subject, others @ ..] => format!("{}: {message}", and_more(subject, others.len())),
    });
    [section("Failed topics:", failed), section("Errors:", errors)].concat()
}

/// Lists the items that the mirror could not verify. Each reason appears once for each subject, with the first item
/// that it concerns.
pub(super) fn not_seen(mirror: &Mirror) -> Vec<String> {
    let (unseen, mut alike) = (mirror.unseen(), BTreeMap::new());
    for it in &unseen {
        alike.entry((it.subject, it.name.is_some(), &it.reason)).or_insert((it, 0_usize)).1 += 1;
    }
    let line = |(first, count): (&Unseen, usize)| match count {
        1 => first.to_string(),
        _ => format!("{first} (and {} more)", count - 1),
    };
    section("Unverified, so these may differ from the source:", alike.into_values().map(line))
}

pub(super) fn group(group: &Group) -> String {
    let kind = if group.is_share_group { " (share group)" } else { "" };
    let state = match group.offsets() {
        Comparison::Equal => format!("has the source's offsets as of {} s ago", seconds(group.age_ms)),
        Comparison::Different(text) | Comparison::NotSeen(text) => text,
    };
    format!("{}{kind} {state}", group.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mirror(progress: Vec<Option<Progress>>) -> Mirror {
        let partitions =
            (0..).zip(progress).map(|(index, progress)| Partition { index, progress, ..Partition::default() });
        let topic = Topic { name: "t".to_owned(), partitions: partitions.collect(), ..Topic::default() };
        Mirror { topics: vec![topic], ..Mirror::default() }
    }

    fn behind(lag: i64) -> Progress {
        Progress {
            end: 5,
            source_end: Some(5 + lag),
            lag_records: Some(lag),
            lag_ms: Some(lag * 100),
            ..Progress::default()
        }
    }

    #[test]
    fn unknown_lag_is_not_shown_as_zero() {
        let lines = lines(&mirror(vec![Some(behind(12)), None]));
        assert_eq!(lines[2], "Lag: unknown in 1 partition; 12 records and at most 1.2 s in the others");
        assert_eq!(lines[5], "t     0         MIRRORING 17         5       12      1.2");
        assert_eq!(lines[6], "t     1         MIRRORING unknown    unknown unknown unknown");
        assert_eq!(total_lag(&mirror(vec![None]).topics).unwrap(), "Lag: unknown");
    }

    #[test]
    fn a_silent_source_may_have_late_writes() {
        let mut topics = mirror(vec![Some(Progress { late_records: Some(0), ..behind(0) }), Some(behind(0))]).topics;
        topics[0].partitions[0].stop_offset = Some(5);
        assert_eq!(unknown_late_writes(&topics), None);
        topics[0].partitions[1].stop_offset = Some(5);
        assert_eq!(unknown_late_writes(&topics).unwrap(), "Late writes at the source: unknown in 1 partition");
    }

    #[test]
    fn a_group_that_is_ahead_does_not_have_the_offsets_of_the_source() {
        assert!(group(&Group { partitions_ahead: 1, ..Group::default() }).contains("is ahead of the source"));
    }

    #[test]
    fn many_partitions_fit_on_a_few_screens() {
        let progress = (0..10_000).map(|lag| Some(Progress { error: Some("No route.".to_owned()), ..behind(lag) }));
        let lines = lines(&mirror(progress.collect()));
        assert!(lines.len() < 120 && lines[5].starts_with("t     9999 "), "{lines:#?}");
        assert!(lines.iter().any(|line| line == "  t-0 and 9999 more: No route."), "{lines:#?}");
    }
}
