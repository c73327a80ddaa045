//! Records of Kafka's internal topics as JSON, read with the schema table. Fields keep the order of their schema.

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_protocol::{
    definitions::{self, Field, Kind, Message, Type},
    kafka_uuid,
    wire::{Encoding, Reader, WireError},
};
use serde_json::Value;

use crate::java::decimal;

/// The names of the states of a transaction, by their numbers in `__transaction_state`.
const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "Dead",
    "PrepareEpochFence",
];

/// Why a record cannot be shown.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unreadable {
    #[error("Unknown record type {0}")]
    Type(i16),
    #[error("Unknown version {0}")]
    Version(i16),
    #[error(transparent)]
    Bytes(#[from] WireError),
}

/// The topics of coordinators. Each numbers its record types from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InternalTopic {
    Offsets,
    Transactions,
    ShareState,
}

/// How the subscriptions and assignments of classic consumers are shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Embedded {
    AsBase64,
    AsJson,
}

/// A record of a coordinator.
#[derive(Debug)]
pub(crate) struct CoordinatorRecord {
    pub(crate) record_type: i16,
    pub(crate) key: String,
    /// The version and the JSON of the value; `None` for a tombstone.
    pub(crate) value: Option<(i16, String)>,
}

impl InternalTopic {
    pub(crate) fn read(
        self,
        key: &[u8],
        value: Option<&[u8]>,
        embedded: Embedded,
    ) -> Result<CoordinatorRecord, Unreadable> {
        let (record_type, key) = split_number(key)?;
        let schema = |kind| {
            let fits = |it: &&Message| it.kind == kind && it.key == Some(record_type) && Self::of(it) == self;
            definitions::messages().iter().find(fits).ok_or(Unreadable::Type(record_type))
        };
        let key = json(schema(Kind::CoordinatorKey)?, 0, key, embedded)?;
        let Some((version, value)) = value.map(split_number).transpose()? else {
            return Ok(CoordinatorRecord { record_type, key, value: None });
        };
        let value = json(schema(Kind::CoordinatorValue)?, version, value, embedded)?;
        Ok(CoordinatorRecord { record_type, key, value: Some((version, value)) })
    }

    fn of(message: &Message) -> Self {
        match message.name.trim_end_matches("Key").trim_end_matches("Value") {
            "TransactionLog" => Self::Transactions,
            "ShareSnapshot" | "ShareUpdate" => Self::ShareState,
            _ => Self::Offsets,
        }
    }
}

