//! How long a run took: each of its sections, and the entries that took longest.

use std::time::{Duration, Instant};

use crate::shell::print_line;

/// How many entries the report names.
const SLOWEST: usize = 10;

/// The durations of one run.
#[derive(Default, Debug)]
pub(crate) struct Times {
    sections: Vec<Section>,
    running: Option<Running>,
    entries: Vec<(String, Duration)>,
}

#[derive(Debug)]
struct Section {
    name: String,
    took: Duration,
    /// CPU time of all programs that ended in this section. On a busy machine it says more than `took`.
    cpu: Duration,
}

#[derive(Debug)]
struct Running {
    name: String,
    since: Instant,
    cpu_before: Duration,
}

impl Times {
    /// Prints the title of a section and measures it until the next one begins.
    pub(crate) fn begin(&mut self, section: &str) {
        self.end();
        print_line("");
        print_line(&format!("===== {section}"));
        self.running = Some(Running { name: section.to_owned(), since: Instant::now(), cpu_before: cpu() });
    }

    fn end(&mut self) {
        if let Some(Running { name, since, cpu_before }) = self.running.take() {
            let (took, cpu) = (since.elapsed(), cpu().saturating_sub(cpu_before));
            self.sections.push(Section { name, took, cpu });
        }
    }

    /// Adds a test, a test program, a scenario: whatever a reader may want to make faster.
    pub(crate) fn entry(&mut self, name: &str, took: Duration) {
        self.entries.push((name.to_owned(), took));
    }

    /// Ends the last section. Returns the time of all sections, and their CPU time.
    pub(crate) fn totals(&mut self) -> [Duration; 2] {
        self.end();
        [self.sections.iter().map(|section| section.took).sum(), self.sections.iter().map(|section| section.cpu).sum()]
    }

    /// Ends the last section; the lines that say what took how long.
    pub(crate) fn report(&mut self) -> Vec<String> {
        let [total, cpu] = self.totals();
        let mut lines = vec![format!("{} in all, {} of CPU time", human(total), human(cpu))];
        lines.extend(
            self.sections
                .iter()
                .map(|section| format!("{:>12} {:>12} CPU  {}", human(section.took), human(section.cpu), section.name)),
        );
        if !self.entries.is_empty() {
            lines.push("the slowest entries".to_owned());
        }
        self.entries.sort_by_key(|(_, took)| std::cmp::Reverse(*took));
        let slowest = self.entries.iter().take(SLOWEST);
        lines.extend(slowest.map(|(name, took)| format!("{:>10.1} s  {name}", took.as_secs_f64())));
        lines
    }
}

/// Reads from a program's output how long each of its tests took.
///
/// A line that ends with a time, in the form `<1.234s>` of libtest, is an entry of that length. A test without a time took
/// as long as it is since the line of the one before.
#[derive(Default, Debug)]
pub(crate) struct Lines {
    before: Duration,
}

impl Lines {
    /// Reads a line that came `at` this time after the program's start.
    pub(crate) fn read<'a>(&mut self, line: &'a str, at: Duration) -> Option<(&'a str, Duration)> {
        let line = line.trim_end();
        if let Some((text, took)) = line.strip_suffix("s>").and_then(|line| line.rsplit_once(" <")) {
            let took = Duration::try_from_secs_f64(took.parse().ok()?).ok()?;
            self.before = at;
            return Some((text.trim_start_matches("test ").trim_end_matches(" ... ok"), took));
        }
        let name = line.strip_prefix("test ")?.strip_suffix(" ... ok")?;
        let took = at.saturating_sub(self.before);
        self.before = at;
        Some((name, took))
    }
}

/// `75 s` as `1 min 15 s`.
pub(crate) fn human(duration: Duration) -> String {
    let seconds = duration.as_secs_f64().round() as u64;
    if seconds < 60 { format!("{seconds} s") } else { format!("{} min {:>2} s", seconds / 60, seconds % 60) }
}

fn cpu() -> Duration {
    // Without /proc the column shows zeros.
    cpu_with_children(std::process::id()).unwrap_or_default()
}

/// User and system time of a process and of the children that it has waited for.
pub(crate) fn cpu_with_children(pid: u32) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // They are the fields 14 to 17, in ticks of 10 ms. The name of the program, field 2, may contain anything.
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(4);
    Some(Duration::from_millis(10 * fields.map(|ticks| ticks.parse::<u64>().ok()).sum::<Option<u64>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn a_test_without_a_time_took_what_passed_since_the_one_before() {
        let mut lines = Lines::default();
        assert_eq!(lines.read("test produce/large ... ok", seconds(4)), Some(("produce/large", seconds(4))));
        assert_eq!(lines.read("    something that it said", seconds(5)), None);
        assert_eq!(lines.read("test produce/small ... ok", seconds(6)), Some(("produce/small", seconds(2))));
    }

    #[test]
    fn a_time_at_the_end_of_a_line_counts_instead() {
        let mut lines = Lines::default();
        assert_eq!(lines.read("test a ... ok <1.500s>", seconds(9)), Some(("a", Duration::from_millis(1500))));
        assert_eq!(lines.read("crash: rounds 1 to 10 <3s>", seconds(9)), Some(("crash: rounds 1 to 10", seconds(3))));
        assert_eq!(lines.read("a vector <of words>", seconds(9)), None);
    }

    #[test]
    fn the_report_names_the_slowest_entries_first() {
        let mut times = Times::default();
        for index in 0..20 {
            times.entry(&format!("entry {index}"), seconds(index));
        }
        let lines = times.report();
        assert!(lines[2].ends_with("19.0 s  entry 19"), "{lines:?}");
        assert_eq!(lines.len(), 2 + SLOWEST);
    }

    #[test]
    fn a_minute_is_written_as_one() {
        assert_eq!([human(seconds(59)), human(seconds(125))], ["59 s", "2 min  5 s"]);
    }
}
