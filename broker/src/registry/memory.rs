//! Divides the registry's memory. It also limits the memory of requests that wait for the topic, and of responses that
//! wait for their clients.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// A request or a response up to this size needs no reservation.
const SMALL_BYTES: usize = 16 << 10;
/// Enough for the largest request, and for the response with the largest schema.
const PART_BYTES_MIN: usize = 6 << 20;

/// The parts of the registry's memory, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    /// For the records of the topic, and for parsed schemas.
    pub(super) image: usize,
    /// For the bodies of open requests. Their parsed forms may take as much again.
    pub(super) bodies: usize,
    /// For the responses that are not sent yet.
    pub(super) responses: usize,
}

impl Budget {
    /// The registry takes about a quarter of the memory that the process may use.
    pub(super) fn of(process_bytes: u64) -> Self {
        let quarter = usize::try_from(process_bytes / 4).unwrap_or(usize::MAX);
        let (bodies, responses) =
            ((quarter / 16).clamp(PART_BYTES_MIN, 64 << 20), (quarter / 8).clamp(PART_BYTES_MIN, 1 << 30));
        Self { image: quarter / 4 * 3, bodies, responses }
    }
}

pub(super) struct RegistryMemory {
    requests: Semaphore,
    responses: Arc<Semaphore>,
}

struct Large {
    body: String,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Large {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}

impl RegistryMemory {
    pub(super) fn new(budget: Budget) -> Self {
        Self { requests: Semaphore::new(budget.bodies), responses: Arc::new(Semaphore::new(budget.responses)) }
    }

    /// Reserves memory for a parsed body until the result is dropped. `None` if the budget is exhausted.
    pub(super) fn for_request(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.requests.try_acquire_many(beyond_small(bytes)?).ok()
    }

    /// Reserves memory for a response until it is sent. `None` if the budget is exhausted.
    pub(super) fn for_response(&self, mut body: String) -> Option<Bytes> {
        let permit = Arc::clone(&self.responses).try_acquire_many_owned(beyond_small(body.len())?).ok()?;
        body.shrink_to_fit();
        Some(Bytes::from_owner(Large { body, _permit: permit }))
    }
}

fn beyond_small(bytes: usize) -> Option<u32> {
    bytes.saturating_sub(SMALL_BYTES).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_request_always_has_room() {
        let memory = RegistryMemory::new(Budget::of(0));
        let all = memory.for_request(PART_BYTES_MIN + SMALL_BYTES).unwrap();
        assert!(memory.for_request(SMALL_BYTES + 1).is_none() && memory.for_request(SMALL_BYTES).is_some());
        drop(all);
        assert!(memory.for_request(SMALL_BYTES + 1).is_some());
    }

    #[test]
    fn only_a_large_answer_is_refused_while_others_are_unsent() {
        let memory = RegistryMemory::new(Budget::of(0));
        let respond = |bytes: usize| memory.for_response("x".repeat(bytes));
        let unsent = respond(PART_BYTES_MIN + SMALL_BYTES).unwrap();
        assert!(respond(SMALL_BYTES + 1).is_none() && respond(SMALL_BYTES).is_some());
        drop(unsent);
        assert!(respond(SMALL_BYTES + 1).is_some());
    }
}
