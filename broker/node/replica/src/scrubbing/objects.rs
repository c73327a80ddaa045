//! Checks that the store has the objects of tiered segments with the right sizes, and uploads lost objects again from
//! the local log.
//!
//! Local retention waits for this check. A scrub checks the whole tier with one listing.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use milena_metadata::record::Tier;
use milena_metrics::verification::Repair;
use milena_protocol::{Offset, TopicIdPartition, TopicPartition};
use milena_storage::scrub::{ScrubError, Wanted};
use milena_storage::{LogReader, batch_headers};
use milena_tier::{CHUNK_BYTES, Kind, Object, ObjectId, SEGMENTS, Segment, SegmentIndex, SegmentWriter};
use parking_lot::Mutex;

use crate::env::{self, FewTasks};
use crate::node::ReplicaNode;
use crate::replica::partition::{AccessError, Partition, PartitionError};
use crate::store_access::{Remote, TierError};

/// Maximum segments with lost objects that one scrub examines.
const SUSPECTS_MAX: usize = 100;

/// What a scrub has found in a tier.
#[derive(Debug, Default)]
pub(super) struct Scrubbed {
    /// A message for each segment that lacks objects.
    pub(crate) losses: Vec<String>,
    /// A message for each segment whose objects were uploaded again.
    pub(crate) repairs: Vec<String>,
}

/// A local log with tiered records: a replica's log, or one that a reassignment has removed.
pub(crate) struct LocalCopy<'a> {
    pub(crate) partition_id: TopicIdPartition,
    pub(crate) name: &'a TopicPartition,
    pub(crate) reader: Arc<LogReader>,
}

impl<'a> LocalCopy<'a> {
    pub(crate) fn of(partition: &'a Partition) -> Self {
        Self { partition_id: partition.id(), name: &partition.topic_partition, reader: partition.shared_reader() }
    }

    /// Makes sure that the store has the objects for the tiered records of this log below `end`.
    pub(crate) async fn ensure_in_store(
        &self,
        node: &ReplicaNode,
        tier: &Tier,
        end: Offset,
    ) -> Result<(), PartitionError> {
        let start = self.reader.first_base_offset().max(tier.start);
        let Some(id) = ObjectId::of_manifest(tier).filter(|_| start < end.min(tier.end())) else { return Ok(()) };
        let remote = remote_of(node)?;
        let catalog = remote.catalog(self.partition_id, id).await?;
        for segment in catalog.from(start).iter().take_while(|segment| segment.base < end) {
            Objects { node, remote, copy: self, segment }.repair(start).await?;
        }
        Ok(())
    }
}

pub(super) fn remote_of(node: &ReplicaNode) -> Result<&Arc<Remote>, TierError> {
    node.replicas.host().remote.get().ok_or_else(|| local("this broker has no remote storage configured"))
}

