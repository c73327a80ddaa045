//! Formats the lines of the audit log. A line has only printable ASCII, and at most [`LINE_BYTES_MAX`] bytes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use serde_json::Value;

use super::Outcome;

/// Maximum size of a principal, a group, a client id, the name of a resource or a key, with its escapes.
const NAME_BYTES_MAX: usize = 512;
/// Maximum size of a value, with its escapes.
pub(super) const VALUE_BYTES_MAX: usize = 2048;
/// With the prefix of the log, a line fits into the 16 KiB at which container runtimes split lines.
const LINE_BYTES_MAX: usize = 15_000;
/// Maximum size of the old and the new values of one line.
const FIELDS_BYTES_MAX: usize = LINE_BYTES_MAX - 4 * NAME_BYTES_MAX - 500;

/// The sender of a request. The texts are JSON strings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Actor {
    pub(super) principal: Arc<str>,
    address: Option<IpAddr>,
    client_id: Arc<str>,
}

impl Actor {
    /// `address` is `None` for the node itself.
    pub fn new(principal: &str, address: Option<IpAddr>, client_id: &str) -> Self {
        let address = address.map(|address| address.to_canonical());
        Self { principal: name(principal).into(), address, client_id: name(client_id).into() }
    }
}

/// One property of a resource, before and after a change. Null means that it is not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Field {
    key: String,
    old: Value,
    new: Value,
}

impl Field {
    /// The values must be strings, numbers, booleans or null.
    pub fn changed(key: &str, old: impl Into<Value>, new: impl Into<Value>) -> Self {
        Self { key: name(key), old: old.into(), new: new.into() }
    }

    /// A property without an old value.
    pub fn added(key: &str, new: impl Into<Value>) -> Self {
        Self::changed(key, Value::Null, new)
    }

    /// A property without a new value.
    pub fn removed(key: &str, old: impl Into<Value>) -> Self {
        Self::changed(key, old, Value::Null)
    }

    /// The opposite change.
    pub(super) fn reversed(self) -> Self {
        Self { key: self.key, old: self.new, new: self.old }
    }
}

/// The fields of several changes as one: each key has its first old value, and its last new one.
#[derive(Debug, Default)]
pub(super) struct Merged(BTreeMap<String, Field>);

impl Merged {
    pub(super) fn add(&mut self, field: Field) {
        match self.0.get_mut(&field.key) {
            Some(known) => known.new = field.new,
            None => _ = self.0.insert(field.key.clone(), field),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }
}

/// The members that every line has.
pub(super) struct Head<'a> {
    pub(super) now: i64,
    pub(super) node: i32,
    pub(super) actor: &'a Actor,
    pub(super) action: &'a str,
    pub(super) resource_type: &'a str,
    /// A JSON string.
    pub(super) resource: &'a str,
    pub(super) outcome: Outcome,
    /// The group whose ACL has allowed or denied the request.
    pub(super) group: Option<&'a str>,
}

impl Head<'_> {
    /// A whole line. `rest` has further members, each after a comma.
    fn line(&self, rest: std::fmt::Arguments<'_>) -> String {
        let Self { node, actor: Actor { principal, address, client_id }, action, resource_type, resource, .. } = self;
        let time = jiff::Timestamp::from_millisecond(self.now).unwrap_or_default();
        let address = address.map_or_else(|| "null".to_owned(), |address| format!("\"{address}\""));
        let result = self.outcome.verdict.name();
        let error = self.outcome.error.map(|error| format!(",\"error\":\"{error}\"")).unwrap_or_default();
        let group = self.group.map(|group| format!(",\"group\":{}", name(group))).unwrap_or_default();
        format!(
            "{{\"time\":\"{time:.3}\",\"node\":{node},\"principal\":{principal},\"address\":{address},\
             \"client_id\":{client_id},\"action\":\"{action}\",\"resource_type\":\"{resource_type}\",\
             \"resource\":{resource},\"result\":\"{result}\"{error}{group}{rest}}}"
        )
    }
}

/// Emits the lines of one change. If the fields do not fit into one line, every line but the last has `"continues":true`.
/// Without a success there is only one line, which then has `"truncated":true`. A repeated key is left out, so that the
/// size of the lines depends on what has changed, and not on the request.
pub(super) fn of_change(head: &Head<'_>, fields: &mut dyn Iterator<Item = Field>, emit: &mut dyn FnMut(&str)) {
    of_fields(head, fields, "", emit);
}

/// Emits the line that stands for `count` omitted ones. If their fields need several lines, the last has the count.
pub(super) fn of_omitted(head: &Head<'_>, count: u64, fields: Merged, emit: &mut dyn FnMut(&str)) {
    let omitted = format!(",\"omitted\":{count}");
    if fields.0.is_empty() {
        emit(&head.line(format_args!("{omitted}")));
    } else {
        of_fields(head, &mut fields.0.into_values(), &omitted, emit);
    }
}

