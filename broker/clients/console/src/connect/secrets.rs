//! Keeps the secrets of a connector out of pages. This module does no IO.
//!
//! Any key of a plug-in may hold a secret, so only the values of a few keys of Connect itself are shown. An exception may quote
//! any value, or a part of it.

use std::collections::BTreeMap;

use serde_json::Value;

const PUBLIC: [&str; 15] = [
    "name",
    "connector.class",
    "tasks.max",
    "topic",
    "topics",
    "topics.regex",
    "key.converter",
    "value.converter",
    "header.converter",
    "transforms",
    "predicates",
    "errors.tolerance",
    "errors.deadletterqueue.topic.name",
    "exactly.once.support",
    "consumer.override.group.id",
];
/// The value of a key with one of these words is hidden at any length.
const SECRET_WORDS: [&str; 7] = ["pass", "pwd", "secret", "token", "credential", "jaas", "auth"];
/// Other values and their parts are hidden from this length on.
const SHORT_BYTES: usize = 4;
/// These characters divide a value such as a URL or a JAAS line into its parts.
const JOINTS: &str = "\"'`=:;,&?@/\\{}[]()<> \t\r\n";
const TRACE_BYTES_MAX: usize = 8 * 1024;
const LINES_MAX: usize = 40;

/// The config of one connector.
pub(super) struct Config<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Config<'a> {
    pub(super) fn new(config: &'a Value) -> Self {
        let pairs = config.as_object().into_iter().flatten();
        Self(pairs.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default())).collect())
    }

    /// Each key, and its value if that is public.
    pub(super) fn public(&self) -> BTreeMap<String, Option<String>> {
        self.0
            .iter()
            .map(|(key, value)| ((*key).to_owned(), PUBLIC.contains(key).then(|| (*value).to_owned())))
            .collect()
    }

    /// The exceptions of a stack trace, without its frames. Each secret is replaced by the name of its key.
    pub(super) fn exceptions_in(&self, trace: &str) -> Option<String> {
        // A config provider gives the worker values that the config only names.
        if self.0.is_empty() || self.0.values().any(|value| value.contains("${")) {
            return None;
        }
        let lines = trace.lines().filter(|line| !line.starts_with("\tat ") && !line.starts_with("\t..."));
        let hidden =
            lines.take(LINES_MAX).map(split_class).map(|(class, rest)| format!("{class}{}", self.hide_in(rest)));
        Some(hidden.collect::<Vec<_>>().join("\n").chars().take(TRACE_BYTES_MAX).collect())
    }

    fn hide_in(&self, text: &str) -> String {
        // The key that hides each byte.
        let mut hidden: Vec<Option<&str>> = vec![None; text.len()];
        for (key, value) in
            self.0.iter().filter(|(key, value)| !PUBLIC.contains(key) && !["true", "false"].contains(value))
        {
            let is_secret = SECRET_WORDS.iter().any(|word| key.to_lowercase().contains(word));
            let words = value.split(|it: char| !it.is_alphanumeric());
            let parts = value.split(|it| JOINTS.contains(it)).chain(words).filter(|part| part.len() >= SHORT_BYTES);
            let whole = Some(*value).filter(|value| value.len() >= if is_secret { 1 } else { SHORT_BYTES });
            for (start, found) in parts.chain(whole).flat_map(|part| text.match_indices(part)) {
                hidden[start..start + found.len()].fill(Some(key));
            }
        }

        let (mut shown, mut last) = (String::new(), None);
        for (index, character) in text.char_indices() {
            match hidden[index] {
                None => shown.push(character),
                Some(key) if last.is_none() => shown.extend(["‹", key, "›"]),
                Some(_) => {}
            }
            last = hidden[index];
        }
        shown
    }
}

/// The classes of the exceptions in a stack trace.
pub(super) fn classes_in(trace: &str) -> String {
    let classes = trace.lines().map(|line| split_class(line).0).filter(|class| !class.is_empty());
    classes.take(LINES_MAX).collect::<Vec<_>>().join("\n")
}

/// Divides a line after the class of its exception. The first part is empty if the line names none.
fn split_class(line: &str) -> (&str, &str) {
    let exception = line.trim_start_matches("Caused by: ");
    let class = exception.split(':').next().unwrap_or_default();
    let is_name = class.contains('.') && class.chars().all(|it| it.is_ascii_alphanumeric() || "._$".contains(it));
    let is_class = is_name && (class.ends_with("Exception") || class.ends_with("Error"));
    line.split_at(if is_class { line.len() - exception.len() + class.len() } else { 0 })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TRACE: &str = "a.ConnectException: cannot reach jdbc:x://ann:hunter2@db?ssl for orders\n\tat a.B.c(B.java:1)\n\
                         Caused by: a.SQLException: 'hunter2' or é1 is wrong\n\t... 3 more\n";

    #[test]
    fn neither_a_value_nor_a_part_of_it_is_shown() {
        let config =
            json!({"topics": "orders", "url": "jdbc:x://ann:hunter2@db?ssl", "db.password": "é1", "size": "1"});
        let config = Config::new(&config);
        let expected = "a.ConnectException: cannot reach ‹url› for orders\nCaused by: a.SQLException: '‹url›' or ‹db.password› is wrong";
        assert_eq!(config.exceptions_in(TRACE).unwrap(), expected);
        let jaas = json!({"jaas": "org.Module required password=\"x\"CorrectHorse!9\";"});
        assert_eq!(
            Config::new(&jaas).exceptions_in("org.ModuleException: key 'CorrectHorse'").unwrap(),
            "org.ModuleException: key '‹jaas›'"
        );
        assert_eq!(config.public().into_values().flatten().collect::<Vec<_>>(), ["orders"]);
    }

    #[test]
    fn only_the_classes_are_shown_if_the_secrets_are_unknown() {
        for config in [json!({"url": "${file:/secrets:url}"}), Value::Null] {
            assert_eq!(Config::new(&config).exceptions_in(TRACE), None);
        }
        assert_eq!(classes_in(TRACE), "a.ConnectException\nCaused by: a.SQLException");
    }
}
