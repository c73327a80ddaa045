//! The names, checksums and encodings of a backup's objects.

use std::fmt;
use std::io::{Read as _, Write as _};

use bytes::Bytes;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use milena_protocol::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The version of the format that this release writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
/// Maximum size of a point or a prune record.
pub const SEALED_BYTES_MAX: u64 = 64 << 20;
/// Maximum size of a manifest or an index after decompression.
const UNPACKED_BYTES_MAX: u64 = 1 << 30;
/// The last field of a sealed object, before its value.
const CHECKSUM_FIELD: &str = ",\"checksum\":\"";
/// The length of a checksum's text.
const CHECKSUM_DIGITS: usize = 32;
const SEALED_END: &str = "\"}\n";

/// The unique name of an object. Names sort by time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Name {
    /// Never less than the time in the name of the point that the writer continues.
    pub time_ms: Timestamp,
    pub random: u64,
}

impl Name {
    /// Parses the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let (time, random) = text.split_once('-')?;
        let name = Self { time_ms: time.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        (name.to_string() == text).then_some(name)
    }

    /// The name in a path, whatever its folder and extension.
    pub fn in_path(path: &str) -> Option<Self> {
        Self::parse(path.rsplit('/').next()?.split('.').next()?)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:013}-{:016x}", self.time_ms, self.random)
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for Name {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("invalid object name")
    }
}

/// The kinds of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Point,
    Manifest,
    Index,
    Chunk,
    Prune,
    /// An empty object that a prune writes before its record.
    Claim,
}

impl Kind {
    /// The folder of these objects, with its final slash.
    pub fn folder(self) -> &'static str {
        match self {
            Self::Point => "points/",
            Self::Manifest => "manifests/",
            Self::Index => "indexes/",
            Self::Chunk => "chunks/",
            Self::Prune | Self::Claim => "prunes/",
        }
    }

    /// The path of an object below the backup's root. Chunks get a new subfolder about once a day.
    pub fn path(self, name: Name) -> String {
        let folder = self.folder();
        match self {
            Self::Point | Self::Prune => format!("{folder}{name}.json"),
            Self::Claim => format!("{folder}{name}.claim"),
            Self::Manifest | Self::Index => format!("{folder}{name}.json.gz"),
            Self::Chunk => format!("{folder}{:05}/{name}.log", name.time_ms / 100_000_000),
        }
    }
}

/// Why an object cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    #[error("is missing")]
    Missing,
    #[error("is corrupt: {0}")]
    Corrupt(String),
    #[error("has format {0}, but this release reads only format {FORMAT}")]
    NewerFormat(u32),
}

impl ObjectError {
    pub(crate) fn corrupt(reason: impl fmt::Display) -> Self {
        Self::Corrupt(reason.to_string())
    }
}

/// An object with its size and checksum, as another object names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRef {
    pub name: Name,
    pub size: u64,
    /// XXH3 with 128 bits, in hexadecimal.
    pub checksum: String,
}

impl ObjectRef {
    pub fn new(name: Name, bytes: &[u8]) -> Self {
        Self { name, size: bytes.len() as u64, checksum: checksum(bytes) }
    }

    /// Checks that these are the bytes that were written.
    pub fn check(&self, bytes: &[u8]) -> Result<(), ObjectError> {
        if bytes.len() as u64 != self.size {
            return Err(ObjectError::corrupt(format_args!("its size is not {} bytes", self.size)));
        }
        if checksum(bytes) != self.checksum {
            return Err(ObjectError::corrupt("its checksum is wrong"));
        }
        Ok(())
    }
}

fn checksum(bytes: &[u8]) -> String {
    format!("{:032x}", xxhash_rust::xxh3::xxh3_128(bytes))
}

/// Encodes a manifest or an index. Equal values give equal bytes.
pub fn pack(value: &impl Serialize) -> Bytes {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    let json = serde_json::to_vec(value).expect("the keys of all maps are strings or numbers");
    encoder.write_all(&json).and_then(|()| encoder.finish()).expect("a vector takes any bytes").into()
}

