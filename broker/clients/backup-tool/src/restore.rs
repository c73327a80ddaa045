//! `milena backup restore`. It may be killed at any step, and the same command then continues.
//!
//! The order is ACLs, schemas, topics, group offsets, records and quotas. Only then do the topics serve clients, the
//! schemas topic first. So damage in any chunk leaves all of them closed.

mod advice;
mod copy;
mod denials;
mod existing;
mod groups;
mod options;
mod plan;
mod point;
mod schemas;
mod select;
mod settings;
mod space;

use std::collections::BTreeMap;
use std::path::Path;

use milena_backup::catalog::Point;
use milena_backup::chunk::Chunk;
use milena_backup::manifest::{Manifest, Needs};
use milena_backup::object::Name;
use milena_backup::restore::Replay;
use milena_client::Client;
use milena_client::restore::State;
use milena_utils::text::counted;

use crate::error::Error;
use crate::list::state;
use crate::options::ReadProperties;
use crate::output::{Progress, say, time};
use crate::repository::Repository;
pub(crate) use options::Options;
use options::Part;
use plan::Plan;

impl Options {
    pub(crate) async fn run(&self, repository: &Repository, store: &Path, read: ReadProperties) -> Result<(), Error> {
        let options = &Self { store: store.to_owned(), ..self.clone() };
        let client = &mut options.cluster.client(read)?;
        let catalog = repository.catalog().await?;
        let (name, manifest) = Box::pin(point::choose(options, repository, &catalog)).await?;
        if !options.only.is_empty() {
            show_point(name, &catalog.points[&name]);
            return Box::pin(settings::restore_only(options, name, &manifest, client)).await;
        }

        let mut plan = Box::pin(Plan::new(options, repository, &catalog, (name, manifest), client)).await?;
        plan.show();
        if options.dry_run {
            plan.left_out.iter().for_each(say);
            if !plan.applications.is_empty() {
                say("After the restore:");
            }
            plan.applications.iter().for_each(say);
            say("This was a dry run. Nothing was changed.");
            return Ok(());
        }

        let topics = counted(plan.topics.iter().filter(|topic| topic.status.state != State::Finished).count(), "topic");
        if let Err(error) = Box::pin(execute(options, &mut plan, repository, client)).await {
            let advice = "No client can use an unfinished topic. To give up or to choose another point, delete the \
                unfinished topics. When the cause is removed, this command continues:";
            return Err(error.and(advice).line(options.at_point(plan.name).command()));
        }
        say(format_args!("Restored {topics} as of {}.", time(plan.point.time_ms)));
        plan.left_out.iter().for_each(say);
        let outcome = plan.settings.finish();
        plan.applications.iter().for_each(say);
        outcome
    }
}

fn show_point(name: Name, point: &Point) {
    say(format_args!("The point {name} of {}: {}.", time(point.time_ms), state(point)));
}

async fn execute(
    options: &Options,
    plan: &mut Plan,
    repository: &Repository,
    client: &mut Client,
) -> Result<(), Error> {
    // Every broker applies the metadata in order, so it has the ACLs before it has a topic.
    Box::pin(plan.settings.create_acls(client)).await?;
    if let Some(addition) = &plan.added_schemas {
        Box::pin(addition.write(client)).await?;
    }
    Box::pin(copy::create(&mut plan.topics, client)).await?;
    Box::pin(plan.settings.commit_offsets(client)).await?;
    // The plan did not know which disks the new replicas would get.
    Box::pin(space::check(options, &plan.topics, client)).await?;
    Box::pin(copy::fill(&mut plan.topics, repository, client)).await?;
    // An earlier quota would throttle the restore.
    Box::pin(plan.settings.set_quotas(client)).await?;
    Box::pin(copy::open(&plan.topics, client)).await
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
