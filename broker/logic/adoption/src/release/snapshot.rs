//! Writes an image as a KRaft snapshot. Pure: every voter must write the same bytes.
//!
//! The file has a control batch with the header and the voters, batches of metadata records, and a control batch with the footer.
//! The records have the versions of the image's `metadata.version`: an older Kafka that cannot read one starts without topics, and
//! deletes their logs. Source: `RecordsSnapshotWriter`, `MetadataImage.write`.

use bytes::BytesMut;
use milena_metadata::image::KRAFT_VERSION;
use milena_metadata::kraft::{Voter, voters};
use milena_metadata::record::ConfigRecord;
use milena_metadata::topic_config::{TOPIC_CONFIGS, is_of_schema_validation, predecessor, removed_definition};
use milena_metadata::{ConfigResourceType, MetadataImage, Record};
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::records::BatchBuilder;
use milena_protocol::wire::{Encoding, Writer};

use super::leaders::take_leader;
use super::{KAFKA_4_0, oldest_level};
use crate::OWN_FEATURES;
use crate::kraft::snapshot_name;

/// A batch ends at this size. Kafka's limit is 8 MiB.
const BATCH_BYTES: usize = 512 << 10;

/// The name of the snapshot in [`DIRECTORY`](crate::kraft::DIRECTORY), and its bytes. `voters` are those of a dynamic quorum.
///
/// All brokers are fenced. The end offset lies above all offsets of the image, and the epoch above that of an adopted log.
pub fn snapshot(image: &MetadataImage, epoch: i32, voters: Option<&[Voter]>) -> (String, Vec<u8>) {
    let (adopted_offset, adopted_epoch) = image.adopted.as_ref().map_or((0, 0), |it| (it.end_offset, it.epoch));
    let last_offset = image.brokers.iter().map(|broker| broker.epoch).fold(image.offset.max(adopted_offset), i64::max);
    let mut file = File { bytes: Vec::new(), next_offset: 0, epoch: epoch.max(adopted_epoch.saturating_add(1)) };

    let mut batch = file.batch().control(true);
    append_control(&mut batch, ControlRecordType::SnapshotHeader, |writer| writer.int64(0));
    if let Some(voters) = voters {
        append_control(&mut batch, ControlRecordType::KraftVersion, |writer| writer.int16(1));
        append_control(&mut batch, ControlRecordType::KraftVoters, |writer| voters::encode(writer, voters));
    }
    file.append(&batch);

    let mut records = records_for_kafka(image).into_iter().peekable();
    while records.peek().is_some() {
        let mut batch = file.batch();
        while let Some(record) = records.next_if(|_| batch.uncompressed_bytes() < BATCH_BYTES) {
            batch.append(0, None, Some(&record.encode_for_snapshot(image.features.metadata_version())), []);
        }
        file.append(&batch);
    }

    let mut batch = file.batch().control(true);
    append_control(&mut batch, ControlRecordType::SnapshotFooter, |_| {});
    file.append(&batch);
    (snapshot_name(last_offset.saturating_add(1), file.epoch), file.bytes)
}

fn records_for_kafka(image: &MetadataImage) -> Vec<Record> {
    let is_from_zookeeper = image.adopted.as_ref().is_some_and(|adopted| adopted.end_offset == 0);
    let mut records = Vec::new();
    for record in image.records() {
        match record {
            Record::Cluster(_)
            | Record::Guard
            | Record::MinIsrFromFile
            | Record::Tier(_)
            | Record::DeletedTier { .. }
            | Record::Deleted(_)
            | Record::Mirror(_) => {}
            Record::Adopted(adopted) => {
                // An image that release 0.4.0 has built can have a feature in both places.
                let kept = adopted.kept_features.into_iter().filter(|kept| image.features.level(&kept.name) == 0);
                records.extend(kept.map(Record::FeatureLevel));
            }
            Record::FeatureLevel(it) if it.name.starts_with(OWN_FEATURES) || &*it.name == KRAFT_VERSION => {}
            // Older releases demand that this number rises, and begin with 0.
            Record::ProducerIds(ids) if ids.next_producer_id <= 0 => {}
            Record::RegisterBroker(mut broker) => {
                // Kafka would wait for the session of an unfenced broker to end.
                broker.fenced = true;
                broker.features.retain(|feature| !feature.name.starts_with(OWN_FEATURES));
                records.push(Record::RegisterBroker(broker));
            }
            // These lists lack the controller's listener, and Kafka would drop all configs of the broker with them.
            Record::Config(config) if is_from_zookeeper && is_of_listeners(&config) => {}
            // Kafka would reject every later change to the topic's configs.
            Record::Config(config) if is_of_schema_validation(&config.name) => {}
            Record::Config(config) if is_removed_key(&config) => records.extend(replace_removed_key(image, config)),
            Record::Partition(mut partition) => {
                take_leader(image, &mut partition);
                records.push(Record::Partition(partition));
            }
            other => records.push(other),
        }
    }
    records
}

fn is_removed_key(config: &ConfigRecord) -> bool {
    config.resource_type == ConfigResourceType::Topic.id() && removed_definition(&config.name).is_some()
}

/// Kafka 4 gets the successors of a topic key that it has removed. Kafka 3 gets the key, except for `message.format.version`: that
/// has no effect with KRaft, and may name a release that this Kafka does not know.
fn replace_removed_key(image: &MetadataImage, config: ConfigRecord) -> Vec<Record> {
    if oldest_level(image, false) < KAFKA_4_0 && &*config.name != "message.format.version" {
        return vec![Record::Config(config)];
    }
    let stored = image.configs.topic(&config.resource_name);
    let successors = TOPIC_CONFIGS.iter().filter(|key| predecessor(key.name) == Some(&config.name));
    let unset = successors.filter(|key| !stored.contains_key(key.name));
    unset.map(|key| Record::Config(ConfigRecord { name: key.name.into(), ..config.clone() })).collect()
}

fn is_of_listeners(config: &ConfigRecord) -> bool {
    let is_of_broker = config.resource_type == ConfigResourceType::Broker.id();
    is_of_broker && ["listeners", "listener.security.protocol.map"].contains(&&*config.name)
}

/// Appends a control record of version 0.
fn append_control(batch: &mut BatchBuilder, kind: ControlRecordType, write_fields: impl FnOnce(&mut Writer<'_>)) {
    let mut value = BytesMut::new();
    let mut writer = Writer::new(&mut value, Encoding::Flexible);
    writer.int16(0);
    write_fields(&mut writer);
    writer.no_tagged_fields();
    batch.append(0, Some(&kind.key()), Some(&value), []);
}

struct File {
    bytes: Vec<u8>,
    next_offset: i64,
    epoch: i32,
}

impl File {
    fn batch(&self) -> BatchBuilder {
        BatchBuilder::new().base_offset(self.next_offset).leader_epoch(self.epoch)
    }

    fn append(&mut self, batch: &BatchBuilder) {
        self.bytes.extend_from_slice(&batch.build().expect("only compression can fail"));
        self.next_offset += batch.count() as i64;
    }
}
