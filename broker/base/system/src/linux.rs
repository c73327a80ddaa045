//! The calls that only Linux has, most of them reads of `/proc`.

use std::ffi::c_int;
use std::fs;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::{fs::MetadataExt as _, net::SocketAddr};
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal};

use crate::{Process, Usage};

/// The signals that a JVM uses internally, and survives: SIGUSR2 suspends a thread, and `SIGRTMAX - 2` interrupts its I/O.
pub const SIGNALS_OF_JVM: &[c_int] = &[libc::SIGUSR2, 62];

pub(crate) const UPTIME_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;

/// The unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;
/// A background thread raises its nice value by this much. If all processors are busy, it still gets a tenth of the time of a thread
/// that serves clients. That is enough for a cleaner to keep up with Kafka's.
const BACKGROUND_NICENESS: i32 = 10;

/// The machine's memory, or the lowest limit of this process's cgroups.
pub(crate) fn memory_bytes() -> u64 {
    let machine = rustix::system::sysinfo();
    let total = (machine.totalram as u64).saturating_mul(u64::from(machine.mem_unit));
    let files = cgroup_files(&read("/proc/self/cgroup"));
    files.iter().filter_map(|file| limit(&read(file))).fold(total, u64::min)
}

/// Limits the arenas of glibc's allocator. Call it before the first thread starts.
///
/// By default each thread gets an arena, up to eight for each core, and each arena keeps some memory for good. More threads than
/// cores cannot allocate at one time, so more arenas gain nothing. The operator's own setting comes first.
pub fn limit_arenas(cores: usize) {
    /// An arena reserves 64 MiB of addresses, which `ulimit -v` counts.
    const MEMORY_PER_ARENA: u64 = 256 << 20;

    let is_tuned = std::env::var("GLIBC_TUNABLES").is_ok_and(|tunables| tunables.contains("arena_max"));
    if is_tuned || std::env::var_os("MALLOC_ARENA_MAX").is_some() {
        return;
    }
    let arenas = (crate::memory_of_this_process() / MEMORY_PER_ARENA).min(cores as u64).max(1);
    #[cfg(target_env = "gnu")]
    glibc::mallopt(glibc::M_ARENA_MAX, i32::try_from(arenas).unwrap_or(i32::MAX));
}

/// Gives the free pages of the heap back to the system. glibc keeps them in the arena of the thread that allocated them, where
/// other threads cannot use them: without this, each wave of groups or producers would add to the memory of the process.
pub fn release_freed_memory() {
    #[cfg(target_env = "gnu")]
    glibc::malloc_trim(0);
}

/// Lowers the scheduling priority of the calling thread. If the system refuses, the thread keeps its priority.
pub fn lower_priority_of_thread() {
    _ = rustix::process::nice(BACKGROUND_NICENESS);
}

/// Makes the kernel kill this process when the thread that started it ends, even while this process is stopped.
pub fn end_with_parent() {
    // It fails only for an invalid signal.
    _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
}

pub(crate) fn is_from_terminal(signal: &libc::siginfo_t) -> bool {
    signal.si_code == libc::SI_KERNEL
}

/// Whether this process is known to have one thread.
pub fn is_single_threaded() -> bool {
    fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1)
}

/// How many descriptors this process may open.
pub fn open_files_max() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// A value that changes with each boot. Empty if it is unknown.
pub fn boot_id() -> Vec<u8> {
    read("/proc/sys/kernel/random/boot_id").into_bytes()
}

/// A number that differs between containers with their own `localhost`.
pub fn network_namespace() -> u64 {
    fs::metadata("/proc/self/ns/net").map_or(0, |namespace| namespace.ino())
}

/// The address of a Unix socket as systemd writes it: a path, or an abstract name after `@`.
pub fn socket_address(name: &str) -> io::Result<SocketAddr> {
    name.strip_prefix('@').map_or_else(|| SocketAddr::from_pathname(name), SocketAddr::from_abstract_name)
}

/// The resource usage of this process.
pub fn usage() -> Usage {
    let (stat, status, io) = (read("/proc/self/stat"), read("/proc/self/status"), read("/proc/self/io"));
    // Fields are numbered as in proc(5). The second field is the process name, which may contain any character.
    let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse::<f64>().ok();
    let booted = named(&read("/proc/stat"), "btime");
    Usage {
        cpu_seconds: field(14).zip(field(15)).map(|(user, system)| (user + system) / TICKS_PER_SECOND),
        threads: field(20),
        start_time: booted.zip(field(22)).map(|(booted, ticks)| booted + ticks / TICKS_PER_SECOND),
        virtual_bytes: field(23),
        resident_bytes: named(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0),
        open_files: open_files().map(|count| count as f64),
        read_bytes: named(&io, "read_bytes:"),
        written_bytes: named(&io, "write_bytes:"),
    }
}

/// The ids of all other processes.
pub fn processes() -> io::Result<Vec<Pid>> {
    let ids =
        fs::read_dir("/proc")?.flatten().filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    Ok(ids.filter(|id| *id != rustix::process::getpid()).collect())
}

/// `None` if the process has ended, or belongs to another user.
pub fn describe(id: Pid) -> Option<Process> {
    let dir = PathBuf::from(format!("/proc/{}", id.as_raw_nonzero()));
    let words = |file| {
        let bytes = fs::read(dir.join(file)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
    };
    Some(Process {
        program: fs::read_link(dir.join("exe")).ok()?,
        stdout: fs::read_link(dir.join("fd/1")).ok()?,
        directory: dir.join("cwd"),
        arguments: words("cmdline"),
        environment: words("environ"),
    })
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns the number in the line that begins with `name`.
fn named(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

/// Counts the open files. Since Linux 6.2 the size of the directory is the count, which avoids listing it.
fn open_files() -> Option<u64> {
    let size = fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 { Some(size) } else { Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64) }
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

/// Parses a cgroup's limit. "No limit" is written as `max`, or in version 1 as a number above any machine's memory.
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
