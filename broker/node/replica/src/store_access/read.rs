//! Finds records in the tier: by offset for consumers, by time for ListOffsets, and the producers for a replica that restarts.
//!
//! A Fetch never waits here. It gets cached data, or `NotYet` and a callback when its download has ended. The download
//! continues after the Fetch has got its response, so a slow store still makes progress.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use milena_metadata::record::Tier;
use milena_object_store::Failure;
use milena_protocol::file_range::FileRange;
use milena_protocol::{Offset, Timestamp, TopicIdPartition};
use milena_storage::{AbortedTransaction, TimestampOffset, batch_headers, first_record_in, snapshot};
use milena_tier::{CHUNK_BYTES, Catalog, Kind, Object, ObjectId, Segment, SegmentIndex};

use super::{CachedChunk, READS_OF_A_LOST_OBJECT, Remote, TierError, consent_command, reread};
use crate::env::{self, FewTasks};

/// Chunks that are downloaded ahead of a sequential reader. With 100 ms of latency they allow more than 100 MB/s.
const CHUNKS_AHEAD: usize = 6;

/// Wakes the callers that got `NotYet`, so that they retry.
pub(crate) type Wake = Box<dyn FnOnce() + Send>;

/// What a task downloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Download {
    Records(Offset),
    /// The producers at an offset, with the loss that the operator has accepted.
    Producers(Offset, Option<u64>),
    /// A chunk of the segment that serves this offset.
    Ahead(Offset, u32),
}

/// Planned batches of a cached chunk.
#[derive(Debug)]
pub(crate) struct TierRange {
    pub(crate) range: FileRange,
    pub(crate) chunk: Arc<CachedChunk>,
    pub(crate) aborted: Vec<AbortedTransaction>,
}

/// The segment that serves an offset.
fn segment_of(catalog: &Catalog, offset: Offset) -> Result<Segment, TierError> {
    let segment = catalog.from(offset).first().filter(|segment| segment.base <= offset);
    segment.copied().ok_or_else(|| lacks(offset))
}

fn lacks(offset: Offset) -> TierError {
    TierError::local(format_args!("the manifest (list of remote segments) has no segment for offset {offset}"))
}

impl Remote {
    /// Plans a read at an offset of `tier`. `None` if the first batch does not fit. Chunks below `local_start` are read ahead.
    pub(crate) fn plan(
        self: &Arc<Self>,
        (partition_id, tier, local_start): (TopicIdPartition, &Tier, Offset),
        offset: Offset,
        max_bytes: usize,
        min_one_batch: bool,
        wake: impl FnOnce() -> Wake,
    ) -> Result<Option<TierRange>, TierError> {
        let cached = self.cached_index(partition_id, tier, offset).and_then(|(catalog, segment, index)| {
            let number = index.chunk_of(offset);
            let chunk = self.chunks.peek((partition_id, segment.id.object(Kind::Chunk(number))))?;
            if chunk.is_corrupt() { Err(TierError::NotYet) } else { Ok((catalog, index, number, chunk)) }
        });
        if matches!(cached, Err(TierError::NotYet)) {
            self.download(partition_id, *tier, Download::Records(offset), Some(wake()));
        }
        let (catalog, index, number, chunk) = cached?;

        let Some((range, end)) = chunk.plan(offset, max_bytes, min_one_batch)? else { return Ok(None) };
        if !chunk.is_read.swap(true, Ordering::Relaxed) {
            let segments = catalog.from(offset).iter().take_while(|segment| segment.base < local_start);
            let chunks = segments.flat_map(|segment| (0..segment.chunks).map(move |number| (segment, number)));
            // A reader that takes a chunk which was read ahead is a sequential one.
            self.read_ahead(
                partition_id,
                tier,
                chunks.skip(number as usize + 1).take(if chunk.is_ahead { CHUNKS_AHEAD } else { 1 }),
            );
        }
        Ok(Some(TierRange { range, chunk, aborted: index.aborted_in(offset, end) }))
    }

    /// The first end of a segment at or after `offset`, and the producers there.
    pub(crate) fn cached_producers(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        tier: &Tier,
        offset: Offset,
        accepted_loss: Option<u64>,
        wake: impl FnOnce() -> Wake,
    ) -> Result<(Offset, Bytes), TierError> {
        let cached = self.restarts.peek((partition_id, tier.first_version, offset));
        if matches!(cached, Err(TierError::NotYet)) {
            self.download(partition_id, *tier, Download::Producers(offset, accepted_loss), Some(wake()));
        }
        cached.map(|restart| (*restart).clone())
    }

