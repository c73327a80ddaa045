//! Selects the records that a search returns.

mod conditions;

use regex::bytes::{Regex, RegexBuilder};
use serde_json::Value;

use super::{dead_letter, log::Entry};
use crate::decoder::{Decoded, Reading};
pub(crate) use conditions::{Census, Conditions};
use conditions::{Part, Parts};

const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a plain key or value that is parsed as JSON.
const JSON_BYTES_MAX: usize = 1 << 20;

pub(crate) enum Filter {
    All,
    /// Matches a pattern in the key, the value, their decoded JSON or a header.
    Pattern(Regex),
    Fields(Conditions),
    /// Matches the dead letters of the share group with this id.
    DeadLetters(String),
}

impl Filter {
    /// Parses a query. `mode` is `regex` or `field`; any other mode searches for plain text.
    pub(crate) fn new(mode: &str, query: &str) -> Result<Self, String> {
        let pattern = |text: &str, ignores_case| {
            let built = RegexBuilder::new(text).case_insensitive(ignores_case).size_limit(PATTERN_BYTES_MAX).build();
            built.map(Self::Pattern).map_err(|error| error.to_string())
        };
        match mode {
            _ if query.is_empty() => Ok(Self::All),
            _ if query.len() > 1000 => Err("The search text can have at most 1,000 bytes.".to_owned()),
            "regex" => pattern(query, false),
            "field" => Conditions::parse(query).map(Self::Fields),
            _ => pattern(&regex::escape(query), true),
        }
    }

    pub(crate) fn conditions(&self) -> Option<&Conditions> {
        if let Self::Fields(conditions) = self { Some(conditions) } else { None }
    }

    /// Returns `None` unless the entry matches, and otherwise the values for the columns of the conditions.
    pub(crate) fn judge(
        &self,
        entry @ Entry { record, marker, .. }: &Entry<'_>,
        decoded: &Decoded,
        census: &mut Census,
    ) -> Option<Vec<Option<String>>> {
        let matches = match self {
            Self::All => true,
            // An unreadable batch may hold a match.
            _ if entry.is_unreadable() => true,
            _ if marker.is_some() => false,
            Self::Pattern(pattern) => {
                let headers = record.headers().flat_map(|header| [Some(header.key), header.value]);
                let mut texts = [record.key, record.value].into_iter().chain(headers).flatten();
                texts.any(|bytes| has_match(pattern, bytes))
                    || decoded.texts().any(|json| has_match(pattern, json.as_bytes()))
            }
            Self::Fields(conditions) => {
                let key = part(record.key, decoded.key.as_ref());
                let value = part(record.value, decoded.value.as_ref());
                let headers = record.headers().filter_map(|header| Some((header.key, header.value?))).collect();
                return conditions.judge(&Parts { key, value, headers }, census);
            }
            Self::DeadLetters(group) => dead_letter::is_of_group(record, group),
        };
        matches.then(Vec::new)
    }
}

fn json(bytes: &[u8]) -> Option<Value> {
    serde_json::from_slice(Some(bytes).filter(|it| it.len() <= JSON_BYTES_MAX)?).ok()
}

/// Also matches JSON after removing unnecessary escapes, such as `\u00fc` and `\/`.
fn has_match(pattern: &Regex, bytes: &[u8]) -> bool {
    pattern.is_match(bytes)
        || bytes.contains(&b'\\') && json(bytes).is_some_and(|it| pattern.is_match(it.to_string().as_bytes()))
}

fn part<'a>(bytes: Option<&'a [u8]>, reading: Option<&Reading>) -> Part<'a> {
    let decoded = reading.and_then(|it| it.content.as_ref()).and_then(|(_, text)| serde_json::from_str(text).ok());
    Part { bytes, json: decoded.or_else(|| json(bytes?)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_is_malformed_or_huge_is_refused() {
        assert!(Filter::new("regex", "(").is_err() && Filter::new("regex", r"(\w{1000}){1000}").is_err());
        assert!(Filter::new("", "(").is_ok());
    }

    #[test]
    fn a_text_is_found_after_the_escapes_of_json() {
        for (query, is_found) in [("zürich", true), ("a/b", true), (r"Z\u00fc", true), ("zurich", false)] {
            let Ok(Filter::Pattern(pattern)) = Filter::new("", query) else { panic!("{query}") };
            assert_eq!(has_match(&pattern, br#"{"city": "Z\u00fcrich", "path": "a\/b"}"#), is_found, "{query}");
        }
    }
}
