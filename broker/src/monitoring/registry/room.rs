//! Bounds the memory of the requests that wait for the topic, and of the answers that wait for their clients.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Maximum size of all bodies that are parsed and not answered yet. Parsed JSON can be 30 times as large as its text.
const REQUEST_BYTES_MAX: usize = 16 << 20;
/// An answer above this size is large. A list can have all schemas.
const SMALL_BYTES_MAX: usize = super::BODY_BYTES_MAX;
const LARGE_ANSWERS_MAX: usize = 8;

pub(super) struct Room {
    request_bytes: Semaphore,
    large_answers: Arc<Semaphore>,
}

struct Large {
    body: String,
    _place: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Large {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

impl Room {
    pub(super) fn new() -> Self {
        let large_answers = Arc::new(Semaphore::new(LARGE_ANSWERS_MAX));
        Self { request_bytes: Semaphore::new(REQUEST_BYTES_MAX), large_answers }
    }

    /// Counts a body until the result is dropped. `None` if there is no room.
    pub(super) fn for_request(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.request_bytes.try_acquire_many(bytes as u32).ok()
    }

    /// Counts a large answer until it is sent. `None` if there is no room.
    pub(super) fn for_answer(&self, body: String) -> Option<Bytes> {
        if body.len() <= SMALL_BYTES_MAX {
            return Some(body.into());
        }
        let place = Arc::clone(&self.large_answers).try_acquire_owned().ok()?;
        Some(Bytes::from_owner(Large { body, _place: place }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_without_a_body_always_has_room() {
        let room = Room::new();
        let all = room.for_request(REQUEST_BYTES_MAX).unwrap();
        assert!(room.for_request(1).is_none() && room.for_request(0).is_some());
        drop(all);
        assert!(room.for_request(1).is_some());
    }

    #[test]
    fn only_a_large_answer_is_refused_while_others_are_unsent() {
        let room = Room::new();
        let answer = |bytes: usize| room.for_answer("x".repeat(bytes));
        let unsent: Vec<Bytes> = (0..LARGE_ANSWERS_MAX).map(|_| answer(SMALL_BYTES_MAX + 1).unwrap()).collect();
        assert!(answer(SMALL_BYTES_MAX + 1).is_none() && answer(SMALL_BYTES_MAX).is_some());
        drop(unsent);
        assert!(answer(SMALL_BYTES_MAX + 1).is_some());
    }
}