    /// As [`Remote::cached_producers`], but reads from the store. An unreadable index is skipped. If the last one is
    /// unreadable too, the read fails. Only if `accepted_loss` names its upload, the result has no producers.
    ///
    /// A segment was uploaded when all its transactions had ended, so none is open. Their markers may be gone with the log.
    pub(crate) async fn producers(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
        mut offset: Offset,
        accepted_loss: Option<u64>,
    ) -> Result<(Offset, Bytes), TierError> {
        loop {
            let segment = self.segment(partition_id, tier, offset - 1).await?;
            let (end, index) = (segment.extent.end, self.index(partition_id, &segment).await);
            let producers = match index {
                Ok(index) => index.producers.clone(),
                Err(error) if !error.is_lost() || !self.is_lost_for_good(partition_id, &segment).await? => {
                    return Err(error);
                }
                Err(_) if end >= tier.end() && accepted_loss != Some(segment.id.nonce) => {
                    return Err(self.wait_for_producers(partition_id, segment.id));
                }
                Err(error) => {
                    self.note_loss(format!(
                        "a replica could not restore the producer state, because a segment index in remote storage is \
                         lost: {error}"
                    ));
                    tracing::warn!(
                        target: "kafka.log.remote.RemoteLogManager",
                        "A replica of {} cannot restore the producer state, because a segment index in remote storage \
                         is lost. If a producer retries a batch, the replica may store the batch twice. Cause: {error}",
                         self.prefix(partition_id)
                    );
                    if end < tier.end() {
                        offset = end + 1;
                        continue;
                    }
                    Bytes::new()
                }
            };
            return Ok((end, snapshot::without_transactions(&producers).into()));
        }
    }

    /// Reports the wait for an index to the doctor, and returns the error for the log.
    fn wait_for_producers(&self, partition_id: TopicIdPartition, id: ObjectId) -> TierError {
        // The doctor cuts a line after 500 characters.
        let message = format!(
            "a replica waits for the producer state in the unreadable object {}. Restore it. To accept duplicates of \
             retried batches instead, run: {}",
            id.object(Kind::Index),
            consent_command(id)
        );
        let error = TierError::Local(format!("{message} (the object's prefix is {})", self.prefix(partition_id)));
        self.note_loss(message);
        error
    }

    /// Whether the index of a segment is lost in a store that has its first chunk. An unmounted store has neither.
    async fn is_lost_for_good(&self, partition_id: TopicIdPartition, segment: &Segment) -> Result<bool, TierError> {
        self.get(partition_id, segment.id.object(Kind::Chunk(0)), 1).await?;
        Ok(self.index_unless_lost(partition_id, segment).await?.is_none())
    }

