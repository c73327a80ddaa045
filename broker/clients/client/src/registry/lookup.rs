//! Finds the schema that a record names, and the schemas that it refers to. The caller sends the requests.

use std::{collections::BTreeMap, sync::Arc};

use milena_jvm::percent;
use milena_schema::{Format, Json, Origin, REFERENCES_MAX, Reference, Schema, wire::SchemaId};

use super::RegistryError;

/// Maximum size of a schema's text together with those of its references.
const TEXT_BYTES_MAX: usize = 8 << 20;

/// Sends a GET with this path and query.
type Get<'a> = &'a dyn Fn(&str) -> Result<Json, RegistryError>;

/// A schema to look up.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    /// The id in the record.
    pub id: SchemaId,
    /// The subject that probably has the schema. A registry with contexts needs it.
    pub subject: String,
    /// Whether the bytes could also be a plain number. If so, a schema that only other topics use counts as unknown.
    pub is_doubtful: bool,
}

impl Lookup {
    /// The lookup for a key or a value of a topic.
    pub fn new(id: SchemaId, topic: &str, is_key: bool) -> Self {
        Self { id, subject: format!("{topic}-{}", if is_key { "key" } else { "value" }), is_doubtful: false }
    }

    /// Returns the schema, and the total size of its text and the texts of its references.
    pub(super) fn run(&self, get: Get<'_>) -> Result<(Arc<Schema>, usize), RegistryError> {
        let response = match self.id {
            SchemaId::Guid(guid) => get(&format!("/schemas/guids/{}", uuid::Uuid::from_bytes(guid)))?,
            SchemaId::Id(id) => {
                if self.is_doubtful && !self.may_use(&get(&format!("/schemas/ids/{id}/subjects?deleted=true"))?) {
                    return Err(RegistryError::unknown_schema("the schema is registered only for other topics"));
                }
                // Some registries find a schema only in the named subject.
                match get(&format!("/schemas/ids/{id}?subject={}", escaped(&self.subject))) {
                    Err(error) if matches!(error.status, Some(403 | 404)) => get(&format!("/schemas/ids/{id}"))?,
                    response => response?,
                }
            }
        };
        resolve(&response, get)
    }

    /// Whether one of these subjects is the expected one, or is not named after a topic.
    fn may_use(&self, subjects: &Json) -> bool {
        let mut names = subjects.as_array().unwrap_or_default().iter().filter_map(Json::as_str).map(unqualified);
        names.any(|name| name == self.subject || name == topic_of(name))
    }
}

/// Encodes a subject for a path or a query.
pub fn escaped(subject: &str) -> String {
    // Two dots would name the parent of the path.
    if matches!(subject, "." | "..") { "%2E".repeat(subject.len()) } else { percent::encode(subject) }
}

/// The topic whose ACLs apply to a subject: `T` for `T-key` and `T-value`, and otherwise the subject's name.
/// The name keeps the context, as in the broker's registry, so that an ACL for one context grants nothing in another.
pub fn topic_of(subject: &str) -> &str {
    subject.strip_suffix("-key").or_else(|| subject.strip_suffix("-value")).unwrap_or(subject)
}

/// The subject that a reference names. It lies in the context of the subject that refers to it, unless it has its own.
pub fn referred(from: &str, subject: &str) -> String {
    let context = if subject.starts_with(":.") { "" } else { &from[..from.len() - unqualified(from).len()] };
    format!("{context}{subject}")
}

/// Removes the context from `:.context:subject`.
fn unqualified(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map_or(subject, |(_, name)| name)
}

/// A schema that waits for its references.
struct Unparsed {
    /// The path at which the registry has it. It is empty for the schema of the record.
    path: String,
    format: Format,
    text: String,
    /// The name and the path of each reference.
    references: Vec<(String, String)>,
}

impl Unparsed {
    fn read(path: String, response: &Json) -> Result<Self, RegistryError> {
        let text = |key: &str| response.get(key).and_then(Json::as_str);
        let reference = |reference: &Json| {
            let subject = referred(text("subject").unwrap_or_default(), reference.get("subject")?.as_str()?);
            let version: i32 = reference.get("version")?.as_number()?;
            let path = format!("/subjects/{}/versions/{version}?deleted=true", escaped(&subject));
            Some((reference.get("name")?.as_str()?.to_owned(), path))
        };
        let listed = response.get("references").and_then(Json::as_array).unwrap_or_default();
        let references: Option<Vec<_>> = listed.iter().take(REFERENCES_MAX + 1).map(reference).collect();

        match (text("schemaType").map_or(Some(Format::Avro), Format::named), text("schema"), references) {
            (Some(format), Some(text), Some(references)) if references.len() <= REFERENCES_MAX => {
                Ok(Self { path, format, text: text.to_owned(), references })
            }
            _ => Err(RegistryError::unusable("the registry's response is not an Avro, Protobuf or JSON schema")),
        }
    }

