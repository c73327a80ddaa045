//! Every batch that the source has committed, as its leader had it before compaction and retention.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use milena_metadata::image::MetadataImage;
use milena_protocol::record_batch::BatchHeader;
use milena_replica::replica::partition::Partition;
use milena_storage::batch_headers;
use uuid::Uuid;

use crate::cluster::Cluster;

const READ_BYTES_MAX: usize = 1 << 20;

/// A topic's id, and the index of a partition.
pub(super) type Place = (Uuid, i32);

/// A batch, or a message of format 0 or 1.
pub(super) struct Batch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Vec<u8>,
}

/// The history of one partition.
#[derive(Default)]
pub(super) struct Log {
    /// By their last offsets.
    pub(super) batches: BTreeMap<i64, Batch>,
    /// The highest log start that a leader has had.
    pub(super) start: i64,
    /// The highest high watermark.
    pub(super) end: i64,
}

/// The history of all partitions.
#[derive(Default)]
pub(super) struct Ledger {
    /// The newest metadata that a node has shown.
    image: Option<Arc<MetadataImage>>,
    /// By broker and place. A node that stops in order still leads, so its replicas stay here.
    replicas: BTreeMap<(i32, Place), Weak<Partition>>,
    pub(super) logs: BTreeMap<Place, Log>,
    /// A node that starts may lead before its replicas can be seen.
    pub(super) may_be_behind: bool,
}

impl Ledger {
    /// Finds new metadata and new replicas, and reads them.
    pub(super) fn look(&mut self, source: &Cluster) {
        self.image = newest(self.image.take(), source);
        self.may_be_behind = source.machines.iter().any(|machine| machine.is_starting());
        self.replicas.retain(|_, replica| replica.strong_count() > 0);
        self.replicas.extend(replicas(source).into_iter().map(|(key, replica)| (key, replica.weak())));
        self.read_leaders();
    }

    /// Notes what the leaders have committed since the last call.
    pub(super) fn read_leaders(&mut self) {
        for ((_, place), replica) in &self.replicas {
            let Some(leader) = replica.upgrade().filter(|it| it.leader_epoch().is_some()) else { continue };
            let (log, end) = (self.logs.entry(*place).or_default(), leader.high_watermark());
            log.start = log.start.max(leader.log_start_offset());
            if end > log.end
                && let Some(batches) = read(&leader, log.end.max(leader.reader().log_start_offset()), end)
            {
                log.batches.extend(batches.into_iter().map(|batch| (batch.header.last_offset(), batch)));
                log.end = end;
            }
        }
    }

    pub(super) fn has_topic(&self, id: Uuid) -> bool {
        self.image.as_ref().is_some_and(|image| image.topics.by_id(id).is_some())
    }

    /// The producers that have written to a topic.
    pub(super) fn producer_ids(&self, topic: &str) -> BTreeSet<i64> {
        let id = self.image.as_ref().and_then(|image| image.topics.by_name(topic)).map(|topic| topic.id);
        let logs = self.logs.iter().filter(|((topic_id, _), _)| Some(*topic_id) == id);
        logs.flat_map(|(_, log)| log.batches.values()).map(|batch| batch.header.producer_id).collect()
    }
}

/// Whether a mirror leaves this topic out.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__")
}

/// The newer of `known` and the metadata that the nodes show now.
pub(super) fn newest(known: Option<Arc<MetadataImage>>, cluster: &Cluster) -> Option<Arc<MetadataImage>> {
    known.into_iter().chain(cluster.image()).max_by_key(|image| image.offset)
}

/// The replicas of the clients' topics on the brokers that serve, by broker and place.
pub(super) fn replicas(cluster: &Cluster) -> BTreeMap<(i32, Place), Arc<Partition>> {
    let mut found = BTreeMap::new();
    for machine in &cluster.machines {
        let Some(node) = machine.node() else { continue };
        let image = node.image();
        for topic in image.topics.iter().filter(|topic| !is_internal(&topic.name)) {
            for &index in topic.partitions.keys() {
                if let Some(replica) = node.replicas.get(topic.id, index).ok().filter(|it| !it.is_retired()) {
                    found.insert((machine.id, (topic.id, index)), replica);
                }
            }
        }
    }
    found
}

/// The batches of a replica from the one that holds `from` up to `to`, which is exclusive. `None` if they cannot be read now.
pub(super) fn read(replica: &Partition, mut from: i64, to: i64) -> Option<Vec<Batch>> {
    let mut found = Vec::new();
    while from < to {
        let Some(range) = replica.reader().read(from, READ_BYTES_MAX, to, true).ok()?.range else { break };
        let mut bytes = vec![0; range.len];
        range.source.read_exact_at(&mut bytes, range.position).ok()?;

        let (before, mut rest) = (from, &bytes[..]);
        for header in batch_headers(&bytes) {
            let (batch, following) = rest.split_at(header.size_in_bytes());
            (from, rest) = (header.next_offset(), following);
            found.push(Batch { header, bytes: batch.to_vec() });
        }
        if from <= before {
            return None;
        }
    }
    Some(found)
}
