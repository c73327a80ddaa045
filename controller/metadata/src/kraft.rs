//! Turns the batches of Kafka's metadata log into an image, one batch at a time. Pure.
//!
//! A record that Kafka's own replay rejects is corrupt. A metadata transaction counts only if it has ended.
//! Source: `MetadataBatchLoader`, the `*Delta` classes, `ActivationRecordsGenerator`.

pub mod voters;

use std::sync::Arc;

use imbl::OrdMap;
use milena_protocol::compression::decompress;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::records::records;
use milena_protocol::wire::{Encoding, Reader, WireError};
use milena_protocol::{BatchView, Codec};
use uuid::Uuid;

use crate::acl::Acl;
use crate::image::{KRAFT_VERSION, METADATA_VERSION};
use crate::record::{AccessControlEntryRecord, ConfigRecord};
use crate::topic_config::removed_definition;
use crate::{ConfigResourceType, MIGRATING_DIRECTORY, MetadataImage, Record, RecordError, UNASSIGNED_DIRECTORY};
pub use voters::Voter;

/// Kafka's controller writes at most 8 MiB.
pub const BATCH_BYTES_MAX: usize = 64 << 20;
/// Kafka stores these keys for a listener and never applies them. Milena applies them.
pub const TLS_KEYS_THAT_KAFKA_IGNORES: [&str; 3] = ["ssl.client.auth", "ssl.cipher.suites", "ssl.enabled.protocols"];

/// The lowest `metadata.version` that only Kafka 4 runs.
const KAFKA_4: i16 = 22;
const TIMESTAMP_DIFFERENCE: &str = "log.message.timestamp.difference.max.ms";

const CLIENT_QUOTA: u32 = 14;
const ZK_MIGRATION_STATE: u32 = 21;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;
const REGISTER_CONTROLLER: u32 = 27;
const UNREGISTER_CONTROLLER: u32 = 29;

/// The record types that describe brokers, topics and partitions.
const PLACEMENT_RECORDS: [u32; 10] = [0, 1, 2, 3, 5, 7, 8, 9, 17, 28];

/// The values of `ZkMigrationState` without a migration: none, and finished.
const NOT_MIGRATING: [i8; 2] = [0, 3];

/// Why a replay cannot continue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The bytes are malformed, or contradict earlier records.
    #[error("{0}")]
    Corrupt(String),
    /// A newer version of Kafka has written a record that Milena does not know.
    #[error("Kafka's metadata log has a record that Milena cannot read ({0})")]
    Unknown(String),
    /// The brokers may still get their metadata from ZooKeeper.
    #[error("Kafka's migration from ZooKeeper to KRaft is not finished")]
    Migrating,
}

impl From<WireError> for ReplayError {
    fn from(error: WireError) -> Self {
        Self::Corrupt(format!("a record is malformed: {error}"))
    }
}

/// Why Milena reads Kafka's log. This decides which unknown records it may skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The image must have everything that Kafka has stored.
    Adoption,
    /// The image must have the metadata that Kafka's brokers act on.
    JoinedBroker,
    /// As for a joined broker, but only to check its logs: no client is served with the image.
    Release,
}

/// The state after some batches. It must not be used after an error.
#[derive(Debug)]
pub struct Replay {
    purpose: Purpose,
    state: State,
    /// The state before the open transaction.
    before_transaction: Option<State>,
    kraft_version: i16,
    voters: Vec<Voter>,
    is_at_footer: bool,
}

#[derive(Debug, Clone)]
struct State {
    image: MetadataImage,
    /// Kafka can have one ACL under two ids, and the image cannot. These are the other ids.
    repeated_acls: OrdMap<Uuid, Acl>,
    migration: i8,
}

impl Replay {
    /// The state before any record.
    pub fn new(purpose: Purpose) -> Self {
        let image = if purpose == Purpose::Adoption { MetadataImage::empty() } else { MetadataImage::empty_joined() };
        let state = State { image, repeated_acls: OrdMap::new(), migration: 0 };
        Self { purpose, state, before_transaction: None, kraft_version: 0, voters: Vec::new(), is_at_footer: false }
    }

    /// Replays the records from `first_offset` on. A snapshot may end inside of a batch.
    pub fn batch(&mut self, batch: &BatchView<'_>, first_offset: i64) -> Result<(), ReplayError> {
        let header = batch.header();
        let malformed = || ReplayError::Corrupt(format!("the batch at offset {} is malformed", header.base_offset));
        let decompressed;
        let bytes = match header.attributes.codec().map_err(|_| malformed())? {
            Codec::None => batch.record_bytes(),
            codec => {
                decompressed = decompress(codec, batch.record_bytes(), BATCH_BYTES_MAX).map_err(|_| malformed())?;
                &decompressed
            }
        };

        records(bytes, header.records_count).try_for_each(|record| {
            let record = record.map_err(|_| malformed())?;
            let offset = header.base_offset.saturating_add(record.offset_delta.into());
            let value = record.value.unwrap_or_default();
            self.is_at_footer = false;
            if offset < first_offset {
                Ok(())
            } else if header.attributes.is_control() {
                let kind = record.key.and_then(ControlRecordType::parse).ok_or_else(malformed);
                match kind.and_then(|kind| self.control_record(kind, value)) {
                    // These records describe only the quorum.
                    Err(_) if self.purpose == Purpose::Release => Ok(()),
                    outcome => outcome,
                }
            } else {
                self.metadata_record(offset, value)
            }
        })
    }

