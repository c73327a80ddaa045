//! `milena backup prune`. It may be killed at any step, and may run beside a backup.
//!
//! It writes its record as `milena_backup::catalog` describes. It then removes the points, and the objects that they name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use milena_backup::catalog::{Catalog, Prune, Refusal};
use milena_backup::manifest::Needs;
use milena_backup::object::{Kind, Name, ObjectRef, seal};
use milena_utils::text::{counted, size};

use crate::error::Error;
use crate::list::clock_warnings;
use crate::options::duration;
use crate::output::{Progress, now, say, time, warn};
use crate::repository::{Listed, Repository};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Keep the points of this period, such as 14d; the newest point is always kept
    #[arg(long, value_name = "duration", value_parser = duration)]
    keep: Duration,
    /// Leave younger objects in the store, even if no point needs them
    #[arg(long, value_name = "duration", value_parser = duration, default_value = "1d")]
    min_age: Duration,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl Options {
    pub(crate) async fn run(&self, repository: &Repository) -> Result<(), Error> {
        let catalog = repository.catalog().await?;
        let now = now();
        clock_warnings(&catalog).iter().for_each(warn);
        let before = |age: Duration| now - age.as_millis() as i64;
        let prune =
            catalog.plan_prune(before(self.keep), before(self.min_age), now).map_err(|refusal| match refusal {
                Refusal::NoPoint => repository.explain(&catalog, refusal),
                Refusal::Unreadable(_) => repository
                    .explain(&catalog, refusal)
                    .and("Nothing was removed. To give this point up, delete that object, and prune again."),
            })?;

        let all_points = catalog.points.keys().copied().chain(catalog.unreadable_points());
        let points: Vec<String> =
            all_points.filter(|name| !prune.kept.contains(name)).map(|name| Kind::Point.path(name)).collect();
        let objects =
            unneeded(repository, &catalog, &prune).await.map_err(|error| error.and("Nothing was removed."))?;

        let (kept, removed): (Vec<_>, Vec<_>) = catalog.listed().partition(|(name, _)| prune.kept.contains(name));
        let oldest = kept.first().map(|(_, point)| format!(", from {} on", time(point.time_ms)));
        say(format_args!("Keeping {}{}.", counted(kept.len(), "point"), oldest.unwrap_or_default()));
        say(format_args!(
            "Removing {}, and {} with {}.",
            counted(removed.len(), "point"),
            counted(objects.len(), "object"),
            size(objects.iter().map(|object| object.size).sum())
        ));
        if self.dry_run {
            say("This was a dry run. Nothing was changed.");
            return Ok(());
        }

        let is_current = catalog.unreadable.is_empty() && catalog.missing_points().is_empty();
        if !points.is_empty() || !objects.is_empty() || !is_current {
            announce(repository, &catalog, &prune, &points).await?;
            repository.delete(&points).await?;
            repository.delete(&objects.into_iter().map(|object| object.path).collect::<Vec<_>>()).await?;
        }
        say("Done.");
        Ok(())
    }
}

/// Writes the prune's record in place of the earlier ones.
async fn announce(repository: &Repository, catalog: &Catalog, prune: &Prune, points: &[String]) -> Result<(), Error> {
    let overtaken = || Error::failed("Another prune has begun meanwhile. Prune again when it has ended.");
    let earlier = repository.list(Kind::Prune, |_| true).await?;
    let time_ms = earlier.iter().map(|object| object.name.time_ms + 1).fold(now(), i64::max);
    let name = Name { time_ms, random: rand::random() };

    write(repository, Kind::Claim, name, Bytes::new(), points).await?;
    if repository.names(Kind::Prune).await? != catalog.prune_names() {
        return Err(overtaken());
    }
    write(repository, Kind::Prune, name, seal(name, prune), points).await?;
    if !repository.list(Kind::Prune, move |other| other > name).await?.is_empty() {
        return Err(overtaken());
    }

    let replaced: Vec<String> = earlier.into_iter().map(|object| object.path).chain([Kind::Claim.path(name)]).collect();
    repository.delete(&replaced).await
}

async fn write(repository: &Repository, kind: Kind, name: Name, bytes: Bytes, points: &[String]) -> Result<(), Error> {
    match repository.put(kind, name, bytes.clone()).await {
        // The store may be full. The old points can go first, because the other objects stay.
        Err(Error::Failed(_)) => {
            repository.delete(points).await?;
            repository.put(kind, name, bytes).await
        }
        written => written,
    }
}

/// The objects from before the cutoff that no kept point needs, without the points.
async fn unneeded(repository: &Repository, catalog: &Catalog, prune: &Prune) -> Result<Vec<Listed>, Error> {
    let kept = prune.kept.iter().map(|name| &catalog.points[name].manifest);
    let manifests: BTreeMap<Name, &ObjectRef> = kept.map(|object| (object.name, object)).collect();
    let mut progress = Progress::new();

    let mut needs = Needs::default();
    let mut indexes = BTreeMap::new();
    for (done, object) in manifests.values().enumerate() {
        progress.show(|| format!("Read {done} of {} manifests.", manifests.len()));
        let manifest = repository.manifest(object).await?;
        needs.add(&manifest);
        indexes.extend(manifest.indexes.into_iter().map(|index| (index.object.name, index.object)));
    }

    let mut needed: BTreeSet<Name> = manifests.keys().chain(indexes.keys()).copied().collect();
    for (done, object) in indexes.values().enumerate() {
        progress.show(|| format!("Read {done} of {} indexes.", indexes.len()));
        let chunks = repository.index(object).await?;
        needed.extend(chunks.iter().filter(|chunk| needs.includes(chunk)).map(|chunk| chunk.object.name));
    }

    let needed = Arc::new(needed);
    let cutoff_ms = prune.cutoff_ms;
    let is_unneeded = move |name: Name| name.time_ms < cutoff_ms && !needed.contains(&name);
    let mut objects = repository.list(Kind::Point, is_unneeded.clone()).await?;
    objects.retain(|object| object.path == format!("{}.tmp", Kind::Point.path(object.name)));
    for kind in [Kind::Manifest, Kind::Index, Kind::Chunk] {
        objects.extend(repository.list(kind, is_unneeded.clone()).await?);
    }
    Ok(objects)
}
