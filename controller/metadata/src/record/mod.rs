//! Kafka's metadata records: names, fields and bytes.
//!
//! A record is `frame version (1) | api key | version | body`. The first three are unsigned varints, and the body has
//! the flexible encoding (`org.apache.kafka.server.common.serialization.AbstractApiMessageSerde`). The fields are those
//! of `common/metadata/*.json` in `kafka-metadata-4.4.0.jar`. Records are written in the versions of metadata.version
//! 33 (4.4-IV2), and read in any older version too. A record of an unknown kind or a higher version is an error,
//! because metadata must not be understood only in part. Unknown tagged fields are skipped, as the protocol specifies.

mod broker;
mod deleted;
mod mirror;
mod mirror_change;
mod registration;
mod security;
mod tier;
mod topic;

use std::sync::Arc;

use bytes::BytesMut;
use milena_protocol::wire::{Encoding, Reader, WireError, Writer};
use uuid::Uuid;

use crate::delegation_token::DelegationToken;
use crate::deleted::DeletedRecord;
use crate::scram::ScramMechanism;
use security::{decode_mechanism, end};

pub use broker::{
    BrokerEndpoint, BrokerFeature, BrokerRegistrationChangeRecord, FenceBrokerRecord, RegisterBrokerRecord,
    UnfenceBrokerRecord, UnregisterBrokerRecord,
};
pub use mirror::MirrorRecord;
pub use security::{AccessControlEntryRecord, ClientQuotaRecord, UserScramCredentialRecord};
pub use tier::{Extent, ManifestSummary, Tier, TierRecord};
pub use topic::{
    ClearElrRecord, LEADER_RECOVERED, LEADER_RECOVERING, NO_LEADER_CHANGE, PartitionChangeRecord, PartitionRecord,
    RemoveTopicRecord, TopicRecord,
};

pub use crate::registration::NO_LEADER;

const FRAME_VERSION: u32 = 1;
/// Far above every number that Kafka has given to a record.
const CLUSTER_RECORD: u32 = 20_000;
const ADOPTED_RECORD: u32 = 20_001;
const GUARD_RECORD: u32 = 20_002;
const TIER_RECORD: u32 = 20_003;
const DELETED_TIER_RECORD: u32 = 20_004;
const MIRROR_RECORD: u32 = 20_005;
const MIN_ISR_FROM_FILE_RECORD: u32 = 20_006;
const DELETED_RECORD: u32 = 20_007;

/// Sets or removes one configuration value of one resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigRecord {
    /// Kafka's number of the resource's type: 2 topic, 4 broker, 16 client metrics, 32 group.
    pub resource_type: i8,
    /// The resource's name; empty for the default of all brokers.
    pub resource_name: Arc<str>,
    /// The key.
    pub name: Arc<str>,
    /// The value; null removes the key.
    pub value: Option<Arc<str>>,
}

/// The finalized level of a feature.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeatureLevelRecord {
    /// The feature's name.
    pub name: Arc<str>,
    /// Its level; 0 means that it is off.
    pub feature_level: i16,
}

/// A block of producer ids was given to a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerIdsRecord {
    /// The broker that got the block.
    pub broker_id: i32,
    pub broker_epoch: i64,
    /// The first id of the *next* block.
    pub next_producer_id: i64,
}

/// The cluster's identity. A record of our own: Kafka keeps the id outside of its metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRecord {
    /// `cluster.id`
    pub cluster_id: Arc<str>,
    /// `directory.id` of the controller that wrote the first records. It distinguishes two clusters with the same id.
    pub founder: Uuid,
}

/// The cluster began with the metadata of an Apache Kafka. A record of our own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptedRecord {
    /// Where Kafka's metadata log ended; 0 if the metadata came from ZooKeeper.
    pub end_offset: i64,
    /// The last epoch of that log.
    pub epoch: i32,
    /// Kafka's levels of the features that the adopting release did not serve. A release of the cluster gives them back to
    /// Kafka. A later [`FeatureLevelRecord`] of the same name replaces one.
    pub kept_features: Vec<FeatureLevelRecord>,
}

impl FeatureLevelRecord {
    fn encode(&self, writer: &mut Writer<'_>) {
        writer.string(&self.name);
        writer.int16(self.feature_level);
        writer.no_tagged_fields();
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        let record = Self { name: reader.string()?, feature_level: reader.int16()? };
        reader.skip_tagged_fields()?;
        Ok(record)
    }
}

