//! A backup's objects in the store: requests with retries, and the checks of what is read.

#[cfg(test)]
mod tests;
mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use milena_backup::catalog::{Catalog, Refusal};
use milena_backup::index::Index;
use milena_backup::manifest::Manifest;
use milena_backup::object::{Kind, Name, ObjectError, ObjectRef, SEALED_BYTES_MAX, unpack, unseal};
use milena_object_store::{Failure, Location, Store, StoreError, StoreFuture};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::error::Error;
use crate::output::{Progress, some};
use turns::Turns;

/// The pauses between the attempts of a request. The clients of buckets also retry by themselves.
const PAUSES: [Duration; 3] = [Duration::from_millis(100), Duration::from_secs(1), Duration::from_secs(3)];
/// Concurrent requests for small objects.
const SMALL_REQUESTS: usize = 16;
/// How often the points are listed again if a prune removes some while they are read.
const LISTINGS_MAX: usize = 5;

/// Where a backup is.
#[derive(Debug)]
pub struct StoreConfig {
    pub location: Location,
    /// `rsm.config.key.prefix`
    pub prefix: String,
    /// The store's name in messages.
    pub description: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Repository(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    store: Arc<dyn Store>,
    root: String,
    description: String,
    is_bucket: bool,
    turns: Turns,
}

impl Repository {
    pub(crate) fn open(config: StoreConfig) -> Result<Self, Error> {
        let StoreConfig { location, prefix, description } = config;
        let store = milena_object_store::open(&location)
            .map_err(|error| Error::refused(format_args!("The store {description} cannot be used: {error}")))?;
        let root = format!("{prefix}backup/");
        let is_bucket = !matches!(location, Location::Directory(_));
        Ok(Self(Arc::new(Shared { store, root, description, is_bucket, turns: Turns::new() })))
    }

    pub(crate) fn description(&self) -> &str {
        &self.0.description
    }

    /// Reads all points and prune records.
    pub(crate) async fn catalog(&self) -> Result<Catalog, Error> {
        let mut catalog = Catalog::default();
        self.refresh(&mut catalog).await?;
        Ok(catalog)
    }

    /// Reads the points and prune records that are new, and forgets those that are gone.
    pub(crate) async fn refresh(&self, catalog: &mut Catalog) -> Result<(), Error> {
        for _ in 0..LISTINGS_MAX {
            // The prune records come last, so that they include those that have removed any of these points.
            if self.refresh_kind(catalog, Kind::Point).await? && self.refresh_kind(catalog, Kind::Prune).await? {
                let clusters: BTreeSet<&str> = catalog.points.values().map(|point| &*point.cluster_id).collect();
                if clusters.len() > 1 {
                    let message = format!("{} has points of several clusters: {}", self.description(), some(clusters));
                    return Err(Error::Refused(message).and("Move the points of all but one cluster out of points/."));
                }
                return Ok(());
            }
        }
        Err(Error::failed(format_args!("The store {} lists objects that it does not have.", self.description())))
    }

