//! Collects the metrics of this process from `/proc`.

use std::fs;

use milena_metrics::table;
use rustix::process::{Resource, getrlimit};

use super::Out;

/// The unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn write(out: &mut Out<'_, '_>) {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let (stat, status, io) = (read("/proc/self/stat"), read("/proc/self/status"), read("/proc/self/io"));
    // Fields are numbered as in proc(5). The second field is the process name, which may contain any character.
    let field = |number: usize| stat.rsplit_once(") ")?.1.split(' ').nth(number - 3)?.parse::<f64>().ok();
    let booted = named(&read("/proc/stat"), "btime");

    out.put(&table::BUILD, &[env!("CARGO_PKG_VERSION")], 1);
    for (metric, value) in [
        (&table::CPU, field(14).zip(field(15)).map(|(user, system)| (user + system) / TICKS_PER_SECOND)),
        (&table::THREADS, field(20)),
        (&table::START_TIME, booted.zip(field(22)).map(|(booted, ticks)| booted + ticks / TICKS_PER_SECOND)),
        (&table::VIRTUAL_MEMORY, field(23)),
        (&table::RESIDENT_MEMORY, named(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0)),
        (&table::OPEN_FILES, open_files().map(|count| count as f64)),
        (&table::OPEN_FILES_MAX, getrlimit(Resource::Nofile).current.map(|limit| limit as f64)),
        (&table::DISK_READ, named(&io, "read_bytes:")),
        (&table::DISK_WRITTEN, named(&io, "write_bytes:")),
    ] {
        if let Some(value) = value {
            out.put(metric, &[], value);
        }
    }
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
