//! The registered brokers.

use std::sync::Arc;

use imbl::OrdMap;
use uuid::Uuid;

use super::{MetadataImage, PartitionRegistration};
use crate::record::{BrokerEndpoint, BrokerFeature, Record, RegisterBrokerRecord};
use crate::{LOST_DIRECTORY, MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};

/// All registered brokers, fenced ones included.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BrokersImage {
    pub(super) by_id: OrdMap<i32, Arc<BrokerRegistration>>,
    fenced_at: FencedAt,
}

/// For each broker, an offset at or after the record that last fenced it. No record stores it: a node that has loaded a
/// snapshot knows only the snapshot's offset. So the comparison of images ignores it.
#[derive(Debug, Clone, Default, Eq)]
struct FencedAt(OrdMap<i32, i64>);

impl PartialEq for FencedAt {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The registration of one broker, with its current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerRegistration {
    pub id: i32,
    /// The metadata offset of its registration.
    pub epoch: i64,
    /// Identifies one run of the broker's process. Clients must not learn it, because followers prove their identity to
    /// leaders with it.
    pub incarnation_id: Uuid,
    /// Its advertised listeners.
    pub end_points: Vec<BrokerEndpoint>,
    /// The feature levels that it can serve.
    pub features: Vec<BrokerFeature>,
    pub rack: Option<Arc<str>>,
    /// A fenced broker leads nothing and is in no ISR.
    pub fenced: bool,
    /// Whether it is stopping.
    pub in_controlled_shutdown: bool,
    /// Its available log directories, sorted.
    pub log_dirs: Vec<Uuid>,
    /// The log directories that take no new partitions; `None` until the broker has reported them.
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
}

impl BrokerRegistration {
    /// The endpoint of a listener.
    pub fn end_point(&self, listener_name: &str) -> Option<&BrokerEndpoint> {
        self.end_points.iter().find(|end_point| &*end_point.name == listener_name)
    }

    /// Whether its release knows a feature.
    pub fn has_feature(&self, name: &str) -> bool {
        self.features.iter().any(|feature| &*feature.name == name)
    }

    /// Whether it may lead: neither fenced nor stopping.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Whether all its log dirs are cordoned, so that it takes no new replica (KIP-1066).
    pub(crate) fn is_cordoned(&self) -> bool {
        let covers_all = |cordoned: &[Uuid]| self.log_dirs.iter().all(|dir| cordoned.contains(dir));
        !self.log_dirs.is_empty() && self.cordoned_log_dirs.as_deref().is_some_and(covers_all)
    }

    /// Whether this directory of the broker is online. A directory that is not assigned yet counts as online.
    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        match directory {
            LOST_DIRECTORY => false,
            UNASSIGNED_DIRECTORY | MIGRATING_DIRECTORY => true,
            directory => self.log_dirs.contains(&directory),
        }
    }

    pub(super) fn to_record(&self) -> RegisterBrokerRecord {
        RegisterBrokerRecord {
            broker_id: self.id,
            is_migrating_zk_broker: false,
            incarnation_id: self.incarnation_id,
            broker_epoch: self.epoch,
            end_points: self.end_points.clone(),
            features: self.features.clone(),
            rack: self.rack.clone(),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: self.log_dirs.clone(),
            cordoned_log_dirs: self.cordoned_log_dirs.clone(),
        }
    }
}

impl From<&RegisterBrokerRecord> for BrokerRegistration {
    fn from(record: &RegisterBrokerRecord) -> Self {
        let mut log_dirs = record.log_dirs.clone();
        log_dirs.sort_unstable();
        BrokerRegistration {
            id: record.broker_id,
            epoch: record.broker_epoch,
            incarnation_id: record.incarnation_id,
            end_points: record.end_points.clone(),
            features: record.features.clone(),
            rack: record.rack.clone(),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            log_dirs,
            cordoned_log_dirs: record.cordoned_log_dirs.clone(),
        }
    }
}

impl BrokersImage {
    /// Whether a replica is offline: its broker is unregistered or fenced, or its directory is offline
    /// (`KRaftMetadataCache.isReplicaOffline`).
    pub fn is_replica_offline(&self, partition: &PartitionRegistration, replica: i32) -> bool {
        self.get(replica).is_none_or(|broker| {
            broker.fenced
                || !partition.directory(replica).is_some_and(|directory| broker.has_online_directory(directory))
        })
    }

    /// The offline replicas that a partition without a leader waits for: those that had all committed records, or else all.
    pub fn awaited_by(&self, partition: &PartitionRegistration) -> Vec<i32> {
        let offline = partition.replicas.iter().copied().filter(|id| self.is_replica_offline(partition, *id));
        let (complete, others): (Vec<i32>, _) = offline.partition(|id| partition.counts_on(*id));
        if complete.is_empty() { others } else { complete }
    }

    /// The registration of a broker.
    pub fn get(&self, id: i32) -> Option<&Arc<BrokerRegistration>> {
        self.by_id.get(&id)
    }

    /// All brokers, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.by_id.values()
    }

    /// The brokers that are not fenced, sorted by id. Clients learn only of these.
    pub fn alive(&self) -> impl Iterator<Item = &Arc<BrokerRegistration>> {
        self.iter().filter(|broker| !broker.fenced)
    }

    /// Whether the broker is registered and neither fenced nor stopping.
    pub fn is_active(&self, id: i32) -> bool {
        self.get(id).is_some_and(|broker| broker.is_active())
    }

    /// Whether the broker is registered and not fenced.
    pub fn is_unfenced(&self, id: i32) -> bool {
        self.get(id).is_some_and(|broker| !broker.fenced)
    }

    /// The offset of the metadata that a broker must have before it is unfenced: it then knows that it has lost its partitions.
    pub fn offset_to_reach(&self, broker: &BrokerRegistration) -> i64 {
        self.fenced_at.0.get(&broker.id).map_or(broker.epoch, |offset| broker.epoch.max(*offset))
    }

    /// Notes that the records up to `offset` have changed the registration of this broker.
    pub(super) fn note_change(&mut self, id: i32, offset: i64) {
        if self.get(id).is_some_and(|broker| broker.fenced) {
            self.fenced_at.0.insert(id, offset);
        } else {
            self.fenced_at.0.remove(&id);
        }
    }

    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn records(&self, records: &mut Vec<Record>) {
        records.extend(self.iter().map(|broker| Record::RegisterBroker(broker.to_record())));
    }
}

impl MetadataImage {
    /// Whether Apache Kafka made this registration before the cluster was adopted.
    pub fn is_left_by_kafka(&self, broker: &BrokerRegistration) -> bool {
        self.adopted.is_some() && !has_own_features(broker)
    }

    /// Whether this broker of a joined cluster is an Apache Kafka.
    pub fn runs_kafka(&self, id: i32) -> bool {
        self.is_joined() && self.brokers.get(id).is_some_and(|broker| !has_own_features(broker))
    }
}

fn has_own_features(broker: &BrokerRegistration) -> bool {
    broker.features.iter().any(|feature| feature.name.starts_with("milena."))
}
