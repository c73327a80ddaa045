//! The records of coordinators. A key begins with its type, and a value with its version. A tombstone has no value.

use bytes::BytesMut;
use milena_metadata::image::FeaturesImage;
use milena_protocol::wire::{StringTooLong, WireError};

/// The first `metadata.version` that no Kafka 3 supports: 4.0-IV0.
const KAFKA_4_METADATA_VERSION: i16 = 22;

/// The versions in which values are written. The oldest Kafka that supports the cluster's feature levels must be able to
/// load them, because the log dirs may be released to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueVersions {
    pub(crate) offset_commit: i16,
    pub(crate) transaction_log: i16,
}

impl ValueVersions {
    /// The versions of a cluster with the highest feature levels.
    pub const LATEST: Self = Self { offset_commit: 4, transaction_log: 1 };

    /// The versions that these feature levels allow. Kafka 3.3 reads no flexible value (KIP-915).
    pub fn of(features: &FeaturesImage) -> Self {
        Self {
            offset_commit: if features.metadata_version() >= KAFKA_4_METADATA_VERSION { 4 } else { 3 },
            transaction_log: i16::from(features.transaction_version() > 0),
        }
    }
}

/// Why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes do not match the record's layout.
    #[error("malformed record: {0}")]
    Malformed(#[from] WireError),
    /// The value has a version that this release does not know.
    #[error("the record's value has the unknown format version {0}")]
    UnknownVersion(i16),
}

/// The number in front of a key (its type) or of a value (its version), and the rest.
pub(crate) fn split_number(bytes: &[u8]) -> Result<(i16, &[u8]), WireError> {
    let (number, rest) = bytes.split_first_chunk().ok_or(WireError::UnexpectedEnd)?;
    Ok((i16::from_be_bytes(*number), rest))
}

/// One record of a coordinator's partition, in Kafka's own encoding.
pub trait CoordinatorRecord: Sized + Send + std::fmt::Debug + 'static {
    /// Appends the key.
    ///
    /// # Errors
    /// If the record cannot be stored.
    fn write_key(&self, key: &mut BytesMut) -> Result<(), StringTooLong>;

    /// Appends the value; false for a tombstone.
    ///
    /// # Errors
    /// If the record cannot be stored.
    fn write_value(&self, versions: ValueVersions, value: &mut BytesMut) -> Result<bool, StringTooLong>;

    /// The record that a key and a value hold; `None` for a type that this version does not know, which is skipped.
    ///
    /// # Errors
    /// [`RecordError`]: the partition cannot be loaded.
    fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError>;
}

#[cfg(test)]
pub(crate) mod golden {
    //! Keys and values that Kafka's own classes wrote (`golden/RecordBytes.java`).

    use bytes::BytesMut;
    use milena_metadata::image::{METADATA_VERSION, MetadataImage, TRANSACTION_VERSION};
    use milena_metadata::record::{FeatureLevelRecord, Record};

    use super::{CoordinatorRecord, ValueVersions};

    /// The key and the value of that name.
    pub(crate) fn golden(name: &str) -> (Vec<u8>, Option<Vec<u8>>) {
        let line = include_str!("golden/records.txt")
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
            .unwrap_or_else(|| panic!("no golden bytes for {name}"));
        let (key, value) = line.split_once(' ').unwrap();
        (unhex(key), (value != "null").then(|| unhex(value)))
    }

    fn unhex(hex: &str) -> Vec<u8> {
        hex::decode(hex).unwrap()
    }

    /// A record's key and value at the highest feature levels.
    pub(crate) fn written(record: &impl CoordinatorRecord) -> (Vec<u8>, Option<Vec<u8>>) {
        written_at(30, 2, record)
    }

    /// A record's key and value at these feature levels.
    pub(crate) fn written_at(
        metadata_version: i16,
        transaction_version: i16,
        record: &impl CoordinatorRecord,
    ) -> (Vec<u8>, Option<Vec<u8>>) {
        let levels = [(METADATA_VERSION, metadata_version), (TRANSACTION_VERSION, transaction_version)]
            .map(|(name, feature_level)| Record::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level }));
        let versions = ValueVersions::of(&MetadataImage::from_records(&levels, 1, 1).features);

        let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
        record.write_key(&mut key).unwrap();
        let is_there = record.write_value(versions, &mut value).unwrap();
        assert!(is_there || value.is_empty(), "a tombstone has no bytes");
        (key.into(), is_there.then(|| value.into()))
    }
}
