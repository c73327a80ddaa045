//! Findings, and the report that collects them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use jiff::Timestamp;
use milena_utils::text::first_lines;

use crate::kinds;

/// Maximum lines of evidence, and maximum commands, of one finding.
const LINES_MAX: usize = 10;
/// Maximum characters of one line of evidence.
const CHARACTERS_MAX: usize = 500;
/// Placeholder for the connection options in a command. It comes before any name that a client has chosen.
const SERVERS: &str = "$SERVERS";

/// How urgent a finding is. The most urgent one sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is failing now.
    Error,
    /// Something will fail, or will fail after the next fault.
    Warning,
    /// Something is unusual, but may be intended.
    Note,
}

impl Severity {
    /// Returns the name that reports show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Note => "note",
        }
    }
}

/// One problem that a check has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// A name that stays the same in later releases, such as `partitions-offline`.
    pub id: &'static str,
    /// The urgency of the problem.
    pub severity: Severity,
    /// A one-line description of the problem.
    pub title: &'static str,
    /// The observations. They contain text from clients and brokers, so escape them before display.
    pub evidence: Vec<String>,
    /// The effect of the problem if it is not fixed.
    pub consequence: &'static str,
    /// Instructions for fixing the problem.
    pub cure: String,
    /// Shell commands that help to fix the problem. See [`Report::name_servers`].
    pub commands: Vec<String>,
}

/// A check that could not run, or ran only in part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// The name of the check.
    pub check: &'static str,
    /// The reason why the check is incomplete.
    pub reason: String,
    /// False if the check does not apply to this cluster or to this client. The exit code then ignores it.
    pub is_needed: bool,
    /// All parts of the reason. `reason` shows only the first ones.
    gaps: Vec<String>,
}

/// The outcome of several checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The findings, most urgent first, and a cause before its effects.
    pub findings: Vec<Finding>,
    /// The checks that could not run.
    pub skipped: Vec<Skipped>,
    /// The names of the checks that ran completely.
    pub checked: Vec<&'static str>,
    /// When a scrub last found the replicas of each partition equal. A partition that was never verified is absent.
    pub verified: BTreeMap<String, Timestamp>,
    /// The groups that have members, but make no progress. The findings name only the first ones.
    pub stuck_groups: BTreeSet<String>,
}

impl Report {
    /// Replaces `$SERVERS` in the commands with options such as `--bootstrap-server localhost:9092`.
    pub fn name_servers(&mut self, options: &str) {
        for command in self.findings.iter_mut().flat_map(|finding| &mut finding.commands) {
            *command = command.replacen(SERVERS, options, 1);
        }
    }

    /// Adds the findings of a check, and the reasons why it is incomplete.
    pub(crate) fn add(&mut self, check: &'static str, findings: Vec<Finding>, gaps: Vec<String>) {
        self.findings.extend(findings);
        self.findings.sort_by_key(|finding| (finding.severity, kinds::rank(finding.id)));

        if gaps.is_empty() {
            self.checked.push(check);
        } else {
            let reason =
                shortened(gaps.clone()).iter().map(|gap| gap.trim_end_matches('.')).collect::<Vec<_>>().join("; ");
            self.skipped.push(Skipped { check, reason, is_needed: true, gaps });
        }
    }

    /// Adds the findings of a check, or the reason why it could not run.
    pub(crate) fn add_outcome(&mut self, check: &'static str, outcome: Result<Vec<Finding>, impl Display>) {
        match outcome {
            Ok(findings) => self.add(check, findings, Vec::new()),
            Err(reason) => self.skip(check, reason),
        }
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.findings.sort_by_key(|finding| (finding.severity, kinds::rank(finding.id)));
        self.skipped.extend(other.skipped);
        self.checked.extend(other.checked);
        self.verified.extend(other.verified);
        self.stuck_groups.extend(other.stuck_groups);
    }

    /// Records that a check could not run.
    pub fn skip(&mut self, check: &'static str, reason: impl Display) {
        self.add(check, Vec::new(), vec![reason.to_string()]);
    }

