//! How the console consumer prints a record: Kafka's formatters and the deserializers of its client library.

use std::{borrow::Cow, ops::RangeInclusive};

use milena_client::{Error, properties::Properties, records::Record};

use crate::{
    internal_records::{CoordinatorRecord, Embedded, InternalTopic, Unreadable},
    java::decimal,
};

/// The metadata that is not in the record itself.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) topic: &'a str,
    pub(super) partition: i32,
    /// Only in a share group.
    pub(super) delivery_count: Option<i16>,
}

pub(super) enum Formatter {
    /// `DefaultMessageFormatter`
    Columns(Box<Columns>),
    /// `NoOpMessageFormatter`
    Nothing,
    /// The records of these types in an internal topic, as JSON.
    Internal(InternalTopic, RangeInclusive<i16>),
}

impl Formatter {
    /// The formatter of this class. Its package does not matter: it has changed between Kafka's releases.
    pub(super) fn new(class: Option<&str>, properties: &Properties) -> Result<Self, Error> {
        match class.and_then(|class| class.rsplit(['.', '$']).next()) {
            None | Some("DefaultMessageFormatter" | "LoggingMessageFormatter") => {
                Ok(Self::Columns(Box::new(Columns::new(properties)?)))
            }
            Some("NoOpMessageFormatter") => Ok(Self::Nothing),
            Some("OffsetsMessageFormatter") => Ok(Self::Internal(InternalTopic::Offsets, 0..=1)),
            Some("GroupMetadataMessageFormatter") => Ok(Self::Internal(InternalTopic::Offsets, 2..=2)),
            Some("ShareGroupMessageFormatter") => Ok(Self::Internal(InternalTopic::Offsets, 10..=15)),
            Some("ShareGroupStateMessageFormatter") => Ok(Self::Internal(InternalTopic::ShareState, 0..=1)),
            Some("TransactionLogMessageFormatter") => Ok(Self::Internal(InternalTopic::Transactions, 0..=0)),
            Some(_) => Err(unknown_class(class.unwrap_or_default())),
        }
    }

