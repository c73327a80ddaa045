//! Java's regular expressions, with the errors of Kafka's tools.

use crate::client::Error;

/// A `java.util.regex.Pattern`. If matching takes too many steps, the text does not match.
#[derive(Debug)]
pub struct Pattern(milena_jvm::Pattern);

impl Pattern {
    /// Compiles a pattern.
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let refuse = |error| Error::of_class("java.util.regex.PatternSyntaxException", format!("{error}: {pattern}"));
        milena_jvm::Pattern::new(pattern).map(Self).map_err(refuse)
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        self.0.matches(text).unwrap_or(false)
    }

    /// The parts between matches, without empty ones at the end.
    pub fn split<'a>(&self, text: &'a str) -> Vec<&'a str> {
        self.0.split(text).unwrap_or_else(|_| vec![text])
    }
}
