//! How a key or a value names its schema, as Confluent's serializers write it.
//!
//! The id is byte 0 and a number of four bytes, or byte 1 and a GUID. In Protobuf the indexes of the message follow it.
//! Both stand in front of the data, or in a header.

use std::borrow::Cow;
use std::fmt;

use crate::{Format, Json, protobuf};

/// The header that names the schema of the key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of the value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// Registries count their ids from 1 or from 100,001. A larger number is probably plain data.
const LIKELY_ID_MAX: i32 = 1 << 24;

/// What a registry finds a schema by. `Display` prints it as a registry's path needs it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// A positive number.
    Id(i32),
    /// A digest of the schema.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => write!(out, "{id}"),
            Self::Guid(guid) => guid.iter().enumerate().try_for_each(|(index, byte)| {
                write!(out, "{}{byte:02x}", if matches!(index, 4 | 6 | 8 | 10) { "-" } else { "" })
            }),
        }
    }
}

/// The schema's id, and the payload for [`crate::Schema::decode`]. `header` is the value of [`KEY_HEADER`] or [`VALUE_HEADER`].
///
/// Plain data can begin with the same bytes, so trust the id only if its schema decodes the payload.
pub fn split<'a>(bytes: &'a [u8], header: Option<&[u8]>) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    match header.and_then(prefix) {
        Some((id, [])) => Some((id, Cow::Borrowed(bytes))),
        Some((id, indexes)) => Some((id, Cow::Owned([indexes, bytes].concat()))),
        None => prefix(bytes).map(|(id, payload)| (id, Cow::Borrowed(payload))),
    }
}

/// The id at the start of a key, a value, or the value of a header.
#[inline]
pub fn id_at_start(bytes: &[u8]) -> Option<SchemaId> {
    prefix(bytes).map(|(id, _)| id)
}

/// Whether the bytes may be a 64-bit integer, most of which begin like an id.
pub fn may_be_integer(bytes: &[u8], header: Option<&[u8]>) -> bool {
    bytes.len() == size_of::<i64>() && header.and_then(prefix).is_none()
}

/// Whether the bytes probably name a schema, even if no registry confirms it.
pub fn has_likely_id(bytes: &[u8], header: Option<&[u8]>) -> bool {
    header.and_then(prefix).is_some()
        || (!may_be_integer(bytes, header) && matches!(prefix(bytes), Some((SchemaId::Id(..=LIKELY_ID_MAX), _))))
}

/// Reads a key that is no text as a big-endian integer or as a UUID. Returns the name of its type, and its text.
pub fn plain_key(bytes: &[u8]) -> Option<(&'static str, String)> {
    if str::from_utf8(bytes).is_ok_and(|text| !text.contains(|it: char| it.is_control() && !it.is_ascii_whitespace())) {
        return None;
    }
    match bytes.len() {
        4 => Some(("int32", i32::from_be_bytes(bytes.try_into().ok()?).to_string())),
        8 => Some(("int64", i64::from_be_bytes(bytes.try_into().ok()?).to_string())),
        _ => {
            let uuid: [u8; 16] = bytes.try_into().ok()?;
            let (version, variant) = (uuid[6] >> 4, uuid[8] >> 6);
            ((1..=8).contains(&version) && variant == 0b10).then(|| ("UUID", SchemaId::Guid(uuid).to_string()))
        }
    }
}

/// A key or a value with the id in front. `payload` comes from [`crate::Schema::encode`].
pub fn join(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

/// What a payload shows without its schema: a JSON object or array, or Protobuf by field numbers.
pub fn guess(payload: &[u8]) -> Option<(Format, Json)> {
    // A single number is no evidence: Avro's 24 is the character `0`.
    match Json::from_bytes(payload) {
        Ok(value @ (Json::Object(_) | Json::Array(_))) => Some((Format::Json, value)),
        _ => protobuf::by_numbers(payload).map(|value| (Format::Protobuf, value)),
    }
}

#[inline]
fn prefix(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            let id = i32::from_be_bytes(*id);
            (id > 0).then_some((SchemaId::Id(id), rest))
        }
        (1, rest) => rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(bytes: &[u8], header: Option<&[u8]>) -> Option<(String, Vec<u8>)> {
        split(bytes, header).map(|(id, payload)| (id.to_string(), payload.into_owned()))
    }

    #[test]
    fn the_id_stands_in_front_or_in_a_header() {
        assert_eq!(join(258, b"x"), b"\0\0\0\x01\x02x");
        assert_eq!(parts(&join(258, b"x"), None), Some(("258".to_owned(), b"x".to_vec())));
        assert_eq!(parts(&join(7, b"x"), Some(b"junk")), Some(("7".to_owned(), b"x".to_vec())));

        let header: Vec<u8> = (1..=17).chain([2, 4]).collect();
        let guid = "02030405-0607-0809-0a0b-0c0d0e0f1011".to_owned();
        assert_eq!(parts(b"x", Some(&header[..17])), Some((guid.clone(), b"x".to_vec())));
        assert_eq!(parts(b"x", Some(&header)), Some((guid, b"\x02\x04x".to_vec())));
    }

    #[test]
    fn plain_data_has_no_id() {
        for bytes in [&b""[..], b"\0\0\0\x01", b"hello", &7_i64.to_be_bytes(), b"\0\xff\0\0\0", b"\x01short"] {
            assert_eq!(parts(bytes, None), None, "{bytes:?}");
        }
    }

    #[test]
    fn only_objects_and_arrays_pass_for_json() {
        assert_eq!(guess(b"[1]"), Some((Format::Json, Json::Array(vec![1.into()]))));
        assert_eq!(guess(b"0"), None);
    }
}
