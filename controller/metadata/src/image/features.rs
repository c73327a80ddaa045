//! The finalized feature levels.

use std::sync::Arc;

use imbl::OrdMap;

use crate::record::{FeatureLevelRecord, Record};

/// The feature that says which metadata records may be written.
pub const METADATA_VERSION: &str = "metadata.version";
/// The feature that says whether the quorum's own log names its voters (KIP-853).
pub const KRAFT_VERSION: &str = "kraft.version";
/// The feature of KIP-966.
pub const ELIGIBLE_LEADER_REPLICAS_VERSION: &str = "eligible.leader.replicas.version";

/// The feature of consumer groups with KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// The feature of share groups (KIP-932).
pub const SHARE_VERSION: &str = "share.version";
/// The feature of streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// The feature that says how transactions end (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Milena's own feature. It says which metadata records and which messages between nodes may be used. Code that adds a
/// record or such a message must raise [`MILENA_VERSION_MAX`], and check the level.
///
/// | level | what it allows |
/// |---|---|
/// | below 9 | only stored metadata has these levels: the first active controller [raises](crate::upgrade) them |
/// | 9 | the lowest level at which a cluster runs |
/// | 10 | ALLOWs for every spelling of an address; the origin of `min.insync.replicas`; the log's epoch in share states |
pub const MILENA_VERSION: &str = "milena.version";
/// The highest level of [`MILENA_VERSION`] that this release supports. New clusters begin with it.
pub const MILENA_VERSION_MAX: i16 = 10;
/// An operator requests the guard with an upgrade to this level of [`MILENA_VERSION`].
pub(crate) const GUARD_LEVEL: i16 = 2;

/// The features that this release supports: (feature, lowest level, highest level). Kafka's controllers refuse a joined broker
/// whose range of [`MILENA_VERSION`] excludes 0.
pub const SUPPORTED_FEATURES: &[(&str, i16, i16)] = &[
    (METADATA_VERSION, 7, 33),
    (KRAFT_VERSION, 0, 1),
    (GROUP_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
    (ELIGIBLE_LEADER_REPLICAS_VERSION, 0, 1),
    (SHARE_VERSION, 0, 2),
    (STREAMS_VERSION, 0, 1),
    (MILENA_VERSION, 0, MILENA_VERSION_MAX),
];

/// Every broker's registration has these markers, because the previous release reads them. Clients never see them.
const MARKERS: &[(&str, i16, i16)] = &[
    ("milena.security.records", 0, 0),
    ("milena.fetch.proof", 0, 0),
    ("milena.log.reports", 0, 0),
    ("milena.fetch.lanes", 0, 0),
];

/// Marks the registration of a broker that applies ACLs to the groups in OAuth tokens. Clients never see it.
pub const GROUP_ACLS: &str = "milena.group.acls";

/// Marks the registration of a broker that accepts OAuth tokens, and does not read their groups. Clients never see it.
pub const IGNORED_GROUPS: &str = "milena.ignored.groups";

/// With a topic's name after it, marks the registration of a broker whose schema registry uses that topic.
pub const SCHEMAS_IN: &str = "milena.schemas.in.";

/// The features that every broker registers with.
pub fn registered_features() -> impl Iterator<Item = &'static (&'static str, i16, i16)> {
    SUPPORTED_FEATURES.iter().chain(MARKERS)
}

/// The finalized feature levels. A feature at level 0 is not listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeaturesImage {
    pub(super) finalized: OrdMap<Arc<str>, i16>,
    /// Whether the controllers are Apache Kafka's. No record stores this.
    pub(super) is_joined: bool,
}

impl FeaturesImage {
    /// The finalized level of a feature; 0 when it is off.
    pub fn level(&self, name: &str) -> i16 {
        self.finalized.get(name).copied().unwrap_or(0)
    }

    /// The level of `metadata.version`.
    pub fn metadata_version(&self) -> i16 {
        self.level(METADATA_VERSION)
    }