/// `last` has further members for the last line, each after a comma.
fn of_fields(head: &Head<'_>, fields: &mut dyn Iterator<Item = Field>, last: &str, emit: &mut dyn FnMut(&str)) {
    let line = |old: &str, new: &str, flag: &str| {
        let [old, new] = [old, new].map(|members| members.trim_start_matches(','));
        head.line(format_args!(",\"old\":{{{old}}},\"new\":{{{new}}}{flag}"))
    };
    let (mut old, mut new) = (String::new(), String::new());
    let mut keys = std::collections::BTreeSet::new();
    for field in fields.filter(|field| keys.insert(field.key.clone())) {
        let [old_member, new_member] = [&field.old, &field.new].map(|value| member(&field.key, value));
        if old.len() + new.len() + old_member.len() + new_member.len() > FIELDS_BYTES_MAX {
            if head.outcome != Outcome::SUCCESS {
                return emit(&line(&old, &new, ",\"truncated\":true"));
            }
            emit(&line(&old, &new, ",\"continues\":true"));
            (old, new) = (String::new(), String::new());
        }
        old += &old_member;
        new += &new_member;
    }
    emit(&line(&old, &new, last));
}

fn member(key: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) => format!(",{key}:{value}"),
        Value::String(text) => format!(",{key}:{}", string(text, VALUE_BYTES_MAX)),
        Value::Array(_) | Value::Object(_) => format!(",{key}:{}", string(&value.to_string(), VALUE_BYTES_MAX)),
    }
}

/// A name as a JSON string.
pub(super) fn name(text: &str) -> String {
    string(text, NAME_BYTES_MAX)
}

/// A JSON string of at most `bytes_max` bytes. A text that is cut off ends with an ellipsis.
///
/// Everything but printable ASCII is escaped, so that no reader of the log sees a line break or a terminal's command.
fn string(text: &str, bytes_max: usize) -> String {
    const CUT: &str = "\\u2026\"";
    let mut json = String::from('"');
    for character in text.chars() {
        let length = json.len();
        match character {
            '"' | '\\' => json.extend(['\\', character]),
            ' '..='~' => json.push(character),
            _ => character.encode_utf16(&mut [0; 2]).iter().for_each(|unit| _ = write!(json, "\\u{unit:04x}")),
        }
        if json.len() + CUT.len() > bytes_max {
            json.truncate(length);
            return json + CUT;
        }
    }
    json + "\""
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(text: &str, outcome: Outcome, fields: impl IntoIterator<Item = Field>) -> Vec<Value> {
        let actor = &Actor::new(text, "::ffff:10.0.0.1".parse().ok(), text);
        let (now, resource) = (1_787_392_800_120, &name(text));
        let head = Head { now, node: 2, actor, action: "Act", resource_type: "topic", resource, outcome, group: None };
        let mut lines = Vec::new();
        of_change(&head, &mut fields.into_iter(), &mut |line| {
            assert!(line.len() <= LINE_BYTES_MAX && line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line}");
            lines.push(serde_json::from_str(line).unwrap());
        });
        lines
    }

    #[test]
    fn the_text_of_a_client_stays_inside_its_string() {
        let text = "\"},\\\n\r\0\u{1b}[2J\u{7f}\u{85}\u{2028}\u{202e}ä😀 (milena.audit)";
        let expected = json!({
            "time": "2026-08-22T10:00:00.120Z", "node": 2, "principal": text, "address": "10.0.0.1", "client_id": text,
            "action": "Act", "resource_type": "topic", "resource": text, "result": "denied",
            "error": "TOPIC_AUTHORIZATION_FAILED", "old": {text: text}, "new": {text: 1, "b": true},
        });
        assert_eq!(
            lines(text, Outcome::of_code(29), [Field::changed(text, text, 1), Field::added("b", true)]),
            [expected]
        );
    }

    #[test]
    fn a_large_change_continues_in_further_lines_and_a_large_failure_does_not() {
        let long = "😀".repeat(10_000);
        let fields = || (0..100).map(|index| Field::changed(&format!("{index}{long}"), &*long, &*long));

        let written = lines(&long, Outcome::SUCCESS, fields());
        assert_eq!(written.iter().map(|line| line["new"].as_object().unwrap().len()).sum::<usize>(), 100);
        assert_eq!(written.iter().position(|line| line["continues"] != true), Some(written.len() - 1));
        assert!(written[0]["resource"].as_str().unwrap().ends_with("😀…"));

        let written = lines(&long, Outcome::FAILED, fields());
        assert_eq!((written.len(), &written[0]["truncated"]), (1, &json!(true)));
    }
}
