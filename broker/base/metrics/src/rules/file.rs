//! Reads the exporter's file, in YAML or JSON.
//!
//! A rule has `pattern`, `name`, `labels`, `value`, `valueFactor`, `type`, `help` and `attrNameSnakeCase`. Besides the
//! rules, both `lowercaseOutput` keys and the included and excluded object names apply.

use std::collections::HashMap;

use milena_jvm::Pattern;
use yaml_rust2::{Yaml, YamlLoader};

use super::{ObjectPattern, Rule, Rules};

impl Rules {
    /// Parses a file of the JMX exporter.
    ///
    /// # Errors
    /// Fails if the file is malformed, or requires a login or TLS. The port must then stay closed.
    pub fn parse(text: &str) -> Result<Self, String> {
        let documents =
            YamlLoader::load_from_str(text.trim_start_matches('\u{feff}')).map_err(|error| error.to_string())?;
        let file = documents.first().unwrap_or(&Yaml::Null);
        if file.as_hash().is_none() && !file.is_null() {
            return Err("expected a YAML mapping of keys to values".to_owned());
        }
        if let Some(key) = ["authentication", "ssl"].iter().find(|key| !file["httpServer"][**key].is_badvalue()) {
            return Err(format!("the JMX exporter setting httpServer.{key} is not supported"));
        }

        let listed = if file["rules"].is_badvalue() { &[Yaml::Null] } else { list(file, &["rules"])? };
        let rules = (1..).zip(listed).map(|(number, it)| rule(it).map_err(|error| format!("rule {number}: {error}")));
        Ok(Self {
            list: rules.collect::<Result<_, _>>()?,
            has_lowercase_names: is_true(&file["lowercaseOutputName"]),
            has_lowercase_labels: is_true(&file["lowercaseOutputLabelNames"]),
            included: objects(file, &["includeObjectNames", "whitelistObjectNames"])?,
            excluded: objects(file, &["excludeObjectNames", "blacklistObjectNames"])?,
            known: HashMap::new(),
            scrapes: 0,
            text: String::new(),
        })
    }
}

fn rule(rule: &Yaml) -> Result<Rule, String> {
    let pattern = format!(".*(?:{}).*", text(&rule["pattern"]).unwrap_or_default());
    let compiled = |pattern: &str| Pattern::new(pattern).map_err(|error| error.to_string());
    let labels = rule["labels"].as_hash().into_iter().flatten();
    let factor = text(&rule["valueFactor"]).and_then(|factor| factor.parse().ok());
    let kind = match text(&rule["type"]).map(|kind| kind.to_uppercase()).as_deref() {
        Some("GAUGE") => "gauge",
        Some("COUNTER") => "counter",
        None | Some("UNTYPED" | "UNKNOWN") => "untyped",
        Some(other) => return Err(format!("the type {other} is not GAUGE, COUNTER or UNTYPED")),
    };
    Ok(Rule {
        pattern: compiled(&pattern)?,
        filter: compiled(&without_lookarounds(&pattern)).or_else(|_| compiled("(?s).*"))?,
        name: text(&rule["name"]),
        labels: labels.filter_map(|(key, value)| text(key).zip(text(value))).collect(),
        value: text(&rule["value"]).filter(|value| !value.is_empty()),
        factor: factor.unwrap_or(1.0),
        kind,
        help: text(&rule["help"]),
        has_snake_case: is_true(&rule["attrNameSnakeCase"]),
    })
}

/// Removes `(?=…)`, `(?!…)`, `(?<=…)` and `(?<!…)`. A lookaround only narrows a pattern, but makes it much slower.
fn without_lookarounds(pattern: &str) -> String {
    let (mut kept, mut depth, mut is_escaped, mut is_in_class) = (String::new(), 0, false, false);
    for (at, char) in pattern.char_indices() {
        let is_syntax = !is_escaped && !is_in_class;
        let opens = is_syntax && ["(?=", "(?!", "(?<=", "(?<!"].iter().any(|start| pattern[at..].starts_with(start));
        if depth == 0 && !opens {
            kept.push(char);
        } else if is_syntax {
            depth += i32::from(char == '(') - i32::from(char == ')');
        }
        is_in_class = if is_escaped { is_in_class } else { char == '[' || is_in_class && char != ']' };
        is_escaped = !is_escaped && char == '\\';
    }
    kept
}

fn objects(file: &Yaml, keys: &[&str]) -> Result<Vec<ObjectPattern>, String> {
    list(file, keys)?.iter().map(|name| ObjectPattern::parse(&text(name).unwrap_or_default())).collect()
}

/// Returns the list under the first of `keys` that the file has.
fn list<'a>(file: &'a Yaml, keys: &[&str]) -> Result<&'a [Yaml], String> {
    let Some(key) = keys.iter().find(|key| !matches!(file[**key], Yaml::BadValue | Yaml::Null)) else { return Ok(&[]) };
    file[*key].as_vec().map(Vec::as_slice).ok_or_else(|| format!("{key} is not a list"))
}

fn text(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(is_true) => Some(is_true.to_string()),
        _ => None,
    }
}

/// Parses a boolean as YAML 1.1 does, which Java uses: `yes` and `on` are also true.
fn is_true(value: &Yaml) -> bool {
    text(value).is_some_and(|word| ["true", "yes", "on"].contains(&word.to_lowercase().as_str()))
}
