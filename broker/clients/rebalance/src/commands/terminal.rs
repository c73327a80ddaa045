//! The output and prompts of the commands. A terminal gets a progress bar; a pipe or a file gets periodic lines.

use std::{
    collections::BTreeSet,
    fmt::Display,
    io::{self, BufRead as _, IsTerminal as _, Read as _, Write as _},
    time::{Duration, Instant},
};

use milena_utils::text::size;

use crate::{
    execute::Progress,
    plan::{Load, Plan, some},
};

pub(super) const MOVES_SHOWN: usize = 10;
/// Time without progress after which a command prints a warning.
pub(super) const STUCK: Duration = Duration::from_mins(1);
const LINE_EVERY: Duration = Duration::from_secs(10);
const BAR_WIDTH: usize = 24;
const ERASE_LINE: &str = "\r\x1b[K";

pub(super) fn say(line: impl Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

/// Asks a question, and returns whether the user answers yes.
pub(super) fn confirm(question: &str) -> bool {
    let mut input = String::new();
    let _ = write!(io::stdout(), "{question} [y/N] ").and_then(|()| io::stdout().flush());
    let _ = io::stdin().lock().take(100).read_line(&mut input);
    if !io::stdin().is_terminal() || input.is_empty() {
        say("");
    }
    ["y", "yes"].contains(&&*input.trim().to_lowercase())
}

/// Formats a table of each broker's load before and after a plan.
pub(super) fn brokers(plan: &Plan) -> Vec<String> {
    let rows = plan.brokers.iter().map(|broker| {
        let change = |cell: fn(Load) -> String| match (cell(broker.before), cell(broker.after)) {
            (before, after) if before == after => before,
            (before, after) => format!("{before} -> {after}"),
        };
        [
            broker.id.to_string(),
            broker.rack.as_deref().unwrap_or("-").escape_debug().to_string(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| size(load.bytes)),
        ]
    });
    table(["BROKER", "RACK", "REPLICAS", "LEADERS", "SIZE"], rows)
}

/// Formats a table of the largest moves.
pub(super) fn moves(plan: &Plan, count_max: usize) -> Vec<String> {
    let mut moves: Vec<_> = plan.moves.iter().collect();
    moves.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    let list = |ids: &[i32]| ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let rows =
        moves.iter().take(count_max).map(|it| [it.partition.to_string(), list(&it.from), list(&it.to), size(it.bytes)]);

    let mut lines = if moves.is_empty() { Vec::new() } else { table(["PARTITION", "FROM", "TO", "COPY"], rows) };
    if moves.len() > count_max {
        lines.push(format!("and {} more; --dry-run lists all", moves.len() - count_max));
    }
    lines
}

fn table<const N: usize>(headers: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let rows: Vec<[String; N]> = std::iter::once(headers.map(str::to_owned)).chain(rows).collect();
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default().min(300);
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells: Vec<String> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("   ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Shows the progress of a plan.
pub(super) struct Meter {
    is_on_terminal: bool,
    /// The moves and bytes that were left at the last progress, and the time of that progress.
    last_change: ((usize, u64), Instant),
    /// The brokers that were already reported as down.
    down: BTreeSet<i32>,
    next_line: Instant,
}

impl Meter {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            is_on_terminal: io::stderr().is_terminal(),
            last_change: ((0, 0), now),
            down: BTreeSet::new(),
            next_line: now + LINE_EVERY,
        }
    }

    pub(super) fn show(&mut self, progress: &Progress) {
        let sources: BTreeSet<i32> = progress.running.iter().flat_map(|it| &it.down_sources).copied().collect();
        let down = &sources | &progress.running.iter().flat_map(|it| &it.down).copied().collect();
        for id in down.difference(&self.down) {
            self.end();
            let advice = if sources.contains(id) {
                "Start it: no running broker has these records, so they cannot be copied from elsewhere.".to_owned()
            } else {
                format!("Start it, or interrupt this command and run: milena decommission {id}")
            };
            say(format!("Broker {id} is down, so its moves are waiting. {advice}"));
        }
        self.down = down;

        let (left, now) = (left(progress), Instant::now());
        if left.0 != self.last_change.0.0 || left.1 < self.last_change.0.1 {
            self.last_change = (left, now);
        } else if now >= self.last_change.1 + STUCK {
            self.end();
            let stuck: Vec<_> = progress.running.iter().map(|it| &it.partition).collect();
            say(format!(
                "No progress for a minute on {}. Check that all brokers with replicas of these partitions are running.",
                some(&stuck)
            ));
            self.last_change = (left, now);
        }

        if self.is_on_terminal {
            let _ = io::stderr().write_all(format!("{ERASE_LINE}{}", bar(progress)).as_bytes());
        } else if now >= self.next_line {
            say(bar(progress));
            self.next_line = now + LINE_EVERY;
        }
    }

    /// Removes the bar, so that other output can follow.
    pub(super) fn end(&self) {
        if self.is_on_terminal {
            let _ = io::stderr().write_all(ERASE_LINE.as_bytes());
        }
    }
}

/// Returns the remaining moves and bytes. Copied bytes do not show progress: new records on an in-sync replica also raise them.
fn left(progress: &Progress) -> (usize, u64) {
    (progress.moves - progress.moves_done, progress.bytes.saturating_sub(progress.bytes_copied))
}

fn bar(&Progress { moves_done, moves, bytes_copied, bytes, .. }: &Progress) -> String {
    // A move counts as a kilobyte, so that empty partitions fill the bar, too.
    let work = |moves: usize, bytes: u64| moves as f64 * 1000.0 + bytes as f64;
    let share = (work(moves_done, bytes_copied) / work(moves, bytes)).min(1.0);
    let filled = "#".repeat((share * BAR_WIDTH as f64) as usize);
    let (percent, copied, bytes) = ((share * 100.0) as u8, size(bytes_copied), size(bytes));
    format!("[{filled:BAR_WIDTH$}] {percent:3}% {moves_done} of {moves} moves, {copied} of {bytes}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::layout::Layout;

    #[test]
    fn a_plan_shows_the_brokers_and_the_largest_moves() {
        let mut layout = Layout::of("a-", &[&[1], &[1], &[1]]);
        layout.partitions[1].bytes = 2000;
        let plan = Plan::new(&layout, &vec![vec![2], vec![2], vec![1]]);

        assert_eq!(
            brokers(&plan),
            [
                "BROKER   RACK   REPLICAS   LEADERS   SIZE",
                "1        a      3 -> 1     3 -> 1    2.0 kB -> 0 B",
                "2        -      0 -> 2     0 -> 2    0 B -> 2.0 kB"
            ]
        );
        assert_eq!(
            moves(&plan, 1),
            ["PARTITION   FROM   TO   COPY", "t-1         1      2    2.0 kB", "and 1 more; --dry-run lists all"]
        );
    }

    /// A producer kept the warning of a stuck move away.
    #[test]
    fn new_records_on_a_replica_that_has_caught_up_are_no_progress() {
        let progress = |bytes_copied, bytes| Progress { moves: 2, bytes_copied, bytes, ..Progress::default() };
        let mut meter = Meter::new();
        meter.show(&progress(100, 200));
        let before = meter.last_change;
        meter.show(&progress(150, 250));
        assert_eq!(meter.last_change, before);
        meter.show(&progress(160, 250));
        assert_ne!(meter.last_change, before);
    }

    #[test]
    fn the_bar_follows_bytes_and_moves() {
        let progress =
            Progress { moves_done: 1, moves: 2, bytes_copied: 5_000_000, bytes: 10_000_000, running: Vec::new() };
        assert_eq!(bar(&progress), "[############            ]  50% 1 of 2 moves, 5.0 MB of 10.0 MB");
        assert_eq!(bar(&Progress::default()), "[########################] 100% 0 of 0 moves, 0 B of 0 B");
    }
}
