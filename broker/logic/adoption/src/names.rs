//! A bounded list of the things that one finding is about.

use std::fmt::{self, Display};

use milena_utils::text::and_more;

use crate::{Blocker, Findings};

/// Maximum names in one message.
const NAMED_MAX: usize = 5;

/// The first few names, and the number of all.
#[derive(Debug, Default)]
pub(crate) struct Names {
    first: Vec<String>,
    count: usize,
}

impl Names {
    pub(crate) fn add(&mut self, name: impl Display) {
        self.count += 1;
        if self.first.len() < NAMED_MAX {
            self.first.push(name.to_string());
        }
    }

    /// Adds a refusal that lists the names after `reason`, unless there is no name.
    pub(crate) fn refuse(&self, findings: &mut Findings, reason: &str, remedy: &str) {
        if self.count > 0 {
            findings.refusals.push(Blocker::new(format!("{reason}: {self}"), remedy));
        }
    }

    /// Adds a warning that lists the names after `text`, unless there is no name.
    pub(crate) fn warn(&self, findings: &mut Findings, text: &str) {
        if self.count > 0 {
            findings.warnings.push(format!("{text}: {self}"));
        }
    }
}

impl<T: Display> FromIterator<T> for Names {
    fn from_iter<I: IntoIterator<Item = T>>(all: I) -> Self {
        let mut names = Self::default();
        for name in all {
            names.add(name);
        }
        names
    }
}

impl Display for Names {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&and_more(self.first.join(", "), self.count - self.first.len()))
    }
}