/// A metadata record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Record {
    RegisterBroker(RegisterBrokerRecord),
    UnregisterBroker(UnregisterBrokerRecord),
    Topic(TopicRecord),
    Partition(PartitionRecord),
    Config(ConfigRecord),
    PartitionChange(PartitionChangeRecord),
    FenceBroker(FenceBrokerRecord),
    UnfenceBroker(UnfenceBrokerRecord),
    RemoveTopic(RemoveTopicRecord),
    FeatureLevel(FeatureLevelRecord),
    ProducerIds(ProducerIdsRecord),
    BrokerRegistrationChange(BrokerRegistrationChangeRecord),
    /// Only advances the offset.
    NoOp,
    ClearElr(ClearElrRecord),
    Cluster(ClusterRecord),
    Adopted(AdoptedRecord),
    /// Every node guards its directories against Apache Kafka. A record of our own.
    Guard,
    Tier(TierRecord),
    /// Whether the store may still have objects of a deleted topic. A record of our own.
    DeletedTier {
        topic_id: Uuid,
        has_objects: bool,
    },
    Mirror(MirrorRecord),
    /// The cluster's present `min.insync.replicas` came from a controller's file. A record of our own.
    MinIsrFromFile,
    Deleted(DeletedRecord),
    AccessControlEntry(AccessControlEntryRecord),
    RemoveAccessControlEntry {
        id: Uuid,
    },
    UserScramCredential(UserScramCredentialRecord),
    RemoveUserScramCredential {
        name: Arc<str>,
        mechanism: ScramMechanism,
    },
    DelegationToken(DelegationToken),
    RemoveDelegationToken {
        token_id: Arc<str>,
    },
    ClientQuota(ClientQuotaRecord),
}

