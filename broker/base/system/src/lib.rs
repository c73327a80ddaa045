//! Memory, priorities, signals, host names and other processes.
//!
//! `linux.rs` has the calls that only Linux has, and `portable.rs` the same functions for other systems. Sockets and files have such a
//! pair in their own crates.

pub mod host_names;
#[cfg_attr(all(target_os = "linux", not(feature = "portable")), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), feature = "portable"), path = "portable.rs")]
mod platform;
pub mod signals;

use std::path::PathBuf;
use std::time::Duration;

pub use platform::{
    SIGNALS_OF_JVM, boot_id, describe, end_with_parent, is_single_threaded, limit_arenas, lower_priority_of_thread,
    network_namespace, open_files_max, processes, release_freed_memory, socket_address, usage,
};
use rustix::process::{Resource, getrlimit};

/// The resource usage of this process. A value is `None` if the system does not report it.
#[derive(Debug, Default)]
pub struct Usage {
    /// User and system time.
    pub cpu_seconds: Option<f64>,
    /// The number of threads.
    pub threads: Option<f64>,
    /// Seconds since 1970.
    pub start_time: Option<f64>,
    /// The size of the address space.
    pub virtual_bytes: Option<f64>,
    /// The memory in use.
    pub resident_bytes: Option<f64>,
    /// The number of open descriptors.
    pub open_files: Option<f64>,
    /// Bytes read from devices.
    pub read_bytes: Option<f64>,
    /// Bytes written to devices.
    pub written_bytes: Option<f64>,
}

/// Another process.
#[derive(Debug)]
pub struct Process {
    /// Its executable.
    pub program: PathBuf,
    /// The file behind its standard output.
    pub stdout: PathBuf,
    /// Its working directory.
    pub directory: PathBuf,
    /// Its command line, with the name by which it was called.
    pub arguments: Vec<String>,
    /// Its variables, each as `NAME=value`.
    pub environment: Vec<String>,
}

/// The machine's memory in bytes, or the lower limit of a cgroup, `ulimit -v` or `ulimit -d`. Default limits are
/// fractions of it.
pub fn memory_of_this_process() -> u64 {
    let ulimits = [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    ulimits.fold(platform::memory_bytes(), u64::min)
}

/// The time since the boot, including the time in which the machine was suspended. `None` if the system lacks that clock.
#[expect(unsafe_code, reason = "the standard library has no such clock")]
pub fn uptime() -> Option<Duration> {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes only to `time`.
    let code = unsafe { libc::clock_gettime(platform::UPTIME_CLOCK, &raw mut time) };
    (code == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_more_files_are_planned_than_the_soft_limit_allows() {
        let soft = super::getrlimit(super::Resource::Nofile).current.unwrap_or(u64::MAX);
        assert!((64..=soft).contains(&super::open_files_max()));
    }

    #[test]
    fn the_uptime_is_known() {
        assert!(super::uptime().is_some_and(|uptime| !uptime.is_zero()));
    }

    #[test]
    fn the_memory_is_known() {
        assert!((64 << 20..1 << 50).contains(&super::memory_of_this_process()));
    }
}
