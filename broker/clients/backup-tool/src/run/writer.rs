//! Writes chunks, indexes, manifests and points, in this order.

use std::collections::VecDeque;

use bytes::Bytes;
use milena_backup::catalog::{Catalog, Point};
use milena_backup::chunk::{Buffer, Chunk, Extent, NewChunk};
use milena_backup::copy_request::CopyRequest;
use milena_backup::history::{Cause, Changes};
use milena_backup::index::{EXTENTS_MAX, Index, IndexRef, extent_count, first_to_absorb, pair_to_sweep};
use milena_backup::manifest::{Manifest, Needs};
use milena_backup::object::{Kind, Name, ObjectRef, pack, seal};
use milena_protocol::Timestamp;
use milena_utils::text::first_lines;
use tokio::task::JoinHandle;

use super::metrics::Metrics;
use crate::error::Error;
use crate::history::{Reader, Wanted, describe};
use crate::list::clock_warning;
use crate::output::{now, warn};
use crate::repository::Repository;

const CONCURRENT_UPLOADS: usize = 4;
/// Small chunks take less memory, so more of them are written at once.
const CONCURRENT_SMALL_UPLOADS: usize = 32;
const SMALL_CHUNK_BYTES: usize = 512 << 10;
/// A point with more partitions in its marks does not record its changes, because every command reads all points.
const MARKED_PARTITIONS_MAX: usize = 100_000;
/// Maximum number of marks that are printed for one point.
const SHOWN_MARKS_MAX: usize = 10;

/// What a backup continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    NewestPoint,
    Empty,
}

/// What a point says beside its manifest.
#[derive(Debug)]
pub(super) struct Moment {
    pub(super) is_checkpoint: bool,
    pub(super) started_ms: Timestamp,
    pub(super) time_ms: Timestamp,
    pub(super) not_atomic: Option<String>,
}

#[derive(Debug)]
pub(super) struct Writer {
    repository: Repository,
    metrics: Metrics,
    catalog: Catalog,
    history: Reader,
    parent: Option<(Name, Point)>,
    /// The time in the newest name. Names ascend even if the clock does not.
    name_time_ms: Timestamp,
    buffer: Buffer,
    uploads: VecDeque<JoinHandle<Result<(), Error>>>,
    /// The chunks that are in no index yet.
    new_chunks: Vec<Chunk>,
    new_extents: usize,
    /// The objects that no point names yet.
    unnamed: Vec<(Kind, Name)>,
    /// The size of all batches that were pushed.
    pub(super) bytes: u64,
    /// Goes into every point and checkpoint.
    pub(super) copy_request: Option<CopyRequest>,
}

