//! Reads and writes a message of any API and version, as the table of schemas describes it. This module does no IO.
//!
//! Absent: tagged fields. They are skipped, and never written.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ApiKey;
use milena_protocol::{
    api,
    definitions::{self, Field, Message, Type},
    guard,
    wire::{Encoding, Reader, Writer},
};
use milena_server::handlers::context;
use uuid::Uuid;

/// Maximum values in a message. This limits the memory for a request with many short entries.
const VALUES_MAX: usize = 1 << 20;

/// The value of a field, or an element of an array.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value<'a> {
    Null,
    /// A value of any type with a fixed size, including a UUID.
    Number(i128),
    /// A string, bytes or records.
    Bytes(&'a [u8]),
    Array(Vec<Value<'a>>),
    Struct(Struct<'a>),
}

/// Values by the names of their fields. A missing field is written with its default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Struct<'a>(pub(super) Vec<(&'static str, Value<'a>)>);

impl<'a> Struct<'a> {
    pub(super) fn get(&self, name: &str) -> Option<&Value<'a>> {
        self.0.iter().find(|(field, _)| *field == name).map(|(_, value)| value)
    }
}

impl<'a> Value<'a> {
    /// The elements of an array. Any other value has none.
    pub(super) fn elements(&self) -> &[Value<'a>] {
        if let Self::Array(elements) = self { elements } else { &[] }
    }
}

/// The header of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head<'a> {
    pub(super) key: i16,
    pub(super) version: i16,
    correlation_id: i32,
    pub(super) client_id: &'a str,
}

impl<'a> Head<'a> {
    pub(super) fn read(frame: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(frame, Encoding::Plain);
        let (key, version, correlation_id) = (reader.int16().ok()?, reader.int16().ok()?, reader.int32().ok()?);
        Some(Self { key, version, correlation_id, client_id: reader.nullable_str().ok()?.unwrap_or_default() })
    }
}

/// A decoded request.
#[derive(Debug)]
pub(super) struct Request<'a> {
    pub(super) head: Head<'a>,
    header: &'a [u8],
    pub(super) schema: &'static Message,
    pub(super) body: Struct<'a>,
}

impl<'a> Request<'a> {
    /// Returns `None` if the request is malformed, or has a version that the broker does not serve.
    pub(super) fn read(head: Head<'a>, frame: &'a [u8]) -> Option<Self> {
        let is_served = head.version <= api::latest_version(head.key)?;
        let schema = definitions::request(head.key).filter(|it| is_served && it.versions.contains(head.version))?;
        let length = guard::check_header(api::request_header_version(head.key, head.version), frame).ok()?;
        let (header, body) = frame.split_at_checked(length)?;
        Some(Self { head, header, schema, body: Codec::of(schema, head.version).read(body)? })
    }

    /// Whether this is an incremental Fetch (KIP-227).
    pub(super) fn continues_fetch_session(&self) -> bool {
        self.head.key == ApiKey::Fetch as i16 && matches!(self.body.get("SessionEpoch"), Some(Value::Number(1..)))
    }

    /// Whether the request has the name or the id of a topic.
    pub(super) fn names_topic(&self, name: &str, id: Option<Uuid>) -> bool {
        let id = id.map(|id| Value::Number(id.as_u128() as i128));
        let is_wanted = |value: &Value<'_>| *value == Value::Bytes(name.as_bytes()) || Some(value) == id.as_ref();
        has_topic(self.schema.fields(), &self.body, &is_wanted)
    }

    /// Encodes a request with this request's header and the given body.
    pub(super) fn with_body(&self, body: &Struct<'_>) -> Option<BytesMut> {
        let mut frame = BytesMut::from(self.header);
        Codec::of(self.schema, self.head.version).write(body, &mut frame)?;
        Some(frame)
    }

    /// Decodes a response to this request. The frame includes its length.
    pub(super) fn read_response<'r>(&self, frame: &'r [u8]) -> Option<Struct<'r>> {
        let Head { key, version, .. } = self.head;
        let frame = frame.get(4..)?;
        let length = guard::check_response_header(api::response_header_version(key, version), frame).ok()?;
        Codec::of(definitions::response(key)?, version).read(frame.get(length..)?)
    }

    /// Encodes a response to this request, including the frame's length.
    pub(super) fn response_frame(&self, body: &Struct<'_>) -> Option<Bytes> {
        let Head { key, version, correlation_id, .. } = self.head;
        let mut frame = BytesMut::new();
        context::Head { key, version, correlation_id }.put(&mut frame);
        Codec::of(definitions::response(key)?, version).write(body, &mut frame)?;
        let length = u32::try_from(frame.len() - 4).ok()?;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Some(frame.freeze())
    }
}

/// The fields that are on the wire in this version.
pub(super) fn in_version(fields: &[Field], version: i16) -> impl Iterator<Item = &Field> {
    fields.iter().filter(move |field| field.versions.contains(version) && field.tag_in(version).is_none())
}

pub(super) fn is_topic_name(field: &Field) -> bool {
    field.entity == Some("topicName")
}

fn is_topic(field: &Field) -> bool {
    is_topic_name(field) || field.name == "TopicId"
}

/// Whether any version of a struct has the name or the id of a topic, at any depth.
pub(super) fn has_topic_field(fields: &[Field]) -> bool {
    fields.iter().any(|field| is_topic(field) || has_topic_field(&field.fields))
}

fn has_topic(fields: &[Field], values: &Struct<'_>, is_wanted: &dyn Fn(&Value<'_>) -> bool) -> bool {
    fields.iter().filter(|field| field.name != "ForgottenTopicsData").any(|field| {
        let Some(value) = values.get(field.name) else { return false };
        let elements = if field.is_array { value.elements() } else { std::slice::from_ref(value) };
        elements.iter().any(|element| match element {
            Value::Struct(inner) => has_topic(&field.fields, inner, is_wanted),
            other => is_topic(field) && is_wanted(other),
        })
    })
}

