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

/// Milena's own feature. It says which metadata records and which messages between nodes may be used.
///
/// | level | what it allows |
/// |---|---|
/// | 0 | what releases without this feature read and write |
/// | 1 | every node names its levels when it connects, and refuses records that it cannot read; replicas report how far they have compacted; markers of several producers share a request |
/// | 2 | the records `Adopted` and `Guard`, and the guard in `meta.properties` |
/// | 3 | tiered storage: the records `Tier` and `DeletedTier`, and the operation that writes them |
/// | 4 | mirrors: the record `Mirror`, and the operation that writes it |
/// | 5 | replicas compare their logs and repair each other: the request ReplicaCheck |
/// | 6 | elections after an outage: dead brokers leave an ISR together, witnesses end a wait, and a partition records such an election |
/// | 7 | a partition records its incomplete replicas, those that an election has passed over, and its lost offsets |
/// | 8 | backups: the request that holds commits, and topics that a restore creates and fills |
/// | 9 | ACLs for the groups in OAuth tokens, and the topic configs of schema validation |
/// | 10 | ALLOWs for every spelling of an address; the origin of `min.insync.replicas`; the log's epoch in share states |
pub const MILENA_VERSION: &str = "milena.version";
/// The highest level of [`MILENA_VERSION`] that this release supports. New clusters begin with it.
pub const MILENA_VERSION_MAX: i16 = 10;
/// The lowest level of [`MILENA_VERSION`] at which every node can read the guard.
pub(crate) const GUARD_LEVEL: i16 = 2;

/// The features that this release supports: (feature, lowest level, highest level).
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

/// The ranges of [`SUPPORTED_FEATURES`] that were narrower in release 0.6.0, which follows Kafka 4.3.
pub const KAFKA_4_3_FEATURES: [(&str, i16, i16); 2] = [(METADATA_VERSION, 7, 30), (SHARE_VERSION, 0, 1)];

/// Marks the registration of a broker that reads the records of ACLs, credentials and quotas. Clients never see it.
pub const SECURITY_RECORDS: &str = "milena.security.records";

/// Marks the registration of a broker that proves its identity in each fetch. Clients never see it.
pub const FETCH_PROOF: &str = "milena.fetch.proof";

/// Marks the registration of a broker that reports its logs for elections. Clients never see it.
pub const LOG_REPORTS: &str = "milena.log.reports";

/// Marks the registration of a broker that serves several fetchers of one follower. Clients never see it.
pub const FETCH_LANES: &str = "milena.fetch.lanes";

/// Marks the registration of a broker that applies ACLs to the groups in OAuth tokens. Clients never see it.
pub const GROUP_ACLS: &str = "milena.group.acls";

/// Marks the registration of a broker that accepts OAuth tokens, and does not read their groups. Clients never see it.
pub const IGNORED_GROUPS: &str = "milena.ignored.groups";

/// With a topic's name after it, marks the registration of a broker whose schema registry uses that topic.
pub const SCHEMAS_IN: &str = "milena.schemas.in.";

/// The features that every broker registers with.
pub fn registered_features() -> impl Iterator<Item = &'static (&'static str, i16, i16)> {
    SUPPORTED_FEATURES.iter().chain(&[
        (SECURITY_RECORDS, 0, 0),
        (FETCH_PROOF, 0, 0),
        (LOG_REPORTS, 0, 0),
        (FETCH_LANES, 0, 0),
    ])
}

/// The finalized feature levels. A feature at level 0 is not listed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeaturesImage {
    pub(super) finalized: OrdMap<Arc<str>, i16>,
    /// Whether the controllers are Apache Kafka's. No record stores this.
    pub(super) is_joined: bool,
}

