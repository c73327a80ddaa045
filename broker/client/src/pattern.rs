//! Java's regular expressions.

use fancy_regex::Regex;

use crate::client::Error;

/// Classes such as `\p{Alpha}`, which cover only ASCII in Java.
const POSIX_CLASSES: [&str; 12] =
    ["Lower", "Upper", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit", "Space"];

/// A `java.util.regex.Pattern`.
#[derive(Debug)]
pub struct Pattern {
    anywhere: Regex,
    whole: Regex,
}

impl Pattern {
    /// Compiles a pattern.
    pub fn new(pattern: &str) -> Result<Self, Error> {
        let refuse = |error| Error::of_class("java.util.regex.PatternSyntaxException", format!("{error}: {pattern}"));
        let translated = translate(pattern);
        let anywhere = Regex::new(&translated).map_err(refuse)?;
        Ok(Self { anywhere, whole: Regex::new(&format!("^(?:{translated})$")).map_err(refuse)? })
    }

    /// Whether the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        self.whole.is_match(text).unwrap_or(false)
    }

    /// The parts between matches, without empty ones at the end.
    pub fn split<'a>(&self, text: &'a str) -> Vec<&'a str> {
        let mut parts: Vec<&str> = self.anywhere.split(text).map_while(Result::ok).collect();
        while !text.is_empty() && parts.last() == Some(&"") {
            parts.pop();
        }
        parts
    }
}

/// Rewrites the syntax that `fancy_regex` reads differently from Java: `\Q…\E` and the POSIX classes.
fn translate(mut rest: &str) -> String {
    let mut translated = String::new();
    while let Some((before, escaped)) = rest.split_once('\\') {
        translated += before;
        let class = escaped.strip_prefix("p{").and_then(|name| name.split_once('}'));
        rest = if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            translated += &regex::escape(literal);
            after
        } else if let Some((name, after)) = class.filter(|(name, _)| POSIX_CLASSES.contains(name)) {
            translated.extend(["[[:", &name.to_lowercase(), ":]]"]);
            after
        } else {
            let mut after = escaped.chars();
            translated.push('\\');
            translated.extend(after.next());
            after.as_str()
        };
    }
    translated + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_read_as_java_reads_them() {
        for (pattern, yes, no) in [
            ("(?!__).*", "orders", "__consumer_offsets"),
            (r"\Qa.b-\E.*", "a.b-c", "axb-c"),
            (r"\Qa.b", "a.b", "axb"),
            (r"\\Q.", r"\Qx", "."),
            (r"[\p{Alnum}-]++", "a-1", "a.1"),
            ("a|ab", "ab", "abc"),
        ] {
            let compiled = Pattern::new(pattern).unwrap();
            assert!(compiled.matches(yes) && !compiled.matches(no), "{pattern}");
        }
        assert!(Pattern::new("a)(b").is_err());
    }
}