    /// Reads an index without the cache. `None` if it is lost.
    pub(crate) async fn index_unless_lost(
        &self,
        partition_id: TopicIdPartition,
        segment: &Segment,
    ) -> Result<Option<SegmentIndex>, TierError> {
        match reread(|| self.load_index(partition_id, segment)).await {
            Err(error) if error.is_lost() => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Whether an object has these bytes. After a mismatch, the object is read again several times.
    pub(crate) async fn has_bytes(
        &self,
        partition_id: TopicIdPartition,
        object: Object,
        bytes: &[u8],
    ) -> Result<bool, TierError> {
        for _ in 0..READS_OF_A_LOST_OBJECT {
            if self.get(partition_id, object, bytes.len() as u64).await? == bytes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first record with `timestamp` or a later one, in the segments that begin below `local_start`.
    pub(crate) async fn search(
        &self,
        (partition_id, tier, local_start): (TopicIdPartition, &Tier, Offset),
        timestamp: Timestamp,
    ) -> Result<Option<TimestampOffset>, TierError> {
        let may_have_it = tier.manifest.is_some_and(|it| it.max_timestamp >= timestamp) && tier.start < local_start;
        let Some(id) = ObjectId::of_manifest(tier).filter(|_| may_have_it) else { return Ok(None) };
        let (catalog, start) = (self.catalog(partition_id, id).await?, tier.start);

        for segment in catalog.from(start) {
            if segment.base >= local_start || segment.max_timestamp < timestamp {
                continue;
            }
            let index = self.index(partition_id, segment).await?;
            for (number, entry) in (0..).zip(&index.chunks) {
                if entry.end <= start || entry.max_timestamp < timestamp {
                    continue;
                }
                let chunk = self.chunk(partition_id, segment, number, false).await?;
                let _reader = self.readers.enter(|| self.live.settings().remote_log_reader_threads).await;
                let search =
                    move || first_record_in(&chunk.bytes()?, &chunk.path(), timestamp, start).map_err(TierError::local);
                if let Some(found) = self.cache_readers.run(search).await.map_err(TierError::local)?? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    /// The largest timestamp of the batches from the log start on. That of the manifest may belong to a deleted record.
    pub(crate) async fn max_timestamp(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
    ) -> Result<Timestamp, TierError> {
        let (start, Some(id)) = (tier.start, ObjectId::of_manifest(tier)) else { return Ok(-1) };
        let catalog = self.catalog(partition_id, id).await?;
        let Some((first, others)) = catalog.from(start).split_first() else { return Ok(-1) };
        let index = self.index(partition_id, first).await?;
        let number = index.chunk_of(start);
        let bytes = self.chunk_bytes(partition_id, first, number).await?;

        let of_batches = batch_headers(&bytes).filter(|it| it.last_offset() >= start).map(|it| it.max_timestamp);
        let of_chunks = index.chunks.iter().skip(number as usize + 1).map(|it| it.max_timestamp);
        Ok(of_batches.chain(of_chunks).chain(others.iter().map(|it| it.max_timestamp)).max().unwrap_or(-1))
    }

    /// The verified bytes of the chunk that serves `offset`. `None` if the store responds that the chunk or its index
    /// does not exist.
    pub(crate) async fn batches_at(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
        offset: Offset,
    ) -> Result<Option<Vec<u8>>, TierError> {
        let segment = self.segment(partition_id, tier, offset).await?;
        let bytes = match self.index(partition_id, &segment).await {
            Ok(index) => self.chunk_bytes(partition_id, &segment, index.chunk_of(offset)).await,
            Err(error) => Err(error),
        };
        match bytes {
            Err(TierError::Store(error)) if error.kind == Failure::NotFound => Ok(None),
            bytes => bytes.map(Some),
        }
    }

    pub(super) async fn chunk_bytes(
        &self,
        partition_id: TopicIdPartition,
        segment: &Segment,
        number: u32,
    ) -> Result<Vec<u8>, TierError> {
        let chunk = Box::pin(self.chunk(partition_id, segment, number, false)).await?;
        self.cache_readers.run(move || chunk.bytes()).await.map_err(TierError::local)?
    }

    /// An older catalog serves the offsets that it has. Otherwise frequent commits could outrun every download.
    fn older_catalog(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
        id: ObjectId,
        offset: Offset,
    ) -> Option<Arc<Catalog>> {
        let first = ObjectId { version: tier.first_version.min(id.version), ..ObjectId::default() };
        self.catalogs.last_in((partition_id, first.min(id))..=(partition_id, id)).filter(|catalog| catalog.end > offset)
    }

    fn cached_index(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
        offset: Offset,
    ) -> Result<(Arc<Catalog>, Segment, Arc<SegmentIndex>), TierError> {
        let id = ObjectId::of_manifest(tier).ok_or_else(|| lacks(offset))?;
        let catalog = self
            .older_catalog(partition_id, tier, id, offset)
            .map_or_else(|| self.catalogs.peek((partition_id, id)), Ok)?;
        let segment = segment_of(&catalog, offset)?;
        Ok((catalog, segment, self.indexes.peek((partition_id, segment.id))?))
    }

    async fn segment(&self, partition_id: TopicIdPartition, tier: &Tier, offset: Offset) -> Result<Segment, TierError> {
        let id = ObjectId::of_manifest(tier).ok_or_else(|| lacks(offset))?;
        match self.older_catalog(partition_id, tier, id, offset) {
            Some(catalog) => segment_of(&catalog, offset),
            None => segment_of(&*self.catalog(partition_id, id).await?, offset),
        }
    }

    async fn index(&self, partition_id: TopicIdPartition, segment: &Segment) -> Result<Arc<SegmentIndex>, TierError> {
        self.indexes.get((partition_id, segment.id), self.load_index(partition_id, segment)).await
    }

    async fn load_index(&self, partition_id: TopicIdPartition, segment: &Segment) -> Result<SegmentIndex, TierError> {
        let bytes = self.get(partition_id, segment.id.object(Kind::Index), segment.index_bytes).await?;
        Ok(SegmentIndex::decode(segment.id, &bytes)?)
    }

    async fn chunk(
        &self,
        partition_id: TopicIdPartition,
        segment: &Segment,
        number: u32,
        is_ahead: bool,
    ) -> Result<Arc<CachedChunk>, TierError> {
        let (object, index) = (segment.id.object(Kind::Chunk(number)), self.index(partition_id, segment).await?);
        let load = async {
            let entry = *index
                .chunks
                .get(number as usize)
                .ok_or(object.corrupt("the segment's index does not list this object"))?;
            let _reader = self.readers.enter(|| self.live.settings().remote_log_reader_threads).await;
            let (bytes, files) = (self.get(partition_id, object, entry.bytes.into()).await?, Arc::clone(&self.files));
            self.fetch_limiter
                .admit(bytes.len(), || self.live.settings().remote_log_manager_fetch_max_bytes_per_second)
                .await;
            let keep = move || entry.check(object, &bytes).map(|()| files.keep(object, bytes, is_ahead));
            // The gate of the readers limits these threads.
            Ok(env::spawn_blocking(FewTasks::OfNode, keep).await.map_err(TierError::local)??)
        };
        self.chunks.forget_if(CachedChunk::is_corrupt);
        self.chunks.get((partition_id, object), load).await
    }

    /// Unread chunks take at most half of the cache. Otherwise many readers would evict each other's chunks.
    fn read_ahead<'a>(
        self: &Arc<Self>,
        partition_id: TopicIdPartition,
        tier: &Tier,
        chunks: impl Iterator<Item = (&'a Segment, u32)>,
    ) {
        let unread = self.chunks.count(|chunk| chunk.is_ahead && !chunk.is_read.load(Ordering::Relaxed));
        let pending = self.pending.lock().len();
        let capacity = self.chunks.count_max.min((self.chunks.weight_max / CHUNK_BYTES as u64) as usize);
        let threads = self.live.settings().remote_log_reader_threads as usize;
        let downloads_max = (capacity / 2).saturating_sub(unread).min(threads).saturating_sub(pending);
        let is_cached = |(segment, number): &(&Segment, u32)| {
            self.chunks.contains((partition_id, segment.id.object(Kind::Chunk(*number))))
        };
        for (segment, number) in chunks.filter(|chunk| !is_cached(chunk)).take(downloads_max) {
            self.download(partition_id, *tier, Download::Ahead(segment.extent.end - 1, number), None);
        }
    }

    /// Starts a download task, unless the same download or too many downloads are running. The timeouts of its requests
    /// limit the task's lifetime.
    fn download(self: &Arc<Self>, partition_id: TopicIdPartition, tier: Tier, download: Download, wake: Option<Wake>) {
        let mut pending = self.pending.lock();
        if pending.len() >= self.live.settings().remote_log_reader_max_pending_tasks as usize
            || !pending.insert((partition_id, download))
        {
            return;
        }
        drop(pending);

        let remote = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(error) = remote.load(partition_id, &tier, download).await {
                remote.warn(format_args!("cannot read {} from remote storage: {error}", remote.prefix(partition_id)));
            }
            remote.pending.lock().remove(&(partition_id, download));
            if let Some(wake) = wake {
                wake();
            }
        });
    }

    async fn load(&self, partition_id: TopicIdPartition, tier: &Tier, download: Download) -> Result<(), TierError> {
        let (offset, ahead) = match download {
            Download::Records(offset) => (offset, None),
            Download::Ahead(offset, number) => (offset, Some(number)),
            Download::Producers(offset, accepted_loss) => {
                let key = (partition_id, tier.first_version, offset);
                let producers = self.producers(partition_id, tier, offset, accepted_loss);
                return self.restarts.get(key, producers).await.map(drop);
            }
        };
        let segment = self.segment(partition_id, tier, offset).await?;
        let number = ahead.unwrap_or(self.index(partition_id, &segment).await?.chunk_of(offset));
        self.chunk(partition_id, &segment, number, ahead.is_some()).await.map(drop)
    }
}
