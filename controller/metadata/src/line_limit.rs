//! Limits the log lines about single partitions. The failure of one broker may change tens of thousands of partitions.

use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(10);
/// Maximum events that get a line of their own in one window.
const EVENTS_MAX: usize = 100;

/// Counts the events of one kind.
#[derive(Debug, Default)]
pub struct LineLimit {
    window_end: Duration,
    events: usize,
}

impl LineLimit {
    /// Returns the lines to log for `events`. When the limit is reached, one more line reports the omitted events, and
    /// calls them `name`.
    pub fn lines<T>(&mut self, now: Duration, name: &str, events: &[T], line: impl Fn(&T) -> String) -> Vec<String> {
        if now >= self.window_end && !events.is_empty() {
            *self = Self { window_end: now + WINDOW, events: 0 };
        }
        let Some(left) = EVENTS_MAX.checked_sub(self.events) else { return Vec::new() };
        self.events += events.len();

        let mut lines: Vec<String> = events.iter().take(left).map(line).collect();
        if events.len() > left {
            let (count, seconds) = (events.len() - left, WINDOW.as_secs());
            lines.push(format!(
                "{count} more {name} were not logged. Further log lines of this kind are suppressed for up to \
                 {seconds} seconds"
            ));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_events_give_as_few_lines_at_once_as_one_by_one() {
        for (size, summary) in [(10_000, "9900 more changes"), (1, "1 more changes")] {
            let mut limit = LineLimit::default();
            let mut log = |now, events: &[u8]| limit.lines(now, "changes", events, u8::to_string);
            let lines: Vec<_> = [7; 10_000].chunks(size).flat_map(|events| log(WINDOW, events)).collect();
            assert_eq!(lines.len(), EVENTS_MAX + 1);
            assert!(lines[EVENTS_MAX].starts_with(summary));
            assert_eq!(log(WINDOW * 2, &[8]), ["8"]);
        }
    }
}
