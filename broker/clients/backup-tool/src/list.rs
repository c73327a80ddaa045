//! `milena backup list`.

use std::collections::BTreeSet;

use clap::Args;
use futures_util::{StreamExt as _, stream};
use milena_backup::catalog::{Catalog, Point};
use milena_backup::history::{Cause, Change, History};
use milena_backup::manifest::Topic;
use milena_backup::object::Name;
use milena_protocol::Timestamp;
use milena_utils::text::{counted, first_lines};
use serde_json::{Value, json};

use crate::error::Error;
use crate::history::{Reader, Wanted, describe, unless_damaged};
use crate::options::patterns;
use crate::output::{say, some, time, warn};
use crate::repository::Repository;

/// Maximum number of warnings about clocks.
const CLOCK_WARNINGS_MAX: usize = 3;
const CONCURRENT_READS: usize = 4;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Show the id and the offsets of these topics in each point, and where they were replaced or lost their records
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    topics: Vec<String>,
    /// Print one JSON object for each point, or with --topics for each topic in each point
    #[arg(long)]
    json: bool,
}

/// One topic in one point.
struct Row<'a> {
    name: Name,
    point: &'a Point,
    topic: &'a str,
    /// `None` in the first point that lacks the topic.
    saved: Option<&'a Topic>,
    change: Option<&'a Change>,
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository) -> Result<(), Error> {
        let wanted = Wanted { included: patterns(&self.topics)?, excluded: Vec::new() };
        let mut reader = Reader::new(repository, wanted);
        let catalog = repository.catalog().await?;
        if catalog.listed().next().is_none() {
            warn(format_args!("The store {} has no point.", repository.description()));
        } else if self.topics.is_empty() {
            self.show_points(&catalog);
        } else {
            Box::pin(self.show_topics(repository, &catalog, &mut reader)).await?;
        }

        clock_warnings(&catalog).iter().for_each(warn);
        for ((kind, name), error) in &catalog.unreadable {
            warn(repository.damaged(*kind, *name, error.clone()));
        }
        if let Some(damage) = &reader.damage {
            warn(damage);
        }
        let is_whole = catalog.unreadable.is_empty() && reader.damage.is_none();
        if is_whole { Ok(()) } else { Err(Error::refused("The list may be incomplete.")) }
    }

    fn show_points(&self, catalog: &Catalog) {
        if !self.json {
            say(format_args!("{:24}   {:30}   TOPICS   PARTITIONS   STATE", "TIME", "POINT"));
        }
        let steps = catalog.clock_steps();
        for (name, point) in catalog.listed() {
            if self.json {
                say(json!({
                    "name": name,
                    "time": time(point.time_ms),
                    "clock_went_back": steps.contains_key(&name),
                    "cluster_id": point.cluster_id,
                    "atomic": point.not_atomic.is_none(),
                    "not_atomic_because": point.not_atomic,
                    "topics": point.topics,
                    "partitions": point.partitions,
                    "stale_partitions": point.stale_partitions,
                    "missing_partitions": point.missing_partitions,
                    "late_partitions": point.late_partitions,
                    "lost_offsets": point.lost_offsets,
                }));
            } else {
                let Point { time_ms, topics, partitions, .. } = point;
                let clock = if steps.contains_key(&name) { "; the clock went back" } else { "" };
                say(format_args!(
                    "{}   {name}   {topics:6}   {partitions:10}   {}{clock}",
                    time(*time_ms),
                    state(point)
                ));
            }
        }
    }

    /// Prints the rows of each point as soon as its manifest is read.
    async fn show_topics(&self, repository: &Repository, catalog: &Catalog, reader: &mut Reader) -> Result<(), Error> {
        let listed: Vec<_> = catalog.listed().collect();
        let mut history = History::default();
        let mut has_rows = false;
        let reads = listed.iter().map(|(_, point)| repository.manifest(&point.manifest));
        let mut reads = stream::iter(reads).buffered(CONCURRENT_READS).enumerate();
        while let Some((index, read)) = reads.next().await {
            let (name, point) = listed[index];
            let manifest = unless_damaged(read, &mut reader.damage)?;
            if let Some(changes) = &point.changes {
                history.add(name, changes, |topic| reader.wanted.includes(topic));
            } else if let Some(manifest) = &manifest {
                let changes = reader.changes(&history, &listed[..index], point.time_ms, manifest).await?;
                history.add(name, &changes, |_| true);
            }
            let Some(manifest) = manifest else { continue };

            let topics = manifest.topics.keys().map(String::as_str).filter(|topic| reader.wanted.includes(topic));
            let topics: BTreeSet<&str> = topics.chain(history.topics_changed_in(name)).collect();
            for topic in topics {
                if !std::mem::replace(&mut has_rows, true) && !self.json {
                    say(format_args!("{:24}   {:30}   {:22}   PARTITIONS   TOPIC AND OFFSETS", "TIME", "POINT", "ID"));
                }
                let row =
                    Row { name, point, topic, saved: manifest.topics.get(topic), change: history.change(topic, name) };
                if self.json {
                    say(row.json());
                } else {
                    row.lines().iter().for_each(say);
                }
            }
        }
        if !has_rows {
            warn(format_args!("No point has a topic that matches {}.", some(&self.topics)));
        }
        Ok(())
    }
}

