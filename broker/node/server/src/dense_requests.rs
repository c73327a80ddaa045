//! Limits the memory of dense requests. Their entries are so short that the decoded request is many times larger than
//! its frame.
//!
//! A decoded request takes at most 32 MiB, and usually less than eight times its encoded size. Dense Fetch, `JoinGroup`
//! and `SyncGroup` requests are rejected, because these APIs can wait for hours and would block the budget.

use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum decoded size of all dense requests in progress. Their handlers use several times as much. A larger request
/// is served alone.
const SERVED_BYTES_MAX: usize = 8 << 20;
/// Maximum total size of the frames that wait for memory.
const WAITING_BYTES_MAX: usize = 32 << 20;
/// How long a request waits for memory.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory for dense requests. Each permit of the semaphores stands for one byte.
#[derive(Debug)]
pub(crate) struct DenseRequests {
    served: Semaphore,
    waiting: Semaphore,
}

impl Default for DenseRequests {
    fn default() -> Self {
        Self { served: Semaphore::new(SERVED_BYTES_MAX), waiting: Semaphore::new(WAITING_BYTES_MAX) }
    }
}

impl DenseRequests {
    /// Reserves the memory for a request, or returns the reason to reject it. Cancel-safe.
    pub(crate) async fn admit(
        &self,
        key: i16,
        frame_bytes: usize,
        decoded_bytes: usize,
    ) -> Result<SemaphorePermit<'_>, &'static str> {
        // No client sends dense requests of these types.
        if matches!(ApiKey::try_from(key), Ok(ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup)) {
            return Err("the broker allows none for this request type, because a client could hold that memory \
                indefinitely");
        }
        let _waiting = self
            .waiting
            .try_acquire_many(frame_bytes as u32)
            .map_err(|_| "too many such requests are already waiting for extra memory")?;
        let permit =
            tokio::time::timeout(WAIT_TIMEOUT, self.served.acquire_many(decoded_bytes.min(SERVED_BYTES_MAX) as u32))
                .await;
        permit
            .ok()
            .and_then(Result::ok)
            .ok_or("other such requests use all the memory reserved for requests with many small entries")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three long polls kept all permits, and no large CreateAcls or Metadata request was served.
    #[tokio::test(start_paused = true)]
    async fn no_request_waits_without_end() {
        let (dense, metadata) = (DenseRequests::default(), ApiKey::Metadata as i16);
        assert!(dense.admit(ApiKey::Fetch as i16, 1, 9).await.is_err());
        let all = dense.admit(metadata, 1, usize::MAX).await.unwrap();
        let (first, second) = tokio::join!(dense.admit(metadata, WAITING_BYTES_MAX, 9), dense.admit(metadata, 1, 9));
        assert_eq!(
            first.unwrap_err(),
            "other such requests use all the memory reserved for requests with many small entries"
        );
        assert_eq!(second.unwrap_err(), "too many such requests are already waiting for extra memory");
        drop(all);
        assert!(dense.admit(metadata, 1, 9).await.is_ok());
    }
}
