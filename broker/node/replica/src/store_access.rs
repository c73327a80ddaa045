//! This broker's access to the remote store: requests with their limits and counts, and caches of what was read.
//!
//! This module works with objects and tiers, not with partitions. `tiering` has the leader's tasks; `read` serves
//! consumers and followers.

mod cache;
mod chunk;
mod consent;
mod health;
mod limits;
mod marker;
mod read;
mod rebuild;
#[cfg(test)]
mod tests;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use milena_config::{LiveConfig, RemoteConfig};
use milena_metadata::record::Tier;
use milena_metrics::Meter;
use milena_metrics::activity::StoreState;
use milena_object_store::{Failure, Filter, REQUEST_TIMEOUT, Store, StoreError, StoreFuture};
use milena_protocol::{Offset, TopicIdPartition, kafka_uuid};
use milena_storage::Reason;
use milena_storage::disk::Disk;
use milena_storage::env::Clock;
use milena_tier::{CHUNK_BYTES, Catalog, CorruptObject, Kind, Manifest, Object, ObjectId, SegmentIndex};
use parking_lot::Mutex;
use uuid::Uuid;

use cache::Cache;
pub use chunk::CachedChunk;
use chunk::ChunkFiles;
pub(crate) use consent::{accepted_loss, consent_command};
use health::{Health, Request};
use limits::RateLimiter;
pub(crate) use limits::{Gate, GatePermit};
pub(crate) use read::Wake;

/// The memory for cached catalogs, and again for cached indexes.
const LISTS_BYTES_MAX: u64 = 16 << 20;
const LISTS_MAX: usize = 4_096;
/// A larger manifest or page counts as corrupt. This is enough for 100 million segments.
const MANIFEST_BYTES_MAX: u64 = 4 << 20;
/// The cache may hold at least this many small chunks.
const CHUNKS_MIN: usize = 16;
/// Pages of a manifest that are read at once.
const PAGES_AT_ONCE: usize = 8;
/// This timeout is long, because a listing takes many requests.
const LIST_TIMEOUT: Duration = Duration::from_mins(10);
/// The pauses before a write that the store has refused is repeated. They outlast a short burst of 503 SlowDown.
const WRITE_PAUSES_MS: [u64; 5] = [250, 500, 1_000, 2_000, 4_000];
/// How often an object is read before the broker tries to do without it. Failed reads never give records up.
const READS_OF_A_LOST_OBJECT: usize = 5;
const WARNING_INTERVAL: Duration = Duration::from_mins(1);

/// Why a read from the tier, or a write to it, has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TierError {
    /// The data is not in the cache, and the caller does not wait for the download.
    #[error("the broker is still downloading these records from remote storage")]
    NotYet,
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The store returned different bytes than were written.
    #[error(transparent)]
    Corrupt(#[from] CorruptObject),
    /// This broker failed.
    #[error("{0}")]
    Local(String),
}

impl TierError {
    /// Whether the store has responded, and the object was missing or corrupt. A later read may still succeed.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self, Self::Corrupt(_) | Self::Store(StoreError { kind: Failure::NotFound, .. }))
    }

    fn local(error: impl ToString) -> Self {
        Self::Local(error.to_string())
    }
}

/// Repeats a read while its object seems lost, because corruption in transit does not repeat.
async fn reread<T, F: Future<Output = Result<T, TierError>>>(read: impl Fn() -> F) -> Result<T, TierError> {
    let mut reads = 1;
    loop {
        match Box::pin(read()).await {
            Err(error) if error.is_lost() && reads < READS_OF_A_LOST_OBJECT => reads += 1,
            outcome => return outcome,
        }
    }
}

/// Metrics for one kind of request to the store.
#[derive(Debug, Default)]
pub struct Counts {
    pub requests: Meter,
    pub errors: Meter,
    pub bytes: Meter,
}

