//! Keeps the secrets of a connector out of pages. This module does no IO.
//!
//! An exception may quote any value, or a part of it. Most users see only the values of a few keys of Connect itself. A user who could
//! read Connect's own topics anyway sees all but the secrets: passwords, keys that are named like secrets, and credentials in values.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::Regex;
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
/// Matches the name of a key or a parameter that holds a secret. Its value is hidden at any length.
static SECRET_NAME: LazyLock<Regex> = LazyLock::new(|| {
    regex(
        r"(?i)pass|pwd|secret|token|credential|jaas|auth|signature|key\W?file|(api|private|access|account)[._-]?key|key$|^sig$",
    )
});
/// Matches the password in `://user:password@`, a token in `://token@`, and the password in Oracle's `thin:user/password@`.
static USER_INFO: LazyLock<Regex> =
    LazyLock::new(|| regex(r"://[^\s:/]*:(\S+)@|://([^\s:/@]+)@|:(?:thin|oci8?):[^\s/@]+/(\S+)@"));
/// Matches a name and its value: a parameter of a URL or a connection string, a header, or a JSON field.
static NAME: LazyLock<Regex> = LazyLock::new(|| regex(r#"([\w.-]+)"?\s*([=:])\s*"#));
static VALUE: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"^(?i:(?:basic|bearer|token)\s+)?("[^"]*"|'[^']*'|\{[^}]*\}|[^\s&;]+)"#));
/// As in Kafka's `ConfigTransformer`, `${topic}` does not refer to a config provider.
static PROVIDER: LazyLock<Regex> = LazyLock::new(|| regex(r"\$\{[^}]*:[^}]*\}"));
/// The words of a JAAS line that are also common in error messages.
const JAAS_WORDS: [&str; 8] = ["org", "apache", "kafka", "common", "security", "required", "username", "password"];
/// Other values and their parts are hidden from this length on.
const SHORT_BYTES: usize = 4;
/// A secret of at least this length is also masked inside other values.
const REPEATED_BYTES: usize = 6;
/// These characters divide a value such as a URL or a JAAS line into its parts.
const JOINTS: &str = "\"'`=:;,&?@/\\{}[]()<> \t\r\n";
const TRACE_BYTES_MAX: usize = 8 * 1024;
const LINES_MAX: usize = 40;

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is right")
}

/// The config of one connector, as one user may see it.
pub(super) struct Config<'a> {
    values: BTreeMap<&'a str, &'a str>,
    passwords: Option<&'a BTreeSet<String>>,
}

