//! A broker logs no ERROR without a fault. A test that causes a fault declares a part of the lines that it expects.

use std::collections::HashSet;

use crate::Outcome;

/// Maximum lines in the failure of a test.
const SHOWN_MAX: usize = 10;

/// Finds unexpected errors in a log that grows.
#[derive(Default)]
pub(crate) struct LoggedErrors {
    declared: Vec<&'static str>,
    reported: HashSet<String>,
}

impl LoggedErrors {
    /// Allows ERROR lines that contain one of these texts from now on.
    pub(crate) fn declare(&mut self, texts: &[&'static str]) {
        self.declared.extend(texts);
    }

    /// The panics and undeclared ERROR lines that no earlier call has returned.
    pub(crate) fn unexpected(&mut self, log: &str) -> Vec<String> {
        // The last line may be incomplete.
        let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let is_unexpected = |line: &&str| match line.split_once("] ").and_then(|(_, it)| it.strip_prefix("ERROR ")) {
            Some(message) => !self.declared.iter().any(|text| message.contains(text)),
            None => line.starts_with("thread '") && line.contains(" panicked at "),
        };
        let new = lines.filter(is_unexpected).filter(|line| self.reported.insert((*line).to_owned()));
        new.map(|line| format!("logged without a declared fault: {line}")).collect()
    }

    /// Fails with the first [unexpected](Self::unexpected) lines.
    pub(crate) fn check(&mut self, log: &str) -> Outcome {
        let mut lines = self.unexpected(log);
        lines.truncate(SHOWN_MAX);
        if lines.is_empty() { Ok(()) } else { Err(lines.join("\n    ").into()) }
    }
}

/// Fails if a Kafka broker has received one of Milena's own requests, or if a joined Milena has advised a command that is off.
pub(crate) fn check_joined_log(log: &str) -> Outcome {
    let forbidden = ["Unexpected api key", "milena verify", "milena guard", "milena features"];
    let line = log.lines().find(|line| forbidden.iter().any(|text| line.contains(text)));
    line.map_or(Ok(()), |line| Err(format!("a broker of a joined cluster has logged: {line}").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undeclared_errors_and_panics_are_reported_once() {
        let log = "[1] WARN a [b] ERROR c\n[2] ERROR no room\n[3] ERROR raft stopped\n\
                   thread 'milena' (7) panicked at a.rs:1:1:\n[4] ERROR no ro";
        let mut errors = LoggedErrors::default();
        errors.declare(&["no room"]);

        let found = errors.unexpected(log);
        assert!(matches!(&found[..], [one, two] if one.ends_with("stopped") && two.ends_with("1:1:")), "{found:?}");
        assert_eq!(errors.unexpected(&format!("{log}om\n[5] ERROR raft stopped\n")).len(), 1);
    }
}
