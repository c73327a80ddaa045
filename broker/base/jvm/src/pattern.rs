//! Java's regular expressions, for every place where Kafka uses `java.util.regex`.
//!
//! `translation` rewrites a pattern for `fancy_regex`, so that no class, flag or anchor keeps Rust's meaning.
//! `testdata/patterns.txt` has Java's verdicts on generated patterns.
//!
//! A pattern is refused if it has `\G`, `\X`, `\N`, a Unicode block, a class such as `\p{javaDigit}`, a look-behind of
//! varying length, or a reference to a group that has not ended. `\b` knows only ASCII words, as since Java 19.

mod sets;
mod translation;

use std::sync::OnceLock;

use fancy_regex::{Captures, Regex, RegexBuilder};

use translation::{Translation, translate};

/// Why a pattern or a replacement cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PatternError(String);

impl From<&str> for PatternError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

impl From<fancy_regex::Error> for PatternError {
    fn from(error: fancy_regex::Error) -> Self {
        Self(error.to_string())
    }
}

/// Limits for the memory and the time of one pattern.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum size of the compiled pattern.
    pub bytes: usize,
    /// Maximum backtracking steps on one text.
    pub backtracks: usize,
}

/// A `java.util.regex.Pattern`.
#[derive(Debug, Clone)]
pub struct Pattern {
    translation: Translation,
    limits: Limits,
    whole: Regex,
    /// Compiled at its first use.
    anywhere: OnceLock<Result<Regex, PatternError>>,
}

/// The groups of one match.
#[derive(Debug)]
pub struct Groups<'a> {
    names: &'a [Option<String>],
    captures: Captures<'a>,
}

impl Pattern {
    /// Compiles a pattern that an operator has written.
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        Self::within(pattern, Limits { bytes: 10 << 20, backtracks: 1_000_000 })
    }

    /// Compiles a pattern with other limits.
    pub fn within(pattern: &str, limits: Limits) -> Result<Self, PatternError> {
        let translation = translate(pattern)?;
        let whole = compile(&format!(r"\A(?:{})\z", translation.text), limits)?;
        Ok(Self { translation, limits, whole, anywhere: OnceLock::new() })
    }

    /// The number of capturing groups.
    pub fn group_count(&self) -> usize {
        self.translation.groups.len()
    }

    /// Whether the whole text matches. Fails if that takes too many steps.
    pub fn matches(&self, text: &str) -> Result<bool, PatternError> {
        Ok(self.whole.is_match(text)?)
    }

    /// The groups, if the whole text matches.
    pub fn groups<'a>(&'a self, text: &'a str) -> Result<Option<Groups<'a>>, PatternError> {
        Ok(self.whole.captures(text)?.map(|captures| Groups { names: &self.translation.groups, captures }))
    }

    /// Replaces the first `count` matches.
    pub fn replace(&self, text: &str, replacement: &str, count: usize) -> Result<String, PatternError> {
        let (mut result, mut copied) = (String::new(), 0);
        for groups in self.find(text, count)? {
            result.extend([&text[copied..groups.start()], &groups.expand(replacement)?]);
            copied = groups.end();
        }
        Ok(result + &text[copied..])
    }

    /// The parts between matches, without empty ones at the end.
    pub fn split<'t>(&self, text: &'t str) -> Result<Vec<&'t str>, PatternError> {
        let (mut parts, mut copied) = (Vec::new(), 0);
        for groups in self.find(text, usize::MAX)?.iter().filter(|groups| groups.end() > 0) {
            parts.push(&text[copied..groups.start()]);
            copied = groups.end();
        }
        parts.push(&text[copied..]);
        while !text.is_empty() && parts.last() == Some(&"") {
            parts.pop();
        }
        Ok(parts)
    }

    /// Unlike Rust, Java also finds an empty match directly after another match.
    fn find<'a>(&'a self, text: &'a str, count: usize) -> Result<Vec<Groups<'a>>, PatternError> {
        let anywhere = self.anywhere.get_or_init(|| compile(&self.translation.text, self.limits));
        let anywhere = anywhere.as_ref().map_err(Clone::clone)?;
        let (mut found, mut next) = (Vec::new(), 0);
        while next <= text.len()
            && found.len() < count
            && let Some(captures) = anywhere.captures_from_pos(text, next)?
        {
            let groups = Groups { names: &self.translation.groups, captures };
            next = groups.end();
            if groups.start() == next {
                next += text[next..].chars().next().map_or(1, char::len_utf8);
            }
            found.push(groups);
        }
        Ok(found)
    }
}

fn compile(translated: &str, limits: Limits) -> Result<Regex, PatternError> {
    Ok(RegexBuilder::new(translated).backtrack_limit(limits.backtracks).delegate_size_limit(limits.bytes).build()?)
}

