//! RE2's regular expressions, as Kafka takes them (RE2J), compared with whole topic names or transactional ids.
//!
//! This module checks the syntax, with RE2J's error texts, and rewrites it for the `regex` crate, whose syntax differs
//! in classes, braces and quoting. Topic names are ASCII, so classes for them are restricted to ASCII. Matching takes
//! time linear in the name and in the pattern's [weight](Pattern::compile). The weight is limited here; RE2J has no
//! such limit.

mod syntax;

use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::hir::{Hir, HirKind};

/// Maximum weight of a pattern. A list of names that fills the longest string of a request stays below it.
const WEIGHT_MAX: usize = 50_000;
/// Maximum cost of one step, in characters times weight. That is some tens of milliseconds at worst.
const STEP_COST: usize = 5_000_000;
/// The longest name of a topic.
const TOPIC_NAME_MAX: usize = 249;
/// The memory of a compiled pattern for topics, and of one for transactional ids.
const COMPILED_BYTES_MAX: (usize, usize) = (10 << 20, 1 << 20);

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    regex: Regex,
    weight: usize,
}

/// Why a text is not a valid regular expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SyntaxError {
    #[error("missing closing ]")]
    MissingBracket,
    #[error("missing closing )")]
    MissingParenthesis,
    /// RE2J's text for a closing parenthesis without an opening one.
    #[error("regexp/syntax: internal error")]
    UnexpectedParenthesis,
    #[error("missing argument to repetition operator")]
    MissingRepeatArgument,
    #[error("invalid nested repetition operator")]
    NestedRepeat,
    #[error("invalid repeat count")]
    RepeatCount,
    #[error("invalid escape sequence")]
    Escape,
    #[error("trailing backslash at end of expression")]
    TrailingBackslash,
    #[error("invalid character class range")]
    ClassRange,
    #[error("invalid named capture")]
    NamedCapture,
    #[error("duplicate capture group name")]
    DuplicateName,
    #[error("invalid or unsupported Perl syntax")]
    PerlSyntax,
    #[error("expression too large")]
    TooLarge,
}

impl Pattern {
    /// Compiles a pattern for topic names. Its weight is the number of characters and classes that it has when repetitions are written out.
    pub(crate) fn compile(pattern: &str) -> Result<Self, SyntaxError> {
        Self::compile_for(pattern, syntax::ASCII, COMPILED_BYTES_MAX.0)
    }

    /// Compiles a pattern for texts with any characters.
    pub(crate) fn compile_for_any_text(pattern: &str) -> Result<Self, SyntaxError> {
        Self::compile_for(pattern, syntax::UNICODE, COMPILED_BYTES_MAX.1)
    }

    fn compile_for(pattern: &str, alphabet: syntax::Alphabet, bytes_max: usize) -> Result<Self, SyntaxError> {
        if pattern.len() > WEIGHT_MAX {
            return Err(SyntaxError::TooLarge);
        }
        let translated = syntax::translate(pattern, alphabet)?;
        // After the translation, only the names of Unicode classes are unchecked.
        let hir = regex_syntax::parse(&translated).map_err(|_| SyntaxError::ClassRange)?;
        let weight = weight(&hir);
        if weight > WEIGHT_MAX {
            return Err(SyntaxError::TooLarge);
        }
        let regex = RegexBuilder::new(&format!(r"\A(?:{translated})\z")).size_limit(bytes_max).build();
        Ok(Self { regex: regex.map_err(|_| SyntaxError::TooLarge)?, weight })
    }

    /// Whether the whole name matches.
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name.as_bytes())
    }

    /// Maximum topics to match in one step, before other work may run.
    pub(crate) fn topics_per_step(&self) -> usize {
        (STEP_COST / TOPIC_NAME_MAX / self.weight).max(1)
    }
}