    fn size(&self) -> usize {
        self.text.len() + self.references.iter().map(|(name, path)| name.len() + path.len()).sum::<usize>()
    }
}

/// Parses each schema after those that it refers to, and requests each of them once.
fn resolve(response: &Json, get: Get<'_>) -> Result<(Arc<Schema>, usize), RegistryError> {
    let mut current = Unparsed::read(String::new(), response)?;
    let mut text_bytes = current.size();
    let mut waiting: Vec<Unparsed> = Vec::new();
    let mut parsed: BTreeMap<String, Arc<Schema>> = BTreeMap::new();
    loop {
        if let Some((_, path)) = current.references.iter().find(|(_, path)| !parsed.contains_key(path)) {
            if waiting.iter().any(|schema| schema.path == *path) {
                return Err(RegistryError::unusable("the references of the schema form a cycle"));
            }
            if waiting.len() + parsed.len() >= REFERENCES_MAX || text_bytes > TEXT_BYTES_MAX {
                return Err(RegistryError::unusable("the references of the schema are too many or too large"));
            }
            let response = get(path).map_err(|error| {
                RegistryError::new(error.status, format!("a reference of the schema cannot be read: {error}"))
            })?;
            let next = Unparsed::read(path.clone(), &response)?;
            text_bytes += next.size();
            waiting.push(std::mem::replace(&mut current, next));
            continue;
        }

        let references = current.references.into_iter();
        let references: Vec<_> =
            references.map(|(name, path)| Reference { name, schema: Arc::clone(&parsed[&path]) }).collect();
        let schema = Schema::parse(current.format, &current.text, &references, Origin::Stored)
            .map_err(|error| RegistryError::unusable(format!("the schema cannot be parsed: {error}")))?;
        let Some(next) = waiting.pop() else { return Ok((Arc::new(schema), text_bytes)) };
        parsed.insert(current.path, Arc::new(schema));
        current = next;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Looks up a schema whose versions refer to the versions that `next` gives. Also returns the number of requests.
    fn follow(next: fn(i32) -> Vec<i32>) -> (Result<(), String>, usize) {
        let requests = Cell::new(0);
        let get = |path: &str| {
            requests.set(requests.get() + 1);
            let version = path.strip_prefix("/subjects/%3A.c%3Aa%2Fb/versions/").and_then(|it| it.split('?').next());
            let reference = |version: i32| format!(r#"{{"name":"n{version}","subject":"a/b","version":{version}}}"#);
            let references: Vec<_> =
                next(version.map_or(0, |it| it.parse().unwrap())).into_iter().map(reference).collect();
            let start = r#"{"subject":":.c:x","schemaType":"JSON","schema":"{}","references":"#;
            Json::parse(&format!("{start}[{}]}}", references.join(","))).map_err(|it| RegistryError::unusable(it.0))
        };
        let found = Lookup::new(SchemaId::Id(1), "t", false).run(&get);
        (found.map(drop).map_err(|error| error.message), requests.get())
    }

    #[test]
    fn each_reference_is_requested_once_and_endless_ones_are_refused() {
        assert_eq!(follow(|version| (version + 1..10).collect()), (Ok(()), 10));
        assert!(follow(|version| vec![version % 2 + 1]).0.unwrap_err().contains("cycle"));

        let (found, requests) = follow(|version| vec![version + 1]);
        assert!(found.unwrap_err().contains("too many") && requests == REFERENCES_MAX + 1);
    }

    #[test]
    fn a_subject_stays_one_part_of_a_path_and_names_a_topic() {
        assert_eq!(["a.b-c", "a/b?é", ".."].map(escaped), ["a.b-c", "a%2Fb%3F%C3%A9", "%2E%2E"]);
        assert_eq!(["a-key-value", ":.c:a-key", "a.B"].map(topic_of), ["a-key", ":.c:a", "a.B"]);
    }
}