/// A record of Kafka's `__cluster_metadata`.
pub(crate) fn metadata_record(bytes: &[u8]) -> Result<String, Unreadable> {
    let mut reader = Reader::new(bytes, Encoding::Flexible);
    let _frame_version = reader.unsigned_varint()?;
    let (record_type, version) = (reader.unsigned_varint()? as i16, reader.unsigned_varint()? as i16);
    // The records of tiered storage have the same numbers.
    let fits =
        |it: &&Message| it.kind == Kind::Metadata && it.key == Some(record_type) && !it.name.starts_with("Remote");
    let message = definitions::messages().iter().find(fits).ok_or(Unreadable::Type(record_type))?;
    let data = json(message, version, reader.take(reader.remaining())?, Embedded::AsBase64)?;
    let name: String =
        message.name.chars().flat_map(|it| it.is_uppercase().then_some('_').into_iter().chain([it])).collect();
    Ok(format!(r#"{{"type":"{}","version":{version},"data":{data}}}"#, name[1..].to_uppercase()))
}

/// A control record of KRaft, whose first field is its version.
pub(crate) fn control_record(name: &str, bytes: &[u8]) -> Option<String> {
    json(definitions::named(name)?, split_number(bytes).ok()?.0, bytes, Embedded::AsBase64).ok()
}

fn split_number(bytes: &[u8]) -> Result<(i16, &[u8]), WireError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(WireError::UnexpectedEnd)?;
    Ok((i16::from_be_bytes(*number), rest))
}

fn json(message: &Message, version: i16, bytes: &[u8], embedded: Embedded) -> Result<String, Unreadable> {
    if !message.versions.contains(version) {
        return Err(Unreadable::Version(version));
    }
    let encoding = if message.is_flexible(version) { Encoding::Flexible } else { Encoding::Plain };
    Ok(Walk { version, embedded }.object(message.fields(), &mut Reader::new(bytes, encoding))?)
}

/// The state for decoding one message.
struct Walk {
    version: i16,
    embedded: Embedded,
}

impl Walk {
    fn object(&mut self, fields: &[Field], reader: &mut Reader<'_>) -> Result<String, WireError> {
        let mut values = vec![None; fields.len()];
        for (field, value) in fields.iter().zip(&mut values) {
            if field.versions.contains(self.version) && field.tag_in(self.version).is_none() {
                *value = Some(self.field(field, reader)?);
            }
        }
        reader.tagged_fields(|tag, reader| {
            if let Some(index) = fields.iter().position(|field| field.tag_in(self.version) == Some(tag)) {
                values[index] = Some(self.field(&fields[index], reader)?);
            }
            Ok(())
        })?;
        let members = fields.iter().zip(values).filter_map(|(field, value)| {
            let (initial, rest) = field.name.split_at(1);
            Some(format!("\"{}{rest}\":{}", initial.to_lowercase(), value?))
        });
        Ok(format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
    }

    fn field(&mut self, field: &Field, reader: &mut Reader<'_>) -> Result<String, WireError> {
        let value = if field.is_array {
            reader.nullable_array(1, |reader| self.single(field, reader))?.map(|items| format!("[{}]", items.join(",")))
        } else if field.kind == Type::Struct && field.is_nullable(self.version) && reader.int8()? <= 0 {
            None
        } else {
            Some(self.single(field, reader)?)
        };
        if field.name == "protocolType" && value.as_deref() != Some("\"consumer\"") {
            self.embedded = Embedded::AsBase64;
        }
        Ok(value.unwrap_or_else(|| "null".to_owned()))
    }

    fn single(&mut self, field: &Field, reader: &mut Reader<'_>) -> Result<String, WireError> {
        Ok(match field.kind {
            Type::Bool => reader.boolean()?.to_string(),
            Type::Int8 if field.name == "TransactionStatus" => {
                let number = reader.int8()?;
                let name = usize::try_from(number).ok().and_then(|index| TRANSACTION_STATES.get(index));
                name.map_or_else(|| format!("\"{number}\""), |name| format!("\"{name}\""))
            }
            Type::Int8 => reader.int8()?.to_string(),
            Type::Int16 => reader.int16()?.to_string(),
            Type::Uint16 => reader.uint16()?.to_string(),
            Type::Int32 => reader.int32()?.to_string(),
            Type::Uint32 => (reader.int32()? as u32).to_string(),
            Type::Int64 => reader.int64()?.to_string(),
            Type::Float64 => decimal(f64::from_bits(reader.int64()? as u64)),
            Type::Uuid => format!("\"{}\"", kafka_uuid::encode(reader.uuid()?)),
            Type::String => Value::from(reader.nullable_str()?).to_string(),
            Type::Struct => self.object(&field.fields, reader)?,
            Type::Bytes | Type::Records => match reader.bytes() {
                Ok(bytes) => self.unpacked(field, &bytes).unwrap_or_else(|| format!("\"{}\"", STANDARD.encode(bytes))),
                Err(WireError::UnexpectedNull) => "null".to_owned(),
                Err(error) => return Err(error),
            },
        })
    }

    fn unpacked(&self, field: &Field, bytes: &[u8]) -> Option<String> {
        let name = match (self.embedded, field.name) {
            (Embedded::AsJson, "subscription") => "ConsumerProtocolSubscription",
            (Embedded::AsJson, "assignment") => "ConsumerProtocolAssignment",
            _ => return None,
        };
        let (version, bytes) = split_number(bytes).ok()?;
        json(definitions::named(name)?, version, bytes, Embedded::AsBase64).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metadata_record_is_shown_only_if_it_is_whole() {
        let bytes = [1, 12, 0, 2, b'f', 0, 7, 0];
        assert_eq!(
            metadata_record(&bytes).unwrap(),
            r#"{"type":"FEATURE_LEVEL_RECORD","version":0,"data":{"name":"f","featureLevel":7}}"#
        );
        assert!((0..bytes.len()).all(|length| metadata_record(&bytes[..length]).is_err()));
        assert_eq!(metadata_record(&[1, 99, 0]), Err(Unreadable::Type(99)));
    }

    #[test]
    fn the_removal_of_a_controller_is_shown() {
        assert_eq!(
            metadata_record(&[1, 29, 0, 0, 0, 0, 3, 0]).unwrap(),
            r#"{"type":"UNREGISTER_CONTROLLER_RECORD","version":0,"data":{"controllerId":3}}"#
        );
    }

    fn value(topic: InternalTopic, key: &[u8], bytes: &[u8]) -> String {
        topic.read(key, Some(bytes), Embedded::AsJson).unwrap().value.unwrap().1
    }

    #[test]
    fn the_state_of_a_transaction_is_shown_by_its_name() {
        for (number, name) in [(0, "Empty"), (4, "CompleteCommit"), (7, "PrepareEpochFence"), (8, "8"), (255, "-1")] {
            // The state follows the version, the producer's id and epoch, and the timeout.
            let mut bytes = [0_u8; 37];
            bytes[16] = number;
            let shown = value(InternalTopic::Transactions, &[0, 0, 0, 1, b't'], &bytes);
            assert!(shown.contains(&format!(r#""transactionStatus":"{name}","#)), "{shown}");
        }
    }

    #[test]
    fn a_tagged_field_is_shown_only_if_the_record_has_it() {
        let mut bytes = vec![0_u8; 14];
        bytes.extend([1, 2, 4, 0, 0, 0, 5]);
        assert_eq!(
            value(InternalTopic::Offsets, &[0, 17, 0, 1, b'g'], &bytes),
            r#"{"epoch":0,"metadataHash":0,"storedDescriptionTopologyEpoch":5}"#
        );
    }
}
