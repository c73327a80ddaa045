//! Copies one closed segment to the store.

use std::sync::Arc;

use bytes::Bytes;
use milena_metadata::record::Tier;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::repair::empty_batch;
use milena_storage::{ClosedSegment, Cuts};
use milena_tier::{CHUNK_BYTES, Kind, Object, ObjectId, Segment, SegmentWriter};
use tokio::task::{JoinError, JoinSet};

use super::led::LedPartition;
use crate::replica::partition::{AccessError, PartitionError};
use crate::store_access::TierError;

/// Writes the chunks and the index of a segment that begins at `base`. Every batch is verified during the upload, and
/// so is a gap. Each object is added to `written` before its request is sent.
pub(super) async fn upload(
    led: &LedPartition,
    id: ObjectId,
    base: Offset,
    (closed, cuts): (ClosedSegment, Cuts),
    written: &mut Vec<Object>,
) -> Result<(Segment, LeaderEpoch), PartitionError> {
    let end = closed.end_offset;
    // The other replicas would remove their copies of these records.
    if led.context.node.replicas.host().integrity.of(led.partition.id(), |it| it.removed.overlaps(&(base..end))) {
        let reason = "milena repair has removed records of this segment, and another replica may still have them. \
                      Start the brokers of all replicas, or reassign the partition away from those that are lost";
        return Err(TierError::Local(reason.to_owned()).into());
    }

    // These are read first, because retention may later remove the files that they come from.
    let (aborted, producers) =
        led.read(move |reader| Ok((reader.aborted_transactions(base, end)?, reader.producers_at(end)?))).await?;

    let mut puts = JoinSet::new();
    let mut outcome =
        put_chunks(led, SegmentWriter::new(id, base, closed.timestamp), (closed, cuts), &mut puts, written).await;
    // Wait for all writes, even after a failure: a chunk that arrives after its removal would stay in the store.
    while let Some(put) = puts.join_next().await {
        outcome = outcome.and_then(|read| succeeded(put).map(|()| read));
    }
    let (writer, closed) = outcome?;
    // The other replicas remove their copies once the tier has these offsets.
    if closed.has_gap() {
        Box::pin(led.context.scrubber.fill_gaps(&led.partition, base..end)).await.map_err(TierError::Local)?;
        if led.read(move |reader| reader.closed_segment(base, end)).await?.is_none_or(|now| !now.is_same_as(&closed)) {
            return Err(TierError::Local(
                "the upload is outdated, because the segment was repaired with records from another replica during \
                 the upload"
                    .to_owned(),
            )
            .into());
        }
    }
    finish(led, id, writer.finish(aborted, producers.into()), written).await
}

/// Writes a segment with one empty batch in the place of lost offsets, from the end of `tier` to `local_start` at most.
pub(super) async fn upload_gap(
    led: &LedPartition,
    id: ObjectId,
    (tier, local_start): (&Tier, Offset),
    written: &mut Vec<Object>,
) -> Result<(Segment, LeaderEpoch), PartitionError> {
    let (base, end) = (tier.end(), local_start.min(tier.end().saturating_add(i32::MAX.into())));
    let producers = led.read(move |reader| reader.producers_at(local_start)).await?;
    let batch = empty_batch(base..end, tier.manifest.map_or(-1, |it| it.end_epoch)).freeze();
    // It expires with the segments before it.
    let mut writer = SegmentWriter::new(id, base, 0);
    let chunk = writer.add(&batch);
    written.push(chunk);
    led.context.remote.put(led.partition.id(), chunk, batch).await.map_err(TierError::from)?;
    finish(led, id, writer.finish(Vec::new(), producers.into()), written).await
}

async fn finish<T>(
    led: &LedPartition,
    id: ObjectId,
    (index, added): (Bytes, T),
    written: &mut Vec<Object>,
) -> Result<T, PartitionError> {
    written.push(id.object(Kind::Index));
    led.context.remote.put(led.partition.id(), id.object(Kind::Index), index).await.map_err(TierError::from)?;
    Ok(added)
}

/// Starts a write for each chunk. Stops at the first write that has failed.
async fn put_chunks(
    led: &LedPartition,
    mut writer: SegmentWriter,
    (mut closed, cuts): (ClosedSegment, Cuts),
    puts: &mut JoinSet<Result<(), TierError>>,
    written: &mut Vec<Object>,
) -> Result<(SegmentWriter, ClosedSegment), PartitionError> {
    let (context, partition_id) = (&led.context, led.partition.id());
    while !closed.is_read() {
        let (permit, buffer) = context.buffers.take().await;
        while let Some(put) = puts.try_join_next() {
            succeeded(put)?;
        }
        let read = crate::env::in_background("remote-upload", move || {
            let chunk = closed.read(CHUNK_BYTES, buffer).map(|bytes| (writer.add(&bytes), Bytes::from(bytes)));
            (closed, writer, chunk)
        });
        let chunk;
        (closed, writer, chunk) = read.await.ok_or(AccessError::Offline)?;
        let (object, bytes) = chunk.map_err(|error| led.partition.on_read_error(error, cuts))?;

        context.remote.pace_upload(bytes.len()).await;
        written.push(object);
        let context = Arc::clone(context);
        puts.spawn(async move {
            let outcome = context.remote.put(partition_id, object, bytes.clone()).await;
            context.buffers.give_back(permit, bytes);
            outcome.map_err(TierError::from)
        });
    }
    Ok((writer, closed))
}

fn succeeded(put: Result<Result<(), TierError>, JoinError>) -> Result<(), PartitionError> {
    Ok(put.map_err(|_| AccessError::Offline)??)
}