    /// Appends the text of a record to `line`.
    pub(super) fn format(&self, origin: Origin<'_>, record: &Record<'_>, line: &mut Vec<u8>) -> Result<(), Error> {
        match self {
            Self::Columns(columns) => columns.format(origin, record, line),
            Self::Nothing => Ok(()),
            Self::Internal(topic, types) => match record
                .key
                .map(|key| topic.read(key, record.value, Embedded::AsBase64))
            {
                Some(Ok(CoordinatorRecord { record_type, key, value })) if types.contains(&record_type) => {
                    let value = value.map(|(version, data)| format!(r#"{{"version":{version},"data":{data}}}"#));
                    let value = value.as_deref().unwrap_or("null");
                    line.extend(format!(r#"{{"key":{{"type":{record_type},"data":{key}}},"value":{value}}}"#).bytes());
                    line.push(b'\n');
                    Ok(())
                }
                None | Some(Ok(_) | Err(Unreadable::Type(_))) => Ok(()),
                Some(Err(error)) => {
                    let message = format!("Could not read record at offset {} due to: {error}", record.offset);
                    Err(Error::of_class("java.lang.RuntimeException", message))
                }
            },
        }
    }
}

#[derive(Clone, Copy)]
enum Column {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Fixed(&'static str),
    Headers(Deserializer),
    Key(Deserializer),
    Value(Deserializer),
}

pub(super) struct Columns {
    shown: Vec<Column>,
    separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
}

impl Columns {
    fn new(properties: &Properties) -> Result<Self, Error> {
        let named = |key| deserializer(properties.get(key));
        let all = [
            ("print.timestamp", Column::Timestamp),
            ("print.partition", Column::Partition),
            ("print.offset", Column::Offset),
            ("print.delivery", Column::Delivery),
            // Kafka's console consumers do not give their formatter the leader epoch.
            ("print.epoch", Column::Fixed("Epoch:NOT_PRESENT")),
            ("print.headers", Column::Headers(named("headers.deserializer")?)),
            ("print.key", Column::Key(named("key.deserializer")?)),
            ("print.value", Column::Value(named("value.deserializer")?)),
        ];
        let is_shown = |key| properties.is_true(key) || key == "print.value" && properties.get(key).is_none();
        Ok(Self {
            shown: all.into_iter().filter_map(|(key, column)| is_shown(key).then_some(column)).collect(),
            separator: properties.text("key.separator", "\t"),
            line_separator: properties.text("line.separator", "\n"),
            headers_separator: properties.text("headers.separator", ","),
            null_literal: properties.text("null.literal", "null"),
        })
    }

    fn format(&self, origin: Origin<'_>, record: &Record<'_>, line: &mut Vec<u8>) -> Result<(), Error> {
        let null = self.null_literal.as_bytes();
        for (position, column) in (1..).zip(&self.shown) {
            match column {
                Column::Timestamp => match record.timestamp_type {
                    Some(kind) => line.extend(format!("{kind:?}:{}", record.timestamp).bytes()),
                    None => line.extend(b"NO_TIMESTAMP"),
                },
                Column::Partition => line.extend(format!("Partition:{}", origin.partition).bytes()),
                Column::Offset => line.extend(format!("Offset:{}", record.offset).bytes()),
                Column::Delivery => match origin.delivery_count {
                    Some(count) => line.extend(format!("Delivery:{count}").bytes()),
                    None => line.extend(b"Delivery:NOT_PRESENT"),
                },
                Column::Fixed(text) => line.extend(text.bytes()),
                Column::Headers(_) if record.headers().next().is_none() => line.extend(b"NO_HEADERS"),
                Column::Headers(show) => {
                    let headers =
                        record.headers().map(|it| Ok([it.key, b":", &show(it.value.unwrap_or(null))?].concat()));
                    line.extend(headers.collect::<Result<Vec<_>, Error>>()?.join(self.headers_separator.as_bytes()));
                }
                Column::Key(show) => line.extend_from_slice(&show(record.key.unwrap_or(null))?),
                Column::Value(show) => line.extend_from_slice(&show(record.value.unwrap_or(null))?),
            }
            line.extend(if position < self.shown.len() { self.separator.bytes() } else { self.line_separator.bytes() });
        }
        Ok(())
    }
}

/// Turns bytes into the text to print.
type Deserializer = fn(&[u8]) -> Result<Cow<'_, [u8]>, Error>;

fn deserializer(class: Option<&str>) -> Result<Deserializer, Error> {
    let Some(class) = class.filter(|class| !class.is_empty()) else { return Ok(|bytes| Ok(bytes.into())) };
    let name =
        class.strip_prefix("org.apache.kafka.common.serialization.").and_then(|it| it.strip_suffix("Deserializer"));
    Ok(match name {
        Some("ByteArray") => |bytes| Ok(bytes.into()),
        Some("String" | "UUID") => |bytes| Ok(String::from_utf8_lossy(bytes).into_owned().into_bytes().into()),
        Some("Bytes") => |bytes| Ok(bytes.iter().flat_map(|byte| escaped(*byte)).collect()),
        Some("Boolean") => |bytes| sized("Boolean", bytes, |[byte]| byte == 1),
        Some("Short") => |bytes| sized("Short", bytes, i16::from_be_bytes),
        Some("Integer") => |bytes| sized("Integer", bytes, i32::from_be_bytes),
        Some("Long") => |bytes| sized("Long", bytes, i64::from_be_bytes),
        Some("Float") => |bytes| sized("", bytes, |bytes| decimal(f32::from_be_bytes(bytes))),
        Some("Double") => |bytes| sized("", bytes, |bytes| decimal(f64::from_be_bytes(bytes))),
        _ => return Err(unknown_class(class)),
    })
}

pub(super) fn escaped(byte: u8) -> Vec<u8> {
    if (b' '..=b'~').contains(&byte) && byte != b'\\' { vec![byte] } else { format!("\\x{byte:02X}").into_bytes() }
}

fn sized<const N: usize, T: ToString>(
    name: &str,
    bytes: &[u8],
    read: fn([u8; N]) -> T,
) -> Result<Cow<'static, [u8]>, Error> {
    let refuse =
        |_| Error::local("SerializationException", format!("Size of data received by {name}Deserializer is not {N}"));
    Ok(read(bytes.try_into().map_err(refuse)?).to_string().into_bytes().into())
}

fn unknown_class(class: &str) -> Error {
    Error::of_class("java.lang.ClassNotFoundException", format!("This tool cannot load the Java class {class}"))
}