/// The remote store of this broker.
#[derive(Debug)]
pub struct Remote {
    store: Arc<dyn Store>,
    /// `key.prefix` and the cluster's id, with a slash.
    root: String,
    /// The id that this broker gives a store that has none yet.
    offered_id: Uuid,
    live: Arc<LiveConfig>,
    clock: Arc<dyn Clock>,
    catalogs: Cache<(TopicIdPartition, ObjectId), Catalog>,
    /// The newest manifest of each partition that was found lost.
    lost: Mutex<BTreeMap<TopicIdPartition, ObjectId>>,
    /// The offset at which a follower restarts its log, and the producer snapshot there. The key has the tier's
    /// `first_version` and the offset that the follower has fetched.
    restarts: Cache<(TopicIdPartition, i64, Offset), (Offset, Bytes)>,
    indexes: Cache<(TopicIdPartition, ObjectId), SegmentIndex>,
    chunks: Cache<(TopicIdPartition, Object), CachedChunk>,
    files: Arc<ChunkFiles>,
    /// The threads that read the files of cached chunks.
    pub(crate) cache_readers: Arc<crate::readers::Readers>,
    /// The downloads that run in background tasks.
    pending: Mutex<BTreeSet<(TopicIdPartition, read::Download)>>,
    readers: Gate,
    copy_limiter: RateLimiter,
    fetch_limiter: RateLimiter,
    /// Uploads of segments.
    pub copies: Counts,
    /// Reads from the store.
    pub fetches: Counts,
    /// Removals of objects.
    pub deletions: Counts,
    health: Mutex<Health>,
    last_warning: Mutex<Option<Duration>>,
}

impl Remote {
    /// The cache lies in `log_dir` unless `config` names a directory. It keeps at most `files_max` files open.
    pub fn new(
        store: Arc<dyn Store>,
        config: &RemoteConfig,
        cluster_id: &str,
        live: Arc<LiveConfig>,
        clock: Arc<dyn Clock>,
        (disk, log_dir, files_max): (Arc<dyn Disk>, PathBuf, usize),
    ) -> Arc<Self> {
        let chunks_max = ((config.cache_bytes / CHUNK_BYTES as u64) as usize).min(files_max).max(CHUNKS_MIN);
        Arc::new(Self {
            store,
            root: format!("{}{cluster_id}/", config.key_prefix),
            offered_id: Uuid::from_u128(rand::random()),
            live,
            lost: Mutex::default(),
            restarts: Cache::new(LISTS_BYTES_MAX, LISTS_MAX, |(_, producers)| producers.len() as u64),
            health: Mutex::new(Health::new(clock.now())),
            clock,
            catalogs: Cache::new(LISTS_BYTES_MAX, LISTS_MAX, |catalog| size_of_val(&catalog.segments[..]) as u64),
            indexes: Cache::new(LISTS_BYTES_MAX, LISTS_MAX, |index| {
                (size_of_val(&index.chunks[..]) + size_of_val(&index.aborted[..]) + index.producers.len()) as u64
            }),
            chunks: Cache::new(config.cache_bytes, chunks_max, CachedChunk::weight),
            files: Arc::new(ChunkFiles::new(disk, config.cache_dir.clone().unwrap_or(log_dir), config.cache_bytes)),
            cache_readers: Arc::default(),
            pending: Mutex::default(),
            readers: Gate::default(),
            copy_limiter: RateLimiter::default(),
            fetch_limiter: RateLimiter::default(),
            copies: Counts::default(),
            fetches: Counts::default(),
            deletions: Counts::default(),
            last_warning: Mutex::default(),
        })
    }

    /// The name prefix of a topic's objects.
    pub(crate) fn topic_prefix(&self, topic_id: Uuid) -> String {
        format!("{}{}/", self.root, kafka_uuid::encode(topic_id))
    }

    /// The name prefix of a partition's objects.
    pub(crate) fn prefix(&self, TopicIdPartition { topic_id, partition: index }: TopicIdPartition) -> String {
        format!("{}{index}/", self.topic_prefix(topic_id))
    }

    pub(crate) fn name(&self, partition_id: TopicIdPartition, object: Object) -> String {
        format!("{}{object}", self.prefix(partition_id))
    }

    /// Whether an empty replica skips all that is tiered (KIP-1023).
    pub(crate) fn begins_at_the_end(&self) -> bool {
        self.live.settings().follower_fetch_last_tiered_offset_enable
    }

    /// `remote.fetch.max.wait.ms`
    pub(crate) fn fetch_wait(&self) -> Duration {
        Duration::from_millis(self.live.settings().remote_fetch_max_wait_ms as u64)
    }

    /// Waits until `bytes` more may be uploaded.
    pub(crate) async fn pace_upload(&self, bytes: usize) {
        self.copy_limiter.admit(bytes, || self.live.settings().remote_log_manager_copy_max_bytes_per_second).await;
    }

