//! Formats the lines of a scrape, and buffers them by metric name.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The buffered lines, by metric name.
#[derive(Debug, Default)]
pub(crate) struct Families(pub(crate) BTreeMap<String, Family>);

/// The header and the lines of one metric name.
#[derive(Debug)]
pub(crate) struct Family(pub(crate) String);

impl Families {
    /// Returns the family with this name. The first call for a name sets its type and its help text.
    pub(crate) fn get(&mut self, name: &str, kind: &str, help: &str) -> &mut Family {
        if !self.0.contains_key(name) {
            let help = help.replace('\\', r"\\").replace('\n', r"\n");
            self.0.insert(name.to_owned(), Family(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")));
        }
        self.0.get_mut(name).expect("it was inserted above")
    }
}

impl Family {
    pub(crate) fn line(&mut self, name: &str, labels: &str, number: f64) {
        self.0.push_str(name);
        if !labels.is_empty() {
            self.0.extend(["{", labels, "}"]);
        }
        // Most values are integers, which are much faster to print as `i64`. Writing to a `String` cannot fail.
        let is_whole = number.fract() == 0.0 && number.abs() < 1e18;
        _ = if is_whole { writeln!(self.0, " {}", number as i64) } else { writeln!(self.0, " {number}") };
    }
}

/// Appends `key="value"`. Escapes the value, which may be any text from a client.
pub(crate) fn push_label(labels: &mut String, key: &str, value: &str) {
    labels.extend([if labels.is_empty() { "" } else { "," }, key, "=\""]);
    if value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
        labels.push_str(&value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
    } else {
        labels.push_str(value);
    }
    labels.push('"');
}
