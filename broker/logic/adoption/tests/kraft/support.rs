//! Records, logs and disks for the tests.

use std::path::{Path, PathBuf};

use milena_adoption::Blocker;
use milena_adoption::kraft::{self, KraftLog, ReadError};
use milena_metadata::record::{ConfigRecord, FeatureLevelRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
use milena_metadata::{MetadataImage, Record, UNASSIGNED_DIRECTORY};
use milena_storage::{Disk, SimDisk};
use uuid::Uuid;

pub(crate) const GOLDEN: [&str; 4] = ["3.3.2", "3.9.1", "4.3.1", "4.4.0"];
pub(crate) const TOPIC_ID: Uuid = Uuid::from_u128(1000);

pub(crate) fn in_log(name: &str) -> PathBuf {
    Path::new("/data").join(kraft::DIRECTORY).join(name)
}

pub(crate) fn put(disk: &SimDisk, path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) {
    disk.create_dir_all(path.as_ref().parent().unwrap()).unwrap();
    disk.set_bytes(path.as_ref(), bytes.as_ref());
}

pub(crate) fn golden(release: &str) -> SimDisk {
    let disk = SimDisk::new(1);
    for entry in std::fs::read_dir(format!("{}/tests/kraft/golden/{release}", env!("CARGO_MANIFEST_DIR"))).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_str().unwrap();
        let target = if name == "bootstrap.checkpoint" { Path::new("/data").join(name) } else { in_log(name) };
        put(&disk, target, std::fs::read(&path).unwrap());
    }
    disk
}

pub(crate) fn read(disk: &SimDisk) -> Result<KraftLog, ReadError> {
    kraft::read(disk, Path::new("/data"))
}

pub(crate) fn feature(name: &str, feature_level: i16) -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level })
}

pub(crate) fn config(resource_type: i8, resource: &str, key: &str, value: &str) -> Record {
    let (resource_name, name, value) = (resource.into(), key.into(), Some(value.into()));
    Record::Config(ConfigRecord { resource_type, resource_name, name, value })
}

pub(crate) fn topic(name: &str, id: u128) -> Record {
    Record::Topic(TopicRecord { name: name.into(), topic_id: Uuid::from_u128(id) })
}

pub(crate) fn broker(broker_id: i32) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id,
        is_migrating_zk_broker: false,
        incarnation_id: Uuid::from_u128(7),
        broker_epoch: broker_id.into(),
        end_points: Vec::new(),
        features: Vec::new(),
        rack: None,
        fenced: false,
        in_controlled_shutdown: false,
        log_dirs: Vec::new(),
        cordoned_log_dirs: None,
    }
}

/// Partition 0 of the topic `t`, in leader epoch 5. The first in-sync replica leads.
pub(crate) fn partition(replicas: &[i32], isr: &[i32]) -> PartitionRecord {
    PartitionRecord {
        partition_id: 0,
        topic_id: TOPIC_ID,
        replicas: replicas.to_vec(),
        isr: isr.to_vec(),
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader: isr.first().copied().unwrap_or(-1),
        leader_recovery_state: 0,
        leader_epoch: 5,
        partition_epoch: 8,
        directories: vec![UNASSIGNED_DIRECTORY; replicas.len()],
        eligible_leader_replicas: None,
        last_known_elr: None,
        partial_election_epoch: -1,
        integrity: milena_metadata::integrity::PartitionIntegrity::default(),
    }
}

/// Three brokers, the topic `t` with one partition, and then `more`.
pub(crate) fn cluster(level: i16, partition: PartitionRecord, more: &[Record]) -> MetadataImage {
    let mut records = vec![feature("metadata.version", level), topic("t", 1000), Record::Partition(partition)];
    records.extend([1, 2, 3].map(|id| Record::RegisterBroker(broker(id))));
    records.extend_from_slice(more);
    MetadataImage::from_records(&records, 99, 4)
}

pub(crate) fn adopt(image: MetadataImage) -> Result<MetadataImage, Vec<Blocker>> {
    milena_adoption::adopt::image(&KraftLog { epoch: 4, end_offset: 100, image, voters: None })
}

/// Each text contains its part of `expected`.
#[track_caller]
pub(crate) fn assert_says(texts: &[impl ToString], expected: &[&str]) {
    let texts: Vec<_> = texts.iter().map(ToString::to_string).collect();
    let matches = texts.len() == expected.len() && texts.iter().zip(expected).all(|(text, part)| text.contains(part));
    assert!(matches, "{texts:#?} instead of {expected:?}");
}
