//! Signal handling that tokio does not offer.

#![expect(unsafe_code, reason = "neither the standard library nor rustix has these calls")]

use std::ffi::c_int;
use std::io;
use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicBool, Ordering};

static IS_FROM_TERMINAL: AtomicBool = AtomicBool::new(false);

/// Whether this process ignores the signal, as it does SIGHUP under `nohup`. Call it before a handler is installed.
pub fn is_ignored(signal: c_int) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action the call changes nothing. Zeroes are a valid value of that structure.
    unsafe {
        libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Lets a read from the terminal fail in a background job. By default it would stop the process.
pub fn fail_reads_in_background() {
    // SAFETY: no handler is involved.
    unsafe { libc::signal(libc::SIGTTIN, libc::SIG_IGN) };
}

/// Ends this process as an uncaught SIGINT does. A shell leaves a loop only after such an end.
pub fn end_by_interrupt() {
    // SAFETY: no handler is involved.
    unsafe {
        libc::signal(libc::SIGINT, libc::SIG_DFL);
        libc::raise(libc::SIGINT);
    }
}

/// Tells where each SIGINT comes from. A terminal sends Ctrl-C to the whole job, and `kill` usually to one process.
#[derive(Debug)]
pub struct Interrupts(());

impl Interrupts {
    /// Call it before tokio's handler is installed, so that the origin is known when a task wakes.
    pub fn watch() -> io::Result<Self> {
        let note =
            |info: &libc::siginfo_t| IS_FROM_TERMINAL.store(crate::platform::is_from_terminal(info), Ordering::SeqCst);
        // SAFETY: the handler stores an atomic value, and makes only calls that are allowed there.
        unsafe { signal_hook_registry::register_sigaction(libc::SIGINT, note) }.map(|_| Self(()))
    }

    /// Whether the last SIGINT was a Ctrl-C.
    pub fn is_from_terminal(&self) -> bool {
        IS_FROM_TERMINAL.load(Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_signal_is_told_from_others() {
        fail_reads_in_background();
        assert!(is_ignored(libc::SIGTTIN) && !is_ignored(libc::SIGKILL));
    }
}