/// Decodes a manifest or an index.
pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ObjectError> {
    let mut json = Vec::new();
    GzDecoder::new(bytes).take(UNPACKED_BYTES_MAX).read_to_end(&mut json).map_err(ObjectError::corrupt)?;
    serde_json::from_slice(&json).map_err(ObjectError::corrupt)
}

/// The fields that a point and a prune record have in every format.
#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    format: u32,
    name: Name,
    content: T,
}

/// Encodes a point or a prune record. No other object names these, so they carry their own name and checksum.
pub fn seal(name: Name, content: &impl Serialize) -> Bytes {
    seal_in_format(FORMAT, name, content)
}

fn seal_in_format(format: u32, name: Name, content: &impl Serialize) -> Bytes {
    let json = serde_json::to_string(&Envelope { format, name, content }).expect("it has no map");
    let open = json.strip_suffix('}').expect("it is an object");
    format!("{open}{CHECKSUM_FIELD}{}{SEALED_END}", checksum(open.as_bytes())).into()
}

/// Decodes a point or a prune record that was read under this name.
pub fn unseal<T: DeserializeOwned>(name: Name, bytes: &[u8]) -> Result<T, ObjectError> {
    let trailer_bytes = CHECKSUM_FIELD.len() + CHECKSUM_DIGITS + SEALED_END.len();
    let (open, trailer) = bytes.split_at(bytes.len().saturating_sub(trailer_bytes));
    let is_intact = trailer == format!("{CHECKSUM_FIELD}{}{SEALED_END}", checksum(open)).as_bytes();

    // A later format may have another checksum, so its number counts even if this one does not match. Otherwise a
    // prune could take its points for corrupt ones, and remove them.
    let json = serde_json::from_slice::<serde_json::Value>(bytes).map_err(ObjectError::corrupt)?;
    match json["format"].as_u64() {
        Some(format) if format > FORMAT.into() => Err(ObjectError::NewerFormat(format.try_into().unwrap_or(u32::MAX))),
        _ if !is_intact => Err(ObjectError::corrupt("its checksum is wrong")),
        _ => {
            let envelope: Envelope<T> = serde_json::from_value(json).map_err(ObjectError::corrupt)?;
            if envelope.name != name {
                return Err(ObjectError::corrupt(format_args!("it is a copy of {}", envelope.name)));
            }
            Ok(envelope.content)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: Name = Name { time_ms: 1_799_000_000_000, random: 0xab };

    #[test]
    fn a_name_has_one_spelling() {
        assert_eq!(Kind::Chunk.path(NAME), "chunks/17990/1799000000000-00000000000000ab.log");
        assert_eq!(Name::in_path(&format!("{}.tmp", Kind::Index.path(NAME))), Some(NAME));
        for text in ["1799000000000-ab", "+799000000000-00000000000000ab", "../1799000000000-00000000000000ab", ""] {
            assert_eq!(Name::parse(text), None, "{text}");
        }
    }

    #[test]
    fn every_change_of_a_sealed_object_is_noticed() {
        let sealed = seal(NAME, &[1, 2]);
        assert_eq!(unseal(NAME, &sealed), Ok([1, 2]));
        assert!(unseal::<[i32; 2]>(Name { random: 1, ..NAME }, &sealed).is_err());
        for position in 0..sealed.len() {
            assert!(unseal::<[i32; 2]>(NAME, &sealed[..position]).is_err());
            for bit in 0..8 {
                let mut changed = sealed.to_vec();
                changed[position] ^= 1 << bit;
                assert!(unseal::<[i32; 2]>(NAME, &changed).is_err(), "byte {position}, bit {bit}");
            }
        }
    }

    #[test]
    fn a_newer_format_is_not_called_corrupt() {
        assert_eq!(unseal::<i32>(NAME, &seal_in_format(2, NAME, &"other")), Err(ObjectError::NewerFormat(2)));
        assert_eq!(unseal::<i32>(NAME, br#"{"format":2}"#), Err(ObjectError::NewerFormat(2)));
    }
}