impl Row<'_> {
    /// The marks, each on its own line, and then the topic.
    fn lines(&self) -> Vec<String> {
        let Self { name, point, topic, saved, change } = *self;
        let mut lines = Vec::new();
        if let Some(mark) = change.and_then(|change| change.mark.as_ref()) {
            lines.push(format!("-- {topic} {}. The last point before that is {}.", describe(mark), mark.before));
        }
        if let Some(from) = change.and_then(|change| change.restored_from) {
            lines.push(format!("-- {topic} looks like a restore of {from}."));
        }
        if change.is_some_and(|change| change.lowered_from.is_some()) {
            lines.push(format!("-- The retention of {topic} was lowered."));
        }

        if let Some(Topic { id, partitions, .. }) = saved {
            let ranges = partitions.iter().map(|partition| partition.saved);
            let ranges =
                ranges.map(|it| it.map_or_else(|| "missing".to_owned(), |it| format!("{}..{}", it.start, it.end)));
            let (time, count) = (time(point.time_ms), partitions.len());
            lines.push(format!("{time}   {name}   {id:22}   {count:10}   {topic} {}", some(ranges)));
        }
        lines
    }

    fn json(&self) -> Value {
        let mark = self.change.and_then(|change| change.mark.as_ref());
        let cause = mark.map(|mark| match mark.cause {
            Cause::Replaced => "replaced",
            Cause::Deleted => "deleted",
            Cause::Lost(_) => "lost_records",
        });
        let partitions = self.saved.into_iter().flat_map(|topic| &topic.partitions);
        let offsets: Vec<Option<Value>> =
            partitions.map(|it| it.saved.map(|saved| json!({"start": saved.start, "end": saved.end}))).collect();
        json!({
            "name": self.name,
            "time": time(self.point.time_ms),
            "topic": self.topic,
            "id": self.saved.map(|topic| &topic.id),
            "partitions": offsets.len(),
            "offsets": offsets,
            "mark": cause,
            "last_point_before": mark.map(|mark| mark.before),
            "restored_from": self.change.and_then(|change| change.restored_from),
        })
    }
}

/// A warning for each point whose time is before that of the previous point, newest first.
pub(crate) fn clock_warnings(catalog: &Catalog) -> Vec<String> {
    let steps = catalog.clock_steps().into_iter().rev();
    let lines = steps.map(|(name, previous_ms)| clock_warning(name, catalog.points[&name].time_ms, previous_ms));
    first_lines(lines, CLOCK_WARNINGS_MAX)
}

pub(crate) fn clock_warning(name: Name, time_ms: Timestamp, previous_ms: Timestamp) -> String {
    format!(
        "Warning: the clock went back from {} to {} before the point {name}. One of these times is wrong. Check the \
         clock of the machine that runs the backup.",
        time(previous_ms),
        time(time_ms)
    )
}

/// Whether a point is atomic, and what it lacks.
pub(crate) fn state(point: &Point) -> String {
    let mut parts = vec![match &point.not_atomic {
        None => "atomic".to_owned(),
        Some(reason) => format!("may split transactions ({reason})"),
    }];
    if point.missing_partitions > 0 {
        parts.push(format!("{} missing", counted(point.missing_partitions, "partition")));
    }
    if point.stale_partitions > point.missing_partitions {
        parts.push(format!(
            "{} not up to date",
            counted(point.stale_partitions - point.missing_partitions, "partition")
        ));
    }
    if point.late_partitions > 0 {
        parts.push(format!("{} may lack tombstones", counted(point.late_partitions, "partition")));
    }
    if point.lost_offsets > 0 {
        parts.push(format!("{} deleted before they were saved", counted(point.lost_offsets as usize, "offset")));
    }
    parts.join("; ")
}
