//! Tests of controllers. `slow_link` is a program of its own, because it replaces the network of its process.

#![expect(clippy::unwrap_used, reason = "helpers of tests stand outside of test functions")]

mod controller;
mod dynamic_quorum;
#[path = "quorum/main.rs"]
mod quorum;

use std::path::Path;

use milena_storage::disk::{Disk, SimDisk};

/// A disk in memory with a log dir on it.
fn empty_disk() -> SimDisk {
    let disk = SimDisk::new(0);
    disk.create_dir_all(Path::new("/data")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}
