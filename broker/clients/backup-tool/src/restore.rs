//! `milena backup restore`. It may be killed at any step, and the same command then continues.
//!
//! The order is ACLs, topics, group offsets and records. Only then do the topics serve clients, so that damage in any
//! chunk leaves all of them closed.

mod copy;
mod groups;
mod plan;

use std::collections::BTreeMap;

use clap::Args;
use milena_backup::catalog::{Catalog, Refusal};
use milena_backup::chunk::Chunk;
use milena_backup::manifest::{Manifest, Needs};
use milena_backup::object::Name;
use milena_backup::restore::Replay;
use milena_client::Client;
use milena_client::restore::{self, State};
use milena_protocol::Timestamp;
use milena_utils::text::counted;

use crate::acls;
use crate::error::Error;
use crate::options::{Cluster, ReadProperties, time};
use crate::output::{self, Progress, say};
use crate::repository::Repository;
use plan::Plan;

#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    cluster: Cluster,
    /// Restore the newest point at or before this time, such as 2027-01-04T09:30Z; by default the newest point
    #[arg(long, value_name = "time", value_parser = time)]
    at: Option<Timestamp>,
    /// Restore the point with this name
    #[arg(long, value_name = "name", conflicts_with = "at", value_parser = point_name)]
    point: Option<Name>,
    /// The topics to restore, as regular expressions; by default all
    #[arg(long, value_name = "regex,…", value_delimiter = ',')]
    topics: Vec<String>,
    /// Give the one selected topic this name
    #[arg(long = "as", value_name = "topic", requires = "topics", conflicts_with_all = ["acls", "schemas"])]
    new_name: Option<String>,
    /// Also create the saved ACLs that the cluster lacks
    #[arg(long)]
    acls: bool,
    /// Also restore the schema registry's topic
    #[arg(long)]
    schemas: bool,
    /// Do not restore group offsets
    #[arg(long)]
    no_groups: bool,
    /// Restore a topic without its schema validation if the cluster cannot validate it
    #[arg(long)]
    allow_unvalidated: bool,
    /// By default the saved one, or the number of running brokers if that is smaller
    #[arg(long, value_name = "count", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
}

fn point_name(text: &str) -> Result<Name, String> {
    Name::parse(text).ok_or_else(|| "expected a name that milena backup list prints".to_owned())
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository, read: ReadProperties) -> Result<(), Error> {
        let client = &mut self.cluster.client(read)?;
        let catalog = repository.catalog().await?;
        let name = self.choose(repository, &catalog)?;
        let mut plan = Box::pin(Plan::new(self, repository, &catalog, name, client)).await?;
        plan.show();
        if self.dry_run {
            say("This was a dry run. Nothing was changed.");
            return Ok(());
        }

        let topics = counted(plan.topics.iter().filter(|topic| topic.status.state != State::Finished).count(), "topic");
        Box::pin(execute(&mut plan, repository, client)).await.map_err(|error| {
            error.and(
                "No client can use an unfinished topic. When the cause is removed, the same command \
                 continues. To give up or to choose another point, delete the topics.",
            )
        })?;
        say(format_args!("Restored {topics} as of {}.", output::time(plan.point.time_ms)));
        plan.show_retention(&self.cluster);
        Ok(())
    }

    fn choose(&self, repository: &Repository, catalog: &Catalog) -> Result<Name, Error> {
        if let Some(name) = self.point {
            if catalog.unreadable_points().any(|it| it == name) {
                return Err(repository.explain(catalog, Refusal::Unreadable(name)));
            }
            let listed = catalog.listed().any(|(it, _)| it == name).then_some(name);
            return listed.ok_or_else(|| Error::refused(format_args!("The backup has no point {name}.")));
        }

        match (catalog.at(self.at.unwrap_or(Timestamp::MAX)), catalog.listed().next().zip(self.at)) {
            (Ok((name, _)), _) => Ok(name),
            (Err(Refusal::NoPoint), Some(((_, oldest), at))) => Err(Error::refused(format_args!(
                "The backup has no point at or before {}. Its oldest point is of {}.",
                output::time(at),
                output::time(oldest.time_ms)
            ))),
            (Err(refusal @ Refusal::NoPoint), None) => Err(repository.explain(catalog, refusal)),
            (Err(refusal), _) => Err(repository.explain(catalog, refusal).and("Choose another point with --point.")),
        }
    }
}

async fn execute(plan: &mut Plan, repository: &Repository, client: &mut Client) -> Result<(), Error> {
    if !plan.acls.is_empty() {
        acls::create(client, &plan.acls).await?;
    }
    let mut progress = Progress::new();
    let count = plan.topics.len();
    for (done, topic) in plan.topics.iter_mut().enumerate() {
        progress.show(|| format!("Created {done} of {count} topics."));
        let planned = std::mem::replace(&mut topic.status, restore::begin(client, &topic.new).await?).state;
        // Consumers may have committed since then, so the planned offsets are no longer safe.
        if planned != topic.status.state && topic.status.state != State::Restoring {
            return Err(Error::refused(format_args!("Another process has restored {} meanwhile.", topic.new.name)));
        }
    }
    plan.groups.commit(client).await?;

    let mut unfilled: Vec<_> = plan.topics.iter_mut().filter(|topic| topic.status.state == State::Restoring).collect();
    copy::fill(&mut unfilled, repository, client).await?;

    // Schemas are served before the records that need them.
    plan.topics.sort_by_key(|topic| !topic.has_schemas);
    for (done, topic) in plan.topics.iter().enumerate().filter(|(_, topic)| topic.status.state != State::Finished) {
        progress.show(|| format!("Finished {done} of {count} topics."));
        restore::finish(client, &topic.target(), topic.replay.ranges().map(|(_, saved)| saved.end).collect()).await?;
    }
    Ok(())
}

/// Reads the indexes, and checks that they have all offsets of these topics.
pub(crate) async fn replays<'a>(
    repository: &Repository,
    manifest: &Manifest,
    topics: impl IntoIterator<Item = &'a str>,
) -> Result<BTreeMap<&'a str, Replay>, Error> {
    let mut chunks: BTreeMap<&str, Vec<Chunk>> = topics.into_iter().map(|topic| (topic, Vec::new())).collect();
    let needs = Needs::of(manifest);
    let mut progress = Progress::new();
    for (done, index) in manifest.indexes.iter().enumerate() {
        progress.show(|| format!("Read {done} of {} indexes.", manifest.indexes.len()));
        for chunk in repository.index(&index.object).await?.into_iter().filter(|chunk| needs.includes(chunk)) {
            if let Some(chunks) = chunks.get_mut(&*chunk.topic) {
                chunks.push(chunk);
            }
        }
    }

    let replay = |(topic, chunks): (&'a str, _)| match Replay::new(&manifest.topics[topic], chunks) {
        Ok(replay) => Ok((topic, replay)),
        Err(hole) => Err(Error::refused(format_args!("The backup of {topic} is incomplete: {hole}."))),
    };
    chunks.into_iter().map(replay).collect()
}
