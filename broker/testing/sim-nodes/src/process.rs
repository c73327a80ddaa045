//! The clock and the randomness of the whole process, in the place of the machine's: a seed decides them.
//!
//! The broker has a door for both (`Env`). What libraries do is caught here: the order of a `HashMap`, the choice of a `select!`, the time-outs of Raft. Both
//! functions have the names of the C library's, and the linker prefers these.

#![expect(unsafe_code, reason = "functions with the names of the C library's")]

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// When every simulation begins, in seconds since the epoch.
const BEGINNING: u64 = 1_700_000_000;
const NANOS: u64 = 1_000_000_000;

static IS_SIMULATED: AtomicBool = AtomicBool::new(false);
static NOW: AtomicU64 = AtomicU64::new(0);
static RANDOM: AtomicU64 = AtomicU64::new(0);

/// From now on this process has a simulated clock, and a seed decides what is random.
pub(crate) fn simulate(seed: u64) {
    RANDOM.store(seed, Ordering::Relaxed);
    IS_SIMULATED.store(true, Ordering::Relaxed);
}

/// Moves the clock.
pub(crate) fn set_now(since_beginning: Duration) {
    NOW.store(since_beginning.as_nanos() as u64, Ordering::Relaxed);
}

/// Time since the simulation began.
pub(crate) fn now() -> Duration {
    Duration::from_nanos(NOW.load(Ordering::Relaxed))
}

/// The wall clock, in milliseconds since the epoch.
pub(crate) fn wall_clock_ms() -> i64 {
    (BEGINNING * 1000) as i64 + now().as_millis() as i64
}

/// SplitMix64.
fn next() -> u64 {
    let state = RANDOM.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

// SAFETY: `buffer` has room for `length` bytes, as the caller of the C library's function promises.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut libc::c_void, length: libc::size_t, flags: libc::c_uint) -> libc::ssize_t {
    if !IS_SIMULATED.load(Ordering::Relaxed) {
        // SAFETY: the system call has the same arguments.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as libc::ssize_t };
    }
    for at in 0..length {
        // SAFETY: within the caller's buffer.
        unsafe { buffer.cast::<u8>().add(at).write(next() as u8) };
    }
    length as libc::ssize_t
}

// SAFETY: `time` points to room for the answer, as the caller of the C library's function promises.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if !IS_SIMULATED.load(Ordering::Relaxed) {
        // SAFETY: the system call has the same arguments.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int };
    }
    let nanos = NOW.load(Ordering::Relaxed);
    let seconds = BEGINNING + nanos / NANOS;
    // SAFETY: the caller's room.
    unsafe { time.write(libc::timespec { tv_sec: seconds as _, tv_nsec: (nanos % NANOS) as _ }) };
    0
}

/// Keeps the linker from leaving them out.
#[used]
static KEPT: (
    unsafe extern "C" fn(*mut libc::c_void, libc::size_t, libc::c_uint) -> libc::ssize_t,
    unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> libc::c_int,
) = (getrandom, clock_gettime);