    /// Drops the metadata, and keeps the voters.
    pub fn forget_metadata(&mut self) {
        self.state = Self::new(self.purpose).state;
    }

    /// Whether the last record was the footer of a snapshot.
    pub fn is_at_footer(&self) -> bool {
        self.is_at_footer
    }

    /// Whether a metadata transaction is open.
    pub fn is_in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    /// The voters, if `kraft.version` is 1.
    pub fn voters(&self) -> Option<&[Voter]> {
        (self.kraft_version == 1).then_some(&self.voters)
    }

    /// The metadata as of a log that ends here, without an open transaction: Kafka's next leader would abort that.
    pub fn image(&self, end_offset: i64, epoch: i32) -> Result<MetadataImage, ReplayError> {
        let State { image, migration, .. } = self.before_transaction.as_ref().unwrap_or(&self.state);
        if !NOT_MIGRATING.contains(migration) {
            return Err(ReplayError::Migrating);
        }
        Ok(MetadataImage { offset: end_offset - 1, epoch, ..image.clone() })
    }

    fn control_record(&mut self, kind: ControlRecordType, value: &[u8]) -> Result<(), ReplayError> {
        let mut reader = Reader::new(value, Encoding::Flexible);
        match (kind, reader.int16()?) {
            (ControlRecordType::LeaderChange | ControlRecordType::SnapshotHeader, _) => {}
            (ControlRecordType::SnapshotFooter, _) => self.is_at_footer = true,
            (ControlRecordType::KraftVoters, 0) => self.voters = voters::decode(&mut reader)?,
            (ControlRecordType::KraftVersion, 0) => match reader.int16()? {
                level @ (0 | 1) => self.kraft_version = level,
                level => return Err(ReplayError::Unknown(format!("{KRAFT_VERSION} {level}"))),
            },
            (_, version) => {
                return Err(ReplayError::Unknown(format!("version {version} of control record type {}", kind.id())));
            }
        }
        Ok(())
    }

    fn metadata_record(&mut self, offset: i64, value: &[u8]) -> Result<(), ReplayError> {
        let mut reader = Reader::new(value, Encoding::Flexible);
        let (frame_version, api_key) = (reader.unsigned_varint()?, reader.unsigned_varint()?);
        let is_valid = match (frame_version, api_key, reader.unsigned_varint()?) {
            // Milena knows its controllers from the quorum. After a release they register with Kafka again.
            (1, REGISTER_CONTROLLER | UNREGISTER_CONTROLLER, 0) => true,
            (1, ZK_MIGRATION_STATE, 0) => {
                self.state.migration = reader.int8()?;
                true
            }
            (1, BEGIN_TRANSACTION, 0) => self.before_transaction.replace(self.state.clone()).is_none(),
            (1, END_TRANSACTION, 0) => self.before_transaction.take().is_some(),
            (1, ABORT_TRANSACTION, 0) => self.before_transaction.take().map(|before| self.state = before).is_some(),
            _ => match Record::decode(value) {
                Ok(record) => self.state.replay(record)?,
                Err(RecordError::Malformed(error)) => return Err(error.into()),
                Err(error) if self.may_skip(api_key, &error) => {
                    tracing::warn!(
                        target: "kafka.server.metadata.BrokerMetadataPublisher",
                        "Ignoring the record at offset {offset} of Kafka's metadata log: {error}"
                    );
                    true
                }
                Err(error) => return Err(ReplayError::Unknown(error.to_string())),
            },
        };
        if is_valid {
            return Ok(());
        }
        Err(ReplayError::Corrupt(format!(
            "the record of type {api_key} at offset {offset} contradicts earlier records"
        )))
    }

    /// Whether the image serves its purpose without a record of this type that Milena cannot read.
    fn may_skip(&self, api_key: u32, error: &RecordError) -> bool {
        match self.purpose {
            Purpose::Adoption => false,
            // Kafka's brokers ignore an unknown quota too. A new kind of quota needs no new version of the record.
            Purpose::JoinedBroker => api_key == CLIENT_QUOTA && matches!(error, RecordError::InvalidField(_)),
            Purpose::Release => !PLACEMENT_RECORDS.contains(&api_key),
        }
    }
}

