//! The buffers for decompressed records, which all threads share.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use super::DECOMPRESSED_BYTES_AT_ONCE;

/// Minimum number of buffers. Threads that have left the runtime for a slow append need some, too.
const COUNT_MIN: usize = 8;
/// More buffers than the minimum take at most the memory divided by this.
const MEMORY_PART: u64 = 16;

static BUFFERS: OnceLock<Vec<Mutex<Vec<u8>>>> = OnceLock::new();
static TURN: AtomicUsize = AtomicUsize::new(0);

/// Gives each of `threads` a buffer for decompression, as far as the memory of the process allows. It has no effect after the
/// first batch was decompressed. A buffer takes no memory before its first use.
pub fn provide_decompression_buffers(threads: usize, memory_bytes: u64) {
    BUFFERS.get_or_init(|| empty_buffers(count(threads, memory_bytes)));
}

/// The first free buffer. If all are in use, it waits for one of them.
pub(super) fn lock() -> MutexGuard<'static, Vec<u8>> {
    let buffers = BUFFERS.get_or_init(|| empty_buffers(COUNT_MIN));
    let in_turn = || buffers[TURN.fetch_add(1, Ordering::Relaxed) % buffers.len()].lock();
    buffers.iter().find_map(Mutex::try_lock).unwrap_or_else(in_turn)
}

fn count(threads: usize, memory_bytes: u64) -> usize {
    let affordable = memory_bytes / MEMORY_PART / DECOMPRESSED_BYTES_AT_ONCE as u64;
    threads.min(affordable as usize).max(COUNT_MIN)
}

fn empty_buffers(count: usize) -> Vec<Mutex<Vec<u8>>> {
    (0..count).map(|_| Mutex::default()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_thread_gets_a_buffer_within_the_memory() {
        for (threads, mebibytes, expected) in [(3, 65_536, 8), (33, 65_536, 33), (33, 2_048, 16), (33, 256, 8)] {
            assert_eq!(count(threads, mebibytes << 20), expected, "{threads} threads, {mebibytes} MiB");
        }
    }
}
