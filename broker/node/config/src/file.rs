//! Reads `server.properties`, and tolerates common mistakes.
//!
//! Kafka reads the file with `java.util.Properties`. This module reads every key that Kafka knows in the same way. It
//! also accepts artefacts of an editor, a shell or a spreadsheet if they have only one possible meaning: a byte-order
//! mark, UTF-16, `export node.id=1`, `Node.Id`, or a blank after the backslash of a continued line. Each causes a
//! warning with the line and the remedy. An ambiguous line is refused, and so is a file without any broker key.

use std::{
    collections::BTreeMap,
    fmt::Display,
    path::{Path, PathBuf},
};

use milena_metadata::config_def::ConfigType;

use super::{
    ConfigError,
    broker_keys::broker_key,
    key_classes, key_names,
    properties::{self, Entry},
};

/// The keys of a file, with their values and line numbers.
#[derive(Debug, Default)]
pub(super) struct ConfigFile {
    pub(super) path: PathBuf,
    pub(super) values: BTreeMap<String, String>,
    /// The line, counted from 1, that gave a key its value.
    pub(super) lines: BTreeMap<String, usize>,
    pub(super) warnings: Vec<String>,
}

/// Reads a file. It may be empty, but if it has keys, at least one must be a broker key.
pub(super) fn read(path: &Path) -> Result<ConfigFile, ConfigError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_path_buf(), source })?;
    parse_file(path, &bytes)
}

/// Reads the properties of a client or a mirror. Also returns a warning if Java would read them differently.
///
/// # Errors
/// The bytes do not have the properties format.
pub fn read_client_properties(
    bytes: &[u8],
) -> Result<(BTreeMap<String, String>, Option<String>), properties::PropertiesError> {
    let (text, encoding) = decode(bytes);
    let keys = properties::entries(&text)?.into_iter().map(|entry| (entry.key, entry.value));
    Ok((keys.collect(), encoding.warning("A properties file")))
}

fn parse_file(path: &Path, bytes: &[u8]) -> Result<ConfigFile, ConfigError> {
    let shown = path.display();
    let mut file = ConfigFile { path: path.to_path_buf(), ..ConfigFile::default() };
    let (text, encoding) = decode(bytes);
    file.warnings.extend(encoding.warning(&shown));
    let (text, continued) = continue_lines(&text).map_err(|line| ConfigError::Unclear {
        path: path.to_path_buf(),
        line,
        reason: "it ends in a backslash and a space, so the next line could be its continuation or a separate key; \
            remove the space to continue the line, or the backslash to end it",
    })?;
    for line in continued {
        file.warnings.push(format!(
            "line {line} of {shown} ends in a backslash and a space: line {next} is treated as its continuation, but \
             Kafka treats it as a separate key; remove the space",
            next = line + 1
        ));
    }
    let entries =
        properties::entries(&text).map_err(|source| ConfigError::Malformed { path: path.to_path_buf(), source })?;
    if let Some(first) = entries.first() {
        let (known, others): (Vec<Entry>, Vec<Entry>) =
            entries.iter().cloned().partition(|entry| key_classes::is_known(&entry.key));
        for entry in known {
            file.set(entry);
        }
        for entry in others {
            file.set_if_clear(entry);
        }
        if !file.values.keys().any(|key| key_classes::is_known(key)) {
            return Err(ConfigError::NoBrokerKeys {
                path: path.to_path_buf(),
                line: first.line,
                key: first.key.escape_debug().take(60).collect(),
                remedy: remedy_for_foreign_file(&entries),
            });
        }
    }
    Ok(file)
}

impl ConfigFile {
    /// If a key is repeated, the last value wins, as in Java. A repeated list causes a warning, because users expect
    /// the values to be merged.
    fn set(&mut self, entry: Entry) {
        let is_list = broker_key(&entry.key).is_some_and(|key| key.definition.kind == ConfigType::List);
        if let (true, Some(line), Some(value)) = (is_list, self.lines.get(&entry.key), self.values.get(&entry.key))
            && *value != entry.value
        {
            self.warnings.push(format!(
                "{key} is set in line {line} and again in line {again} of {path}, and only the last value is used, as \
                 in Kafka; write one line, with commas between the values",
                key = entry.key,
                again = entry.line,
                path = self.path.display()
            ));
        }
        self.lines.insert(entry.key.clone(), entry.line);
        self.values.insert(entry.key, entry.value);
    }

