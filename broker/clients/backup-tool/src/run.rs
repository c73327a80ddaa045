//! `milena backup run`: makes one point, or one in every interval.
//!
//! After a failure, all state is dropped, and the next attempt continues from the newest point in the store, as a new
//! process would.

mod brokers;
mod fetch;
mod groups;
mod metrics;
mod offsets;
mod saver;
mod topics;
mod writer;

use std::time::Duration;

use clap::Args;
use milena_client::Client;
use milena_utils::text::{counted, size};
use tokio::time::{Instant, sleep_until};

use crate::error::Error;
use crate::list::state;
use crate::options::{Cluster, ReadProperties, duration, patterns};
use crate::output::{say, time, warn};
use crate::repository::Repository;
pub(crate) use groups::fetch_offsets;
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
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository, read: ReadProperties) -> Result<(), Error> {
        let selection = Selection {
            included: self.topics.iter().cloned().zip(patterns(&self.topics)?).collect(),
            excluded: patterns(&self.exclude_topics)?,
            schemas_topic: self.schemas_topic.clone(),
        };
        let client = self.cluster.client(read)?;
        say(format_args!("Backing up to {}.", repository.description()));
        if let Some(interval) = self.every {
            return self.repeat(repository, &client, &selection, interval).await;
        }

        let start = if self.full { Start::Empty } else { Start::NewestPoint };
        let mut saver = Saver::load(repository, client, &selection, start, Metrics::default()).await?;
        let Saved { point, .. } = report(saver.make_point().await?);
        if point.stale_partitions > 0 {
            return Err(Error::failed("The point lacks the new records of some partitions."));
        }
        Ok(())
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
        loop {
            let loaded = Saver::load(repository, client.fork(), selection, Start::NewestPoint, metrics.clone()).await;
            let error = match loaded {
                Err(error) => error,
                Ok(mut saver) => loop {
                    let next = Instant::now() + interval;
                    match saver.make_point().await {
                        Ok(saved) => drop(report(saved)),
                        Err(error) => break error,
                    }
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

fn report(saved: Saved) -> Saved {
    let Saved { name, point, bytes } = &saved;
    say(format_args!(
        "Saved the point {name} of {}: {}, {} of new records, {}.",
        time(point.time_ms),
        counted(point.topics, "topic"),
        size(*bytes),
        state(point)
    ));
    saved
}
