//! How much memory this process may use, and the return of what it no longer uses. Default limits are parts of that memory.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// The machine's memory, or what a cgroup or `ulimit -v` leaves of it.
pub(crate) fn memory_of_this_process() -> u64 {
    let machine = rustix::system::sysinfo();
    let total = (machine.totalram as u64).saturating_mul(u64::from(machine.mem_unit));
    let address_space = getrlimit(Resource::As).current;
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let of_cgroups = cgroup_files(&cgroups).into_iter().filter_map(|file| limit(&fs::read_to_string(file).ok()?));
    of_cgroups.chain(address_space).fold(total, u64::min)
}

/// Gives the free pages of the heap back to the system. glibc keeps them in the arena of the thread that allocated them, where
/// other threads cannot use them: without this, each wave of groups or producers would add to the memory of the process.
pub(crate) fn release_freed() {
    #[cfg(target_env = "gnu")]
    {
        #[expect(unsafe_code, reason = "the standard library has no such function")]
        // SAFETY: this is glibc's declaration. The function takes no pointer and may be called from any thread.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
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