impl<'a> Config<'a> {
    /// `passwords` are the keys of the type PASSWORD. Without them, every value counts as a secret unless its key is public.
    pub(super) fn new(config: &'a Value, passwords: Option<&'a BTreeSet<String>>) -> Self {
        let pairs = config.as_object().into_iter().flatten();
        Self {
            values: pairs.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default())).collect(),
            passwords,
        }
    }

    /// Whether a value refers to a config provider. The worker then has values that are not in the config.
    pub(super) fn names_provider(&self) -> bool {
        self.values.values().any(|value| PROVIDER.is_match(value))
    }

    /// The prefix of the keys and the class of each plug-in. `None` without the connector's class.
    pub(super) fn plugins(&self) -> Option<Vec<(String, &'a str)>> {
        let others = self.values.iter().filter_map(|(key, class)| {
            let is_step = key.starts_with("transforms.") || key.starts_with("predicates.");
            let step = key
                .strip_suffix("type")
                .filter(|prefix| is_step && prefix.matches('.').count() == 2 && prefix.ends_with('.'));
            let is_converter = ["key.converter", "value.converter", "header.converter"].contains(key);
            Some((step.map(str::to_owned).or_else(|| is_converter.then(|| format!("{key}.")))?, *class))
        });
        Some([(String::new(), *self.values.get("connector.class")?)].into_iter().chain(others).collect())
    }

    fn is_secret(&self, key: &str) -> bool {
        SECRET_NAME.is_match(key) || self.passwords.is_some_and(|all| all.contains(key))
    }

    fn hides(&self, key: &str) -> bool {
        !PUBLIC.contains(&key) && (self.passwords.is_none() || self.is_secret(key))
    }

    /// Each key, and its value unless that is hidden.
    pub(super) fn shown(&self) -> BTreeMap<String, Option<String>> {
        // A URL or a path may repeat the value of a secret key.
        let secrets = || self.values.iter().filter(|(key, value)| self.hides(key) && value.len() >= REPEATED_BYTES);
        let shown = |key: &&str, value: &&str| {
            let repeated = secrets().filter(|_| !PUBLIC.contains(key)).map(|(key, value)| (*key, *value));
            (!self.hides(key))
                .then(|| masked(value, repeated.chain(credentials_in(value, "=:").map(|it| ("hidden", it)))))
        };
        self.values.iter().map(|(key, value)| ((*key).to_owned(), shown(key, value))).collect()
    }

    /// The exceptions of a stack trace, without its frames. Each secret is replaced by the name of its key.
    pub(super) fn exceptions_in(&self, trace: &str) -> Option<String> {
        if self.values.is_empty() || self.names_provider() {
            return None;
        }
        let lines = trace.lines().filter(|line| !line.starts_with("\tat ") && !line.starts_with("\t..."));
        let hidden =
            lines.take(LINES_MAX).map(split_class).map(|(class, rest)| format!("{class}{}", self.hide_in(rest)));
        Some(hidden.collect::<Vec<_>>().join("\n").chars().take(TRACE_BYTES_MAX).collect())
    }

    fn hide_in(&self, text: &str) -> String {
        let mut secrets: Vec<(&str, &str)> = credentials_in(text, "=").map(|it| ("hidden", it)).collect();
        for (key, value) in self.values.iter().filter(|(_, value)| !["true", "false"].contains(value)) {
            secrets.extend(credentials_in(value, "=:").map(|it| (*key, it)));
            if !self.hides(key) {
                continue;
            }
            let words = value.split(|it: char| !it.is_alphanumeric());
            let parts = value.split(|it| JOINTS.contains(it)).chain(words).filter(|part| part.len() >= SHORT_BYTES);
            let parts = parts.filter(|part| !(key.contains("jaas") && JAAS_WORDS.contains(part)));
            let whole =
                Some(*value).filter(|value| value.len() >= SHORT_BYTES || self.is_secret(key) && !key.ends_with("key"));
            secrets.extend(parts.chain(whole).map(|it| (*key, it)));
        }
        masked(text, secrets.into_iter())
    }
}

/// Finds the passwords and tokens in a text, such as a URL. `joints` lists the separators between a name and its value.
fn credentials_in<'a>(text: &'a str, joints: &'a str) -> impl Iterator<Item = &'a str> {
    let in_urls =
        USER_INFO.captures_iter(text).filter_map(|found| Some(found.iter().skip(1).flatten().next()?.as_str()));
    let names =
        NAME.captures_iter(text).filter(move |found| SECRET_NAME.is_match(&found[1]) && joints.contains(&found[2]));
    let values = names.filter_map(|found| Some(VALUE.captures(&text[found.get(0)?.end()..])?.get(1)?.as_str()));
    // A comma or a bracket may end the secret, or belong to it.
    let values = values.flat_map(|value| [value, value.split([',', ')']).next().unwrap_or_default()]);
    in_urls.chain(values.map(|it| it.trim_matches(['"', '\'', '{', '}'])))
}

/// Replaces each secret with its name.
fn masked<'a>(text: &str, secrets: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    // For each byte, the name that replaces it.
    let mut hidden: Vec<Option<&str>> = vec![None; text.len()];
    for (name, secret) in secrets {
        for (start, found) in text.match_indices(secret) {
            hidden[start..start + found.len()].fill(Some(name));
        }
    }

    let (mut shown, mut last) = (String::new(), None);
    for (index, character) in text.char_indices() {
        match hidden[index] {
            None => shown.push(character),
            Some(name) if last.is_none() => shown.extend(["‹", name, "›"]),
            Some(_) => {}
        }
        last = hidden[index];
    }
    shown
}

/// The classes of the exceptions in a stack trace.
pub(super) fn classes_in(trace: &str) -> String {
    let classes = trace.lines().map(|line| split_class(line).0).filter(|class| !class.is_empty());
    classes.take(LINES_MAX).collect::<Vec<_>>().join("\n")
}