/// Why bytes are not a metadata record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("malformed metadata record: {0}")]
    Malformed(#[from] WireError),
    #[error("unknown frame version {0}")]
    UnknownFrameVersion(u32),
    #[error("unknown metadata record type {0}")]
    UnknownRecord(u32),
    #[error("metadata record type {api_key} has version {version}, but this release reads only up to {highest}")]
    UnsupportedVersion { api_key: u32, version: u32, highest: u32 },
    #[error("found {0} byte(s) of garbage after the metadata record")]
    TrailingBytes(usize),
    #[error("invalid {0} in a metadata record")]
    InvalidField(&'static str),
}

impl Record {
    /// Kafka's number of this kind of record.
    pub fn api_key(&self) -> u32 {
        match self {
            Record::RegisterBroker(_) => 0,
            Record::UnregisterBroker(_) => 1,
            Record::Topic(_) => 2,
            Record::Partition(_) => 3,
            Record::Config(_) => 4,
            Record::PartitionChange(_) => 5,
            Record::FenceBroker(_) => 7,
            Record::UnfenceBroker(_) => 8,
            Record::RemoveTopic(_) => 9,
            Record::DelegationToken(_) => 10,
            Record::UserScramCredential(_) => 11,
            Record::FeatureLevel(_) => 12,
            Record::ClientQuota(_) => 14,
            Record::ProducerIds(_) => 15,
            Record::BrokerRegistrationChange(_) => 17,
            Record::AccessControlEntry(_) => 18,
            Record::RemoveAccessControlEntry { .. } => 19,
            Record::NoOp => 20,
            Record::RemoveUserScramCredential { .. } => 22,
            Record::RemoveDelegationToken { .. } => 26,
            Record::ClearElr(_) => 28,
            Record::Cluster(_) => CLUSTER_RECORD,
            Record::Adopted(_) => ADOPTED_RECORD,
            Record::Guard => GUARD_RECORD,
            Record::Tier(_) => TIER_RECORD,
            Record::DeletedTier { .. } => DELETED_TIER_RECORD,
            Record::Mirror(_) => MIRROR_RECORD,
            Record::MinIsrFromFile => MIN_ISR_FROM_FILE_RECORD,
            Record::Deleted(_) => DELETED_RECORD,
        }
    }

    fn version(&self) -> u32 {
        match self {
            Record::RegisterBroker(_) => RegisterBrokerRecord::VERSION,
            Record::Partition(_) => PartitionRecord::VERSION,
            Record::PartitionChange(_) => PartitionChangeRecord::VERSION,
            Record::BrokerRegistrationChange(record) => record.version(),
            _ => 0,
        }
    }

    fn highest_version(api_key: u32) -> Option<u32> {
        match api_key {
            0 => Some(4),
            3 | 5 => Some(2),
            17 => Some(3),
            1 | 2 | 4 | 7..=12 | 14 | 15 | 18..=20 | 22 | 26 | 28 | CLUSTER_RECORD..=DELETED_RECORD => Some(0),
            _ => None,
        }
    }

    /// The record's bytes, as Kafka would write them.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_version(self.version())
    }

    /// The bytes of a snapshot's record, as a Kafka at this `metadata.version` would write them. Fields of later versions are left out.
    pub fn encode_for_snapshot(&self, metadata_version: i16) -> Vec<u8> {
        // `MetadataVersion.registerBrokerRecordVersion` and `partitionRecordVersion`
        self.encode_version(match (self, metadata_version) {
            (Record::Partition(_), ..=16) => 0,
            (Record::RegisterBroker(_), ..=7) | (Record::Partition(_), 17..=22) => 1,
            (Record::RegisterBroker(_), 8..=16) => 2,
            (Record::RegisterBroker(_), 17..=29) => 3,
            _ => self.version(),
        })
    }

    fn encode_version(&self, version: u32) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        let mut writer = Writer::new(&mut bytes, Encoding::Flexible);
        writer.unsigned_varint(FRAME_VERSION);
        writer.unsigned_varint(self.api_key());
        writer.unsigned_varint(version);
        match self {
            Record::RegisterBroker(record) => record.encode(&mut writer, version),
            Record::UnregisterBroker(record) => {
                broker::encode_id_and_epoch(&mut writer, record.broker_id, record.broker_epoch);
            }
            Record::Topic(record) => record.encode(&mut writer),
            Record::Partition(record) => record.encode(&mut writer, version),
            Record::Config(record) => {
                writer.int8(record.resource_type);
                writer.string(&record.resource_name);
                writer.string(&record.name);
                writer.nullable_string(record.value.as_deref());
                writer.no_tagged_fields();
            }
            Record::PartitionChange(record) => record.encode(&mut writer),
            Record::FenceBroker(record) => broker::encode_id_and_epoch(&mut writer, record.id, record.epoch),
            Record::UnfenceBroker(record) => broker::encode_id_and_epoch(&mut writer, record.id, record.epoch),
            Record::RemoveTopic(record) => record.encode(&mut writer),
            Record::FeatureLevel(record) => record.encode(&mut writer),
            Record::ProducerIds(record) => {
                writer.int32(record.broker_id);
                writer.int64(record.broker_epoch);
                writer.int64(record.next_producer_id);
                writer.no_tagged_fields();
            }
            Record::BrokerRegistrationChange(record) => record.encode(&mut writer),
            Record::NoOp | Record::Guard | Record::MinIsrFromFile => writer.no_tagged_fields(),
            Record::Adopted(record) => {
                writer.int64(record.end_offset);
                writer.int32(record.epoch);
                writer.array(&record.kept_features, |writer, feature| feature.encode(writer));
                writer.no_tagged_fields();
            }
            Record::Tier(record) => record.encode(&mut writer),
            Record::DeletedTier { topic_id, has_objects } => {
                writer.uuid(*topic_id);
                writer.boolean(*has_objects);
                writer.no_tagged_fields();
            }
            Record::Mirror(record) => record.encode(&mut writer),
            Record::Deleted(record) => record.encode(&mut writer),
            Record::ClearElr(record) => record.encode(&mut writer),
            Record::Cluster(record) => {
                writer.string(&record.cluster_id);
                writer.uuid(record.founder);
                writer.no_tagged_fields();
            }
            Record::AccessControlEntry(record) => record.encode(&mut writer),
            Record::RemoveAccessControlEntry { id } => {
                writer.uuid(*id);
                writer.no_tagged_fields();
            }
            Record::UserScramCredential(record) => record.encode(&mut writer),
            Record::RemoveUserScramCredential { name, mechanism } => {
                writer.string(name);
                writer.int8(mechanism.id());
                writer.no_tagged_fields();
            }
            Record::DelegationToken(token) => token.encode(&mut writer),
            Record::RemoveDelegationToken { token_id } => {
                writer.string(token_id);
                writer.no_tagged_fields();
            }
            Record::ClientQuota(record) => record.encode(&mut writer),
        }
        bytes.into()
    }

    /// Reads a record that fills `bytes`.
    pub fn decode(bytes: &[u8]) -> Result<Record, RecordError> {
        let mut reader = Reader::new(bytes, Encoding::Flexible);
        let frame_version = reader.unsigned_varint()?;
        if frame_version != FRAME_VERSION {
            return Err(RecordError::UnknownFrameVersion(frame_version));
        }
        let api_key = reader.unsigned_varint()?;
        let version = reader.unsigned_varint()?;
        let highest = Record::highest_version(api_key).ok_or(RecordError::UnknownRecord(api_key))?;
        if version > highest {
            return Err(RecordError::UnsupportedVersion { api_key, version, highest });
        }
        let record = Record::decode_body(&mut reader, api_key, version)?;
        match reader.remaining() {
            0 => Ok(record),
            left => Err(RecordError::TrailingBytes(left)),
        }
    }

    fn decode_body(reader: &mut Reader<'_>, api_key: u32, version: u32) -> Result<Record, RecordError> {
        Ok(match api_key {
            0 => Record::RegisterBroker(RegisterBrokerRecord::decode(reader, version)?),
            1 => {
                let (broker_id, broker_epoch) = broker::decode_id_and_epoch(reader)?;
                Record::UnregisterBroker(UnregisterBrokerRecord { broker_id, broker_epoch })
            }
            2 => Record::Topic(TopicRecord::decode(reader)?),
            3 => Record::Partition(PartitionRecord::decode(reader, version)?),
            4 => {
                let record = ConfigRecord {
                    resource_type: reader.int8()?,
                    resource_name: reader.string()?,
                    name: reader.string()?,
                    value: reader.nullable_string()?,
                };
                reader.skip_tagged_fields()?;
                Record::Config(record)
            }
            5 => Record::PartitionChange(PartitionChangeRecord::decode(reader, version)?),
            7 => {
                let (id, epoch) = broker::decode_id_and_epoch(reader)?;
                Record::FenceBroker(FenceBrokerRecord { id, epoch })
            }
            8 => {
                let (id, epoch) = broker::decode_id_and_epoch(reader)?;
                Record::UnfenceBroker(UnfenceBrokerRecord { id, epoch })
            }
            9 => Record::RemoveTopic(RemoveTopicRecord::decode(reader)?),
            10 => Record::DelegationToken(DelegationToken::decode(reader)?),
            11 => Record::UserScramCredential(UserScramCredentialRecord::decode(reader)?),
            12 => Record::FeatureLevel(FeatureLevelRecord::decode(reader)?),
            14 => Record::ClientQuota(ClientQuotaRecord::decode(reader)?),
            15 => {
                let record = ProducerIdsRecord {
                    broker_id: reader.int32()?,
                    broker_epoch: reader.int64()?,
                    next_producer_id: reader.int64()?,
                };
                reader.skip_tagged_fields()?;
                Record::ProducerIds(record)
            }
            17 => Record::BrokerRegistrationChange(BrokerRegistrationChangeRecord::decode(reader, version)?),
            18 => Record::AccessControlEntry(AccessControlEntryRecord::decode(reader)?),
            19 => end(Record::RemoveAccessControlEntry { id: reader.uuid()? }, reader)?,
            20 => {
                reader.skip_tagged_fields()?;
                Record::NoOp
            }
            22 => {
                let (name, mechanism) = (reader.string()?, decode_mechanism(reader)?);
                end(Record::RemoveUserScramCredential { name, mechanism }, reader)?
            }
            26 => end(Record::RemoveDelegationToken { token_id: reader.string()? }, reader)?,
            28 => Record::ClearElr(ClearElrRecord::decode(reader)?),
            CLUSTER_RECORD => {
                let record = ClusterRecord { cluster_id: reader.string()?, founder: reader.uuid()? };
                reader.skip_tagged_fields()?;
                Record::Cluster(record)
            }
            ADOPTED_RECORD => {
                let (end_offset, epoch) = (reader.int64()?, reader.int32()?);
                let kept_features = reader.array(4, FeatureLevelRecord::decode)?;
                end(Record::Adopted(AdoptedRecord { end_offset, epoch, kept_features }), reader)?
            }
            GUARD_RECORD => end(Record::Guard, reader)?,
            TIER_RECORD => Record::Tier(TierRecord::decode(reader)?),
            DELETED_TIER_RECORD => {
                end(Record::DeletedTier { topic_id: reader.uuid()?, has_objects: reader.boolean()? }, reader)?
            }
            MIRROR_RECORD => Record::Mirror(MirrorRecord::decode(reader)?),
            MIN_ISR_FROM_FILE_RECORD => end(Record::MinIsrFromFile, reader)?,
            DELETED_RECORD => Record::Deleted(DeletedRecord::decode(reader)?),
            unknown => return Err(RecordError::UnknownRecord(unknown)),
        })
    }
}

/// Several records as one byte string, each preceded by its length as an unsigned varint.
pub fn encode_all(records: &[Record]) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    let mut writer = Writer::new(&mut bytes, Encoding::Flexible);
    for record in records {
        let record = record.encode();
        writer.unsigned_varint(record.len() as u32);
        writer.raw(&record);
    }
    bytes.into()
}

/// Reads what [`encode_all`] wrote.
pub fn decode_all(bytes: &[u8]) -> Result<Vec<Record>, RecordError> {
    let mut reader = Reader::new(bytes, Encoding::Flexible);
    let mut records = Vec::new();
    while reader.remaining() > 0 {
        let len = reader.unsigned_varint()?;
        records.push(Record::decode(reader.take(len as usize)?)?);
    }
    Ok(records)
}
