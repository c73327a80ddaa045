//! Counts the memory that the coordinators of a broker use for groups, offsets and transactions.
//!
//! All shards count against one limit. This module refuses nothing: a shard gets [`Memory::free_bytes`] with each
//! request, and decides itself. `docs/internals/decisions/0010-memory-of-coordinators.md` has the reasons.
//!
//! A group with one member takes 2 kB, and an offset or a transactional id 300 bytes (`cargo run --release -p
//! milena-coordinator --example measure_memory`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_system::memory_of_this_process;

/// The coordinators may use a quarter of the process's memory. Responses that describe their state may need as much again.
const PROCESS_MEMORY_DIVISOR: u64 = 4;

/// The memory limit of all shards together, and their current usage.
#[derive(Debug)]
pub struct Memory {
    bytes_max: usize,
    bytes_used: AtomicUsize,
}

impl Memory {
    /// Creates a limit of `bytes_max` bytes, with nothing used.
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes_max, bytes_used: AtomicUsize::new(0) })
    }

    /// Derives the limit from the memory that this process may use.
    pub(super) fn of_this_process() -> Arc<Self> {
        Self::new(usize::try_from(memory_of_this_process() / PROCESS_MEMORY_DIVISOR).unwrap_or(usize::MAX))
    }

    /// Returns the bytes left below the limit. It reserves nothing, so shards that decide concurrently may exceed the limit a little.
    pub(super) fn free_bytes(&self) -> usize {
        self.bytes_max.saturating_sub(self.bytes_used.load(Ordering::Relaxed))
    }

    /// Logs a warning when the usage rises to seven eighths of the limit. One for each refused request would flood the log.
    fn warn_if_nearly_full(&self, before: usize, after: usize) {
        let bytes_max = self.bytes_max;
        let nearly_full = bytes_max - bytes_max / 8;
        if before < nearly_full && after >= nearly_full {
            tracing::warn!(
                target: "kafka.coordinator",
                "Coordinator memory is low; rejecting large requests. Groups, offsets and transactions use {after} of \
                 {bytes_max} bytes. Delete unused groups or add memory"
            );
        }
    }
}

/// The bytes that one shard counts against the [`Memory`]. Dropping it frees them.
#[derive(Debug)]
pub(super) struct ShardUsage {
    memory: Arc<Memory>,
    bytes: usize,
}

impl ShardUsage {
    pub(super) fn new(memory: &Arc<Memory>) -> Self {
        Self { memory: Arc::clone(memory), bytes: 0 }
    }

    /// Records the shard's current size, and updates the total.
    pub(super) fn set_bytes(&mut self, bytes: usize) {
        if bytes != self.bytes {
            // If the shard has shrunk, the difference wraps around, and adding it lowers the total.
            let difference = bytes.wrapping_sub(self.bytes);
            let before = self.memory.bytes_used.fetch_add(difference, Ordering::Relaxed);
            self.memory.warn_if_nearly_full(before, before.wrapping_add(difference));
            self.bytes = bytes;
        }
    }
}

impl Drop for ShardUsage {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_frees_memory_when_it_shrinks_or_is_dropped() {
        let memory = Memory::new(100);
        let (mut one, mut other) = (ShardUsage::new(&memory), ShardUsage::new(&memory));
        one.set_bytes(30);
        other.set_bytes(50);
        one.set_bytes(10);
        assert_eq!(memory.free_bytes(), 40);
        other.set_bytes(200);
        assert_eq!(memory.free_bytes(), 0);
        drop(other);
        assert_eq!(memory.free_bytes(), 90);
    }
}