/// Whether a joined broker has a capability. Kafka's controllers have no [`MILENA_VERSION`], so the level says nothing there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhileJoined {
    On,
    Off,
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

    /// Whether the cluster has a capability that came with this level of [`MILENA_VERSION`].
    fn has(&self, level: i16, while_joined: WhileJoined) -> bool {
        if self.is_joined { while_joined == WhileJoined::On } else { self.milena_version() >= level }
    }

    /// Whether followers and leaders tell each other how far they have compacted.
    pub fn replicas_report_compaction(&self) -> bool {
        self.has(1, WhileJoined::Off)
    }

    /// Whether every node waits for the quorum leader as long as Kafka's keys configure. Release 0.1.0 waits 600 ms.
    pub fn has_configured_voter_timeouts(&self) -> bool {
        self.has(1, WhileJoined::On)
    }

    /// Whether every broker appends all transaction markers of a request at once. Release 0.1.0 waits for each, so a
    /// marker could come too late.
    pub fn takes_markers_together(&self) -> bool {
        self.has(1, WhileJoined::On)
    }

    /// Whether the last known ELR may name more replicas than the last leader. Release 0.1.0 then does not elect that leader.
    pub fn remembers_replicas(&self) -> bool {
        self.has(1, WhileJoined::Off)
    }

    /// Whether every node reads the records of tiered storage.
    pub fn allows_tiering(&self) -> bool {
        self.has(3, WhileJoined::Off)
    }

    /// Whether every node reads the records of mirrors.
    pub fn allows_mirrors(&self) -> bool {
        self.has(4, WhileJoined::Off)
    }

    /// Whether every broker holds commits for a backup, and every node reads the records of a restore.
    pub fn allows_backups(&self) -> bool {
        self.has(8, WhileJoined::Off)
    }

    /// Whether every node can apply ACLs to the groups in OAuth tokens.
    pub fn allows_group_acls(&self) -> bool {
        self.has(9, WhileJoined::Off)
    }

    /// Whether every broker checks the schema ids of the topics that are configured for it.
    pub fn validates_schemas(&self) -> bool {
        self.has(9, WhileJoined::Off)
    }

    /// Whether every node applies a DENY for a group to a login whose groups are unknown.
    pub fn denies_unknown_groups(&self) -> bool {
        self.has(10, WhileJoined::Off)
    }

    /// Whether every node applies an ALLOW to each spelling of its address. A DENY needs no level.
    pub fn allows_address_spellings(&self) -> bool {
        self.has(10, WhileJoined::Off)
    }

    /// Whether every controller keeps track of whether `min.insync.replicas` came from a file.
    pub fn tracks_min_isr_origin(&self) -> bool {
        self.has(10, WhileJoined::Off)
    }

    /// Whether every leader writes a share group's state with its current leader epoch.
    pub fn share_writes_have_current_epoch(&self) -> bool {
        self.has(10, WhileJoined::Off)
    }

    /// Whether every broker compares its replicas with others, and serves batches for their repair.
    pub fn checks_replicas(&self) -> bool {
        self.has(5, WhileJoined::Off)
    }

    /// Whether a diverged compacted log waits for a rebuild from its leader. Kafka does not serve the requests of a rebuild.
    pub fn rebuilds_diverged_logs(&self) -> bool {
        self.has(0, WhileJoined::Off)
    }

    /// Whether the dead members of an ISR leave it together, and an election may trust witnesses in place of absent replicas.
    pub fn elects_by_witnesses(&self) -> bool {
        self.has(6, WhileJoined::Off)
    }

    /// Whether partitions have a [`PartitionIntegrity`](crate::integrity::PartitionIntegrity).
    pub fn records_integrity(&self) -> bool {
        self.has(7, WhileJoined::Off)
    }

    /// Whether every leader knows the leader epochs whose batches compaction has removed.
    pub fn keeps_compacted_epochs(&self) -> bool {
        self.has(7, WhileJoined::Off)
    }

    /// Whether every release that can run in this cluster reads the file `milena-logs.integrity`.
    pub fn reads_integrity_file(&self) -> bool {
        self.has(7, WhileJoined::On)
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
