//! Settings of producers, consumers, readers and formatters, as keys and values.

use std::{collections::BTreeMap, str::FromStr, time::Duration};

use crate::client::Error;

/// Keys and values. They may hold passwords, so there is no `Debug`.
#[derive(Default)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    /// The properties of these `key=value` pairs.
    #[cfg(test)]
    pub(crate) fn of(pairs: &[&str]) -> Self {
        let mut properties = Self::default();
        properties.set_pairs(pairs.iter().copied());
        properties
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    /// Sets a key.
    pub fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.to_owned(), value.to_owned());
    }

    /// Sets a key unless it has a value.
    pub fn set_default(&mut self, key: &str, value: &str) {
        self.0.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }

    /// Sets each `key=value`. A key alone gets an empty value.
    pub fn set_pairs<'a>(&mut self, pairs: impl IntoIterator<Item = &'a str>) {
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            self.set(key, value);
        }
    }

    /// The value of a key, or the default.
    pub fn text(&self, key: &str, default: &str) -> String {
        self.get(key).unwrap_or(default).to_owned()
    }

    /// Whether the value is `true`; every other value counts as `false`.
    pub fn is_true(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// A value that must be `true` or `false`.
    pub fn boolean(&self, key: &str, default: bool) -> Result<bool, Error> {
        Ok(self.choice(key, &[("true", true), ("false", false)])?.unwrap_or(default))
    }

    /// A value that must be a number.
    pub fn number<T: FromStr>(&self, key: &str, default: T) -> Result<T, Error> {
        let parse = |text: &str| text.trim().parse().map_err(|_| self.invalid(key, "Not a number of type INT"));
        self.get(key).map_or(Ok(default), parse)
    }

    /// A number of milliseconds. It is capped at 24 days, the maximum in Kafka's requests.
    pub fn time(&self, key: &str, default_ms: u64) -> Result<Duration, Error> {
        Ok(Duration::from_millis(self.number(key, default_ms)?.min(i32::MAX as u64)))
    }

    /// Looks up the value in `choices`. Any other value is an error.
    pub fn choice<T: Copy>(&self, key: &str, choices: &[(&str, T)]) -> Result<Option<T>, Error> {
        let Some(value) = self.get(key) else { return Ok(None) };
        let chosen = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(value.trim()));
        chosen.map(|(_, meaning)| Some(*meaning)).ok_or_else(|| {
            let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
            self.invalid(key, &format!("String must be one of: {}", words.join(", ")))
        })
    }

    /// Refuses a key that names Java classes to load.
    pub fn refuse_classes(&self, key: &str) -> Result<(), Error> {
        let is_set = self.get(key).is_some_and(|classes| !classes.trim().is_empty());
        if is_set { Err(self.invalid(key, "This tool cannot load Java classes")) } else { Ok(()) }
    }

    /// The error for a wrong value.
    pub fn invalid(&self, key: &str, why: &str) -> Error {
        config_error(format!("Invalid value {} for configuration {key}: {why}", self.get(key).unwrap_or_default()))
    }
}

/// Kafka's `ConfigException`.
pub(crate) fn config_error(message: impl Into<String>) -> Error {
    Error::of_class("org.apache.kafka.common.config.ConfigException", message)
}
