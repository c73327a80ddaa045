//! What coordinators keep in memory because clients brought it: all shards of the broker together, and how much that may be.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use milena_replica::process_memory::memory_of_this_process;

/// Of the process's memory, the part that is for what clients make coordinators keep. Answers that tell of it may take as much again.
const PART: u64 = 4;

/// The memory that all shards share.
#[derive(Debug)]
pub struct Memory {
    most: usize,
    taken: AtomicUsize,
}

impl Memory {
    /// Memory for `most` bytes.
    pub fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, taken: AtomicUsize::new(0) })
    }

    /// A part of what this process may use.
    pub(super) fn of_this_process() -> Arc<Self> {
        Self::new(usize::try_from(memory_of_this_process() / PART).unwrap_or(usize::MAX))
    }

    /// What nobody has taken. Shards that decide at the same moment may take a little more together.
    pub(super) fn room(&self) -> usize {
        self.most.saturating_sub(self.taken.load(Ordering::Relaxed))
    }

    /// Says so when it becomes nearly full, not with every refusal.
    fn notice(&self, before: usize, after: usize) {
        let (most, nearly_full) = (self.most, self.most - self.most / 8);
        if before < nearly_full && after >= nearly_full {
            tracing::warn!(
                target: "kafka.coordinator",
                "groups, offsets and transactions take {after} of {most} bytes: clients that bring much are refused"
            );
        }
    }
}

/// What one shard has taken, as long as it lives.
#[derive(Debug)]
pub(super) struct Share {
    memory: Arc<Memory>,
    taken: usize,
}

impl Share {
    pub(super) fn new(memory: &Arc<Memory>) -> Self {
        Self { memory: Arc::clone(memory), taken: 0 }
    }

    /// The shard weighs so much now.
    pub(super) fn set(&mut self, weight: usize) {
        if weight != self.taken {
            let growth = weight.wrapping_sub(self.taken);
            let before = self.memory.taken.fetch_add(growth, Ordering::Relaxed);
            self.memory.notice(before, before.wrapping_add(growth));
            self.taken = weight;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_gives_back_what_it_does_not_keep_any_more() {
        let memory = Memory::new(100);
        let (mut one, mut other) = (Share::new(&memory), Share::new(&memory));
        one.set(30);
        other.set(50);
        one.set(10);
        assert_eq!(memory.room(), 40);
        other.set(200);
        assert_eq!(memory.room(), 0);
        drop(other);
        assert_eq!(memory.room(), 90);
    }
}
