//! The memory for the chunks of all uploads.
//!
//! Buffers are reused, because a new one costs a page fault for each of its pages, and has to be zeroed.

use std::sync::Arc;

use bytes::Bytes;
use milena_tier::CHUNK_BYTES;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Chunks that all uploads together hold in memory.
const CHUNKS_IN_MEMORY: usize = 8;

/// Limits the chunks in memory, and keeps their buffers for the next ones.
pub(super) struct Buffers {
    permits: Arc<Semaphore>,
    spare: Mutex<Vec<Vec<u8>>>,
}

impl Buffers {
    pub(super) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(CHUNKS_IN_MEMORY)), spare: Mutex::default() }
    }

    /// Waits until another chunk may be read. The buffer may have the bytes of an earlier chunk. Cancel-safe.
    pub(super) async fn take(&self) -> (OwnedSemaphorePermit, Vec<u8>) {
        let permit = Arc::clone(&self.permits).acquire_owned().await.expect("the semaphore is never closed");
        (permit, self.spare.lock().pop().unwrap_or_default())
    }

    /// Keeps the buffer of a chunk, unless a request that has timed out still reads it, or a large batch has enlarged it.
    pub(super) fn give_back(&self, _permit: OwnedSemaphorePermit, chunk: Bytes) {
        let buffer = chunk.try_into_mut().ok().filter(|buffer| buffer.capacity() <= CHUNK_BYTES).map(Vec::from);
        self.spare.lock().extend(buffer);
    }

    /// Frees the buffers that no upload uses.
    pub(super) fn free_spare(&self) {
        self.spare.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn length_of_next(buffers: &Buffers, chunk: Bytes) -> usize {
        buffers.give_back(buffers.take().await.0, chunk);
        buffers.take().await.1.len()
    }

    #[tokio::test]
    async fn a_buffer_is_used_again_unless_it_is_shared_enlarged_or_freed() {
        let (buffers, shared) = (Buffers::new(), Bytes::from(vec![1; 10]));
        assert_eq!(length_of_next(&buffers, shared.clone()).await, 0);
        assert_eq!(length_of_next(&buffers, shared).await, 10);
        assert_eq!(length_of_next(&buffers, vec![0; CHUNK_BYTES + 1].into()).await, 0);

        buffers.give_back(buffers.take().await.0, vec![1; 10].into());
        buffers.free_spare();
        assert!(buffers.take().await.1.is_empty());
    }
}