impl<'a> Groups<'a> {
    /// The text of a group; `None` if the match has not passed through it.
    pub fn get(&self, number: usize) -> Option<&'a str> {
        self.captures.get(number).map(|group| group.as_str())
    }

    /// Fills in a replacement: `$1`, `${name}`, and `\` before a literal. Fails where Java throws.
    pub fn expand(&self, replacement: &str) -> Result<String, PatternError> {
        let (mut expanded, mut chars) = (String::new(), replacement.chars());
        while let Some(char) = chars.next() {
            match char {
                '\\' => expanded.push(chars.next().ok_or("a replacement ends with a backslash")?),
                '$' => {
                    let missing = || PatternError(format!("{replacement} refers to a group that does not exist"));
                    let (number, rest) = self.reference(chars.as_str()).ok_or_else(missing)?;
                    expanded += self.get(number).unwrap_or_default();
                    chars = rest.chars();
                }
                _ => expanded.push(char),
            }
        }
        Ok(expanded)
    }

    /// Returns the byte offset at which the last captured text ends.
    pub fn last_end(&self) -> Option<usize> {
        self.captures.iter().skip(1).flatten().map(|group| group.end()).max()
    }

    /// Returns the group that `text` begins with, and the rest. It takes the longest number that names an existing group.
    fn reference<'t>(&self, text: &'t str) -> Option<(usize, &'t str)> {
        if let Some(named) = text.strip_prefix('{') {
            let (name, rest) = named.split_once('}')?;
            return Some((1 + self.names.iter().position(|it| it.as_deref() == Some(name))?, rest));
        }
        let digits = text.bytes().take_while(u8::is_ascii_digit).count();
        (1..=digits).rev().find_map(|length| {
            let number = text[..length].parse().ok().filter(|number| *number <= self.names.len())?;
            Some((number, &text[length..]))
        })
    }

    fn start(&self) -> usize {
        self.captures.get(0).map_or(0, |found| found.start())
    }

    fn end(&self) -> usize {
        self.captures.get(0).map_or(0, |found| found.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Undoes the escapes of `testdata/Patterns.java`.
    fn decoded(field: &str) -> String {
        let mut pieces = field.split('%');
        let first = pieces.next().unwrap().to_owned();
        pieces.fold(first, |text, piece| {
            format!("{text}{}{}", char::from_u32(u32::from_str_radix(&piece[..4], 16).unwrap()).unwrap(), &piece[4..])
        })
    }

    fn verdict(pattern: &Pattern, text: &str) -> Result<String, PatternError> {
        let replacement = if pattern.group_count() == 0 { "<$0>" } else { "<$0:$1>" };
        let (matches, replaced) = (pattern.matches(text)?, pattern.replace(text, replacement, usize::MAX)?);
        Ok(format!("{} {replaced} {}", u8::from(matches), pattern.split(text)?.join("/")))
    }

    #[test]
    fn generated_patterns_get_the_verdicts_of_java() {
        let (mut differences, mut compared) = (Vec::new(), 0);
        for line in include_str!("../testdata/patterns.txt").lines() {
            let fields: Vec<String> = line.split('\t').map(decoded).collect();
            let (source, cases) = (&fields[0], &fields[1..]);
            match Pattern::new(source) {
                Err(_) if cases == ["invalid"] => {}
                Err(error) => differences.push(format!("{source:?}: {error}")),
                Ok(_) if cases == ["invalid"] => differences.push(format!("{source:?} is accepted")),
                Ok(pattern) => {
                    for [text, java] in cases.as_chunks().0 {
                        let ours = verdict(&pattern, text);
                        compared += 1;
                        if ours.as_ref() != Ok(java) {
                            differences.push(format!("{source:?} on {text:?}: Java {java:?}, Milena {ours:?}"));
                        }
                    }
                }
            }
        }
        assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
        assert!(compared > 4000);
    }

    #[test]
    fn what_cannot_be_translated_is_refused() {
        let large = r"\p{L}".repeat(1000);
        let deep = ["(", "["].map(|bracket| bracket.repeat(100_000));
        for pattern in [
            r"\Ga",
            r"\X",
            r"\p{InGreek}",
            r"\p{javaDigit}",
            "(?<=a?)b",
            r"(a\1)",
            r"\2(a)",
            &large,
            &deep[0],
            &deep[1],
        ] {
            assert!(Pattern::new(pattern).is_err(), "{pattern:.20}");
        }
    }

    #[test]
    fn replacements_are_read_as_java_reads_them() {
        let replaced = |replacement| Pattern::new("(?<who>a)(x)?").unwrap().replace("aa", replacement, 1).ok();
        for (replacement, expected) in [("$1_x", "a_xa"), ("$12", "a2a"), (r"\$1$2", "$1a"), ("${who}!", "a!a")] {
            assert_eq!(replaced(replacement).as_deref(), Some(expected));
        }
        for replacement in ["$3", "${x}", "$", "$x", "\\"] {
            assert_eq!(replaced(replacement), None, "{replacement}");
        }
    }
}
