//! Lines for the user, and the clock.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use milena_backup::chunk::Chunk;
use milena_protocol::Timestamp;
use milena_utils::text::{printable, short_list};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of items that one message names.
const ITEMS_MAX: usize = 10;

pub(crate) fn now() -> Timestamp {
    jiff::Timestamp::now().as_millisecond()
}

/// Prints a result. It is escaped, because any client chooses the names of its groups.
pub(crate) fn say(line: impl Display) {
    _ = writeln!(io::stdout(), "{}", printable(&line.to_string()));
}

/// Prints progress, a warning or an error.
pub(crate) fn warn(line: impl Display) {
    _ = writeln!(io::stderr(), "{}", printable(&line.to_string()));
}

/// A time in UTC, as `--at` takes it.
pub(crate) fn time(time_ms: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time_ms).map_or_else(|_| time_ms.to_string(), |time| format!("{time:.3}"))
}

/// The first items of a list, with commas.
pub(crate) fn some(items: impl IntoIterator<Item = impl Display>) -> String {
    short_list(items, ITEMS_MAX)
}

/// A sentence that names the offsets of a chunk.
pub(crate) fn offsets_in(chunk: &Chunk) -> String {
    let extents = chunk.extents.iter();
    let offsets = extents.map(|it| format!("{} to {} of {}-{}", it.start, it.end - 1, chunk.topic, it.partition));
    format!("It has the offsets {}.", some(offsets))
}

/// Prints a line every few seconds during long work.
#[derive(Debug)]
pub(crate) struct Progress {
    next: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { next: Instant::now() + PROGRESS_INTERVAL }
    }

    pub(crate) fn show(&mut self, line: impl FnOnce() -> String) {
        if Instant::now() >= self.next {
            warn(line());
            *self = Self::new();
        }
    }
}
