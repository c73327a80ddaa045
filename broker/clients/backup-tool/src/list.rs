//! `milena backup list`.

use clap::Args;
use milena_backup::catalog::Point;
use milena_utils::text::counted;
use serde_json::json;

use crate::error::Error;
use crate::output::{say, time, warn};
use crate::repository::Repository;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Print one JSON object for each point
    #[arg(long)]
    json: bool,
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository) -> Result<(), Error> {
        let catalog = repository.catalog().await?;
        if catalog.listed().next().is_none() {
            warn(format_args!("The store {} has no point.", repository.description()));
        } else if !self.json {
            say(format_args!("{:24}   {:30}   TOPICS   PARTITIONS   STATE", "TIME", "POINT"));
        }

        for (name, point) in catalog.listed() {
            if self.json {
                say(json!({
                    "name": name,
                    "time": time(point.time_ms),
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
                say(format_args!("{}   {name}   {topics:6}   {partitions:10}   {}", time(*time_ms), state(point)));
            }
        }

        for ((kind, name), error) in &catalog.unreadable {
            warn(repository.damaged(*kind, *name, error.clone()));
        }
        if catalog.unreadable.is_empty() { Ok(()) } else { Err(Error::refused("The list may be incomplete.")) }
    }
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