    /// The level of [`MILENA_VERSION`]. Every node of the cluster supports it. To decide what a node may do, use a named capability.
    pub fn milena_version(&self) -> i16 {
        self.level(MILENA_VERSION)
    }

    /// Whether the cluster has a capability that came with this level of [`MILENA_VERSION`]. A joined broker has none,
    /// because Kafka's controllers do not have that feature.
    fn has(&self, level: i16) -> bool {
        !self.is_joined && self.milena_version() >= level
    }

    /// Whether every node applies a DENY for a group to a login whose groups are unknown.
    pub fn denies_unknown_groups(&self) -> bool {
        self.has(10)
    }

    /// Whether every node applies an ALLOW to each spelling of its address. A DENY needs no level.
    pub fn allows_address_spellings(&self) -> bool {
        self.has(10)
    }

    /// Whether every controller keeps track of whether `min.insync.replicas` came from a file.
    pub fn tracks_min_isr_origin(&self) -> bool {
        self.has(10)
    }

    /// Whether every leader writes a share group's state with its current leader epoch.
    pub fn share_writes_have_current_epoch(&self) -> bool {
        self.has(10)
    }

    /// Whether every broker serves the request TransactionFates.
    pub fn serves_transaction_fates(&self) -> bool {
        self.has(10)
    }

    /// Whether every node keeps the logs and group offsets of deleted topics, and serves the request DeletedTopics.
    pub fn keeps_deleted_topics(&self) -> bool {
        self.has(10)
    }

    /// Whether eligible leader replicas are kept (KIP-966).
    pub fn elr_enabled(&self) -> bool {
        self.level(ELIGIBLE_LEADER_REPLICAS_VERSION) >= 1
    }

    /// The level of `transaction.version`: from 2 on the end of a transaction raises its producer's epoch.
    pub fn transaction_version(&self) -> i16 {
        self.level(TRANSACTION_VERSION)
    }

    /// Whether groups of the consumer protocol (KIP-848) are served.
    pub fn consumer_protocol_enabled(&self) -> bool {
        self.level(GROUP_VERSION) >= 1
    }

    /// Whether share groups are served.
    pub fn share_groups_enabled(&self) -> bool {
        self.level(SHARE_VERSION) >= 1
    }

    /// Whether share groups may have dead-letter topics (KIP-1191).
    pub fn has_dead_letter_topics(&self) -> bool {
        self.level(SHARE_VERSION) >= 2
    }

    /// Whether the host of an ACL may be a network: from `metadata.version` 4.4-IV1 on.
    pub fn has_network_acls(&self) -> bool {
        self.metadata_version() >= 32
    }

    /// Whether controllers can be unregistered: from `metadata.version` 4.4-IV2 on.
    pub fn unregisters_controllers(&self) -> bool {
        self.metadata_version() >= 33
    }

    /// Whether streams groups are served.
    pub fn streams_groups_enabled(&self) -> bool {
        self.level(STREAMS_VERSION) >= 1
    }

    /// A range of levels as Kafka's messages show it.
    pub(crate) fn range(min: i16, max: i16) -> String {
        if min == max { min.to_string() } else { format!("{min}-{max}") }
    }

    /// All finalized features, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, i16)> {
        self.finalized.iter().map(|(name, level)| (name, *level))
    }

    /// Writes `metadata.version` first, because it determines how the other records are read.
    pub(super) fn records(&self, records: &mut Vec<Record>) {
        let record = |name: &Arc<str>, level: i16| {
            Record::FeatureLevel(FeatureLevelRecord { name: Arc::clone(name), feature_level: level })
        };
        records.extend(self.iter().filter(|(name, _)| &***name == METADATA_VERSION).map(|(n, l)| record(n, l)));
        records.extend(self.iter().filter(|(name, _)| &***name != METADATA_VERSION).map(|(n, l)| record(n, l)));
    }
}
