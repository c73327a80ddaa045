//! The schema fields of the form that produces a record, and the encoding of the record's JSON. No schema is registered.

use std::time::Duration;

use futures_util::future::join;
use maud::html;
use milena_client::{
    Error,
    registry::{Lookup, escaped},
};
use milena_schema::{
    Format, Json,
    wire::{self, KEY_HEADER, SchemaId, VALUE_HEADER},
};
use uuid::Uuid;

use crate::{
    form::Form,
    kafka::log::Content,
    registry,
    view::{self, text::Lines},
    visit::{Visit, missing},
};

/// How long the empty form waits for the subjects of its topic.
const SUGGESTION_TIME: Duration = Duration::from_secs(2);
const LOOKUP_TIME: Duration = Duration::from_secs(10);

/// The fields of one part of a record.
struct Names {
    /// The field with the JSON.
    content: &'static str,
    /// The name and the label of the subject, the version and the message.
    fields: [(&'static str, &'static str); 3],
    header: &'static str,
}

const KEY: Names = Names {
    content: "key",
    fields: [("key_subject", "Key subject"), ("key_version", "Key version"), ("key_message", "Key message")],
    header: KEY_HEADER,
};
const VALUE: Names = Names {
    content: "value",
    fields: [
        ("value_subject", "Value subject"),
        ("value_version", "Value version"),
        ("value_message", "Value message"),
    ],
    header: VALUE_HEADER,
};

/// The schemas that the user has chosen for the key and the value.
#[derive(Default)]
pub(super) struct Encoding {
    key: Option<Choice>,
    value: Option<Choice>,
    has_id_in_header: bool,
}

struct Choice {
    subject: String,
    version: Option<i64>,
    /// The full name of a Protobuf message.
    message: Option<String>,
}

impl Encoding {
    /// Adds the fields, if the console has a registry. The empty form suggests the subjects of the topic.
    pub(super) async fn add_fields(visit: &Visit<'_>, form: &mut Form<'_>, topic: &str) -> Self {
        if visit.account.registry.is_none() {
            return Self::default();
        }
        let (key, value) = join(suggest(visit, format!("{topic}-key")), suggest(visit, format!("{topic}-value"))).await;
        if let Some(error) = value.as_ref().err().filter(|error| view::status_of(error) != 404) {
            form.effect(
                html! { p.notice.warn { "The subjects of this topic cannot be read. " (Lines(&error.message)) } },
            );
        }

        let key = Choice::add_fields(form, &KEY, &key.unwrap_or_default());
        let value = Choice::add_fields(form, &VALUE, &value.unwrap_or_default());
        let location = form.choice(
            "id_place",
            "Location of the schema id",
            [("prefix", "Before the data"), ("header", "In a header")],
        );
        Self { key, value, has_id_in_header: location == "header" }
    }

    pub(super) fn is_plain(&self) -> bool {
        self.key.is_none() && self.value.is_none()
    }

    /// Replaces the JSON of the key and the value with its encoding. Shows an error in the form.
    pub(super) async fn apply(&self, visit: &Visit<'_>, form: &mut Form<'_>, content: &mut Content) {
        for (names, choice, bytes) in [(&KEY, &self.key, &mut content.key), (&VALUE, &self.value, &mut content.value)] {
            let (Some(choice), Some(bytes)) = (choice, bytes) else { continue };
            match choice.encode(visit, names, bytes).await {
                Ok(encoded) if self.has_id_in_header => {
                    let (header, data) = encoded.with_header();
                    content.headers.push((names.header.into(), Some(header)));
                    *bytes = data;
                }
                Ok(encoded) => *bytes = wire::join(encoded.id, &encoded.payload),
                Err((field, error)) => form.refuse(field, &error),
            }
        }
    }
}

