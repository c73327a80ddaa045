//! `milena backup run`: makes one point, or one in every interval.
//!
//! After a failure, all state is dropped, and the next attempt continues from the newest point in the store, as a new
//! process would.

mod brokers;
mod epochs;
mod fetch;
mod groups;
mod metrics;
mod offsets;
mod saver;
mod topics;
mod writer;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use milena_backup::copy_request::{CopyRequest, follow};
use milena_backup::manifest::Manifest;
use milena_backup::streams::omitted_topics;
use milena_client::{Client, pattern::Pattern};
use milena_utils::text::{counted, size};
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::list::state;
use crate::options::{Cluster, ReadProperties, duration, patterns};
use crate::output::{say, time, warn};
use crate::repository::Repository;
use metrics::Metrics;
use saver::{Saved, Saver};
use topics::Selection;
use writer::Start;

/// The longest pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    cluster: Cluster,
    /// The topics to save, as regular expressions; by default all
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    topics: Vec<String>,
    /// The topics to leave out
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    exclude_topics: Vec<String>,
    /// The schema registry's topic, which is saved unless it is excluded
    #[arg(long, value_name = "topic", default_value = "_schemas")]
    schemas_topic: String,
    /// Keep running, and make a point in each such interval, such as 5m
    #[arg(long, value_name = "duration", value_parser = duration)]
    every: Option<Duration>,
    /// Serve metrics for Prometheus at /metrics on this address
    #[arg(long, value_name = "host:port", requires = "every", value_parser = metrics::address)]
    metrics_listener: Option<milena_http::Address>,
    /// Save all records again, so that the new point needs no existing object
    #[arg(long, conflicts_with = "every")]
    full: bool,
    /// Save these topics again from their start, without the records that compaction has removed. The other options
    /// must be those of the regular backup
    #[arg(long, value_name = "regex,…", value_delimiter = ',', conflicts_with_all = ["every", "full"])]
    copy_again: Vec<String>,
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository, read: ReadProperties) -> Result<(), Error> {
        let selection = Selection {
            included: self.topics.iter().cloned().zip(patterns(&self.topics)?).collect(),
            excluded: patterns(&self.exclude_topics)?,
            schemas_topic: self.schemas_topic.clone(),
        };
        let copied_again = patterns(&self.copy_again)?;
        let client = self.cluster.client(read)?;
        say(format_args!("Backing up to {}.", repository.description()));
        if let Some(interval) = self.every {
            return self.repeat(repository, &client, &selection, interval).await;
        }

        let start = if self.full { Start::Empty } else { Start::NewestPoint };
        let mut saver = Saver::load(repository, client, &selection, start, Metrics::default()).await?;
        saver.writer.copy_request = self.copy_request(&copied_again, &saver.manifest)?;
        let Saved { point, .. } = make_point(&mut saver).await?;
        warn_of_omitted_topics(&saver, &selection, &mut BTreeSet::new()).await;
        if point.stale_partitions > 0 {
            return Err(Error::failed("The point lacks the new records of some partitions."));
        }

        if let Some(request) = &point.copy_request {
            say(format_args!(
                "Copied {} again. Records that the source no longer has leave the store when a prune removes the \
                 earlier points, and their objects are older than its --min-age.",
                counted(request.topics.len(), "topic")
            ));
            say("A running backup copies them again too, but may first write points with the old records.");
        }
        Ok(())
    }

    /// `patterns` are those of `--copy-again`. Each must match a saved topic.
    fn copy_request(&self, patterns: &[Pattern], manifest: &Manifest) -> Result<Option<CopyRequest>, Error> {
        let mut topics = BTreeSet::new();
        for (text, pattern) in self.copy_again.iter().zip(patterns) {
            let matching: Vec<&String> = manifest.topics.keys().filter(|name| pattern.matches(name)).collect();
            if matching.is_empty() {
                return Err(Error::refused(format_args!("No topic of the newest point matches {text}.")));
            }
            topics.extend(matching.into_iter().cloned());
        }
        Ok((!topics.is_empty()).then(|| CopyRequest { id: rand::random(), topics }))
    }

    /// Returns only if the configuration is wrong from the start.
    async fn repeat(
        &self,
        repository: &Repository,
        client: &Client,
        selection: &Selection,
        interval: Duration,
    ) -> Result<(), Error> {
        let metrics = Metrics::new(interval);
        let _server = self.metrics_listener.as_ref().map(|address| metrics.serve(address)).transpose()?;
        let mut client = client.fork();
        let mut has_worked = false;
        let mut omitted = BTreeSet::new();
        loop {
            let loaded = Saver::load(repository, client.fork(), selection, Start::NewestPoint, metrics.clone()).await;
            let error = match loaded {
                Err(error) => error,
                Ok(mut saver) => loop {
                    let next = Instant::now() + interval;
                    if let Err(error) = make_point(&mut saver).await {
                        break error;
                    }
                    warn_of_omitted_topics(&saver, selection, &mut omitted).await;
                    // This client knows all brokers, so it outlives the bootstrap servers.
                    client = saver.client().fork();
                    has_worked = true;
                    sleep_until(next).await;
                },
            };

            if !has_worked && !matches!(error, Error::Failed(_)) {
                return Err(error);
            }
            metrics.count_failure();
            warn(error.and("No point was written. The backup tries again."));
            sleep_until(Instant::now() + interval.clamp(Duration::from_secs(1), RETRY_INTERVAL)).await;
        }
    }
}

/// Follows the requests for whole copies, makes a point, and prints it.
async fn make_point(saver: &mut Saver<'_>) -> Result<Saved, Error> {
    let stored = saver.writer.catalog().points.values().filter_map(|point| point.copy_request.as_ref());
    follow(&mut saver.manifest, stored.chain(&saver.writer.copy_request));

    let saved = Box::pin(saver.make_point()).await?;
    let Saved { name, point, bytes } = &saved;
    say(format_args!(
        "Saved the point {name} of {}: {}, {} of new records, {}.",
        time(point.time_ms),
        counted(point.topics, "topic"),
        size(*bytes),
        state(point)
    ));
    Ok(saved)
}

/// Warns if the selection takes only a part of a Streams application. `warned` has the topics of earlier warnings.
async fn warn_of_omitted_topics(saver: &Saver<'_>, selection: &Selection, warned: &mut BTreeSet<String>) {
    if selection.included.is_empty() && selection.excluded.is_empty() {
        return;
    }
    // The point is written, so a failure only postpones the warning to the next one.
    let mut client = saver.client().fork();
    let Ok(topics) = Box::pin(client.topics(None, false)).await else { return };

    let excluded = topics.keys().map(String::as_str).filter(|name| !selection.includes(name));
    for (topic, application) in omitted_topics(&saver.manifest, excluded) {
        if warned.insert(topic.to_owned()) {
            warn(format_args!(
                "Warning: the offsets of the Streams application {application} are saved, but its topic {topic} is \
                 not. After a restore it would lack records. Change --topics or --exclude-topics to include that topic."
            ));
        }
    }
}
