//! The log of all nodes and clients: to be read, and to be compared. Two runs of a seed write the same.
//!
//! Checks and the operator also get the [events] of the replicas from here.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};
use std::path::PathBuf;

use milena_replica::events::{self, Event};
use parking_lot::Mutex;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::prelude::*;

use crate::{host, process};

static DIGEST: Mutex<Option<DefaultHasher>> = Mutex::new(None);
/// The nodes that have logged a damaged segment.
static DAMAGED: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());
/// The places that nodes have named for logs under other names: a log dir with `-stray` directories, or one `-delete` directory.
static RENAMED: Mutex<BTreeSet<(i32, PathBuf)>> = Mutex::new(BTreeSet::new());
/// The nodes and partitions whose rebuilds have begun.
static REBUILDS: Mutex<BTreeSet<(i32, String)>> = Mutex::new(BTreeSet::new());
/// The events in which a scrub, a repair or the check of an old log has found something wrong, each with its node.
static RAISED: Mutex<Vec<(i32, Event)>> = Mutex::new(Vec::new());

pub(crate) fn take_alarms() -> Vec<(i32, Event)> {
    std::mem::take(&mut RAISED.lock())
}

/// Whether a node has logged a damaged segment since the last call.
pub(crate) fn take_damage(id: i32) -> bool {
    DAMAGED.lock().remove(&id)
}

/// The places of renamed logs that a node has named since the last call.
pub(crate) fn take_renamed(id: i32) -> Vec<PathBuf> {
    RENAMED.lock().extract_if(.., |(node, _)| *node == id).map(|(_, path)| path).collect()
}

/// Whether a node has begun to rebuild this partition since the last call.
pub(crate) fn take_rebuild(id: i32, partition: String) -> bool {
    REBUILDS.lock().remove(&(id, partition))
}

/// Begins. The log is shown if somebody wants to read it.
pub(crate) fn begin(is_shown: bool) {
    *DIGEST.lock() = Some(DefaultHasher::new());
    events::observe(on_event);
    let writer = move || Trace { is_shown };
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_timer(SimulatedTime).with_writer(writer);
    // Raft reports each heartbeat that fails.
    let levels = Targets::new().with_default(Level::INFO).with_target("openraft", Level::ERROR);
    subscriber.finish().with(levels).init();
}

fn on_event(event: Event) {
    let node = host::current();
    tracing::info!("EVENT {event:?}");
    match event {
        Event::RenamedLogsFound(path) => _ = RENAMED.lock().insert((node, path)),
        Event::RebuildStarted(partition) => _ = REBUILDS.lock().insert((node, partition.to_string())),
        Event::CorruptionFound(_)
        | Event::ReplicasDiffer(_)
        | Event::Unrepairable(_)
        | Event::OldLogDiffers(_)
        | Event::RangeRepaired(_)
        | Event::Rebuilt(..) => RAISED.lock().push((node, event)),
    }
}

/// Many different lines quote this error, so it has no event.
fn quotes_corrupt_file(line: &str) -> bool {
    line.contains("is corrupt at byte")
}

/// Of everything that was logged so far.
pub(crate) fn digest() -> u64 {
    DIGEST.lock().as_ref().map_or(0, Hasher::finish)
}

struct Trace {
    is_shown: bool,
}

impl Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(digest) = DIGEST.lock().as_mut() {
            digest.write(bytes);
        }
        if quotes_corrupt_file(str::from_utf8(bytes).unwrap_or_default()) {
            DAMAGED.lock().insert(host::current());
        }
        if self.is_shown {
            io::stderr().write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:9.3}", process::now().as_secs_f64())
    }
}

#[cfg(test)]
mod tests {
    use milena_storage::error::CorruptFile;

    #[test]
    fn recognizes_the_error_of_a_corrupt_file() {
        let error = CorruptFile { path: "0.log".into(), position: 7, reason: "wrong checksum".into() };
        assert!(super::quotes_corrupt_file(&error.to_string()));
    }
}
