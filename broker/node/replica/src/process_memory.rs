//! How much memory this process may use, and the return of what it no longer uses. Default limits are parts of that memory.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The machine's memory, or what a cgroup, `ulimit -v` or `ulimit -d` leaves of it.
pub fn memory_of_this_process() -> u64 {
    let machine = rustix::system::sysinfo();
    let total = (machine.totalram as u64).saturating_mul(u64::from(machine.mem_unit));
    let ulimits = [Resource::As, Resource::Data].into_iter().filter_map(|resource| getrlimit(resource).current);
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_cgroups = cgroup_files(&cgroups).into_iter().filter_map(|file| limit(&fs::read_to_string(file).ok()?));
    of_cgroups.chain(ulimits).fold(total, u64::min)
}

/// Limits the arenas of glibc's allocator. Call it before the first thread starts.
///
/// By default each thread gets an arena, up to eight for each core, and each arena keeps some memory for good. More threads than
/// cores cannot allocate at one time, so more arenas gain nothing. The operator's own setting comes first.
#[cfg(target_env = "gnu")]
pub fn limit_arenas(cores: usize) {
    /// An arena reserves 64 MiB of addresses, which `ulimit -v` counts.
    const MEMORY_PER_ARENA: u64 = 256 << 20;

    let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("arena_max"));
    if is_tuned || std::env::var_os("MALLOC_ARENA_MAX").is_some() {
        return;
    }
    let arenas = (memory_of_this_process() / MEMORY_PER_ARENA).min(cores as u64).max(1);
    glibc::mallopt(glibc::M_ARENA_MAX, i32::try_from(arenas).unwrap_or(i32::MAX));
}

/// Gives the free pages of the heap back to the system. glibc keeps them in the arena of the thread that allocated them, where
/// other threads cannot use them: without this, each wave of groups or producers would add to the memory of the process.
pub(crate) fn release_freed() {
    #[cfg(target_env = "gnu")]
    glibc::malloc_trim(0);
}

#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the standard library has no such functions")]
mod glibc {
    use std::ffi::c_int;

    pub(super) const M_ARENA_MAX: c_int = -8;

    // SAFETY: these are glibc's declarations. The functions take no pointer, and lock the arenas themselves.
    unsafe extern "C" {
        pub(super) safe fn malloc_trim(pad: usize) -> c_int;
        pub(super) safe fn mallopt(parameter: c_int, value: c_int) -> c_int;
    }
}

/// A cgroup's limit; none is `max`, or in version 1 a number no machine has.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// The files that limit memory, of the process's own cgroup and of those above it. In a container the path may be one
/// of the host, and the container's own cgroup is mounted at the root.
fn cgroup_files(cgroups: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in cgroups.lines() {
        let mut fields = line.splitn(3, ':');
        let (Some(_), Some(controllers), Some(path)) = (fields.next(), fields.next(), fields.next()) else { continue };
        let (root, file) = if controllers.is_empty() {
            ("/sys/fs/cgroup", "memory.max")
        } else if controllers.split(',').any(|controller| controller == "memory") {
            ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
        } else {
            continue;
        };
        let above = Path::new(path).ancestors();
        files.extend(above.map(|path| format!("{root}/{}/{file}", path.display().to_string().trim_matches('/'))));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_looked_for_up_to_the_root() {
        assert_eq!(
            cgroup_files("4:memory:/a/b\n3:cpuset:/\n0::/c\n"),
            [
                "/sys/fs/cgroup/memory/a/b/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory/a/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory//memory.limit_in_bytes",
                "/sys/fs/cgroup/c/memory.max",
                "/sys/fs/cgroup//memory.max",
            ]
        );
        assert_eq!(limit("536870912\n"), Some(536_870_912));
        assert_eq!(limit("max\n"), None);
    }
}