impl State {
    /// Applies a record. Returns false if it contradicts earlier records.
    fn replay(&mut self, mut record: Record) -> Result<bool, ReplayError> {
        let image = &mut self.image;
        let level = image.features.metadata_version();
        if image.is_joined() && (is_ignored_for_tls(&record) || !normalize_kafka_record(&mut record, level)) {
            return Ok(true);
        }
        match &record {
            Record::Cluster(_)
            | Record::Adopted(_)
            | Record::Guard
            | Record::MinIsrFromFile
            | Record::Tier(_)
            | Record::DeletedTier { .. }
            | Record::Deleted(_)
            | Record::Mirror(_) => {
                return Err(ReplayError::Unknown(RecordError::UnknownRecord(record.api_key()).to_string()));
            }
            Record::AccessControlEntry(entry) => {
                self.remove_acl(entry.id);
                if !self.image.try_replay(&record) {
                    self.repeated_acls.insert(entry.id, entry.acl.clone());
                }
            }
            Record::RemoveAccessControlEntry { id } => self.remove_acl(*id),
            Record::FeatureLevel(feature) if image.is_joined() && &*feature.name == METADATA_VERSION => {
                forget_ignored_configs(image, feature.feature_level);
                return Ok(image.try_replay(&record));
            }
            // Kafka skips these, too.
            Record::FeatureLevel(feature) if &*feature.name == KRAFT_VERSION => {}
            Record::Config(config) if ConfigResourceType::from_id(config.resource_type).is_none() => {}
            Record::RemoveUserScramCredential { .. } | Record::RemoveDelegationToken { .. } => {
                let _existed = image.try_replay(&record);
            }
            // A restarted migration from ZooKeeper repeats its records.
            Record::Topic(topic) if image.topics.by_id(topic.topic_id).is_some_and(|it| it.name == topic.name) => {}
            Record::PartitionChange(change) => {
                let partition = image.topics.partition_by_id(change.topic_id, change.partition_id);
                let can_rise = partition.is_some_and(|it| it.leader_epoch.max(it.partition_epoch) < i32::MAX);
                return Ok(can_rise && image.try_replay(&record));
            }
            _ => return Ok(image.try_replay(&record)),
        }
        Ok(true)
    }

    /// An ACL stays until its last id is removed.
    fn remove_acl(&mut self, id: Uuid) {
        self.repeated_acls.remove(&id);
        let Some(acl) = self.image.acls.by_id(id).cloned() else { return };
        let _existed = self.image.try_replay(&Record::RemoveAccessControlEntry { id });

        if let Some(id) = self.repeated_acls.iter().find_map(|(id, other)| (*other == acl).then_some(*id)) {
            self.repeated_acls.remove(&id);
            let _is_new = self.image.try_replay(&Record::AccessControlEntry(AccessControlEntryRecord { id, acl }));
        }
    }
}

/// Adjusts a record of Kafka so that it has the same effect in Milena as in Kafka. Returns false if Kafka ignores the
/// record at this `metadata.version`.
pub fn normalize_kafka_record(record: &mut Record, metadata_version: i16) -> bool {
    // Milena treats every directory id except the unassigned one as a real disk.
    let forget_unknown = |directories: &mut Vec<Uuid>| {
        directories.iter_mut().filter(|it| **it == MIGRATING_DIRECTORY).for_each(|it| *it = UNASSIGNED_DIRECTORY);
    };
    match record {
        Record::Config(config) => return config.value.is_none() || !is_ignored(config, metadata_version),
        Record::Partition(partition) if partition.directories.len() != partition.replicas.len() => {
            partition.directories = vec![UNASSIGNED_DIRECTORY; partition.replicas.len()];
        }
        Record::Partition(partition) => forget_unknown(&mut partition.directories),
        Record::PartitionChange(change) => change.directories.iter_mut().for_each(forget_unknown),
        _ => {}
    }
    true
}

/// Kafka 4 ignores the removed keys that are still in its log.
fn is_ignored(config: &ConfigRecord, metadata_version: i16) -> bool {
    let is_of = |kind: ConfigResourceType| config.resource_type == kind.id();
    let is_removed = &*config.name == TIMESTAMP_DIFFERENCE
        || (is_of(ConfigResourceType::Topic) && removed_definition(&config.name).is_some());
    is_removed && metadata_version >= KAFKA_4
}

/// An adoption keeps these keys, and refuses those that differ from the configuration file.
fn is_ignored_for_tls(record: &Record) -> bool {
    let Record::Config(config) = record else { return false };
    config.resource_type == ConfigResourceType::Broker.id()
        && TLS_KEYS_THAT_KAFKA_IGNORES.iter().any(|key| config.name.ends_with(key))
}

fn forget_ignored_configs(image: &mut MetadataImage, metadata_version: i16) {
    for (resource, configs) in image.configs.clone().iter() {
        for name in configs.keys() {
            let (resource_type, resource_name) = (resource.resource_type.id(), Arc::clone(&resource.name));
            let removal = ConfigRecord { resource_type, resource_name, name: Arc::clone(name), value: None };
            if is_ignored(&removal, metadata_version) {
                let _existed = image.try_replay(&Record::Config(removal));
            }
        }
    }
}