fn weight(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(repetition) => {
            let times = repetition.max.unwrap_or(repetition.min.saturating_add(1)).max(1);
            weight(&repetition.sub).saturating_mul(times as usize)
        }
        HirKind::Capture(capture) => weight(&capture.sub),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => parts.iter().map(weight).fold(1, usize::saturating_add),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What RE2J 1.8 says of each.
    #[test]
    fn refuses_what_re2_refuses_in_its_words() {
        for (pattern, reason) in [
            ("[a", "missing closing ]"),
            ("[]", "missing closing ]"),
            ("(a", "missing closing )"),
            ("(a(?)", "missing closing )"),
            ("a)", "regexp/syntax: internal error"),
            ("*a", "missing argument to repetition operator"),
            ("a|*", "missing argument to repetition operator"),
            ("a**", "invalid nested repetition operator"),
            ("a*??", "invalid nested repetition operator"),
            ("a*+", "invalid nested repetition operator"),
            ("x{2}{3}", "invalid nested repetition operator"),
            ("a{1001}", "invalid repeat count"),
            ("a{2,1}", "invalid repeat count"),
            (r"\8", "invalid escape sequence"),
            (r"\1", "invalid escape sequence"),
            (r"\Z", "invalid escape sequence"),
            (r"\C", "invalid escape sequence"),
            (r"\E", "invalid escape sequence"),
            (r"\x4", "invalid escape sequence"),
            (r"\x{", "invalid escape sequence"),
            (r"\u0041", "invalid escape sequence"),
            (r"[\b]", "invalid escape sequence"),
            (r"[a-\d]", "invalid escape sequence"),
            ("a\\", "trailing backslash at end of expression"),
            ("[b-a]", "invalid character class range"),
            ("[a--b]", "invalid character class range"),
            ("[[:foo:]]", "invalid character class range"),
            (r"\pX", "invalid character class range"),
            (r"\p{Foo}", "invalid character class range"),
            (r"\p{L", "invalid character class range"),
            ("(?<=a)", "invalid named capture"),
            ("(?P<>a)", "invalid named capture"),
            ("(?P<n a)", "invalid named capture"),
            ("(?P<n>a)(?P<n>b)", "duplicate capture group name"),
            ("(?=a)", "invalid or unsupported Perl syntax"),
            ("(?!a)", "invalid or unsupported Perl syntax"),
            ("(?x)a", "invalid or unsupported Perl syntax"),
            ("(?i-)a", "invalid or unsupported Perl syntax"),
            ("(?#c)a", "invalid or unsupported Perl syntax"),
            ("(?i", "invalid or unsupported Perl syntax"),
            ("(?", "invalid or unsupported Perl syntax"),
        ] {
            let error = Pattern::compile(pattern).map(|_| ()).unwrap_err();
            assert_eq!(error.to_string(), reason, "{pattern}");
        }
    }

    #[test]
    fn matches_whole_names_as_re2_does() {
        for (pattern, matching, other) in [
            ("foo.*", "foo-1", "a-foo"),
            ("a|ab", "ab", "abc"),
            ("", "", "a"),
            (r"foo\.bar", "foo.bar", "foo-bar"),
            (r"\Qa.b\E+", "a.bb", "a-b"),
            (r"\Qa.b", "a.b", "a-b"),
            (r"\d+\w", "12_", "a_"),
            (r"[\w.]+", "a.b", "a-b"),
            (r"[\W]", "-", "a"),
            ("[^a]", "b", "a"),
            ("[]a]", "a", "b"),
            ("[a-]+", "a-a", "b"),
            ("[a-c-e]", "-", "d"),
            ("[[a]", "a", "b"),
            ("[a&&b]", "b", "c"),
            ("[a~~b]", "a", "c"),
            ("[[:alpha:]_]+", "a_B", "1"),
            ("[[:^alpha:]]", "1", "a"),
            ("a{2}", "aa", "a"),
            ("a{1,}", "aaa", ""),
            ("(?i)FOO", "foo", "bar"),
            ("(?i:F)OO", "fOO", "foo"),
            ("(?i)a(?-i)b", "Ab", "AB"),
            ("(?U)a+", "aa", "b"),
            ("(?)a", "a", "ab"),
            ("(a(?))b", "ab", "a"),
            ("(?P<name>a)(?<other>b)", "ab", "a"),
            (r"\pL+", "abc", "1"),
            (r"\P{L}", "1", "a"),
            (r"\p{^Greek}", "a", "ab"),
            (r"\x61\x{62}\143", "abc", "ab"),
            (r"a\_b\-c", "a_b-c", "a"),
            ("^foo$", "foo", "foo1"),
            (r"\bfoo\b.*", "foo.a", "fooa"),
            ("^*a", "a", "b"),
        ] {
            let compiled = Pattern::compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(compiled.matches(matching), "{pattern} and {matching}");
            assert!(!compiled.matches(other), "{pattern} and {other}");
        }
        for literal_brace in ["a{", "a{}", "a{,2}", "a{2", "a{2,", "{", "}", "]"] {
            assert!(Pattern::compile(literal_brace).unwrap().matches(literal_brace), "{literal_brace}");
        }
    }

    #[test]
    fn a_pattern_that_would_take_long_is_refused_and_others_leave_time_to_the_rest() {
        assert_eq!(Pattern::compile("((a{1000}){1000}){1000}").unwrap_err(), SyntaxError::TooLarge);
        assert_eq!(Pattern::compile(&"a".repeat(WEIGHT_MAX + 1)).unwrap_err(), SyntaxError::TooLarge);
        let names: Vec<_> = (0..1_000).map(|index| format!("my-topic-{index}")).collect();
        let list = Pattern::compile(&names.join("|")).unwrap();
        assert!(list.matches("my-topic-999") && list.topics_per_step() >= 1);
        assert!(Pattern::compile("orders-.*").unwrap().topics_per_step() > 1_000);
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_a_pattern_or_an_error(pattern in r"[a-c(){}\[\]*+?|^$.\\\-0-9:,<>P=!pQEdi&~]{0,24}") {
            let _ = Pattern::compile(&pattern);
        }
    }
}
