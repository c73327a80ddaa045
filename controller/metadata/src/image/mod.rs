//! The metadata as of one offset: immutable, made of persistent maps, cheap to clone and to keep.
//!
//! The image changes only by records. [`MetadataImage::apply`] takes a batch of records and returns the next image and
//! the delta. It cannot fail, because the records are already decided. A record that contradicts the image, such as a
//! partition of an unknown topic or a registration change with another epoch, changes only the offset. Only a faulty
//! controller can write such a record. Every node skips it in the same way, and debug builds panic.
//!
//! [`MetadataImage::records`] is the inverse: it returns records that rebuild the same image, and a snapshot consists
//! of them. No IO, no clock, no hash order: the same records give the same image, byte for byte, on every node.

mod acls;
mod apply;
mod brokers;
mod client_quotas;
mod configs;
mod credentials;
mod deleted;
mod delta;
mod features;
mod mirrors;
mod own_configs;
mod retention;
mod tiers;
mod topics;

use crate::record::{AdoptedRecord, ClusterRecord, ProducerIdsRecord, Record};

pub use acls::AclsImage;
pub use brokers::{BrokerRegistration, BrokersImage};
pub use client_quotas::ClientQuotasImage;
pub(crate) use configs::default_broker_config;
pub use configs::{ConfigMap, ConfigResource, ConfigResourceType, ConfigsImage, MIN_INSYNC_REPLICAS};
pub use credentials::{DelegationTokensImage, ScramImage};
pub use deleted::DeletedImage;
pub use delta::{ConfigsDelta, MetadataDelta, TopicChange, TopicsDelta};
pub(crate) use features::GUARD_LEVEL;
pub use features::{
    ELIGIBLE_LEADER_REPLICAS_VERSION, FeaturesImage, GROUP_ACLS, GROUP_VERSION, IGNORED_GROUPS, KRAFT_VERSION,
    METADATA_VERSION, MILENA_VERSION, MILENA_VERSION_MAX, SCHEMAS_IN, SHARE_VERSION, STREAMS_VERSION,
    SUPPORTED_FEATURES, TRANSACTION_VERSION, registered_features,
};
pub use mirrors::MirrorsImage;
pub use own_configs::{ACCEPT_LOSS, own_config};
pub use retention::RETENTION_PAUSED;
pub(crate) use retention::pause_retention;
pub use tiers::{REMOTE_STORAGE_ENABLE, REMOVAL_PAUSED, TiersImage};
pub(crate) use tiers::{is_true, name_store, pause_removal};
pub use topics::{TopicImage, TopicsImage};

pub use crate::registration::PartitionRegistration;

/// The metadata of a cluster as of one offset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MetadataImage {
    /// The offset of the last applied record; -1 before the first.
    pub offset: i64,
    /// The epoch (term) of that record.
    pub epoch: i32,
    /// The topics and their partitions.
    pub topics: TopicsImage,
    /// The registered brokers.
    pub brokers: BrokersImage,
    /// The dynamic configurations.
    pub configs: ConfigsImage,
    /// Whether the cluster's `min.insync.replicas` came from a controller's file, and no operator has set it since.
    pub is_min_isr_from_file: bool,
    /// The finalized feature levels.
    pub features: FeaturesImage,
    /// The state of the allocation of producer ids.
    pub producer_ids: ProducerIdsImage,
    /// The cluster's identity; `None` in metadata that was written before several controllers were possible.
    pub cluster: Option<ClusterRecord>,
    /// Set if the cluster began with the metadata of an Apache Kafka.
    pub adopted: Option<AdoptedRecord>,
    /// Whether every node guards its directories, so that Apache Kafka does not start on them.
    pub is_guarded: bool,
    /// The access control entries.
    pub acls: AclsImage,
    /// The SCRAM credentials.
    pub scram: ScramImage,
    pub delegation_tokens: DelegationTokensImage,
    /// The quotas of users, client ids and addresses.
    pub client_quotas: ClientQuotasImage,
    /// The state of remote storage.
    pub tiers: TiersImage,
    /// The mirrors and their topics.
    pub mirrors: MirrorsImage,
    /// The deleted topics whose files brokers may still have.
    pub deleted: DeletedImage,
}

