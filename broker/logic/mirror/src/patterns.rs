//! Lists of Java's regular expressions, which select topics, groups and configs by their whole names.

use milena_jvm::properties::{Literal, check_literal};
use milena_jvm::{Limits, Pattern};

/// Maximum patterns in one key or one request.
const PATTERNS_MAX: usize = 100;
const PATTERN_BYTES_MAX: usize = 30_000;
const LIMITS: Limits = Limits { bytes: 4 << 20, backtracks: 100_000 };

/// Matches a name if one of its patterns does.
#[derive(Debug, Clone, Default)]
pub struct Patterns(Vec<Pattern>);

impl Patterns {
    /// Compiles the patterns of a request.
    pub fn new(texts: &[impl AsRef<str>]) -> Result<Self, String> {
        check_count(texts.len())?;
        texts.iter().map(|text| compile(text.as_ref())).collect::<Result<_, _>>().map(Self)
    }

    /// Compiles the value of a key, in which commas separate the patterns.
    pub fn parse(list: &str) -> Result<Self, String> {
        Self::new(&items(list))
    }

    /// Whether a pattern matches. A pattern that takes too many steps counts as not matching.
    pub fn includes(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.matches(name).unwrap_or(false))
    }

    /// Whether a pattern matches. A pattern that takes too many steps counts as matching.
    pub fn excludes(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.matches(name).unwrap_or(true))
    }
}

/// Refuses a pattern with quotes, a trailing comment or a leading `~`. It would miss the names that it is meant for.
pub fn check_meant(text: &str) -> Result<(), String> {
    check_literal(text).map_err(|cause| match cause {
        Literal::Tilde => format!("the pattern {text:.100} begins with ~: remove it, or write [~] to match it"),
        Literal::Comment | Literal::Quotes => format!("in the pattern {text:.100}, {cause}"),
    })
}

/// As [`check_meant`], for topics. Their names have no spaces, quotes or `#`, so other styles of comments and quotes are
/// found too.
pub fn check_meant_for_topics(text: &str) -> Result<(), String> {
    check_meant(text)?;
    match text.trim().chars().find(|it| !it.is_ascii_graphic() || "#\"'`/".contains(*it)) {
        Some(found) => Err(format!(
            "the pattern {text:.100} has {found:?}, which no topic name has: remove the quotes or the comment"
        )),
        None => Ok(()),
    }
}

/// The items of a list that are not empty.
pub(crate) fn items(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

pub(crate) fn check_count(count: usize) -> Result<(), String> {
    if count > PATTERNS_MAX {
        return Err(format!("there are more than {PATTERNS_MAX} patterns; combine several into one, such as a|b"));
    }
    Ok(())
}

pub(crate) fn compile(text: &str) -> Result<Pattern, String> {
    if text.is_empty() || text.len() > PATTERN_BYTES_MAX {
        return Err(format!("a pattern must have 1 to {PATTERN_BYTES_MAX} bytes"));
    }
    Pattern::within(text, LIMITS).map_err(|error| format!("'{text:.100}' is not a valid regular expression: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_name() {
        let patterns = Patterns::parse("orders, logs-.*,").unwrap();
        assert_eq!(["orders", "orders2", "logs-a"].map(|name| patterns.includes(name)), [true, false, true]);
    }

    #[test]
    fn invalid_and_excessive_patterns_are_refused() {
        assert!(Patterns::new(&["a"; PATTERNS_MAX + 1]).is_err());
        for text in ["", "(", &"a".repeat(PATTERN_BYTES_MAX + 1)] {
            assert!(Patterns::new(&[text]).is_err(), "{text:.9}");
        }
    }
}
