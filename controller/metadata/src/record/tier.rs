//! The metadata record for a partition's state in remote storage. It is Milena's own.

use milena_protocol::wire::{Reader, WireError, Writer};
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

/// The new state of one partition's tier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierRecord {
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition_id: i32,
    /// The whole state.
    pub tier: Tier,
}

/// The part of a partition that is in remote storage. Its size does not depend on the number of segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tier {
    /// The version of the manifest. It never goes back, not even when tiering is switched off.
    pub version: i64,
    /// Manifests below this version belong to an earlier tier of the partition.
    pub first_version: i64,
    /// The start of the whole log; -1 while tiering is off.
    pub start: Offset,
    /// The leader epoch of the record at `start`; -1 if it is unknown.
    pub start_epoch: LeaderEpoch,
    /// `None` before the first upload.
    pub manifest: Option<ManifestSummary>,
}

/// Identifies a manifest, and has the values that retention and elections need without reading the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ManifestSummary {
    /// The leader epoch in the manifest's name.
    pub leader_epoch: LeaderEpoch,
    /// The random part of its name.
    pub nonce: u64,
    /// The end of the last uploaded batch, exclusive.
    pub end: Offset,
    /// The leader epoch of that batch.
    pub end_epoch: LeaderEpoch,
    /// The number of segments.
    pub segments: u64,
    /// The largest timestamp of all records; -1 without one.
    pub max_timestamp: Timestamp,
    /// The oldest segment.
    pub oldest: Extent,
    /// All other segments together.
    pub others: Extent,
}

/// Consecutive batches, as retention sees them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Extent {
    /// Their end, exclusive.
    pub end: Offset,
    /// Their size.
    pub bytes: u64,
    /// Their largest timestamp, or the time of their file if they have none.
    pub timestamp: Timestamp,
}

impl Tier {
    /// The state of a partition that was never tiered.
    pub const NONE: Tier = Tier { version: 0, first_version: 0, start: -1, start_epoch: -1, manifest: None };

    /// Whether the partition is tiered.
    pub fn is_on(&self) -> bool {
        self.start >= 0
    }

    /// Every record below this offset is in the store or deleted. No replica needs it on its disk.
    pub fn end(&self) -> Offset {
        self.manifest.map_or(self.start, |manifest| manifest.end.max(self.start))
    }

    /// The state after `remote.storage.enable=false`. The new version refuses commits that are under way.
    #[must_use]
    pub fn switched_off(&self) -> Tier {
        Tier { version: self.version + 1, first_version: self.version + 1, ..Tier::NONE }
    }
}

impl ManifestSummary {
    /// The size of all segments.
    pub fn bytes(&self) -> u64 {
        self.oldest.bytes.saturating_add(self.others.bytes)
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.int32(self.leader_epoch);
        writer.int64(self.nonce as i64);
        writer.int64(self.end);
        writer.int32(self.end_epoch);
        writer.int64(self.segments as i64);
        writer.int64(self.max_timestamp);
        self.oldest.encode(writer);
        self.others.encode(writer);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            leader_epoch: reader.int32()?,
            nonce: reader.int64()? as u64,
            end: reader.int64()?,
            end_epoch: reader.int32()?,
            segments: reader.int64()? as u64,
            max_timestamp: reader.int64()?,
            oldest: Extent::decode(reader)?,
            others: Extent::decode(reader)?,
        })
    }
}

impl Extent {
    /// Writes its three numbers.
    pub fn encode(&self, writer: &mut Writer<'_>) {
        writer.int64(self.end);
        writer.int64(self.bytes as i64);
        writer.int64(self.timestamp);
    }

    /// Reads what [`Extent::encode`] wrote.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self { end: reader.int64()?, bytes: reader.int64()? as u64, timestamp: reader.int64()? })
    }
}

impl TierRecord {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        let Tier { version, first_version, start, start_epoch, manifest } = self.tier;
        writer.uuid(self.topic_id);
        writer.int32(self.partition_id);
        writer.int64(version);
        writer.int64(first_version);
        writer.int64(start);
        writer.int32(start_epoch);
        writer.boolean(manifest.is_some());
        if let Some(manifest) = manifest {
            manifest.encode(writer);
        }
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let (topic_id, partition_id) = (reader.uuid()?, reader.int32()?);
        let tier = Tier {
            version: reader.int64()?,
            first_version: reader.int64()?,
            start: reader.int64()?,
            start_epoch: reader.int32()?,
            manifest: reader.boolean()?.then(|| ManifestSummary::decode(reader)).transpose()?,
        };
        reader.skip_tagged_fields()?;
        Ok(Self { topic_id, partition_id, tier })
    }
}