/// The state of the allocation of producer ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProducerIdsImage {
    /// The first id of the next block.
    pub next_producer_id: i64,
    /// The broker that got the last block; -1 before the first block.
    pub last_broker_id: i32,
    pub last_broker_epoch: i64,
}

impl MetadataImage {
    /// The image before any record.
    pub fn empty() -> Self {
        MetadataImage {
            offset: -1,
            producer_ids: ProducerIdsImage { next_producer_id: 0, last_broker_id: -1, last_broker_epoch: -1 },
            ..MetadataImage::default()
        }
    }

    /// The image of a joined broker before any record.
    pub(crate) fn empty_joined() -> Self {
        let features = FeaturesImage { is_joined: true, ..FeaturesImage::default() };
        MetadataImage { features, is_guarded: true, ..MetadataImage::empty() }
    }

    /// Whether the controllers are those of an Apache Kafka, which this broker has joined.
    pub fn is_joined(&self) -> bool {
        self.features.is_joined
    }

    /// Whether a registered broker applies ACLs to the groups in OAuth tokens.
    pub fn applies_group_acls(&self) -> bool {
        !self.is_joined() && self.brokers.iter().any(|broker| broker.has_feature(GROUP_ACLS))
    }

    /// Whether no broker lets a member of a group escape its DENY.
    pub fn all_brokers_apply_group_acls(&self) -> bool {
        self.applies_group_acls()
            && (self.features.denies_unknown_groups()
                || self.brokers.iter().all(|broker| broker.has_feature(GROUP_ACLS)))
    }

    /// Whether a broker accepts OAuth tokens, and none reads their groups.
    pub fn ignores_group_acls(&self) -> bool {
        !self.applies_group_acls() && self.brokers.iter().any(|broker| broker.has_feature(IGNORED_GROUPS))
    }

    /// The topics that registered brokers name for their schema registries. A topic may be repeated.
    pub fn schema_topics(&self) -> impl Iterator<Item = &str> {
        let features = self.brokers.iter().flat_map(|broker| &broker.features);
        features.filter_map(|feature| feature.name.strip_prefix(SCHEMAS_IN))
    }

    /// Builds the image from the records of a snapshot at this `offset` and `epoch`.
    pub fn from_records(records: &[Record], offset: i64, epoch: i32) -> Self {
        MetadataImage::empty().apply(records, offset, epoch).0
    }

    /// Returns records that rebuild this image. Each record comes after the records that it refers to.
    pub fn records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        self.features.records(&mut records);
        records.extend(self.cluster.clone().map(Record::Cluster));
        records.extend(self.adopted.clone().map(Record::Adopted));
        records.extend(self.is_guarded.then_some(Record::Guard));
        self.brokers.records(&mut records);
        self.topics.records(&mut records);
        self.configs.records(&mut records);
        records.extend(self.is_min_isr_from_file.then_some(Record::MinIsrFromFile));
        self.tiers.records(&mut records);
        self.acls.records(&mut records);
        self.mirrors.records(&mut records);
        self.deleted.records(&mut records);
        self.scram.records(&mut records);
        records.extend(self.delegation_tokens.iter().cloned().map(Record::DelegationToken));
        self.client_quotas.records(&mut records);
        if self.producer_ids != MetadataImage::empty().producer_ids {
            records.push(Record::ProducerIds(ProducerIdsRecord {
                broker_id: self.producer_ids.last_broker_id,
                broker_epoch: self.producer_ids.last_broker_epoch,
                next_producer_id: self.producer_ids.next_producer_id,
            }));
        }
        records
    }
}
