//! Down-conversion for consumers older than Kafka 0.11: stored batches become message sets of magic 0 or 1.
//!
//! Few conversions run at once, and not on the threads that serve connections: each may hold a large batch three times,
//! as stored, decompressed and converted. Batches that the old formats cannot express (control batches, and those that
//! compaction has emptied) are skipped here, up to the high watermark. Otherwise the consumer would get nothing, and
//! fetch the same offset for ever. Source: `LazyDownConversionRecords` of Kafka 3.9, which sends a partial batch in
//! that case.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use milena_net::MemoryAccount;
use milena_protocol::Offset;
use milena_protocol::file_range::Chunk;
use milena_protocol::legacy::message_set::Magic;
use milena_protocol::legacy::message_set_down::{
    DOWN_CONVERTED_BYTES_MAX, DownConvertError, DownConverted, down_convert,
};
use milena_storage::error::DiskError;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Copies;
use super::read::checked;
use crate::env::{self, Threads};
use crate::replica::partition::{AccessError, FetchSpec, LocalRange, Partition, PartitionError};

/// Maximum bytes of converted records in one response, unless the first batch alone is larger. Kafka 3.9 converts while
/// it sends; here the whole response is built first.
pub const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum concurrent conversions in the process.
const CONVERSIONS_MAX: usize = 2;
/// Maximum responses with converted records that are built concurrently. A response counts against the memory limit
/// only when it is complete.
const RESPONSES_MAX: usize = 4;
/// Bytes of a message's offset and size fields, which its size does not include.
const OVERHEAD_BYTES: usize = 12;

/// Why a partition's records are not sent to an old consumer.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// The partition cannot be read.
    #[error(transparent)]
    Partition(#[from] PartitionError),
    /// The batch has no form that the consumer understands.
    #[error(transparent)]
    Batch(#[from] DownConvertError),
    /// The thread ended before the conversion: the process is about to end.
    #[error("the down-conversion thread has stopped")]
    Ended,
}

/// The conversions of all connections.
#[derive(Debug)]
pub struct Conversions {
    running: Threads,
    responses: Semaphore,
}

impl Default for Conversions {
    fn default() -> Self {
        Self { running: Threads::new(CONVERSIONS_MAX), responses: Semaphore::new(RESPONSES_MAX) }
    }
}

impl Conversions {
    /// Waits for a permit to build a response. Hold it until the response is built.
    ///
    /// Memory was available when the request arrived. But many requests may have waited for records or for a permit
    /// since then, and their responses together must not exceed the memory limit.
    pub async fn response_permit(&self, account: Option<&MemoryAccount>) -> Result<SemaphorePermit<'_>, ConvertError> {
        loop {
            if let Some(account) = account {
                account.wait_for_response_memory().await;
            }
            let permit = self.responses.acquire().await.map_err(|_| ConvertError::Ended)?;
            if account.is_none_or(MemoryAccount::has_response_memory) {
                return Ok(permit);
            }
        }
    }

    /// Converts the records of `local` from `spec.fetch_offset` on into whole messages. If the format cannot express
    /// them, returns the first later records that it can express. The result is empty if there are none below the high
    /// watermark.
    ///
    /// # Errors
    /// [`ConvertError`] about the first batch that would be sent.
    pub async fn convert(
        &self,
        partition: &Arc<Partition>,
        local: LocalRange,
        spec: FetchSpec,
        magic: Magic,
    ) -> Result<Bytes, ConvertError> {
        let (mut offset, mut next) = (spec.fetch_offset, Some(local));
        while let Some(local) = next {
            let (path, cuts) = (local.check.path(), local.cuts);
            let chunk = checked(partition, local, &mut Copies::for_client()).await?;
            let read = self.convert_chunk(chunk, magic, offset).await?;
            let converted =
                read.map_err(|source| partition.on_read_error(DiskError::new("read", &path)(source).into(), cuts))??;
            if !converted.message_set.is_empty() || converted.next_offset <= offset {
                return Ok(Bytes::from(converted.message_set));
            }
            offset = converted.next_offset;
            next = match partition.fetch(FetchSpec { fetch_offset: offset, min_one_batch: true, ..spec }).await {
                // The offset was deleted or truncated meanwhile. The next fetch starts again.
                Err(PartitionError::Refused(AccessError::OffsetOutOfRange)) => break,
                fetched => fetched?.found.take_local(),
            };
        }
        Ok(Bytes::new())
    }

    async fn convert_chunk(
        &self,
        chunk: Chunk,
        magic: Magic,
        offset: Offset,
    ) -> Result<io::Result<Result<DownConverted, DownConvertError>>, ConvertError> {
        let work = move || {
            let bytes = match chunk {
                Chunk::Bytes(bytes) => bytes,
                Chunk::File(range) => {
                    let mut buffer = vec![0; range.len];
                    range.source.read_exact_at(&mut buffer, range.position)?;
                    Bytes::from(buffer)
                }
            };
            Ok(down_convert(&bytes, magic, offset, DOWN_CONVERTED_BYTES_MAX))
        };
        env::spawn_blocking(self.running.permit().await, work).await.map_err(|_| ConvertError::Ended)
    }
}

/// Returns as many messages as fit into `bytes_max`, but at least the first one.
pub fn first_messages(message_set: Bytes, bytes_max: usize) -> Bytes {
    let mut end = 0;
    while let Some(size) = message_set.get(end + 8..end + OVERHEAD_BYTES).and_then(|size| size.first_chunk()) {
        let next = end + OVERHEAD_BYTES + u32::from_be_bytes(*size) as usize;
        if next > message_set.len() || (end > 0 && next > bytes_max) {
            break;
        }
        end = next;
    }
    message_set.slice(..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_sent_whole_and_never_none() {
        let message = |value: u8| [&[0; 8][..], &[0, 0, 0, 3], &[value; 3]].concat();
        let set = Bytes::from([message(1), message(2), message(3)].concat());
        for (bytes_max, messages) in [(0, 1), (15, 1), (29, 1), (30, 2), (44, 2), (45, 3), (1000, 3)] {
            assert_eq!(first_messages(set.clone(), bytes_max).len(), messages * 15, "{bytes_max}");
        }
        assert_eq!(first_messages(Bytes::new(), 10), Bytes::new());
        assert_eq!(first_messages(set.slice(..44), 1000).len(), 30);
    }
}
