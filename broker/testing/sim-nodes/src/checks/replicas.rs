//! Each replica holds every acknowledged record that retention and compaction allow. The records are read from its disk.
//!
//! A replica must have what the clients were told, and every committed record that another replica has. The second rule also
//! covers the coordinators' topics, whose offsets no client is told.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_protocol::control_record::ControlRecordType;
use milena_protocol::record_batch::{BatchView, batches};
use milena_protocol::records::records;
use milena_replica::replica::partition::Partition;
use milena_storage::batch_headers;
use tokio::time::sleep;

use super::stored::rightly_lies_aside;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::{files, large, mirror, plain, produce, tiering, transactions};

const PAUSE: Duration = Duration::from_secs(3);
/// Retention or DeleteRecords moves the start of these topics. All others keep their first record.
const EXPIRING: [&str; 3] = [plain::TOPIC, mirror::AGING, SHARE_GROUPS_TOPIC];

/// What compaction looks at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    value: Option<Vec<u8>>,
}

/// The log of one broker.
struct Replica {
    broker: i32,
    partition: Arc<Partition>,
    /// Its intact batches, in order.
    bytes: Vec<u8>,
}

/// Checks the large partitions now and then, because the next reassignment may remove a replica that has a hole.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    loop {
        sleep(PAUSE).await;
        for topic in large::TOPICS {
            for replica in (1..=cluster.world.brokers).filter_map(|broker| Replica::read(&cluster, broker, topic, 0)) {
                replica.check_large(&cluster, replica.partition.high_watermark());
            }
        }
    }
}

/// Checks all partitions, as soon as their replicas are in sync. Call it when all clients have ended.
pub(crate) async fn check(cluster: &Cluster) {
    let image = cluster.image().expect("the cluster is whole");
    for topic in image.topics.iter() {
        for (&index, _) in topic.partitions.iter().filter(|(_, it)| it.replicas.len() > 1) {
            let replicas = loop {
                match in_sync(cluster, &topic.name, index) {
                    Some(replicas) => break replicas,
                    None => sleep(LOOK_AGAIN).await,
                }
            };
            compare(cluster, &topic.name, &replicas);
            for replica in &replicas {
                replica.check_large(cluster, i64::MAX);
                if &*topic.name == produce::TOPIC {
                    replica.check_batches(cluster);
                }
            }
        }
    }
}

/// The committed records of whole batches, by offset. Those of a transaction count if its commit marker follows.
pub(crate) fn committed_records(bytes: &[u8]) -> BTreeMap<i64, Record> {
    let (mut committed, mut open) = (BTreeMap::new(), BTreeMap::<i64, Vec<_>>::new());
    for batch in batches(bytes).map_while(Result::ok) {
        let header = batch.header();
        let mut found = records(batch.record_bytes(), header.records_count).map(|record| {
            let record = record.expect("an intact batch");
            let (key, value) = (record.key.unwrap_or_default().to_vec(), record.value.map(<[u8]>::to_vec));
            (header.base_offset + i64::from(record.offset_delta), Record { key, value })
        });
        if header.attributes.is_control() {
            let marker = found.next().and_then(|(_, marker)| ControlRecordType::parse(&marker.key));
            let ended = open.remove(&header.producer_id).filter(|_| marker == Some(ControlRecordType::Commit));
            committed.extend(ended.into_iter().flatten());
        } else if header.attributes.is_transactional() {
            open.entry(header.producer_id).or_default().extend(found);
        } else {
            committed.extend(found);
        }
    }
    committed
}

/// All replicas of a partition, with the leader first. `None` unless all are in sync. A deleted topic has none.
fn in_sync(cluster: &Cluster, topic: &str, index: i32) -> Option<Vec<Replica>> {
    let image = cluster.image()?;
    let Some(partition) = image.topics.partition(topic, index) else { return Some(Vec::new()) };
    if !partition.has_leader() || partition.isr.len() < partition.replicas.len() {
        return None;
    }
    let mut brokers = partition.replicas.clone();
    brokers.sort_by_key(|broker| *broker != partition.leader);
    brokers.into_iter().map(|broker| Replica::read(cluster, broker, topic, index)).collect()
}

