//! Schemas of records: Avro, Protobuf and JSON Schema.
//!
//! Everything here is pure, and opens no file and no URL. Schemas and records are untrusted, so size, depth, work and output have limits.

mod avro;
pub mod json;
mod json_schema;
mod protobuf;
mod varint;
pub mod wire;

use std::sync::Arc;

pub use json::Json;

/// Maximum size of a schema's text.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of schemas that one schema refers to, also through others.
pub const REFERENCES_MAX: usize = 1_000;

/// Why a schema or a record cannot be used, in words for a developer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

/// The language of a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Apache Avro.
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// The value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// Estimates the memory of a parsed text, without parsing it. [`Schema::cost`] comes on top.
    pub fn weight(self, text: &str) -> usize {
        match self {
            Self::Avro => avro::weight(text),
            Self::Protobuf => protobuf::weight(text),
            Self::Json => json::weight(text.as_bytes()),
        }
    }

    /// The format with this value of `schemaType`.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Avro, Self::Protobuf, Self::Json].into_iter().find(|format| format.name() == name)
    }
}

/// How strictly a schema is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client wants to register it, and everything is checked.
    New,
    /// As `New`, but the default of an Avro field need not fit its type.
    NewWithAnyDefaults,
    /// As `NewWithAnyDefaults`, and an Avro name may have any characters.
    NewWithAnyNames,
    /// The schema is already in a registry, so its names and defaults may be invalid.
    Stored,
}

/// A schema that another one names.
#[derive(Debug, Clone)]
pub struct Reference {
    /// An Avro type, an import path or a `$ref`.
    pub name: String,
    /// The referenced schema, parsed with its own references.
    pub schema: Arc<Schema>,
}

/// Why a reader cannot read what a writer has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// The rule, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub rule: &'static str,
    /// The field, such as `Order.address.zip`.
    pub path: String,
    /// What is wrong and how to fix it. The message calls the two schemas "the reader" and "the writer".
    pub message: String,
}

/// A parsed schema, with everything that it refers to.
#[derive(Debug)]
pub struct Schema(Parsed);

#[derive(Debug)]
enum Parsed {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(json_schema::Schema),
}

impl Schema {
    /// Parses a schema. A Protobuf schema is text, or a FileDescriptorProto in base64.
    pub fn parse(format: Format, text: &str, references: &[Reference], origin: Origin) -> Result<Self, Error> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Error(format!("the schema has more than {TEXT_BYTES_MAX} bytes")));
        }
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::Schema::parse(text, references, origin)?),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(text, references, origin)?),
            Format::Json => Parsed::Json(json_schema::Schema::parse(text, references, origin)?),
        }))
    }

    /// Its language.
    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that a registry stores. It parses to this schema.
    pub fn text(&self, normalize: bool) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(normalize),
            Parsed::Protobuf(schema) => schema.text(normalize),
            Parsed::Json(schema) => schema.text(normalize),
        }
    }

    /// A text that all spellings of this schema share, including those that clients print. It is only for comparing.
    pub fn compared(&self, normalize: bool) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(normalize),
            Parsed::Protobuf(schema) => schema.compared(normalize),
            Parsed::Json(schema) => schema.compared(normalize),
        }
    }

    /// The indexes by which records name the messages of a Protobuf schema, which [`Schema::compared`] leaves out.
    ///
    /// The first list has the indexes of a producer that registers this text. The second has those of a consumer that fetches it.
    pub fn message_indexes(&self) -> [Vec<usize>; 2] {
        if let Parsed::Protobuf(schema) = &self.0 { schema.message_indexes() } else { Default::default() }
    }

    /// The names by which a serializer may call this schema's records: Avro's full name, the `title` of a JSON Schema,
    /// or the full name of each Protobuf message.
    pub fn record_names(&self) -> Vec<&str> {
        match &self.0 {
            Parsed::Avro(schema) => vec![schema.full_name()],
            Parsed::Protobuf(schema) => schema.message_names().collect(),
            Parsed::Json(schema) => Vec::from_iter(schema.title()),
        }
    }

    /// The memory that names and references have taken, beyond [`Format::weight`]. It is at most 32 MiB.
    pub fn cost(&self) -> usize {
        match &self.0 {
            Parsed::Avro(schema) => schema.cost,
            Parsed::Protobuf(schema) => schema.cost(),
            Parsed::Json(schema) => schema.cost,
        }
    }

    /// The names and parts of namespaces in the text that Avro does not allow.
    pub fn invalid_names(&self) -> Vec<&str> {
        let Parsed::Avro(schema) = &self.0 else { return Vec::new() };
        schema.invalid_names.iter().map(String::as_str).collect()
    }

    /// Why Java's and Python's clients cannot load the parsed text, although this crate can.
    pub fn flaw(&self) -> Option<String> {
        let Parsed::Avro(schema) = &self.0 else { return None };
        schema.redefined.as_ref().map(|name| format!("it defines the type {name} again"))
    }

    /// The FileDescriptorProto of a Protobuf schema, in base64.
    pub fn serialized(&self) -> Option<String> {
        if let Parsed::Protobuf(schema) = &self.0 { Some(schema.serialized()) } else { None }
    }

    /// Why this schema cannot read all data of `writer`. `is_lenient` is the `compatibilityPolicy` LENIENT of JSON Schema.
    pub fn problems_reading(&self, writer: &Self, is_lenient: bool) -> Vec<Incompatibility> {
        match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.problems_reading(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.problems_reading(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.problems_reading(writer, is_lenient),
            _ => vec![Incompatibility {
                rule: "SCHEMA_TYPE_CHANGED",
                path: String::new(),
                message: format!(
                    "the reader is {}, but the writer is {}",
                    self.format().name(),
                    writer.format().name()
                ),
            }],
        }
    }

    /// Decodes all of `payload`: what follows the schema's id. In Protobuf it begins with the indexes of the message.
    pub fn decode(&self, payload: &[u8]) -> Result<Json, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.decode(payload),
            Parsed::Protobuf(schema) => schema.decode(payload),
            Parsed::Json(_) => Json::from_bytes(payload),
        }
    }

    /// The reverse of [`Schema::decode`]. `message` is the full name of a Protobuf message; the default is the first one.
    pub fn encode(&self, value: &Json, message: Option<&str>) -> Result<Vec<u8>, Error> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode(value),
            Parsed::Protobuf(schema) => schema.encode(value, message),
            Parsed::Json(schema) => schema.encode(value),
        }
    }
}
