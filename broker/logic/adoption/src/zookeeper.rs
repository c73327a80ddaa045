//! Makes Milena's first metadata from the znodes of a Kafka 2 or 3. Sources: `ZkData`, `ZkMigrationClient`.
//!
//! Equal znodes and disks give the same image on every node. It has no broker registrations and no leaders: a partition gets
//! its leader when the first in-sync replica is unfenced, as after a restart of all Kafka brokers.
//!
//! Absent: the comparison of the cluster id with `meta.properties`, and the check for running brokers, which a dry run
//! allows.

mod configs;
mod import;
mod security;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::BTreeMap;

use milena_metadata::image::METADATA_VERSION;
use milena_metadata::record::{FeatureLevelRecord, ProducerIdsRecord};
use milena_metadata::{MetadataImage, Record};
use milena_zookeeper::KafkaCluster;
use serde::Deserialize;
use uuid::Uuid;

use crate::Blocker;
use import::{Import, Obstacle, json};

pub use topics::{in_sync_brokers, local_topic_ids};

/// 4.3-IV0. A higher level cannot be lowered again, would prevent a release to Kafka 4.3, and would activate ALLOW ACLs
/// for networks that Kafka with ZooKeeper ignored. Kafka's other features stay at 0 until the operator raises them.
const METADATA_LEVEL: i16 = 30;
const PRODUCER_ID_BLOCK: &str = "/latest_producer_id_block";

/// The image that Milena begins with, like that of [`adopt::image`](crate::adopt::image). `on_disks` has the result of [`local_topic_ids`] for each node
/// that is known so far.
pub fn image(
    znodes: &KafkaCluster,
    on_disks: &BTreeMap<i32, BTreeMap<String, Uuid>>,
) -> Result<MetadataImage, Vec<Blocker>> {
    let Some(cluster_id) = znodes.cluster_id() else {
        return Err(vec![Blocker::new(
            "ZooKeeper has no cluster id in /cluster/id, so it does not contain the metadata of this Kafka cluster",
            "Check zookeeper.connect with its chroot, and start ZooKeeper on the data that Kafka used",
        )]);
    };

    let mut import = Import::new(znodes, cluster_id);
    let level = FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: METADATA_LEVEL };
    import.add(METADATA_VERSION, Record::FeatureLevel(level));
    if znodes.znodes.contains_key("/migration") {
        import.refuse(Obstacle::Migration, "/migration");
    }

    topics::import(&mut import, on_disks);
    configs::import(&mut import);
    security::import_acls(&mut import);
    security::import_tokens(&mut import);
    import_producer_ids(&mut import);
    import.finish()
}

fn import_producer_ids(import: &mut Import<'_>) {
    #[derive(Deserialize)]
    struct Block {
        broker: i32,
        /// Inclusive.
        block_end: String,
    }

    // The znode is empty until a broker takes the first block.
    let Some(znode) = import.kafka.znodes.get(PRODUCER_ID_BLOCK).filter(|znode| !znode.data.is_empty()) else { return };
    let record = json(znode).and_then(|Block { broker, block_end }| {
        let next_producer_id = block_end.parse::<i64>().ok()?.checked_add(1).filter(|next| *next > 0)?;
        Some(Record::ProducerIds(ProducerIdsRecord { broker_id: broker, broker_epoch: -1, next_producer_id }))
    });
    import.add_or_refuse(PRODUCER_ID_BLOCK, record);
}
