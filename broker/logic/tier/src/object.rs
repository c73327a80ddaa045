//! The names of objects, and the framing of the objects that have Milena's own formats.
//!
//! A frame is `format i16 | body | crc32c u32`. The checksum also covers the name, so an object is valid only under its
//! own name.

use std::fmt;

use bytes::{Bytes, BytesMut};
use milena_metadata::record::Tier;
use milena_protocol::LeaderEpoch;
use milena_protocol::wire::{Encoding, Reader, WireError, Writer};

/// The folder of a partition's manifests. It is small, so a new leader can list it at once.
pub const MANIFESTS: &str = "manifests/";
/// The folder of a partition's indexes and chunks.
pub const SEGMENTS: &str = "segments/";
const FORMAT: i16 = 0;

/// The bytes of an object differ from those that were written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the object {object} is corrupt: {reason}")]
pub struct CorruptObject {
    pub object: Object,
    /// What is wrong with it.
    pub reason: &'static str,
}

/// The id that all objects of one attempt to commit a version share.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// The only version that can add these objects to the tier.
    pub version: i64,
    /// The epoch of the leader that wrote them.
    pub leader_epoch: LeaderEpoch,
    /// Differs for each attempt.
    pub nonce: u64,
}

/// What an object contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The list of pages, and the segments that are newer than the last page.
    Manifest,
    /// A fixed number of segments.
    Page,
    /// The chunks, aborted transactions and producers of a segment.
    Index,
    /// Whole batches of a segment, in Kafka's format.
    Chunk(u32),
}

/// An object of a partition. It displays as its name below the partition's prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// The attempt that wrote it.
    pub id: ObjectId,
    pub kind: Kind,
}

impl ObjectId {
    /// The id of the committed manifest, if there is one.
    pub fn of_manifest(tier: &Tier) -> Option<Self> {
        tier.manifest.map(|it| Self { version: tier.version, leader_epoch: it.leader_epoch, nonce: it.nonce })
    }

    /// The object of this kind that has this id.
    pub fn object(self, kind: Kind) -> Object {
        Object { id: self, kind }
    }

    pub(crate) fn encode(&self, writer: &mut Writer<'_>) {
        writer.int64(self.version);
        writer.int32(self.leader_epoch);
        writer.int64(self.nonce as i64);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { version: reader.int64()?, leader_epoch: reader.int32()?, nonce: reader.int64()? as u64 })
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ObjectId { version, leader_epoch, nonce } = self.id;
        let folder = if matches!(self.kind, Kind::Manifest | Kind::Page) { MANIFESTS } else { SEGMENTS };
        write!(formatter, "{folder}{version:012}-{leader_epoch}-{nonce:016x}.")?;
        match self.kind {
            Kind::Manifest => formatter.write_str("manifest"),
            Kind::Page => formatter.write_str("page"),
            Kind::Index => formatter.write_str("index"),
            Kind::Chunk(number) => write!(formatter, "{number:04}.log"),
        }
    }
}

impl Object {
    /// Parses the name of an object. Returns `None` if no broker writes such a name.
    pub fn parse(name: &str) -> Option<Self> {
        let (id, kind) = name.split_once('/')?.1.split_once('.')?;
        let mut parts = id.split('-');
        let id = ObjectId {
            version: parts.next()?.parse().ok().filter(|version| *version < i64::MAX / 2)?,
            leader_epoch: parts.next()?.parse().ok()?,
            nonce: u64::from_str_radix(parts.next()?, 16).ok()?,
        };
        let kind = match kind {
            "manifest" => Kind::Manifest,
            "page" => Kind::Page,
            "index" => Kind::Index,
            chunk => Kind::Chunk(chunk.strip_suffix(".log")?.parse().ok()?),
        };
        Some(id.object(kind)).filter(|object| object.to_string() == name)
    }

    /// Returns the error that reports this object as corrupt.
    pub fn corrupt(self, reason: &'static str) -> CorruptObject {
        CorruptObject { object: self, reason }
    }

    pub(crate) fn seal(self, body: impl FnOnce(&mut Writer<'_>)) -> Bytes {
        let mut bytes = BytesMut::new();
        let mut writer = Writer::new(&mut bytes, Encoding::Flexible);
        writer.int16(FORMAT);
        body(&mut writer);
        let checksum = self.checksum(&bytes);
        bytes.extend_from_slice(&checksum);
        bytes.freeze()
    }

    pub(crate) fn unseal<T>(
        self,
        bytes: &[u8],
        body: impl FnOnce(&mut Reader<'_>) -> Result<T, WireError>,
    ) -> Result<T, CorruptObject> {
        let checked = bytes.split_last_chunk().filter(|(bytes, checksum)| self.checksum(bytes) == **checksum);
        let mut reader = Reader::new(checked.ok_or(self.corrupt("its checksum is wrong"))?.0, Encoding::Flexible);
        if reader.int16() != Ok(FORMAT) {
            return Err(self.corrupt("its format is unknown"));
        }
        body(&mut reader).map_err(|_| self.corrupt("it cannot be decoded"))
    }

    fn checksum(self, bytes: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(crc32c::crc32c(self.to_string().as_bytes()), bytes).to_be_bytes()
    }
}
