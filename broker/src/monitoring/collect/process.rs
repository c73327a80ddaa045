//! Collects the metrics of this process.

use milena_metrics::table;
use rustix::process::{Resource, getrlimit};

use super::Out;

pub(super) fn write(out: &mut Out<'_, '_>) {
    let usage = milena_system::usage();
    out.put(&table::BUILD, &[env!("CARGO_PKG_VERSION")], 1);
    for (metric, value) in [
        (&table::CPU, usage.cpu_seconds),
        (&table::THREADS, usage.threads),
        (&table::START_TIME, usage.start_time),
        (&table::VIRTUAL_MEMORY, usage.virtual_bytes),
        (&table::RESIDENT_MEMORY, usage.resident_bytes),
        (&table::OPEN_FILES, usage.open_files),
        (&table::OPEN_FILES_MAX, getrlimit(Resource::Nofile).current.map(|limit| limit as f64)),
        (&table::DISK_READ, usage.read_bytes),
        (&table::DISK_WRITTEN, usage.written_bytes),
    ] {
        if let Some(value) = value {
            out.put(metric, &[], value);
        }
    }
}
