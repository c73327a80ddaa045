//! The log of all nodes and clients: to be read, and to be compared. Two runs of a seed write the same.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Write};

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
static WITH_STRAYS: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());
/// The lines in which a scrub, a repair or the check of an old log has found something wrong.
static RAISED: Mutex<Vec<String>> = Mutex::new(Vec::new());
const ALARMS: [&str; 6] = [
    "A scrub has found damage",
    "differ, and nothing was changed",
    "has damage that cannot be repaired",
    "has rebuilt",
    "has mended the offsets",
    "has other records at the offsets",
];

pub(crate) fn take_alarms() -> Vec<String> {
    std::mem::take(&mut RAISED.lock())
}

/// Whether a node has logged a damaged segment since the last call.
pub(crate) fn take_damage(id: i32) -> bool {
    DAMAGED.lock().remove(&id)
}

/// Whether a node has printed the command that brings its `-stray` directories back since the last call.
pub(crate) fn take_strays(id: i32) -> bool {
    WITH_STRAYS.lock().remove(&id)
}

/// Begins. The log is shown if somebody wants to read it.
pub(crate) fn begin(is_shown: bool) {
    *DIGEST.lock() = Some(DefaultHasher::new());
    let writer = move || Trace { is_shown };
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_timer(SimulatedTime).with_writer(writer);
    // Raft reports each heartbeat that fails.
    let levels = Targets::new().with_default(Level::INFO).with_target("openraft", Level::ERROR);
    subscriber.finish().with(levels).init();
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
        for (words, nodes) in [("is corrupt at byte", &DAMAGED), ("were renamed to -stray", &WITH_STRAYS)] {
            if str::from_utf8(bytes).is_ok_and(|line| line.contains(words)) {
                nodes.lock().insert(host::current());
            }
        }
        if let Some(line) = str::from_utf8(bytes).ok().filter(|line| ALARMS.iter().any(|words| line.contains(words))) {
            RAISED.lock().push(line.to_owned());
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
