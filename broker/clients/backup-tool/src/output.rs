//! Lines for the user, and the clock.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use milena_backup::chunk::Chunk;
use milena_protocol::Timestamp;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of items that one message names.
const ITEMS_MAX: usize = 10;

pub(crate) fn now() -> Timestamp {
    jiff::Timestamp::now().as_millisecond()
}

/// Prints a result.
pub(crate) fn say(line: impl Display) {
    _ = writeln!(io::stdout(), "{}", printable(line));
}

/// Prints progress, a warning or an error.
pub(crate) fn warn(line: impl Display) {
    _ = writeln!(io::stderr(), "{}", printable(line));
}

/// Escapes control characters. Any client chooses the names of its groups.
fn printable(line: impl Display) -> String {
    let mut text = String::new();
    for character in line.to_string().chars() {
        if character.is_control() {
            text.extend(character.escape_debug());
        } else {
            text.push(character);
        }
    }
    text
}

/// A time in UTC, as `--at` takes it.
pub(crate) fn time(time_ms: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time_ms).map_or_else(|_| time_ms.to_string(), |time| format!("{time:.3}"))
}

/// The first items of a list, with commas.
pub(crate) fn some(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let first: Vec<String> = items.by_ref().take(ITEMS_MAX).map(|item| item.to_string()).collect();
    match items.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_groups_name_cannot_add_a_line_or_steer_the_terminal() {
        assert_eq!(printable("grüße\n\u{1b}[2J"), "grüße\\n\\u{1b}[2J");
    }
}