/// Splits a line after the class of its exception. The first part is empty if the line names no class.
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
        let config = Config::new(&config, None);
        let expected = "a.ConnectException: cannot reach ‹url› for orders\nCaused by: a.SQLException: '‹url›' or ‹db.password› is wrong";
        assert_eq!(config.exceptions_in(TRACE).unwrap(), expected);
        let jaas = json!({"jaas": "org.Module required password=\"x\"CorrectHorse!9\";"});
        assert_eq!(
            Config::new(&jaas, None).exceptions_in("org.ModuleException: key 'CorrectHorse'").unwrap(),
            "org.ModuleException: key '‹jaas›'"
        );
        assert_eq!(config.shown().into_values().flatten().collect::<Vec<_>>(), ["orders"]);
    }

    /// Debezium's message read "Unable to create ‹publication.autocreate.mode› ‹table.include.list› …".
    #[test]
    fn with_the_types_only_secrets_are_hidden() {
        let config = json!({
            "table.include.list": "public.customers", "publication.autocreate.mode": "filtered", "route": "${topic}-${timestamp}",
            "license": "typed-1", "api.key": "named-2", "gcp.private.key": "other-3",
            "a.url": "jdbc:x://ann:in@url/4@db/shop", "b.url": "jdbc:x://db?user=ann&password=in-url-5&ssl=on",
            "c.url": "jdbc:oracle:thin:ann/in-url-6@db", "headers": "Accept: */*, Authorization: Bearer in-header-7",
        });
        let passwords = BTreeSet::from(["license".to_owned()]);
        let config = Config::new(&config, Some(&passwords));
        let plain = "a.DebeziumException: Unable to create filtered publication for \"public\".\"customers\"";
        assert_eq!(config.exceptions_in(plain).unwrap(), plain);

        let secrets = "typed-1 named-2 other-3 in@url/4 in-url-5 in-url-6 in-header-7 https://bob:unknown-8@host";
        let expected =
            "‹license› ‹api.key› ‹gcp.private.key› ‹a.url› ‹b.url› ‹c.url› ‹headers› https://bob:‹hidden›@host";
        assert_eq!(config.exceptions_in(secrets).unwrap(), expected);
        let shown: Vec<_> = config.shown().into_values().flatten().collect();
        let expected = [
            "jdbc:x://ann:‹hidden›@db/shop",
            "jdbc:x://db?user=ann&password=‹hidden›&ssl=on",
            "jdbc:oracle:thin:ann/‹hidden›@db",
            "Accept: */*, Authorization: Bearer ‹hidden›",
            "filtered",
            "${topic}-${timestamp}",
            "public.customers",
        ];
        assert_eq!(shown, expected);
    }

    #[test]
    fn a_credential_is_found_in_each_usual_form() {
        for value in [
            "jdbc:mysql://(host=db,user=ann,password=hunter2)/shop",
            "jdbc:teradata://db/USER=ann,PASSWORD=hunter2",
            "postgresql://ann@server:hunter2@host",
            "Endpoint=sb://a;SharedAccessKey=hunter2;Path=b",
            "X-API-Key: hunter2",
            "Authorization=Bearer hunter2",
            r#"{"user": "ann", "password": "hunter2"}"#,
        ] {
            let (config, passwords) = (json!({"address": value}), BTreeSet::new());
            let config = Config::new(&config, Some(&passwords));
            let shown = config.shown()["address"].clone().unwrap() + &config.exceptions_in("hunter2 is wrong").unwrap();
            assert!(!shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn each_plug_in_has_the_prefix_of_its_keys() {
        let config = json!({"connector.class": "A", "value.converter": "B", "transforms.x.type": "C", "transforms.x.target.type": "no"});
        let expected = [("", "A"), ("transforms.x.", "C"), ("value.converter.", "B")];
        assert_eq!(
            Config::new(&config, None).plugins().unwrap(),
            expected.map(|(prefix, class)| (prefix.to_owned(), class))
        );
    }

    #[test]
    fn only_the_classes_are_shown_if_the_secrets_are_unknown() {
        for config in [json!({"url": "${file:/secrets:url}"}), Value::Null] {
            assert_eq!(Config::new(&config, None).exceptions_in(TRACE), None);
        }
        assert_eq!(classes_in(TRACE), "a.ConnectException\nCaused by: a.SQLException");
    }
}