/// Returns the subject if it exists. Returns an empty string for a submitted form, which has its own values.
async fn suggest(visit: &Visit<'_>, subject: String) -> Result<String, Error> {
    if visit.is_post() {
        return Ok(String::new());
    }
    registry::get_within(visit, &format!("/subjects/{}/versions", escaped(&subject)), SUGGESTION_TIME).await?;
    Ok(subject)
}

impl Choice {
    fn add_fields(form: &mut Form<'_>, names: &Names, suggestion: &str) -> Option<Self> {
        let [subject, version, message] = names.fields;
        let subject = form.line(subject.0, subject.1, suggestion).trim().to_owned();
        form.hint("Your JSON is encoded with this subject's schema. Leave empty for no schema. Ignored for Base64.");
        let version = form.number(version.0, version.1, 1..=i32::MAX.into(), "");
        form.hint("Leave empty for the latest version.");
        let message = Some(form.line(message.0, message.1, "").trim().to_owned()).filter(|name| !name.is_empty());
        form.hint("Protobuf only. Leave empty for the first message type in the schema.");
        (!subject.is_empty()).then_some(Self { subject, version, message })
    }

    /// The error includes the name of the invalid form field.
    async fn encode(&self, visit: &Visit<'_>, names: &Names, json: &[u8]) -> Result<Encoded, (&'static str, Error)> {
        let of_subject = |error: Error| (names.fields[0].0, error);
        let of_content = |error: milena_schema::Error| (names.content, Error::local("InvalidRecordException", error.0));
        let json = Json::from_bytes(json).map_err(of_content)?;

        registry::check_visible(visit, &self.subject).await.map_err(of_subject)?;
        let version = self.version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
        let path = format!("/subjects/{}/versions/{version}", escaped(&self.subject));
        let response = registry::get(visit, &path).await.map_err(of_subject)?;
        let id: Option<i32> = response.get("id").and_then(Json::as_number);
        let id = id.ok_or_else(|| of_subject(missing("The registry returned no id for this version.")))?;
        let guid = response.get("guid").and_then(Json::as_str).and_then(|guid| Uuid::parse_str(guid).ok());

        let lookup = Lookup { id: SchemaId::Id(id), subject: self.subject.clone(), is_doubtful: false };
        let schema = registry::of(visit).map_err(of_subject)?.schema_within(&lookup, LOOKUP_TIME).await;
        let schema = schema.map_err(|error| of_subject(registry::failure(&error)))?;
        let payload = schema.encode(&json, self.message.as_deref()).map_err(of_content)?;
        Ok(Encoded { id, guid, format: schema.format(), payload })
    }
}

struct Encoded {
    id: i32,
    /// `None` with older registries, which have no GUIDs.
    guid: Option<Uuid>,
    format: Format,
    payload: Vec<u8>,
}

impl Encoded {
    /// Returns the header and the data. The indexes of a Protobuf message belong to the header.
    fn with_header(&self) -> (Vec<u8>, Vec<u8>) {
        let length = if self.format == Format::Protobuf { indexes_length(&self.payload) } else { 0 };
        let (indexes, data) = self.payload.split_at(length);
        let header = match self.guid {
            Some(guid) => [&[1_u8][..], guid.as_bytes().as_slice(), indexes].concat(),
            None => wire::join(self.id, indexes),
        };
        (header, data.to_vec())
    }
}

/// The size of the indexes: their count and each of them, as zigzag varints.
fn indexes_length(payload: &[u8]) -> usize {
    let mut varints = payload.split_inclusive(|byte| *byte < 0x80);
    let first = varints.next().unwrap_or_default();
    let count = first.iter().rev().fold(0_usize, |count, byte| (count << 7) | usize::from(byte & 0x7f)) / 2;
    first.len() + varints.take(count).map(<[u8]>::len).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexes_end_before_the_message() {
        assert_eq!(indexes_length(&[0, 8, 1]), 1);
        assert_eq!(indexes_length(&[4, 0x82, 1, 0, 8, 1]), 4);
    }
}