    /// Returns whether all listed objects were still there.
    async fn refresh_kind(&self, catalog: &mut Catalog, kind: Kind) -> Result<bool, Error> {
        let names = self.names(kind).await?;
        catalog.unreadable.retain(|(of_kind, _), _| *of_kind != kind);
        if kind == Kind::Point {
            catalog.points.retain(|name, _| names.contains(name));
        } else {
            catalog.prunes.retain(|name, _| names.contains(name));
        }

        let is_known = |name: &Name| catalog.points.contains_key(name) || catalog.prunes.contains_key(name);
        let new: Vec<Name> = names.into_iter().filter(|name| !is_known(name)).collect();
        let reads = new.iter().map(async |name| (*name, self.get(kind, *name, SEALED_BYTES_MAX).await));
        let mut reads = stream::iter(reads).buffered(SMALL_REQUESTS).enumerate();
        let mut progress = Progress::new();
        let mut is_complete = true;
        while let Some((done, (name, bytes))) = reads.next().await {
            progress.show(|| format!("Read {done} of {} points.", new.len()));
            let decoded = match bytes {
                Ok(bytes) if kind == Kind::Point => unseal(name, &bytes).map(|it| _ = catalog.points.insert(name, it)),
                Ok(bytes) => unseal(name, &bytes).map(|it| _ = catalog.prunes.insert(name, it)),
                Err(Error::Object { error, .. }) => Err(error),
                Err(error) => return Err(error),
            };
            match decoded {
                Ok(()) => {}
                Err(ObjectError::Missing) => is_complete = false,
                Err(error @ ObjectError::Corrupt(_)) => _ = catalog.unreadable.insert((kind, name), error),
                Err(error @ ObjectError::NewerFormat(_)) => {
                    return Err(self.damaged(kind, name, error).and("Use a newer release of Milena."));
                }
            }
        }
        Ok(is_complete)
    }

    /// The names of all points, or of all prune records.
    pub(crate) async fn names(&self, kind: Kind) -> Result<BTreeSet<Name>, Error> {
        let objects = self.list(kind, |_| true).await?;
        Ok(objects.into_iter().filter(|it| it.path == kind.path(it.name)).map(|it| it.name).collect())
    }

    /// The wanted objects of a kind, with the temporary files of a directory. Foreign files are left out.
    pub(crate) async fn list(
        &self,
        kind: Kind,
        is_wanted: impl Fn(Name) -> bool + Clone + Send + 'static,
    ) -> Result<Vec<Listed>, Error> {
        let found = Arc::new(Mutex::new(Vec::new()));
        let request = || {
            found.lock().clear();
            let (found, is_wanted) = (Arc::clone(&found), is_wanted.clone());
            // A listing returns no sizes, so the filter collects the objects.
            let collect = move |path: &str, size| {
                if let Some(name) = Name::in_path(path).filter(|name| is_wanted(*name)) {
                    found.lock().push(Listed { name, path: format!("{}{path}", kind.folder()), size });
                }
                false
            };
            self.0.store.list(format!("{}{}", self.0.root, kind.folder()), Box::new(collect), usize::MAX)
        };
        self.retried(kind, request).await.map_err(|error| self.failure("list", kind.folder(), &error))?;
        Ok(std::mem::take(&mut *found.lock()))
    }

    pub(crate) async fn check_exists(&self, point: Name) -> Result<(), Error> {
        self.get(Kind::Point, point, SEALED_BYTES_MAX).await.map(drop)
    }

    pub(crate) async fn manifest(&self, object: &ObjectRef) -> Result<Manifest, Error> {
        let bytes = self.read(Kind::Manifest, object).await?;
        unpack(&bytes).map_err(|error| self.damaged(Kind::Manifest, object.name, error))
    }

    pub(crate) async fn index(&self, object: &ObjectRef) -> Result<Index, Error> {
        let bytes = self.read(Kind::Index, object).await?;
        unpack(&bytes).map_err(|error| self.damaged(Kind::Index, object.name, error))
    }

    /// Reads an object, and checks its size and checksum.
    pub(crate) async fn read(&self, kind: Kind, object: &ObjectRef) -> Result<Bytes, Error> {
        let bytes = self.get(kind, object.name, object.size.saturating_add(1)).await?;
        object.check(&bytes).map_err(|error| self.damaged(kind, object.name, error))?;
        Ok(bytes)
    }

    /// Begins to read a chunk at once, so that the request runs while the caller does other work.
    pub(crate) fn prefetch(&self, object: &ObjectRef) -> impl Future<Output = Result<Bytes, Error>> + use<> {
        let (repository, object) = (self.clone(), object.clone());
        let task = tokio::spawn(async move { repository.read(Kind::Chunk, &object).await });
        async { task.await.map_err(Error::failed)? }
    }

