//! `milena backup verify`: reads every object that a point needs, once.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, stream};
use milena_backup::catalog::Catalog;
use milena_backup::chunk::Chunk;
use milena_backup::manifest::{Manifest, Needs};
use milena_backup::object::{Kind, Name, ObjectError, ObjectRef};
use milena_utils::text::{counted, size};

use crate::error::Error;
use crate::list::state;
use crate::output::{Progress, offsets_in, say, time, warn};
use crate::repository::Repository;
use crate::restore::replays;

const CONCURRENT_CHUNKS: usize = 8;

/// The damage that has been found.
#[derive(Default)]
struct Damage {
    count: usize,
    /// The manifests and indexes that cannot be read.
    objects: BTreeSet<Name>,
    chunks: BTreeMap<Name, Chunk>,
    /// The damaged chunks of each index.
    chunks_of_index: BTreeMap<Name, Vec<Name>>,
}

pub(crate) async fn run(repository: &Repository) -> Result<(), Error> {
    let catalog = repository.catalog().await?;
    let mut damage = Damage::default();
    let missing = catalog.missing_points().into_iter().map(|name| ((Kind::Point, name), ObjectError::Missing));
    for ((kind, name), error) in catalog.unreadable.clone().into_iter().chain(missing) {
        damage.report(repository.damaged(kind, name, error))?;
    }

    let (needs, indexes) = read_manifests(repository, &catalog, &mut damage).await?;
    let bytes = read_chunks(repository, &needs, &indexes, &mut damage).await?;

    if damage.count > 0 {
        return Err(summary(repository, &catalog, &damage).await?);
    }
    let Some((_, newest)) = catalog.listed().next_back() else {
        return Err(Error::refused(format_args!("The store {} has no point.", repository.description())));
    };
    // Checksums show that the objects are as they were written. This shows that they also fit together.
    let manifest = repository.manifest(&newest.manifest).await?;
    replays(repository, &manifest, manifest.topics.keys().map(String::as_str)).await?;

    if newest.stale_partitions > 0 {
        warn(format_args!("Warning: the newest point is not whole: {}.", state(newest)));
    }
    let points = counted(catalog.listed().count(), "point");
    say(format_args!("Verified {points} with {} of records. The newest is of {}.", size(bytes), time(newest.time_ms)));
    Ok(())
}

async fn read_manifests(
    repository: &Repository,
    catalog: &Catalog,
    damage: &mut Damage,
) -> Result<(Needs, BTreeMap<Name, ObjectRef>), Error> {
    // A checkpoint counts only if the next point will continue it.
    let points = catalog.listed().chain(catalog.intact().next_back());
    let manifests: BTreeMap<Name, &ObjectRef> = points.map(|(_, it)| (it.manifest.name, &it.manifest)).collect();

    let mut progress = Progress::new();
    let mut needs = Needs::default();
    let mut indexes = BTreeMap::new();
    for (done, object) in manifests.values().enumerate() {
        progress.show(|| format!("Read {done} of {} manifests.", manifests.len()));
        match repository.manifest(object).await {
            Ok(manifest) => {
                needs.add(&manifest);
                indexes.extend(manifest.indexes.into_iter().map(|index| (index.object.name, index.object)));
            }
            Err(error) => {
                damage.report(error)?;
                damage.objects.insert(object.name);
            }
        }
    }
    Ok((needs, indexes))
}

/// Returns the size of the intact chunks.
async fn read_chunks(
    repository: &Repository,
    needs: &Needs,
    indexes: &BTreeMap<Name, ObjectRef>,
    damage: &mut Damage,
) -> Result<u64, Error> {
    let mut progress = Progress::new();
    let mut seen = BTreeSet::new();
    let mut total = 0;
    for (done, object) in indexes.values().enumerate() {
        let chunks = match repository.index(object).await {
            Ok(chunks) => chunks,
            Err(error) => {
                damage.report(error)?;
                damage.objects.insert(object.name);
                continue;
            }
        };

        let new = chunks.iter().filter(|chunk| needs.includes(chunk) && seen.insert(chunk.object.name));
        let reads = new.map(async |chunk| (chunk, repository.prefetch(&chunk.object).await));
        let mut reads = stream::iter(reads).buffered(CONCURRENT_CHUNKS);
        while let Some((chunk, bytes)) = reads.next().await {
            let check =
                |bytes| chunk.check(&bytes).map_err(|it| repository.damaged(Kind::Chunk, chunk.object.name, it));
            match bytes.and_then(check) {
                Ok(()) => total += chunk.object.size,
                Err(error) => {
                    damage.report(error)?;
                    say(format_args!("  {}", offsets_in(chunk)));
                    damage.chunks.insert(chunk.object.name, chunk.clone());
                }
            }
            progress.show(|| format!("Verified {} of records, and {done} of {} indexes.", size(total), indexes.len()));
        }

        let damaged = chunks.iter().map(|chunk| chunk.object.name).filter(|name| damage.chunks.contains_key(name));
        damage.chunks_of_index.insert(object.name, damaged.collect());
    }
    Ok(total)
}

/// The error that ends a verification with damage. It says which points are still whole.
async fn summary(repository: &Repository, catalog: &Catalog, damage: &Damage) -> Result<Error, Error> {
    if repository.names(Kind::Prune).await? != catalog.prune_names() {
        return Ok(Error::failed("A prune has run meanwhile, and may have removed these objects. Verify again."));
    }

    let mut whole = Vec::new();
    for (name, point) in catalog.listed() {
        let is_readable = !damage.objects.contains(&point.manifest.name);
        if is_readable && !damage.affects(&repository.manifest(&point.manifest).await?) {
            whole.push((name, point.time_ms));
        }
    }
    if let Some((name, time_ms)) = whole.last() {
        warn(format_args!("The newest whole point is {name}, of {}.", time(*time_ms)));
    }

    let (objects, points) = (counted(damage.count, "missing or corrupt object"), catalog.listed().count());
    let error = Error::refused(format_args!("Found {objects}. {} of {points} points are whole.", whole.len()));
    if whole.last().map(|(name, _)| *name) == catalog.listed().next_back().map(|(name, _)| name) && !whole.is_empty() {
        return Ok(error);
    }
    Ok(error.and("New points may need the same objects. Stop the backup, and run it once with --full."))
}

impl Damage {
    /// Prints a damaged object, and returns any other error.
    fn report(&mut self, error: Error) -> Result<(), Error> {
        if !matches!(error, Error::Object { .. }) {
            return Err(error);
        }
        say(error);
        self.count += 1;
        Ok(())
    }

    fn affects(&self, manifest: &Manifest) -> bool {
        let needs = Needs::of(manifest);
        manifest.indexes.iter().map(|index| index.object.name).any(|index| {
            let mut chunks = self.chunks_of_index.get(&index).into_iter().flatten();
            self.objects.contains(&index) || chunks.any(|name| needs.includes(&self.chunks[name]))
        })
    }
}
