//! What consumers from before Kafka 0.11 are sent: stored batches made message sets of magic 0 or 1.
//!
//! Few conversions run at once, on other threads than those of connections: each may hold a large batch three times,
//! as stored, decompressed and converted. Batches that the old formats have no words for (control batches, what is left
//! of compacted ones) are stepped over here, up to the high watermark: a consumer that is sent nothing would ask for the
//! same offset for ever. Source: `LazyDownConversionRecords` of Kafka 3.9, which sends half a batch instead then.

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

use super::read::checked;
use crate::replica::partition::{AccessError, FetchSpec, LocalRange, Partition, PartitionError};

/// What one answer holds of converted records, unless the first batch alone is larger. Kafka 3.9 converts while it
/// sends; here an answer is made before it is sent.
pub const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Conversions that run at once in the whole process.
const CONVERSIONS_MAX: usize = 2;
/// Answers of converted records that are made at once: what was made counts as an answer only when it is whole.
const RESPONSES_MAX: usize = 4;
/// Offset and size of a message, which its size does not count.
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
    running: Arc<Semaphore>,
    responses: Semaphore,
}

impl Default for Conversions {
    fn default() -> Self {
        Self { running: Arc::new(Semaphore::new(CONVERSIONS_MAX)), responses: Semaphore::new(RESPONSES_MAX) }
    }
}

impl Conversions {
    /// Waits until an answer may be made; to be held until it is. There was room when the request came, but many may
    /// have waited for records or for their turn since, and all that they are answered at once must not fill the memory.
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

    /// The records of `local` from `spec.fetch_offset` on, whole messages; if the format cannot express them,
    /// the first later ones that it can express; empty if there is none below the high watermark.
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
            let chunk = checked(partition, local).await?;
            let read = self.convert_chunk(chunk, magic, offset).await?;
            let converted =
                read.map_err(|source| partition.on_read_error(DiskError::new("read", &path)(source).into(), cuts))??;
            if !converted.message_set.is_empty() || converted.next_offset <= offset {
                return Ok(Bytes::from(converted.message_set));
            }
            offset = converted.next_offset;
            next = match partition.fetch(FetchSpec { fetch_offset: offset, min_one_batch: true, ..spec }).await {
                // Deleted since, or cut off: the next fetch begins anew.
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
        let permit = Arc::clone(&self.running).acquire_owned().await.map_err(|_| ConvertError::Ended)?;
        let work = move || {
            // Kept to the end of the work, also if the connection has ended before.
            let _permit = permit;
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
        crate::env::spawn_blocking(work).await.map_err(|_| ConvertError::Ended)
    }
}

/// As many of the messages as fit into `bytes_max`, but the first one in any case.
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
