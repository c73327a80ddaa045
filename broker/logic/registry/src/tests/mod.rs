//! Tests through the public API, with a log in memory.

mod adopted;
mod api;
mod clients;
mod guids;
mod ids;
mod memory;
mod restore;
mod rights;
mod validation;

use milena_schema::Json;

use crate::record::Record;
use crate::{Image, Level, Need, Notes, Request, Response, Settings};

const MEMORY_BYTES: usize = 64 << 20;

struct Registry {
    log: Vec<Record>,
    image: Image,
    read_only: Option<String>,
    forced_stop_ms: Option<i64>,
    /// The caller's only topic. `None` stands for a caller with all rights.
    own_topic: Option<&'static str>,
}

impl Default for Registry {
    fn default() -> Self {
        Self {
            log: Vec::new(),
            image: Image::new(MEMORY_BYTES),
            read_only: None,
            forced_stop_ms: None,
            own_topic: None,
        }
    }
}

impl Registry {
    fn append(&mut self, key: &str, value: Option<&str>) {
        self.image.apply(key.as_bytes(), value.map(str::as_bytes));
        self.log.push((key.into(), value.map(Into::into)));
    }

    /// A SCHEMA record of another registry. `members` follow the id.
    fn adopt(&mut self, subject: &str, version: i32, id: i32, text: &str, members: &str) {
        let value = format!(r#"{{"id":{id}{members},"schema":{}}}"#, Json::from(text));
        self.append(&key(subject, version), Some(&value));
    }

    /// `line` is a method and a path.
    fn call(&mut self, line: &str, body: &str) -> Response {
        let (method, path) = line.split_once(' ').unwrap();
        let request = match Request::parse(method, path, body.as_bytes()) {
            Ok(request) => request,
            Err(response) => return response,
        };
        let may_describe = |topic: &str| self.own_topic.is_none_or(|own| own == topic);
        let authorize = |need: &Need| match need {
            Need::Describe(topic) | Need::Write(topic) | Need::AlterConfigs(topic) if may_describe(topic) => Ok(()),
            Need::AlterCluster if self.own_topic.is_none() => Ok(()),
            _ => Err(Response::error(403, 40301, format!("{need:?}"))),
        };
        let read_only = self.read_only.clone();
        let settings = Settings {
            compatibility: Level::Backward,
            read_only,
            forced_stop_ms: self.forced_stop_ms,
            may_describe: &may_describe,
            authorize: &authorize,
            list_bytes_max: 1 << 20,
        };
        let outcome = self.image.respond(&request, &settings, 7);
        assert!(outcome.records.is_empty() || request.is_write() && outcome.response.status < 300, "{line}");
        for (key, value) in outcome.records {
            self.image.apply(&key, value.as_deref());
            self.log.push((key, value));
        }
        outcome.response
    }

    /// Compares the whole body, or the code of an error.
    #[track_caller]
    fn check(&mut self, line: &str, body: &str, expected: &str) {
        let response = self.call(line, body);
        let found = if response.status < 300 { response.body.clone() } else { field(&response, "error_code") };
        assert_eq!(found, expected, "{line}: {}", response.body);
    }

    #[track_caller]
    fn check_field(&mut self, line: &str, body: &str, name: &str, expected: &str) {
        let response = self.call(line, body);
        assert_eq!(field(&response, name), expected, "{line}: {}", response.body);
    }

    #[track_caller]
    fn register(&mut self, subject: &str, body: &str, id: i32) {
        self.check_field(&format!("POST /subjects/{subject}/versions"), body, "id", &id.to_string());
    }

    /// Removes the records that compaction may remove and that `goes` chooses, and loads the rest.
    fn compact(&mut self, mut goes: impl FnMut() -> bool) {
        let mut kept: Vec<Record> = Vec::new();
        for (index, (key, value)) in self.log.iter().enumerate() {
            let is_replaced = self.log[index + 1..].iter().any(|(later, _)| later == key);
            let hides_nothing = value.is_none() && kept.iter().all(|(earlier, _)| earlier != key);
            if !((is_replaced || hides_nothing) && goes()) {
                kept.push((key.clone(), value.clone()));
            }
        }
        self.image = Image::new(MEMORY_BYTES);
        for (key, value) in &kept {
            self.image.apply(key, value.as_deref());
        }
        self.log = kept;
    }

    /// The notes, once all texts are checked.
    fn notes(&mut self) -> Notes {
        while self.image.check_texts() {}
        self.image.notes()
    }

    /// Deletes a subject softly, and then permanently.
    #[track_caller]
    fn erase(&mut self, subject: &str) {
        for query in ["", "?permanent=true"] {
            assert_eq!(self.call(&format!("DELETE /subjects/{subject}{query}"), "").status, 200);
        }
    }

    fn lines(&self) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        self.log
            .iter()
            .map(|(key, value)| format!("{} {}", text(key), text(value.as_deref().unwrap_or(b"-"))))
            .collect()
    }
}

fn field(response: &Response, name: &str) -> String {
    let value = Json::parse(&response.body).unwrap().get(name).cloned().unwrap_or(Json::Null);
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn key(subject: &str, version: i32) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#)
}

fn old_karapace_key(subject: &str, version: i32) -> String {
    format!(r#"{{"subject":"{subject}","version":{version},"magic":1,"keytype":"SCHEMA"}}"#)
}

/// An Avro record with one field, as this registry prints it.
fn avro(name: &str, field: &str, field_type: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"{field}","type":"{field_type}"}}]}}"#)
}

/// `members` follow the schema.
fn body(text: &str, members: &str) -> String {
    format!(r#"{{"schema":{}{members}}}"#, Json::from(text))
}

fn protobuf(text: &str, members: &str) -> String {
    body(&format!("syntax = 'proto3'; {text}"), &format!(r#","schemaType":"PROTOBUF"{members}"#))
}

fn order(field_type: &str, members: &str) -> String {
    body(&avro("Order", "amount", field_type), members)
}

fn reference(name: &str, subject: &str, version: i32) -> String {
    format!(r#","references":[{{"name":"{name}","subject":"{subject}","version":{version}}}]"#)
}
