//! Turns the batches of a KRaft log into an image. Pure.
//!
//! A record that Kafka's own replay rejects is damage, and one that Milena does not know is a refusal. A metadata transaction
//! counts only if it has ended. Source: `MetadataBatchLoader`, the `*Delta` classes, `ActivationRecordsGenerator`.

use std::collections::BTreeMap;

use milena_metadata::acl::Acl;
use milena_metadata::image::KRAFT_VERSION;
use milena_metadata::record::AccessControlEntryRecord;
use milena_metadata::{ConfigResourceType, MetadataImage, Record, RecordError};
use milena_protocol::BatchView;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::wire::{Encoding, Reader, WireError};
use uuid::Uuid;

use super::{KraftLog, ReadError, Voter, voters};
use crate::Refusal;
use crate::batches::each_record;

const ZK_MIGRATION_STATE: u32 = 21;
const BEGIN_TRANSACTION: u32 = 23;
const END_TRANSACTION: u32 = 24;
const ABORT_TRANSACTION: u32 = 25;
const REGISTER_CONTROLLER: u32 = 27;
const UNREGISTER_CONTROLLER: u32 = 29;

/// The values of `ZkMigrationState` without a migration: none, and finished.
const NOT_MIGRATING: [i8; 2] = [0, 3];

pub(super) struct Replay {
    state: State,
    /// The state before the open transaction.
    before_transaction: Option<State>,
    kraft_version: i16,
    voters: Vec<Voter>,
    is_at_footer: bool,
}

#[derive(Clone)]
struct State {
    image: MetadataImage,
    /// Kafka can have one ACL under two ids, and the image cannot. So ACLs enter the image at the end.
    acls: BTreeMap<Uuid, Acl>,
    migration: i8,
}

impl From<WireError> for ReadError {
    fn from(error: WireError) -> Self {
        Self::Damaged(format!("a record is malformed: {error}"))
    }
}

impl Replay {
    pub(super) fn new() -> Self {
        let state = State { image: MetadataImage::empty(), acls: BTreeMap::new(), migration: 0 };
        Self { state, before_transaction: None, kraft_version: 0, voters: Vec::new(), is_at_footer: false }
    }

    /// Replays the records from `first_offset` on. A snapshot may end inside of a batch.
    pub(super) fn batch(&mut self, batch: &BatchView<'_>, first_offset: i64) -> Result<(), ReadError> {
        let header = batch.header();
        let malformed = || ReadError::Damaged(format!("the batch at offset {} is malformed", header.base_offset));
        each_record(batch, malformed, |record| {
            let offset = header.base_offset.saturating_add(record.offset_delta.into());
            let value = record.value.unwrap_or_default();
            self.is_at_footer = false;
            if offset < first_offset {
                Ok(())
            } else if header.attributes.is_control() {
                self.control_record(record.key.and_then(ControlRecordType::parse).ok_or_else(malformed)?, value)
            } else {
                self.metadata_record(offset, value)
            }
        })
    }

    /// Drops the metadata, and keeps the voters.
    pub(super) fn forget_metadata(&mut self) {
        self.state = Self::new().state;
    }

    /// Whether the last record was the footer of a snapshot.
    pub(super) fn is_at_footer(&self) -> bool {
        self.is_at_footer
    }

    /// The result. Kafka's next leader would abort an open transaction.
    pub(super) fn finish(self, end_offset: i64, epoch: i32) -> Result<KraftLog, ReadError> {
        let State { mut image, acls, migration } = self.before_transaction.unwrap_or(self.state);
        if !NOT_MIGRATING.contains(&migration) {
            let reason = "Kafka's migration from ZooKeeper to KRaft is not finished";
            return Err(Refusal::new(reason, "Finish or revert the migration to KRaft with Kafka").into());
        }

        for (id, acl) in acls {
            let _is_new = image.try_replay(&Record::AccessControlEntry(AccessControlEntryRecord { id, acl }));
        }
        (image.offset, image.epoch) = (end_offset - 1, epoch);
        Ok(KraftLog { epoch, end_offset, image, voters: (self.kraft_version == 1).then_some(self.voters) })
    }

    fn control_record(&mut self, kind: ControlRecordType, value: &[u8]) -> Result<(), ReadError> {
        let mut reader = Reader::new(value, Encoding::Flexible);
        match (kind, reader.int16()?) {
            (ControlRecordType::LeaderChange | ControlRecordType::SnapshotHeader, _) => {}
            (ControlRecordType::SnapshotFooter, _) => self.is_at_footer = true,
            (ControlRecordType::KraftVoters, 0) => self.voters = voters::decode(&mut reader)?,
            (ControlRecordType::KraftVersion, 0) => match reader.int16()? {
                level @ (0 | 1) => self.kraft_version = level,
                level => return Err(unknown(&format!("{KRAFT_VERSION} {level}"))),
            },
            (_, version) => return Err(unknown(&format!("version {version} of control record type {}", kind.id()))),
        }
        Ok(())
    }

    fn metadata_record(&mut self, offset: i64, value: &[u8]) -> Result<(), ReadError> {
        let mut reader = Reader::new(value, Encoding::Flexible);
        let (frame_version, api_key) = (reader.unsigned_varint()?, reader.unsigned_varint()?);
        let makes_sense = match (frame_version, api_key, reader.unsigned_varint()?) {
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
                Err(error) => return Err(unknown(&error.to_string())),
            },
        };
        if makes_sense {
            return Ok(());
        }
        Err(ReadError::Damaged(format!("the record of type {api_key} at offset {offset} contradicts earlier records")))
    }
}

impl State {
    /// Returns whether the record makes sense.
    fn replay(&mut self, record: Record) -> Result<bool, ReadError> {
        let image = &mut self.image;
        match &record {
            Record::Cluster(_)
            | Record::Adopted(_)
            | Record::Guard
            | Record::Tier(_)
            | Record::DeletedTier { .. }
            | Record::Mirror(_) => {
                return Err(unknown(&RecordError::UnknownRecord(record.api_key()).to_string()));
            }
            Record::AccessControlEntry(entry) => _ = self.acls.insert(entry.id, entry.acl.clone()),
            Record::RemoveAccessControlEntry { id } => _ = self.acls.remove(id),
            // Kafka skips these, too.
            Record::FeatureLevel(feature) if &*feature.name == KRAFT_VERSION => {}
            Record::Config(config) if ConfigResourceType::from_id(config.resource_type).is_none() => {}
            Record::RemoveUserScramCredential { .. } | Record::RemoveDelegationToken { .. } => {
                let _existed = image.try_replay(&record);
            }
            // A migration from ZooKeeper that was begun again repeats its records.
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
}

fn unknown(what: &str) -> ReadError {
    let reason = format!("Kafka's metadata log has a record that Milena cannot read ({what})");
    Refusal::new(reason, "Milena reads the logs of Apache Kafka 3.3 to 4.4. Try a newer Milena").into()
}