    pub(crate) async fn put(&self, kind: Kind, name: Name, bytes: Bytes) -> Result<(), Error> {
        let path = kind.path(name);
        let request = || self.0.store.put_whole(format!("{}{path}", self.0.root), bytes.clone());
        let Err(error) = self.retried(kind, request).await else { return Ok(()) };

        // After a lost response, a bucket's client repeats the request. Google takes that for an overwrite, which needs
        // the permission to delete. A directory may show an object whose sync has failed.
        if error.kind == Failure::Denied
            && self.0.is_bucket
            && self.get(kind, name, bytes.len() as u64 + 1).await.is_ok_and(|stored| stored == bytes)
        {
            return Ok(());
        }
        Err(self.failure("write", &path, &error))
    }

    /// Removes objects by their paths, in this order.
    pub(crate) async fn delete(&self, paths: &[String]) -> Result<(), Error> {
        let mut progress = Progress::new();
        let mut done = 0;
        for batch in paths.chunks(self.0.store.deletes_max()) {
            let request = || self.0.store.delete(batch.iter().map(|path| format!("{}{path}", self.0.root)).collect());
            self.retried(Kind::Index, request).await.map_err(|error| self.failure("remove", &batch[0], &error))?;
            done += batch.len();
            progress.show(|| format!("Removed {done} of {} objects.", paths.len()));
        }
        Ok(())
    }

    pub(crate) fn damaged(&self, kind: Kind, name: Name, error: ObjectError) -> Error {
        Error::Object { path: format!("{}{}", self.0.root, kind.path(name)), error }
    }

    pub(crate) fn explain(&self, catalog: &Catalog, refusal: Refusal) -> Error {
        match refusal {
            Refusal::NoPoint => Error::refused(format_args!("The store {} has no point.", self.description())),
            Refusal::Unreadable(name) => {
                let error = catalog.unreadable.get(&(Kind::Point, name)).cloned();
                self.damaged(Kind::Point, name, error.unwrap_or(ObjectError::Missing))
            }
        }
    }

    async fn get(&self, kind: Kind, name: Name, bytes_max: u64) -> Result<Bytes, Error> {
        let path = kind.path(name);
        let bytes = self.retried(kind, || self.0.store.get(format!("{}{path}", self.0.root), bytes_max)).await;
        bytes.map_err(|error| match error.kind {
            Failure::NotFound => self.damaged(kind, name, ObjectError::Missing),
            _ => self.failure("read", &path, &error),
        })
    }

    async fn retried<T>(&self, kind: Kind, request: impl Fn() -> StoreFuture<T>) -> Result<T, StoreError> {
        let mut pauses = PAUSES.into_iter();
        let mut has_timed_out = false;
        loop {
            let turn = if kind == Kind::Chunk { Some(self.0.turns.take(has_timed_out).await) } else { None };
            let error = match request().await {
                Ok(value) => {
                    if let Some(turn) = turn {
                        turn.on_success();
                    }
                    return Ok(value);
                }
                Err(error) => error,
            };
            drop(turn);

            match (error.kind, pauses.next()) {
                (Failure::NoResponse, Some(pause)) => {
                    has_timed_out = true;
                    self.0.turns.on_timeout();
                    sleep(pause).await;
                }
                (Failure::Other, Some(pause)) => sleep(pause).await,
                _ => return Err(error),
            }
        }
    }

    fn failure(&self, action: &str, path: &str, error: &StoreError) -> Error {
        let message = format!("Cannot {action} {}{path} in the store {}: {error}", self.0.root, self.description());
        match error.kind {
            Failure::Denied => Error::Refused(message).and("Check the credentials and their permissions."),
            Failure::NoBucket => Error::Refused(message),
            Failure::NotFound | Failure::NoResponse | Failure::Other => Error::Failed(message),
        }
    }
}

/// An object in a listing.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) name: Name,
    /// Below the backup's root.
    pub(crate) path: String,
    pub(crate) size: u64,
}
