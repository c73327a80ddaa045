//! Lets a thread that serves connections try a read, and learn that it would have to wait for the device.

use std::cell::Cell;

thread_local! {
    static MAY_WAIT: Cell<bool> = const { Cell::new(true) };
}

/// Runs `read`. Where it opens or reads a file and the kernel lacks the name or the bytes in memory, that call fails
/// with `WouldBlock`.
pub fn without_waiting<T>(read: impl FnOnce() -> T) -> T {
    let before = MAY_WAIT.replace(false);
    let result = read();
    MAY_WAIT.set(before);
    result
}

/// Whether this thread is outside of [`without_waiting`].
pub(crate) fn may_wait() -> bool {
    MAY_WAIT.get()
}