    /// Treats an unknown key as the known key that it clearly means, unless the known key is also set.
    fn set_if_clear(&mut self, entry: Entry) {
        let path = self.path.display();
        let (key, value, how) = match exported(&entry) {
            Some((key, value)) => (key, value, format!("`{}` is shell syntax", entry.key)),
            None => match key_names::meant(&entry.key) {
                Some(key) => (key, entry.value.clone(), format!("Kafka has no key {}", entry.key.escape_debug())),
                None => return self.set(entry),
            },
        };
        let line = entry.line;
        if self.values.contains_key(&key) {
            self.warnings.push(format!("line {line} of {path} is ignored, since {key} is set in another line"));
        } else {
            self.warnings.push(format!(
                "line {line} of {path} is treated as {key}: {how}; write {key}= at the start of the line"
            ));
            self.set(Entry { line, key, value });
        }
    }
}

/// Recognises `export key=value` and `set key=value`. The properties format reads their first word as the key.
fn exported(entry: &Entry) -> Option<(String, String)> {
    if !["export", "set"].contains(&entry.key.to_ascii_lowercase().as_str()) {
        return None;
    }
    let (key, value) = entry.value.split_once('=')?;
    let key = if key_classes::is_known(key) { key.to_owned() } else { key_names::meant(key)? };
    Some((key, value.to_owned()))
}

fn remedy_for_foreign_file(entries: &[Entry]) -> &'static str {
    let any = |what: fn(&Entry) -> bool| entries.iter().any(what);
    if any(|entry| entry.key.contains('\0') || entry.value.contains('\0')) {
        "it looks like UTF-16 without a byte-order mark; save it as UTF-8"
    } else if any(|entry| entry.key.starts_with("KAFKA_") || entry.value.starts_with("KAFKA_")) {
        "KAFKA_* variables belong in the environment; in a file, write node.id instead of KAFKA_NODE_ID"
    } else {
        "specify the broker's server.properties file instead"
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Encoding {
    /// No byte-order mark. Kafka reads every file in this encoding.
    Latin1,
    /// Latin-1 after a UTF-8 byte-order mark.
    Marked,
    Utf16,
}

impl Encoding {
    fn warning(self, file: impl Display) -> Option<String> {
        match self {
            Self::Latin1 => None,
            Self::Marked => Some(format!(
                "{file} begins with a byte-order mark, which makes Kafka ignore the key in line 1; save it as UTF-8 \
                 without one"
            )),
            Self::Utf16 => Some(format!("{file} is saved as UTF-16, which Kafka cannot read; save it as UTF-8")),
        }
    }
}

fn decode(bytes: &[u8]) -> (Vec<u16>, Encoding) {
    let utf_16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        // An odd last byte comes from a shell's `>>`, and is dropped.
        bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect()
    };
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => (properties::latin_1(rest), Encoding::Marked),
        [0xff, 0xfe, rest @ ..] => (utf_16(rest, u16::from_le_bytes), Encoding::Utf16),
        [0xfe, 0xff, rest @ ..] => (utf_16(rest, u16::from_be_bytes), Encoding::Utf16),
        _ => (properties::latin_1(bytes), Encoding::Latin1),
    }
}

/// Removes the blanks between a backslash and the end of its line where the next line clearly continues it. Returns
/// the text and the numbers of those lines, or the number of the first line that is not clear.
fn continue_lines(text: &[u16]) -> Result<(Vec<u16>, Vec<usize>), usize> {
    let lines: Vec<_> = properties::natural_lines(text).collect();
    let mut joined = Vec::with_capacity(text.len());
    let mut copied = 0;
    let mut continued = Vec::new();
    for (pair, number) in lines.windows(2).zip(1..) {
        let line = &text[pair[0].clone()];
        let blanks = line.iter().rev().take_while(|unit| properties::is_blank(**unit)).count();
        let end = pair[0].end - blanks;
        if blanks == 0
            || properties::is_comment_or_empty(properties::skip_blanks(line))
            || !properties::ends_in_continuation(&text[pair[0].start..end])
        {
            continue;
        }
        match role(&text[pair[1].clone()]) {
            Role::Entry => {}
            Role::Continuation => {
                joined.extend_from_slice(&text[copied..end]);
                copied = pair[0].end;
                continued.push(number);
            }
            Role::Unclear => return Err(number),
        }
    }
    joined.extend_from_slice(&text[copied..]);
    Ok((joined, continued))
}

/// The role of a line that follows a backslash and a blank.
enum Role {
    /// A key that is known, a comment, or nothing.
    Entry,
    /// The line is indented, or has no `=`.
    Continuation,
    /// The line may set a custom key.
    Unclear,
}

fn role(line: &[u16]) -> Role {
    let text = properties::skip_blanks(line);
    let (key, value) = properties::split(text);
    let is_known =
        properties::unescape(key).is_some_and(|key| key_classes::is_known(&key) || key_names::meant(&key).is_some());
    if properties::is_comment_or_empty(text) || is_known {
        Role::Entry
    } else if text.len() < line.len() || !text[..text.len() - value.len()].contains(&u16::from(b'=')) {
        Role::Continuation
    } else {
        Role::Unclear
    }
}