/// One version of a message.
#[derive(Clone, Copy)]
struct Codec {
    fields: &'static [Field],
    version: i16,
    encoding: Encoding,
}

impl Codec {
    fn of(message: &'static Message, version: i16) -> Self {
        let encoding = if message.is_flexible(version) { Encoding::Flexible } else { Encoding::Plain };
        Self { fields: message.fields(), version, encoding }
    }

    fn read(self, body: &[u8]) -> Option<Struct<'_>> {
        let mut values_left = VALUES_MAX;
        self.read_struct(self.fields, &mut Reader::new(body, self.encoding), &mut values_left)
    }

    fn read_struct<'a>(self, fields: &[Field], reader: &mut Reader<'a>, values_left: &mut usize) -> Option<Struct<'a>> {
        let mut values = Vec::new();
        for field in in_version(fields, self.version) {
            let value = if field.is_array {
                match self.read_length(Type::Struct, reader)? {
                    ..0 => Value::Null,
                    count => {
                        let elements = (0..count).map(|_| self.read_value(field, reader, values_left));
                        Value::Array(elements.collect::<Option<_>>()?)
                    }
                }
            } else if self.has_null_marker(field) && reader.int8().ok()? < 0 {
                Value::Null
            } else {
                self.read_value(field, reader, values_left)?
            };
            values.push((field.name, value));
        }
        if self.encoding == Encoding::Flexible {
            reader.skip_tagged_fields().ok()?;
        }
        Some(Struct(values))
    }

    fn read_value<'a>(self, field: &Field, reader: &mut Reader<'a>, values_left: &mut usize) -> Option<Value<'a>> {
        *values_left = values_left.checked_sub(1)?;
        if let Some(width) = field.kind.fixed_bytes() {
            let bytes = reader.take(width as usize).ok()?;
            let sign = i128::from(*bytes.first()? as i8 >> 7);
            return Some(Value::Number(bytes.iter().fold(sign, |number, byte| number << 8 | i128::from(*byte))));
        }
        if field.kind == Type::Struct {
            return self.read_struct(&field.fields, reader, values_left).map(Value::Struct);
        }
        match usize::try_from(self.read_length(field.kind, reader)?) {
            Ok(length) => reader.take(length).ok().map(Value::Bytes),
            Err(_) => Some(Value::Null),
        }
    }

    /// The length of null is negative.
    fn read_length(self, kind: Type, reader: &mut Reader<'_>) -> Option<i64> {
        match (self.encoding, kind) {
            (Encoding::Flexible, _) => reader.unsigned_varint().ok().map(|length| i64::from(length) - 1),
            (Encoding::Plain, Type::String) => reader.int16().ok().map(i64::from),
            (Encoding::Plain, _) => reader.int32().ok().map(i64::from),
        }
    }

    /// Whether a byte before a struct says if it is null.
    fn has_null_marker(self, field: &Field) -> bool {
        field.kind == Type::Struct && !field.is_array && field.is_nullable(self.version)
    }

    fn write(self, body: &Struct<'_>, frame: &mut BytesMut) -> Option<()> {
        let mut writer = Writer::new(frame, self.encoding);
        self.write_struct(self.fields, body, &mut writer);
        writer.finish().ok()
    }

    fn write_struct(self, fields: &[Field], values: &Struct<'_>, writer: &mut Writer<'_>) {
        for field in in_version(fields, self.version) {
            let value = values.get(field.name);
            let is_null = value.map_or(field.default == Some("null"), |value| *value == Value::Null);
            let is_null = is_null && field.is_nullable(self.version);
            if self.has_null_marker(field) {
                writer.int8(if is_null { -1 } else { 1 });
                if !is_null {
                    self.write_value(field, value, writer);
                }
            } else if is_null {
                self.write_length(if field.is_array { Type::Struct } else { field.kind }, -1, writer);
            } else if field.is_array {
                let elements = value.map(Value::elements).unwrap_or_default();
                self.write_length(Type::Struct, elements.len() as i32, writer);
                for element in elements {
                    self.write_value(field, Some(element), writer);
                }
            } else {
                self.write_value(field, value, writer);
            }
        }
        if self.encoding == Encoding::Flexible {
            writer.no_tagged_fields();
        }
    }

    fn write_value(self, field: &Field, value: Option<&Value<'_>>, writer: &mut Writer<'_>) {
        if let Some(width) = field.kind.fixed_bytes() {
            let number = match (value, field.default) {
                (Some(Value::Number(number)), _) => *number,
                (_, Some("true")) => 1,
                (_, default) => default.and_then(|text| text.parse().ok()).unwrap_or(0),
            };
            return writer.raw(&number.to_be_bytes()[16 - width as usize..]);
        }
        match (field.kind, value) {
            (Type::Struct, Some(Value::Struct(values))) => self.write_struct(&field.fields, values, writer),
            (Type::Struct, _) => self.write_struct(&field.fields, &Struct::default(), writer),
            (kind, Some(Value::Bytes(bytes))) => {
                self.write_length(kind, bytes.len() as i32, writer);
                writer.raw(bytes);
            }
            (kind, _) => self.write_length(kind, 0, writer),
        }
    }

    fn write_length(self, kind: Type, length: i32, writer: &mut Writer<'_>) {
        match (self.encoding, kind) {
            (Encoding::Flexible, _) => writer.unsigned_varint((length + 1) as u32),
            (Encoding::Plain, Type::String) => writer.int16(length as i16),
            (Encoding::Plain, _) => writer.int32(length),
        }
    }
}