/// Checks the whole tier of a partition that this broker leads.
pub(super) async fn scrub(node: &ReplicaNode, partition: &Arc<Partition>) -> Result<Scrubbed, PartitionError> {
    let Some(id) = partition.tier().filter(|tier| tier.start < tier.end()).as_ref().and_then(ObjectId::of_manifest)
    else {
        return Ok(Scrubbed::default());
    };
    let (remote, copy) = (remote_of(node)?, &LocalCopy::of(partition));
    remote.identify(&node.image()).await.map_err(TierError::from)?;
    remote.verify_manifest(partition.id(), id).await?;
    let catalog = remote.catalog(partition.id(), id).await?;

    // For each segment: the size of its index, and the number and the bytes of its chunks.
    let found = Arc::new(Mutex::new(vec![(0, 0, 0); catalog.segments.len()]));
    let (listed, sums) = (Arc::clone(&catalog), Arc::clone(&found));
    let count = move |name: &str, size: u64| {
        if let Some(object) = Object::parse(&format!("{SEGMENTS}{name}"))
            && let Ok(index) = listed.segments.binary_search_by_key(&object.id, |segment| segment.id)
        {
            let (index_bytes, chunks, bytes) = &mut sums.lock()[index];
            if matches!(object.kind, Kind::Index) {
                *index_bytes = size;
            } else {
                (*chunks, *bytes) = (*chunks + 1, size.saturating_add(*bytes));
            }
        }
        false
    };
    remote.list(remote.prefix(partition.id()) + SEGMENTS, Box::new(count), 1).await.map_err(TierError::from)?;

    let (found, mut scrubbed) = (std::mem::take(&mut *found.lock()), Scrubbed::default());
    let has_expired = |segment: &Segment| partition.tier().is_none_or(|tier| segment.extent.end <= tier.start);
    let suspects =
        catalog.segments.iter().zip(found).filter(|(it, found)| *found != (it.index_bytes, it.chunks, it.extent.bytes));
    for (segment, _) in suspects.filter(|(segment, _)| !has_expired(segment)).take(SUSPECTS_MAX) {
        match (Objects { node, remote, copy, segment }).repair(0).await {
            Ok(repair) => scrubbed.repairs.extend(repair),
            Err(_) if has_expired(segment) => {}
            Err(PartitionError::Tier(error)) if error.is_lost() => {
                let (base, last) = (segment.base, segment.extent.end - 1);
                scrubbed.losses.push(format!("Remote storage is missing offsets between {base} and {last}: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(scrubbed)
}

/// The objects of one tiered segment.
struct Objects<'a> {
    node: &'a ReplicaNode,
    remote: &'a Remote,
    copy: &'a LocalCopy<'a>,
    segment: &'a Segment,
}

impl Objects<'_> {
    /// Uploads the segment's lost objects again, for records from `start` on. Returns a message about the repair, if
    /// there was one.
    async fn repair(&self, start: Offset) -> Result<Option<String>, PartitionError> {
        let (partition_id, segment) = (self.copy.partition_id, self.segment);
        let index = self.remote.index_unless_lost(partition_id, segment).await?;
        let mut lost = Vec::from_iter(index.is_none().then_some(Kind::Index));
        for (number, chunk) in (0..).zip(index.iter().flat_map(|index| &index.chunks)) {
            if chunk.end > start && !self.has(Kind::Chunk(number), chunk.bytes.into()).await? {
                lost.push(Kind::Chunk(number));
            }
        }
        let Some(first) = lost.first().map(|kind| segment.id.object(*kind)) else { return Ok(None) };

        // Retention may have removed the segment during the requests to the store.
        if self.node.image().tiers.get(partition_id.topic_id, partition_id.partition).start >= segment.extent.end {
            return Ok(None);
        }

        // If the store is an empty directory or another bucket, the objects are not lost, and must not be uploaded there.
        self.remote.identify(&self.node.image()).await.map_err(TierError::from)?;
        let is_uploaded = match index {
            Some(index) => self.upload_chunks(&index, &lost).await?,
            None => self.upload_index().await?,
        };
        if !is_uploaded {
            return Err(TierError::from(first.corrupt(
                "the object is missing or incomplete, and there is no local copy of its segment to upload again",
            ))
            .into());
        }

        let (name, offsets) = (self.copy.name, segment.base..segment.extent.end);
        let reason = format!("the object {first} was missing or incomplete");
        let message = format!(
            "The offsets {} to {} of {name} were uploaded again to remote storage: {reason}",
            offsets.start,
            offsets.end - 1
        );
        tracing::warn!(target: "kafka.log.remote.RemoteLogManager", "{message}");
        let (time_ms, topic, partition) = (self.node.now(), name.topic.to_string(), name.partition);
        self.node.replicas.host().integrity.note_repair(Repair {
            time_ms,
            topic,
            partition,
            offsets,
            log_dir: None,
            reason,
        });
        Ok(Some(message))
    }

    async fn has(&self, kind: Kind, bytes: u64) -> Result<bool, TierError> {
        Ok(self.remote.size(self.copy.partition_id, self.segment.id.object(kind), bytes).await? == Some(bytes))
    }

    async fn put(&self, kind: Kind, bytes: Bytes) -> Result<(), TierError> {
        self.remote.pace_upload(bytes.len()).await;
        Ok(self.remote.put(self.copy.partition_id, self.segment.id.object(kind), bytes).await?)
    }

    /// Uploads the lost chunks. Returns whether the local log had the bytes of all of them.
    async fn upload_chunks(&self, index: &SegmentIndex, lost: &[Kind]) -> Result<bool, PartitionError> {
        let (mut start, mut is_whole) = (self.segment.base, true);
        for (kind, chunk) in (0..).map(Kind::Chunk).zip(&index.chunks) {
            if lost.contains(&kind) {
                let bytes = self.read_chunk(start..chunk.end).await?;
                match chunk.check(self.segment.id.object(kind), &bytes) {
                    Ok(()) => self.put(kind, bytes).await?,
                    Err(_) => is_whole = false,
                }
            }
            start = chunk.end;
        }
        Ok(is_whole)
    }

    /// Rebuilds the index, and uploads the chunks that are also lost. Returns whether the local log had the whole
    /// segment.
    async fn upload_index(&self) -> Result<bool, PartitionError> {
        let segment = *self.segment;
        let (mut writer, mut start) =
            (SegmentWriter::new(segment.id, segment.base, segment.extent.timestamp), segment.base);
        let mut lost = Vec::new();
        while start < segment.extent.end {
            let bytes = self.read_chunk(start..segment.extent.end).await?;
            let Some(last) = batch_headers(&bytes).last() else { return Ok(false) };
            let chunk = writer.add(&bytes);
            if !self.has(chunk.kind, bytes.len() as u64).await? {
                lost.push(chunk.kind);
            } else if !self.remote.has_bytes(self.copy.partition_id, chunk, &bytes).await? {
                // Compaction gives the batches of each replica their own delete horizon. With this log's checksum in
                // the index, the stored chunk would be unreadable.
                return Ok(false);
            }
            start = last.next_offset();
        }

        let reader = Arc::clone(&self.copy.reader);
        let lists = env::spawn_blocking(FewTasks::OfNode, move || {
            let end = segment.extent.end;
            reader.aborted_transactions(segment.base, end).and_then(|aborted| Ok((aborted, reader.producers_at(end)?)))
        });
        let (aborted, producers) = lists.await.map_err(|_| AccessError::Offline)?.map_err(local)?;
        // Nothing is written before the chunks are known to be those of the catalog.
        let Some(bytes) = writer.replace_index(&segment, aborted, producers.into()) else { return Ok(false) };
        let index = SegmentIndex::decode(segment.id, &bytes).map_err(TierError::from)?;
        self.put(Kind::Index, bytes).await?;
        self.upload_chunks(&index, &lost).await
    }

    async fn read_chunk(&self, offsets: Range<Offset>) -> Result<Bytes, PartitionError> {
        let reader = Arc::clone(&self.copy.reader);
        let read = env::in_background("remote-upload", move || first_chunk(&reader, offsets));
        Ok(read.await.ok_or(AccessError::Offline)?.map_err(local)?.into())
    }
}

fn local(error: impl ToString) -> TierError {
    TierError::Local(error.to_string())
}

/// The batches that an upload puts into the chunk at the start of `offsets`. Empty if the log lacks some of them.
fn first_chunk(reader: &LogReader, offsets: Range<Offset>) -> Result<Vec<u8>, ScrubError> {
    let (mut wanted, mut batches) = (Wanted { offsets, witnesses: Vec::new(), is_forced: true }, Vec::new());
    while batches.len() < CHUNK_BYTES && !wanted.offsets.is_empty() {
        let piece = reader.piece(&wanted, 0, CHUNK_BYTES - batches.len(), &mut |_| true)?;
        if piece.end_offset <= wanted.offsets.start {
            return Ok(Vec::new());
        }
        wanted.offsets.start = piece.end_offset;
        batches.extend(piece.batches);
    }

    let mut len = 0;
    for size in batch_headers(&batches).map(|header| header.size_in_bytes()) {
        if len > 0 && len + size > CHUNK_BYTES {
            break;
        }
        len += size;
    }
    batches.truncate(len);
    Ok(batches)
}