    /// Marks an incomplete check as not needed if all of its reasons contain `words`.
    pub(crate) fn excuse(&mut self, words: &str) {
        for skipped in &mut self.skipped {
            skipped.is_needed &= !skipped.gaps.iter().all(|gap| gap.contains(words));
        }
    }
}

/// The parts of a finding that are always the same.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) id: &'static str,
    pub(crate) severity: Severity,
    pub(crate) title: &'static str,
    pub(crate) consequence: &'static str,
    pub(crate) cure: &'static str,
}

/// Collects observations, and merges those of the same kind into one finding.
#[derive(Debug, Default)]
pub(crate) struct Observations(Vec<Finding>);

impl Observations {
    /// Adds a line of evidence, with the commands that fix the problem.
    pub(crate) fn add(&mut self, kind: &Kind, evidence: String, commands: impl IntoIterator<Item = String>) {
        let index = self.0.iter().position(|finding| finding.id == kind.id).unwrap_or_else(|| {
            let Kind { id, severity, title, consequence, cure } = *kind;
            let (evidence, commands) = (Vec::new(), Vec::new());
            self.0.push(Finding { id, severity, title, evidence, consequence, cure: cure.to_owned(), commands });
            self.0.len() - 1
        });

        let finding = &mut self.0[index];
        finding.evidence.push(evidence);
        for command in commands {
            if finding.commands.len() < LINES_MAX && !finding.commands.contains(&command) {
                finding.commands.push(command);
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds observations of other kinds.
    pub(crate) fn append(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    pub(crate) fn findings(self) -> Vec<Finding> {
        self.0.into_iter().map(|finding| Finding { evidence: shortened(finding.evidence), ..finding }).collect()
    }
}

/// Keeps the first lines, and adds a line that counts the others.
fn shortened(lines: Vec<String>) -> Vec<String> {
    first_lines(lines.iter().map(|line| line.chars().take(CHARACTERS_MAX).collect()), LINES_MAX)
}

/// Builds the command line for one of Milena's tools.
pub(crate) fn tool(name: &str, options: impl Display) -> String {
    format!("milena {name} {SERVERS} {options}").trim_end().to_owned()
}

/// Quotes a word for the shell if necessary.
pub(crate) fn word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "._-:/,=@".contains(it));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Joins values with commas.
pub(crate) fn list(values: impl IntoIterator<Item = impl Display>) -> String {
    values.into_iter().map(|value| value.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
pub(crate) fn ids(findings: &[Finding]) -> Vec<&'static str> {
    findings.iter().map(|finding| finding.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    #[test]
    fn many_observations_make_one_short_finding() {
        let mut seen = Observations::default();
        for index in 0..25 {
            seen.add(&kinds::PARTITIONS_OFFLINE, "x".repeat(1_000), ["same".to_owned(), index.to_string()]);
        }

        let [finding] = &seen.findings()[..] else { panic!("one finding") };
        assert_eq!((finding.evidence[0].len(), &*finding.evidence[10]), (500, "and 15 more"));
        assert_eq!(finding.commands, ["same", "0", "1", "2", "3", "4", "5", "6", "7", "8"]);
    }

    #[test]
    fn a_check_is_excused_only_if_all_its_gaps_are() {
        let mut report = Report::default();
        report.add("a", Vec::new(), vec!["denied".to_owned(); 20]);
        report.add("b", Vec::new(), vec!["denied".to_owned(), "timed out".to_owned()]);
        report.excuse("denied");
        assert_eq!(report.skipped.iter().map(|it| it.is_needed).collect::<Vec<_>>(), [false, true]);
    }

    #[test]
    fn a_name_stays_one_word_of_a_command() {
        let mut seen = Observations::default();
        seen.add(&kinds::OFFSETS_DELETED, String::new(), [tool("groups", word("it's $SERVERS; `id`"))]);
        let mut report = Report { findings: seen.findings(), ..Report::default() };

        report.name_servers("--bootstrap-server a:1");
        assert_eq!(report.findings[0].commands, [r"milena groups --bootstrap-server a:1 'it'\''s $SERVERS; `id`'"]);
        assert_eq!([word("orders.eu-1"), word("")], ["orders.eu-1", "''"]);
    }
}
