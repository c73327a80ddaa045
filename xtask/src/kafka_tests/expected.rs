//! The file `expected`: the cases that do not pass, and why. Its first lines explain the format.

const PASS: &str = "PASS";
const SKIPPED: &str = "SKIPPED";
/// PASS or FAIL.
const VARIES: &str = "VARIES";
const LISTED_VERDICTS: [&str; 5] = ["FAIL", "INSIDE", "REFUSED", SKIPPED, VARIES];

/// The expected verdicts. A case without an entry must pass.
#[derive(Debug, Default)]
pub(super) struct Expected {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    verdict: String,
    pattern: String,
}

impl Entry {
    fn class(&self) -> &str {
        self.pattern.split('#').next().unwrap_or_default()
    }

    /// A method stands for all of its numbered runs.
    fn covers(&self, case: &str) -> bool {
        matches(&self.pattern, case) || case.rsplit_once('-').is_some_and(|(method, _)| matches(&self.pattern, method))
    }
}

impl Expected {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut entries = Vec::new();
        let mut verdict = None;
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match (line.strip_prefix("    "), verdict, line.split_once(": ")) {
                (Some(pattern), Some(verdict), _) => {
                    entries.push(Entry { verdict: String::from(verdict), pattern: pattern.to_owned() });
                }
                (None, _, Some((named, reason))) if LISTED_VERDICTS.contains(&named) && !reason.is_empty() => {
                    verdict = Some(named);
                }
                _ => return Err(format!("neither a verdict with its reason nor a case below one: {line}")),
            }
        }
        Ok(Self { entries })
    }

    /// The patterns of the cases that are not run.
    pub(super) fn skipped(&self) -> Vec<&str> {
        self.entries.iter().filter(|entry| entry.verdict == SKIPPED).map(|entry| entry.pattern.as_str()).collect()
    }

    #[cfg(test)]
    pub(super) fn classes(&self) -> impl Iterator<Item = &str> {
        self.entries.iter().map(Entry::class)
    }

    /// What to print if this line of the runner has another verdict than expected.
    pub(super) fn surprise(&self, line: &str) -> Option<String> {
        let (verdict, case) = verdict_and_case(line);
        let expected = self.entries.iter().find(|entry| entry.covers(case)).map_or(PASS, |entry| &entry.verdict);
        let is_expected = match expected {
            // A test may skip itself.
            PASS => [PASS, SKIPPED].contains(&verdict),
            VARIES => [PASS, "FAIL"].contains(&verdict),
            _ => verdict == expected,
        };
        (!is_expected).then(|| format!("expected {expected}: {line}"))
    }

    /// One line for each case with another verdict than expected, and for each entry of `whole_classes` without a case.
    pub(super) fn surprises(&self, lines: &[String], whole_classes: &[&str]) -> Vec<String> {
        let of_whole_classes = self.entries.iter().filter(|entry| whole_classes.contains(&entry.class()));
        let unused = of_whole_classes.filter(|entry| !lines.iter().any(|line| entry.covers(verdict_and_case(line).1)));
        let unused = unused.map(|entry| format!("no case has the listed name {}", entry.pattern));
        lines.iter().filter_map(|line| self.surprise(line)).chain(unused).collect()
    }
}

/// The first two words of a line of the runner. Details follow them.
fn verdict_and_case(line: &str) -> (&str, &str) {
    let mut words = line.split(' ');
    (words.next().unwrap_or_default(), words.next().unwrap_or_default())
}

/// Whether a name matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == name };
    name.strip_prefix(start)
        .is_some_and(|name| (0..=name.len()).filter_map(|at| name.get(at..)).any(|end| matches(rest, end)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "# comment\nFAIL: on purpose\n    A#fails\n    A#second-2\n\nINSIDE: looks inside\n    A#*Inside*\n\
                        VARIES: a race\n    B#races\n";

    fn surprises(lines: &[&str], whole_classes: &[&str]) -> Vec<String> {
        let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        Expected::parse(FILE).unwrap().surprises(&lines, whole_classes)
    }

    #[test]
    fn only_the_listed_verdict_is_expected() {
        let good =
            ["PASS A#other 1s", "FAIL A#fails-1 1s why", "PASS A#second-1", "INSIDE A#looksInside", "FAIL B#races"];
        assert_eq!(surprises(&good, &[]), [""; 0]);
        for bad in ["FAIL A#other", "PASS A#fails", "PASS A#second-2", "FAIL A#looksInside", "REFUSED B#races", "noise"]
        {
            assert_eq!(surprises(&[bad], &[]).len(), 1, "{bad}");
        }
    }

    #[test]
    fn an_entry_without_a_case_is_a_surprise_if_its_whole_class_ran() {
        assert_eq!(surprises(&["PASS B#other"], &["B"]), ["no case has the listed name B#races"]);
        assert_eq!(surprises(&["PASS B#races"], &["B"]), [""; 0]);
    }

    #[test]
    fn a_case_needs_a_verdict_and_a_reason() {
        for text in ["    A#fails", "FAIL: \n    A#fails", "PASS: why not\n    A#fails"] {
            assert!(Expected::parse(text).is_err(), "{text}");
        }
    }
}
