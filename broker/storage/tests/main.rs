//! Tests of logs and log dirs. `idle_partitions` is a program of its own, because it measures its process.

#![allow(clippy::unwrap_used, reason = "a failure is the test's answer")]

mod aged;
mod arbitrary_bytes;
mod arbitrary_directories;
mod compaction;
mod compaction_golden;
mod compaction_model;
mod corrupt_timestamps;
mod crash;
mod disk_faults;
mod kafka_directories;
mod kept;
mod kept_scan;
mod log;
mod mirrored;
mod model;
mod moving;
mod no_descriptors;
mod old_formats;
mod producers;
mod quarantine;
mod rebuild;
mod repair;
mod scrub;
mod side_files;
mod support;