/// Each replica has what the others have.
fn compare(cluster: &Cluster, topic: &str, replicas: &[Replica]) {
    let Some(leader) = replicas.first().map(|it| &it.partition) else { return };
    // The topic of the transactions may have had another policy before.
    if !leader.reader().is_compacted() && topic != transactions::TOPIC {
        let logs: Vec<_> = replicas.iter().map(Replica::checksums).collect();
        for (offset, crc) in logs.iter().flat_map(|log| log.range(..leader.high_watermark())) {
            replicas.iter().zip(&logs).for_each(|(replica, log)| replica.require(log, *offset, crc));
        }
        return;
    }

    // Where records may be lost, a replica may have compacted a value in favour of one that was lost later.
    if cluster.world.is_strict() {
        let logs: Vec<_> = replicas.iter().map(|replica| committed_records(&replica.bytes)).collect();
        let all: BTreeMap<_, _> = logs.iter().flatten().collect();
        let last_of_key: BTreeMap<_, _> =
            all.into_iter().map(|(offset, record)| (&record.key, (*offset, record))).collect();
        for (offset, record) in last_of_key.into_values() {
            if record.value.is_some() && offset < leader.last_stable_offset() {
                replicas.iter().zip(&logs).for_each(|(replica, log)| replica.require(log, offset, record));
            }
        }
    }
}

impl Replica {
    /// `None` unless the broker serves and has this replica.
    fn read(cluster: &Cluster, broker: i32, topic: &str, index: i32) -> Option<Self> {
        let partition = cluster.replica(broker, topic, index).filter(|it| !it.is_retired())?;
        let (disk, log_dir) = (cluster.machine(broker).disk(), files::log_dirs(&cluster.world)[partition.log_dir()]);
        let mut bytes = Vec::new();
        for (_, path) in
            files::segments(&disk, topic, index).iter().filter(|(_, it)| it.starts_with(Path::new(log_dir)))
        {
            let file = disk.bytes(path).expect("it was just listed");
            let mut rest = &file[..];
            for header in batch_headers(&file) {
                let Some((batch, following)) = rest.split_at_checked(header.size_in_bytes()) else { break };
                // Messages of formats 0 and 1 are no batches.
                let is_damaged = BatchView::parse(batch).is_ok_and(|batch| !batch.crc_is_valid());
                if !is_damaged && header.last_offset() >= partition.reader().log_start_offset() {
                    bytes.extend_from_slice(batch);
                }
                rest = following;
            }
        }
        Some(Self { broker, partition, bytes })
    }

    /// The checksums of its batches, by their last offsets.
    fn checksums(&self) -> BTreeMap<i64, u32> {
        batch_headers(&self.bytes).map(|header| (header.last_offset(), header.crc)).collect()
    }

    /// Its `log` has `wanted` at this offset, unless retention may have removed it.
    fn require<T: PartialEq>(&self, log: &BTreeMap<i64, T>, offset: i64, wanted: &T) {
        let (name, broker) = (&self.partition.topic_partition, self.broker);
        if let Some(found) = log.get(&offset) {
            return assert!(
                found == wanted,
                "the replicas of {name} differ at offset {offset}, one is on broker {broker}"
            );
        }
        let may_expire =
            EXPIRING.contains(&&*name.topic) || self.partition.tier().is_some_and(|tier| offset < tier.end());
        let start = self.partition.reader().log_start_offset();
        assert!(
            offset < start && may_expire,
            "the replica of {name} on broker {broker} lacks offset {offset}, which another one has; it starts at {start}"
        );
    }

    /// It has the acknowledged records below `end`, if it is of a large partition.
    fn check_large(&self, cluster: &Cluster, end: i64) {
        let (name, history) = (&self.partition.topic_partition, cluster.history.lock());
        let Some(acknowledged) = history.large.get(&*name.topic) else { return };
        let found = committed_records(&self.bytes);
        let is_missing = |(offset, key): &(&i64, &Vec<u8>)| found.get(offset).is_none_or(|record| record.key != **key);
        let missing: Vec<i64> = acknowledged.range(..end).filter(is_missing).map(|(offset, _)| *offset).collect();
        if let Some(first) = missing.first() {
            let (broker, count) = (self.broker, missing.len());
            panic!(
                "the replica of {name} on broker {broker} lacks {count} acknowledged records, the first at offset {first}"
            );
        }
    }

    /// It has the acknowledged batches of `records`. Those below its local start must be in the store.
    fn check_batches(&self, cluster: &Cluster) {
        let (name, start) = (&self.partition.topic_partition, self.partition.reader().log_start_offset());
        let found: BTreeMap<i64, u32> = batch_headers(&self.bytes).map(|it| (it.base_offset, it.crc)).collect();
        let (acknowledged, tiered) = (cluster.history.lock().batches.clone(), tiering::batches_of_records());
        for batch in acknowledged.iter().filter(|batch| batch.partition == name.partition) {
            assert!(
                found.get(&batch.offset) == Some(&batch.crc)
                    || (batch.offset < start && tiered.binary_search(batch).is_ok())
                    || rightly_lies_aside(cluster, batch),
                "the replica of {name} on broker {} lacks the acknowledged {batch:?}",
                self.broker
            );
        }
    }
}
