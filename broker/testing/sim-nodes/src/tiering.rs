//! Tiers the topics of the other clients, which must not notice. Their records stay on the disks for a second.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use milena_metadata::ConfigResourceType;
use milena_metadata::record::Tier;
use milena_protocol::kafka_uuid;
use milena_storage::batch_headers;
use milena_tier::{Kind as ObjectKind, Manifest, ObjectId};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::configs::alter_resource;
use crate::history::Batch;
use crate::world::{Kind, World};
use crate::{produce, store, transactions};

/// Lines of every node's file. The cache holds one chunk, so that reads keep meeting the store.
pub(crate) const PROPERTIES: &str = "remote.log.storage.system.enable=true\nrsm.config.dir=/store\n\
    rsm.config.fetch.chunk.cache.size=1\nremote.log.manager.task.interval.ms=500\n\
    remote.log.manager.task.retry.backoff.max.ms=2000\nlog.retention.check.interval.ms=1000\n\
    log.initial.task.delay.ms=0\nlog.segment.delete.delay.ms=1000\n";
const CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "delete"),
    ("segment.ms", "2000"),
    ("local.retention.ms", "1000"),
    ("remote.storage.enable", "true"),
];

/// Partitions and their tiers, by the prefixes of their objects.
type Tiers = BTreeMap<String, (i32, Tier)>;

/// The newest metadata offset that a node has shown, and the tiers of `records` there.
static NEWEST: Mutex<(i64, Tiers)> = Mutex::new((-1, BTreeMap::new()));

/// The tiered topics. That of the transactions is compacted at first.
pub(crate) fn topics(world: &World) -> impl Iterator<Item = &'static str> + use<> {
    let has_transactions = world.is_strict() && !world.has(Kind::Policies);
    [produce::TOPIC].into_iter().chain(has_transactions.then_some(transactions::TOPIC))
}

/// Returns when the topic is tiered.
pub(crate) async fn switch_on(cluster: Arc<Cluster>, topic: &'static str) {
    let mut client = produce::client(cluster.world.brokers);
    for (key, value) in CONFIGS {
        loop {
            sleep(LOOK_AGAIN).await;
            let broker = rand::random_range(1..=cluster.world.brokers);
            if alter_resource(&mut client, broker, (ConfigResourceType::Topic, topic), &[key], Some(value)).await {
                break;
            }
        }
    }
}

/// Notes what is committed. Nothing deletes records of this topic, so its start must not move.
pub(crate) fn observe(cluster: &Cluster) -> Result<(), String> {
    if !cluster.world.has(Kind::Tiering) {
        return Ok(());
    }
    let mut newest = NEWEST.lock();
    let images = cluster.machines.iter().filter_map(|machine| machine.newest_image());
    let Some(image) = images.filter(|image| image.offset > newest.0).max_by_key(|image| image.offset) else {
        return Ok(());
    };
    let Some((topic, cluster_id)) = image.topics.by_name(produce::TOPIC).zip(image.cluster.as_ref()) else {
        return Ok(());
    };

    newest.0 = image.offset;
    for &index in topic.partitions.keys() {
        let tier = image.tiers.get(topic.id, index);
        if tier.start > 0 {
            return Err(format!("{}-{index} loses its records below {}", topic.name, tier.start));
        }
        newest.1.insert(format!("{}/{}/{index}/", cluster_id.cluster_id, kafka_uuid::encode(topic.id)), (index, tier));
    }
    Ok(())
}

/// The metadata goes back to an earlier offset.
pub(crate) fn forget() {
    *NEWEST.lock() = (-1, BTreeMap::new());
}

/// The names of the committed manifests of `records`, and of all that they reach.
pub(crate) fn objects_of_records() -> Vec<(i32, ObjectKind, String)> {
    let mut found = Vec::new();
    for (prefix, (partition, tier)) in &NEWEST.lock().1 {
        let Some(id) = ObjectId::of_manifest(tier) else { continue };
        let manifest = id.object(ObjectKind::Manifest);
        // No run is long enough for a page.
        let catalog = Manifest::decode(id, &get(&format!("{prefix}{manifest}"))).and_then(|it| it.with_pages(&[]));
        let catalog = catalog.expect("a sound manifest");
        let objects = catalog.objects_below(i64::MAX).chain([manifest]);
        found.extend(objects.map(|it| (*partition, it.kind, format!("{prefix}{it}"))));
    }
    found
}

fn get(name: &str) -> Bytes {
    store::object(name).unwrap_or_else(|| panic!("{name} is committed and gone"))
}

/// Whether the store has the committed manifests of `records`, and each leader's log continues its tier.
pub(crate) fn is_continued(cluster: &Cluster) -> bool {
    let continues = |prefix: &str, index: i32, tier: &Tier| {
        let manifest = ObjectId::of_manifest(tier)?.object(ObjectKind::Manifest);
        store::object(&format!("{prefix}{manifest}"))?;
        let leader = cluster.image()?.topics.partition(produce::TOPIC, index).filter(|it| it.has_leader())?.leader;
        let leader = cluster.replica(leader, produce::TOPIC, index).filter(|it| it.leader_epoch().is_some())?;
        (leader.reader().log_start_offset() <= tier.end()).then_some(())
    };
    let tiers = &NEWEST.lock().1;
    !tiers.is_empty() && tiers.iter().all(|(prefix, (index, tier))| continues(prefix, *index, tier).is_some())
}

/// The batches of `records` in the objects that the committed manifests reach, in order.
pub(crate) fn batches_of_records() -> Vec<Batch> {
    let mut found = Vec::new();
    for (partition, kind, name) in objects_of_records() {
        let bytes = get(&name);
        if matches!(kind, ObjectKind::Chunk(_)) {
            found.extend(batch_headers(&bytes).map(|it| Batch { partition, offset: it.base_offset, crc: it.crc }));
        }
    }
    found.sort_unstable();
    found
}

/// Returns when every leader has uploaded its closed segments.
pub(crate) async fn until_tiered(cluster: Arc<Cluster>) {
    let is_tiered = |topic: &str| {
        let image = cluster.image()?;
        image.topics.by_name(topic)?.partitions.iter().try_for_each(|(index, partition)| {
            let leader = partition.has_leader().then(|| cluster.replica(partition.leader, topic, *index))??;
            (leader.reader().closed_from(leader.tier()?.end()).0 == 0).then_some(())
        })
    };
    while topics(&cluster.world).any(|topic| is_tiered(topic).is_none()) {
        sleep(LOOK_AGAIN).await;
    }
}
