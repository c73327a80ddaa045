//! What happened in a run, one line a step. Most runs write none: the same seed can be run again with lines.

use std::fmt;
use std::fmt::Write;

/// The lines of a run, if it is to have any.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    text: Option<String>,
}

impl Trace {
    pub(crate) fn with_lines() -> Trace {
        Trace { text: Some(String::new()) }
    }

    pub(crate) fn line(&mut self, now: i64, line: fmt::Arguments<'_>) {
        if let Some(text) = &mut self.text {
            // Writing to a string cannot fail.
            _ = writeln!(text, "{now:>6} {line}");
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.text.unwrap_or_default()
    }
}