    /// Writes an object. A write without a response is not retried, because the first request may still change the
    /// object.
    pub(crate) async fn put(
        &self,
        partition_id: TopicIdPartition,
        object: Object,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        let mut pauses = WRITE_PAUSES_MS.into_iter();
        while let Err(error) =
            self.call(Request::Write, self.store.put(self.name(partition_id, object), bytes.clone())).await
        {
            let pause = pauses.next().filter(|_| error.kind == Failure::Other).ok_or(error)?;
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
        self.copies.bytes.add(bytes.len() as u64);
        Ok(())
    }

    async fn get(&self, partition_id: TopicIdPartition, object: Object, bytes_max: u64) -> Result<Bytes, StoreError> {
        // With one extra byte, the response is read to its end, so its connection can be reused.
        let request = self.store.get(self.name(partition_id, object), bytes_max.saturating_add(1));
        let bytes = self.call(Request::Read, request).await?;
        self.fetches.bytes.add(bytes.len() as u64);
        Ok(bytes)
    }

    /// The size of an object, up to one byte more than `expected`; `None` if it is missing.
    pub(crate) async fn size(
        &self,
        partition_id: TopicIdPartition,
        object: Object,
        expected: u64,
    ) -> Result<Option<u64>, StoreError> {
        match self
            .call(Request::Probe, self.store.size(self.name(partition_id, object), expected.saturating_add(1)))
            .await
        {
            Err(error) if error.kind == Failure::NotFound => Ok(None),
            size => size.map(Some),
        }
    }

    /// As [`Store::list`], after a probe: a store that hangs is noticed long before a listing would time out.
    pub(crate) async fn list(&self, prefix: String, wanted: Filter, most: usize) -> Result<Vec<String>, StoreError> {
        if self.health.lock().state != StoreState::Ok {
            self.probe().await?;
        }
        self.call(Request::List, self.store.list(prefix, wanted, most)).await
    }

    /// Removes objects, and calls `on_removed` with each range of indexes in `names` that was removed. A rejected
    /// request does not stop the remaining ones.
    pub(crate) async fn delete(
        &self,
        names: &[String],
        _: Reason,
        mut on_removed: impl FnMut(Range<usize>),
    ) -> Result<(), StoreError> {
        let (mut outcome, at_once) = (Ok(()), self.store.deletes_max());
        for (names, first) in names.chunks(at_once).zip((0..).step_by(at_once)) {
            match self.call(Request::Delete, self.store.delete(names.to_vec())).await {
                Ok(()) => on_removed(first..first + names.len()),
                Err(error) if matches!(error.kind, Failure::NoResponse | Failure::NoBucket) => return Err(error),
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }

    /// Finds out whether the store works, by a listing without objects.
    pub(crate) async fn probe(&self) -> Result<(), StoreError> {
        let request = self.store.list(format!("{}probe/", self.root), Box::new(|_, _| true), 1);
        self.call(Request::Probe, request).await.map(drop)
    }

    async fn call<T>(&self, kind: Request, request: StoreFuture<T>) -> Result<T, StoreError> {
        let (counts, timeout) = match kind {
            Request::Write => (Some(&self.copies), REQUEST_TIMEOUT),
            Request::Read => (Some(&self.fetches), REQUEST_TIMEOUT),
            Request::Delete => (Some(&self.deletions), REQUEST_TIMEOUT),
            Request::List => (None, LIST_TIMEOUT),
            Request::Probe => (None, REQUEST_TIMEOUT),
        };
        let late = |_| Err(Failure::NoResponse.because(format_args!("no response within {} s", timeout.as_secs())));
        let outcome = tokio::time::timeout(timeout, request).await.unwrap_or_else(late);
        if let Some(counts) = counts {
            counts.requests.add(1);
            counts.errors.add(outcome.is_err().into());
        }

        self.health.lock().note(outcome.as_ref().err(), kind, self.clock.now());
        outcome
    }

    pub(crate) fn health(&self) -> Health {
        self.health.lock().report(self.clock.now())
    }

    /// Records that a leader cannot continue, because the store has lost an object.
    pub(crate) fn note_loss(&self, message: String) {
        self.health.lock().note_loss(message, self.clock.now());
    }

    /// Logs a failure, unless another one was logged within the last minute.
    pub(crate) fn warn(&self, what: std::fmt::Arguments<'_>) {
        let (now, mut last) = (self.clock.monotonic(), self.last_warning.lock());
        if last.is_none_or(|last| now >= last + WARNING_INTERVAL) {
            *last = Some(now);
            tracing::warn!(target: "kafka.log.remote.RemoteLogManager", "{what}");
        }
    }

    /// Reads a manifest and its pages, bypassing the cache.
    pub(crate) async fn load_catalog(
        &self,
        partition_id: TopicIdPartition,
        id: ObjectId,
    ) -> Result<Catalog, TierError> {
        reread(|| self.read_catalog(partition_id, id)).await
    }

    async fn read_catalog(&self, partition_id: TopicIdPartition, id: ObjectId) -> Result<Catalog, TierError> {
        let manifest =
            Manifest::decode(id, &self.get(partition_id, id.object(Kind::Manifest), MANIFEST_BYTES_MAX).await?)?;
        let mut pages = Vec::new();
        for some in manifest.pages().chunks(PAGES_AT_ONCE) {
            pages
                .extend(try_join_all(some.iter().map(|page| self.get(partition_id, *page, MANIFEST_BYTES_MAX))).await?);
        }
        Ok(manifest.with_pages(&pages)?)
    }

    /// The catalog of a committed manifest.
    pub(crate) async fn catalog(
        &self,
        partition_id: TopicIdPartition,
        id: ObjectId,
    ) -> Result<Arc<Catalog>, TierError> {
        let catalog = self.catalogs.get((partition_id, id), self.load_catalog(partition_id, id)).await;
        match (&catalog, self.lost.lock().entry(partition_id)) {
            (Err(error), entry) if error.is_lost() => _ = entry.and_modify(|lost| *lost = id.max(*lost)).or_insert(id),
            (Ok(_), Entry::Occupied(lost)) if *lost.get() <= id => _ = lost.remove(),
            _ => {}
        }
        catalog
    }

    /// Checks that the store still has a committed manifest. The cached catalog would hide its loss until the next start.
    pub(crate) async fn verify_manifest(&self, partition_id: TopicIdPartition, id: ObjectId) -> Result<(), TierError> {
        let found = self.get(partition_id, id.object(Kind::Manifest), MANIFEST_BYTES_MAX).await;
        match found.map_err(TierError::from) {
            Err(error) if error.is_lost() => {
                self.catalogs.remove((partition_id, ObjectId::default())..=(partition_id, id));
                self.catalog(partition_id, id).await.map(drop)
            }
            found => found.map(drop),
        }
    }

    /// Whether the manifest of a tier that has records, or one of its pages, was found lost.
    pub(crate) fn has_lost(&self, partition_id: TopicIdPartition, tier: &Tier) -> bool {
        tier.start < tier.end()
            && self.lost.lock().get(&partition_id).is_some_and(|id| Some(*id) == ObjectId::of_manifest(tier))
    }

    /// Whether the store is known not to serve a tier. The disks may then have the last copies.
    pub(crate) fn lacks(&self, partition_id: TopicIdPartition, tier: &Tier) -> bool {
        self.health.lock().state == StoreState::NoBucket || self.has_lost(partition_id, tier)
    }

    /// Caches a catalog that this broker has just committed or read, and removes the older ones.
    pub(crate) fn keep_catalog(&self, partition_id: TopicIdPartition, id: ObjectId, catalog: Catalog) {
        self.catalogs.remove((partition_id, ObjectId::default())..(partition_id, id));
        self.catalogs.insert((partition_id, id), catalog);
        self.lost.lock().remove(&partition_id);
    }

    /// Evicts cache entries that were not used for some minutes. Catalogs stay: a search by time needs one, even for a
    /// record on the local disk.
    pub(crate) fn forget_idle(&self) {
        self.catalogs.forget_failures();
        self.restarts.forget_idle();
        self.indexes.forget_idle();
        self.chunks.forget_idle();
    }

    /// The directory of the cached chunks.
    pub(crate) fn cache_dir(&self) -> &Path {
        self.files.dir()
    }

    /// Evicts the chunks that are cached on disk, to free space on a full disk.
    pub(crate) fn free_disk_space(&self) {
        self.chunks.forget_if(CachedChunk::is_on_disk);
    }
}
