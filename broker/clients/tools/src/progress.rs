//! A progress line on a terminal. It is not written to pipes and files.

use std::{
    io::{self, IsTerminal, Write},
    time::{Duration, Instant},
};

/// Time between two updates, and before the first one.
const INTERVAL: Duration = Duration::from_millis(200);
const BAR_WIDTH: usize = 30;
const ERASE_LINE: &str = "\r\x1b[K";

/// The progress line on standard error.
pub(crate) struct Progress {
    is_on_terminal: bool,
    is_shown: bool,
    last_update: Instant,
}

impl Progress {
    pub(crate) fn new() -> Self {
        Self { is_on_terminal: is_watched(), is_shown: false, last_update: Instant::now() }
    }

    pub(crate) fn show(&mut self, done: u64, total: u64, unit: &str) {
        if self.is_on_terminal && self.last_update.elapsed() >= INTERVAL {
            let _ = io::stderr().write_all(format!("{ERASE_LINE}{}", bar(done, total, unit)).as_bytes());
            (self.is_shown, self.last_update) = (true, Instant::now());
        }
    }

    /// Erases the line, so that other output can follow.
    pub(crate) fn erase(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            let _ = io::stderr().write_all(ERASE_LINE.as_bytes());
        }
    }
}

/// Whether standard error is a terminal.
pub(crate) fn is_watched() -> bool {
    io::stderr().is_terminal()
}

pub(crate) fn bar(done: u64, total: u64, unit: &str) -> String {
    let share = if done >= total { 1.0 } else { done as f64 / total as f64 };
    let filled = "#".repeat((share * BAR_WIDTH as f64) as usize);
    format!("[{filled:BAR_WIDTH$}] {:3}% {done} of {total} {unit}", (share * 100.0) as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_is_never_more_than_full() {
        assert_eq!(bar(1, 2, "records"), "[###############               ]  50% 1 of 2 records");
        assert_eq!(bar(7, 0, "bytes"), "[##############################] 100% 7 of 0 bytes");
    }
}