impl Writer {
    /// Also returns the manifest to continue.
    pub(super) async fn open(
        repository: &Repository,
        start: Start,
        metrics: Metrics,
    ) -> Result<(Self, Manifest), Error> {
        let catalog = repository.catalog().await?;
        metrics.take_points(&catalog);

        let mut parent = None;
        let mut manifest = Manifest::default();
        if let (Some((name, point)), Start::NewestPoint) = (catalog.intact().next_back(), start) {
            match readable_manifest(repository, point).await {
                Ok(read) => (parent, manifest) = (Some((name, point.clone())), read),
                Err(error @ Error::Object { .. }) => warn(error.and("Saving all records again.")),
                Err(error) => return Err(error),
            }
        }

        let mut writer = Self {
            repository: repository.clone(),
            metrics,
            catalog,
            history: Reader::new(repository, Wanted::default()),
            parent,
            name_time_ms: 0,
            buffer: Buffer::default(),
            uploads: VecDeque::new(),
            new_chunks: Vec::new(),
            new_extents: 0,
            unnamed: Vec::new(),
            bytes: 0,
            copy_request: None,
        };
        writer.follow_catalog();
        Ok((writer, manifest))
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    pub(super) fn parent(&self) -> Option<&Point> {
        self.parent.as_ref().map(|(_, point)| point)
    }

    /// Refuses a source other than the one whose points the store has.
    pub(super) fn check_cluster(&self, cluster_id: &str) -> Result<(), Error> {
        let Some(other) = self.catalog.points.values().find(|point| point.cluster_id != cluster_id) else {
            return Ok(());
        };
        Err(Error::refused(format_args!(
            "The store {} has a backup of the cluster {}, but the brokers belong to the cluster {cluster_id}. Check \
             --bootstrap-server, or give this cluster its own rsm.config.key.prefix.",
            self.repository.description(),
            other.cluster_id
        )))
    }

    /// Waits while too many chunks are being written.
    pub(super) async fn push(&mut self, topic: &str, extent: Extent, bytes: &[u8]) -> Result<(), Error> {
        self.bytes += bytes.len() as u64;
        for chunk in self.buffer.push(topic, extent, bytes) {
            self.upload(chunk).await?;
        }
        Ok(())
    }

    /// Whether the new chunks fill an index.
    pub(super) fn is_full(&self) -> bool {
        self.new_extents >= EXTENTS_MAX
    }

    /// Writes a point or a checkpoint with everything that was pushed.
    pub(super) async fn write(
        &mut self,
        manifest: &mut Manifest,
        cluster_id: &str,
        moment: Moment,
    ) -> Result<(Name, Point), Error> {
        for chunk in self.buffer.take_all() {
            self.upload(chunk).await?;
        }
        self.wait_for_uploads(0).await?;
        if !self.new_chunks.is_empty() {
            self.write_indexes(manifest).await?;
        }

        let packed = pack(manifest);
        let manifest_ref = match self.parent().map(|parent| &parent.manifest) {
            Some(unchanged) if unchanged.check(&packed).is_ok() => unchanged.clone(),
            _ => self.put(Kind::Manifest, packed).await?,
        };

        let previous_ms = self.catalog.listed().next_back().map(|(_, point)| point.time_ms);
        let mut changes = None;
        if !moment.is_checkpoint {
            changes = Box::pin(self.changes(manifest, &manifest_ref, moment.time_ms)).await?;
        }

        // Without its parent, the store may have been emptied or replaced, and lack the chunks of earlier points.
        if let Some((parent, _)) = self.parent {
            self.repository.check_exists(parent).await?;
        }

        let name = self.new_name();
        let partitions = || manifest.partitions().map(|(_, _, partition)| partition);
        let point = Point {
            cluster_id: cluster_id.to_owned(),
            is_checkpoint: moment.is_checkpoint,
            started_ms: moment.started_ms,
            time_ms: moment.time_ms,
            not_atomic: moment.not_atomic,
            topics: manifest.topics.len(),
            partitions: partitions().count(),
            stale_partitions: partitions().filter(|it| it.stale.is_some()).count(),
            missing_partitions: partitions().filter(|it| it.saved.is_none()).count(),
            late_partitions: partitions().filter(|it| it.saved.is_some_and(|saved| saved.is_late)).count(),
            lost_offsets: manifest.losses.iter().fold(0, |sum, loss| sum.saturating_add(loss.end - loss.start)),
            manifest: manifest_ref,
            parent: self.parent.as_ref().map(|(name, _)| *name),
            oldest_object_ms: self.unnamed.first().map_or(name, |(_, name)| *name).time_ms,
            checked_prune: self.catalog.prune().map(|(name, _)| name),
            changes,
            copy_request: self.copy_request.clone(),
        };
        // A write that fails may still take effect, so from here on the objects must stay.
        self.unnamed.clear();
        self.repository.put(Kind::Point, name, seal(name, &point)).await?;

        self.repository.refresh(&mut self.catalog).await?;
        if !self.catalog.points.contains_key(&name) || !self.catalog.is_intact(name) {
            return Err(Error::failed(
                "A prune may have removed objects that the new point needs, so it is not listed.",
            ));
        }
        self.metrics.take_points(&self.catalog);
        self.parent = Some((name, point.clone()));
        self.follow_catalog();
        if let Some(previous_ms) = previous_ms.filter(|it| point.time_ms < *it && !point.is_checkpoint) {
            warn(clock_warning(name, point.time_ms, previous_ms));
        }
        Ok((name, point))
    }

    /// Removes the objects that no point names, if the store allows that. Otherwise a prune removes them.
    pub(super) async fn discard(&mut self) {
        for upload in std::mem::take(&mut self.uploads) {
            _ = upload.await;
        }
        let paths: Vec<String> = self.unnamed.drain(..).map(|(kind, name)| kind.path(name)).collect();
        _ = self.repository.delete(&paths).await;
    }

    /// Compares a new point with the ones before it, and prints its marks.
    async fn changes(
        &mut self,
        manifest: &Manifest,
        object: &ObjectRef,
        time_ms: Timestamp,
    ) -> Result<Option<Changes>, Error> {
        let earlier: Vec<_> = self.catalog.listed().collect();
        if earlier.last().is_none_or(|(_, previous)| previous.manifest == *object) {
            return Ok(Some(Changes::new()));
        }
        let history = self.history.recorded(&earlier);
        let changes = self.history.changes(&history, &earlier, time_ms, manifest).await?;

        // A deleted topic has been reported when the topics were read.
        let mut lines = Vec::new();
        for (topic, change) in changes.iter().filter(|(_, change)| change.restored_from.is_none()) {
            if let Some(mark) = change.mark.as_ref().filter(|mark| mark.cause != Cause::Deleted) {
                lines.push(format!(
                    "The topic {topic} {}. The last point before that is {}.",
                    describe(mark),
                    mark.before
                ));
            }
        }
        first_lines(lines, SHOWN_MARKS_MAX).iter().for_each(warn);

        let sizes = changes.values().map(|change| change.mark.as_ref().map_or(1, |mark| mark.offsets.len()));
        let fits = sizes.sum::<usize>() <= MARKED_PARTITIONS_MAX;
        Ok(fits.then_some(changes))
    }

    async fn upload(&mut self, NewChunk { topic, extents, bytes }: NewChunk) -> Result<(), Error> {
        let concurrent = if bytes.len() <= SMALL_CHUNK_BYTES { CONCURRENT_SMALL_UPLOADS } else { CONCURRENT_UPLOADS };
        self.wait_for_uploads(concurrent - 1).await?;

        let name = self.new_name();
        self.unnamed.push((Kind::Chunk, name));
        self.new_extents += extents.len();
        self.new_chunks.push(Chunk { object: ObjectRef::new(name, &bytes), topic, extents });

        let (repository, metrics) = (self.repository.clone(), self.metrics.clone());
        self.uploads.push_back(tokio::spawn(async move {
            let size = bytes.len() as u64;
            repository.put(Kind::Chunk, name, bytes.into()).await.map(|()| metrics.count_bytes(size))
        }));
        Ok(())
    }

    async fn wait_for_uploads(&mut self, remaining: usize) -> Result<(), Error> {
        for _ in remaining..self.uploads.len() {
            if let Some(upload) = self.uploads.pop_front() {
                upload.await.map_err(Error::failed)??;
            }
        }
        Ok(())
    }

    /// Adds the new chunks to the manifest's indexes, and drops some chunks that it no longer needs.
    async fn write_indexes(&mut self, manifest: &mut Manifest) -> Result<(), Error> {
        let needs = Needs::of(manifest);
        let indexes = &mut manifest.indexes;

        let first = first_to_absorb(indexes, std::mem::take(&mut self.new_extents));
        let mut chunks = self.needed_chunks(&indexes[first..], &needs).await?;
        chunks.extend(self.new_chunks.drain(..).filter(|chunk| needs.includes(chunk)));
        indexes.splice(first.., self.put_index(&chunks).await?);
        drop(chunks);

        if let Some(pair) = pair_to_sweep(indexes, rand::random()) {
            let chunks = self.needed_chunks(&indexes[pair.clone()], &needs).await?;
            if extent_count(&chunks) <= EXTENTS_MAX {
                indexes.splice(pair, self.put_index(&chunks).await?);
            }
        }
        Ok(())
    }

    async fn needed_chunks(&self, indexes: &[IndexRef], needs: &Needs) -> Result<Index, Error> {
        let mut chunks = Vec::new();
        for index in indexes {
            chunks.extend(self.repository.index(&index.object).await?.into_iter().filter(|it| needs.includes(it)));
        }
        Ok(chunks)
    }

    async fn put_index(&mut self, chunks: &Index) -> Result<Option<IndexRef>, Error> {
        if chunks.is_empty() {
            return Ok(None);
        }
        Ok(Some(IndexRef { object: self.put(Kind::Index, pack(chunks)).await?, extents: extent_count(chunks) }))
    }

    async fn put(&mut self, kind: Kind, bytes: Bytes) -> Result<ObjectRef, Error> {
        let object = ObjectRef::new(self.new_name(), &bytes);
        self.unnamed.push((kind, object.name));
        self.repository.put(kind, object.name, bytes).await?;
        Ok(object)
    }

    /// Makes new names later than every point, and than the cutoff of every prune.
    fn follow_catalog(&mut self) {
        let points = self.catalog.points.keys().map(|name| name.time_ms);
        let newest_ms = points.chain(self.catalog.prunes.values().map(|prune| prune.cutoff_ms)).max();
        self.name_time_ms = self.name_time_ms.max(newest_ms.map_or(0, |time_ms| time_ms + 1));
    }

    fn new_name(&mut self) -> Name {
        self.name_time_ms = self.name_time_ms.max(now());
        Name { time_ms: self.name_time_ms, random: rand::random() }
    }
}

/// Reads a point's manifest, and checks that its indexes can be read, because later points will name them.
async fn readable_manifest(repository: &Repository, point: &Point) -> Result<Manifest, Error> {
    let manifest = repository.manifest(&point.manifest).await?;
    for index in &manifest.indexes {
        repository.read(Kind::Index, &index.object).await?;
    }
    Ok(manifest)
}
