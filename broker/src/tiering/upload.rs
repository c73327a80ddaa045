//! Copies one closed segment to the store.

use std::sync::Arc;

use bytes::Bytes;
use milena_protocol::{LeaderEpoch, Offset};
use milena_storage::{ClosedSegment, Cuts};
use milena_tier::{CHUNK_BYTES, Kind, Object, ObjectId, Segment, SegmentWriter};
use tokio::task::{JoinError, JoinSet};

use super::led::Led;
use crate::remote::TierError;
use crate::replica::partition::{PartitionError, Refusal};

/// Writes the chunks and the index of a segment that begins at `base`. Every batch is verified on its way.
/// `written` gets each object before its request.
pub(super) async fn upload(
    led: &Led,
    id: ObjectId,
    base: Offset,
    (mut closed, cuts): (ClosedSegment, Cuts),
    written: &mut Vec<Object>,
) -> Result<(Segment, LeaderEpoch), PartitionError> {
    let (duties, place, end) = (&led.duties, led.partition.place(), closed.end_offset);
    // Later, retention may have removed the files that these come from.
    let (aborted, producers) =
        led.read(move |reader| Ok((reader.aborted_transactions(base, end)?, reader.producers_at(end)?))).await?;

    let (mut writer, mut puts) = (SegmentWriter::new(id, base, closed.timestamp), JoinSet::new());
    while !closed.is_read() {
        let memory = Arc::clone(&duties.chunks).acquire_owned().await;
        while let Some(put) = puts.try_join_next() {
            succeeded(put)?;
        }
        let read = crate::env::in_background("remote-upload", move || {
            let chunk = closed.read(CHUNK_BYTES).map(|bytes| (writer.add(&bytes), Bytes::from(bytes)));
            (closed, writer, chunk)
        });
        let chunk;
        (closed, writer, chunk) = read.await.ok_or(Refusal::Offline)?;
        let (object, bytes) = chunk.map_err(|error| led.partition.on_read_error(error, cuts))?;

        duties.remote.pace_upload(bytes.len()).await;
        written.push(object);
        let remote = Arc::clone(&duties.remote);
        puts.spawn(async move {
            let _memory = memory;
            Ok(remote.put(place, object, bytes).await?)
        });
    }
    while let Some(put) = puts.join_next().await {
        succeeded(put)?;
    }

    let (index, added) = writer.finish(aborted, producers.into());
    written.push(id.object(Kind::Index));
    duties.remote.put(place, id.object(Kind::Index), index).await.map_err(TierError::from)?;
    Ok(added)
}

fn succeeded(put: Result<Result<(), TierError>, JoinError>) -> Result<(), PartitionError> {
    Ok(put.map_err(|_| Refusal::Offline)??)
}
