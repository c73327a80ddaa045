//! Why a broker does not start.

use std::path::PathBuf;

use milena_net::listener::ListenerError;
use milena_storage::LogDirError;
use milena_storage::error::DiskError;

/// Why a broker does not start. Each message is one line.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A listener cannot be opened.
    #[error(transparent)]
    Listener(#[from] ListenerError),
    /// A log dir cannot be used.
    #[error(transparent)]
    LogDir(#[from] LogDirError),
    /// The SASL of a listener cannot be set up.
    #[error(transparent)]
    Sasl(#[from] milena_sasl::ConfigError),
    /// A keystore or a truststore cannot be used.
    #[error(transparent)]
    Tls(#[from] milena_config::ConfigError),
    /// A new node has settings that only a node with data may keep.
    #[error("this new node does not start with these settings. {0}")]
    UnsafeForNewNode(String),
    /// The client of the remote store cannot be made.
    #[error("the object store for tiered storage cannot be used: {0}")]
    Store(#[from] milena_object_store::StoreError),
    /// This topic is tiered, and the broker has no store.
    #[error(
        "You have to delete all topics with the property remote.storage.enable=true before disabling tiered storage \
         cluster-wide. {0} is such a topic: configure this broker with remote.log.storage.system.enable=true and the \
         same object store as the other brokers"
    )]
    NoStore(String),
    /// The cluster still runs a release from which no rolling upgrade is possible.
    #[error("this node cannot start beside its cluster: {0}. Nothing was changed")]
    OlderControllers(#[from] milena_controller::OlderControllers),
    /// The active controller has not raised `milena.version` to a level at which this release works.
    #[error("this broker opens no log: {0}")]
    NotUpgraded(String),
    /// A disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// An operating system call failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// `meta.properties` belongs to another node.
    #[error(
        "Stored node id {found} doesn't match previous node id {expected} in {dir}/meta.properties. If you moved your data, make sure your configured node id matches. A new node needs a new directory in log.dirs; keep this one, which may hold the last copies of records."
    )]
    NodeId {
        /// The id in `meta.properties`.
        found: i32,
        /// The configured id.
        expected: i32,
        /// The log dir.
        dir: String,
    },
    /// `meta.properties` belongs to another cluster.
    #[error(
        "Invalid cluster.id in: {dir}/meta.properties. Expected {expected}, but read {found}. If this log dir belongs \
         to another cluster, remove it from log.dirs"
    )]
    ClusterId {
        /// The id in `meta.properties`.
        found: String,
        /// The configured id, or the id in the other log dirs.
        expected: String,
        /// The log dir.
        dir: String,
    },
    /// Apache Kafka's metadata log is in a directory from which it cannot be adopted.
    #[error(
        "{0} contains an Apache Kafka metadata log (__cluster_metadata-0); nothing was changed. To adopt it (migrate \
         from Kafka), set metadata.log.dir and the order of log.dirs as they were for Kafka. Otherwise set log.dirs to \
         other directories, to start without Kafka's data"
    )]
    KafkaMetadata(String),
    /// The directories of an Apache Kafka cannot be adopted.
    #[error(
        "{dir} contains an Apache Kafka metadata log or partitions, and cannot be adopted (migrated to Milena): \
         {reason}"
    )]
    Adoption {
        /// The metadata log dir.
        dir: String,
        /// The reason, with a remedy.
        reason: milena_controller::adoption::Error,
    },
    /// The dynamic configs remove or change a listener of the configuration file.
    #[error("{0}. {remedy}", remedy = milena_config::stored_listeners::REMEDY)]
    OtherListeners(String),
    /// A migration is unfinished, or the broker cannot join a Kafka cluster.
    #[error("{0}")]
    Moving(milena_controller::adoption::Error),
    /// The metadata log is in another log dir than the configured one. Starting would create an empty cluster.
    #[error(
        "{found} contains this node's metadata log, but the configuration expects it in {expected} (the first of \
         log.dirs, or metadata.log.dir); nothing was changed. Check whether the order of log.dirs has changed. Restore \
         that order, or set metadata.log.dir={found}"
    )]
    MetadataElsewhere {
        /// The log dir that has the metadata log.
        found: String,
        /// The configured metadata log dir.
        expected: String,
    },
    /// The log dirs have partitions, but their metadata is missing. Starting would create an empty cluster beside them.
    #[error(
        "{dir} contains partitions (such as {example}) and a meta.properties, but no log dir contains the metadata \
         log that describes them; nothing was changed. Mount or restore the log dir with the metadata log. To start \
         without these partitions, set log.dirs to a new directory, and do not delete the old one"
    )]
    MetadataMissing {
        /// The log dir.
        dir: String,
        /// One of its partitions.
        example: String,
    },
    /// Partitions of a cluster that kept its metadata in ZooKeeper.
    #[error(
        "{0} contains partitions of a ZooKeeper-based Kafka cluster (version=0 in meta.properties); nothing was \
         changed. To adopt them (migrate from Kafka), keep zookeeper.connect in the configuration file, set \
         adoption.from.zookeeper=true on every broker, and stop all Kafka brokers. There is no rollback to ZooKeeper: \
         \"milena storage release\" supports only Kafka 4.3 with KRaft"
    )]
    OfZooKeeper(String),
    /// Two log dirs are copies of each other.
    #[error(
        "{one} and {other} have the same directory.id in meta.properties: one is a copy of the other. Remove one from \
         log.dirs, and keep the newer one"
    )]
    DuplicateDirectoryId { one: String, other: String },
    /// One partition exists in two log dirs.
    #[error(
        "{partition} exists in both {one} and {other}, and only one copy can be correct. Move the wrong copy out of \
         the log dirs"
    )]
    DuplicatePartition { partition: String, one: String, other: String },
    /// A new controller of a dynamic quorum is not formatted, so it does not know the initial voters.
    #[error(
        "controller.quorum.bootstrap.servers lists several controllers, but the metadata log dir is not formatted; \
         nothing was changed. Mount its disk, or first run \"milena storage format -t <cluster id> -c <this file>\" \
         with --initial-controllers, --standalone or --no-initial-controllers"
    )]
    Unformatted,
    /// `initial.controllers` in `meta.properties` cannot be parsed.
    #[error("initial.controllers in {}/meta.properties cannot be read: {reason}", dir.display())]
    InitialControllers {
        /// The metadata log dir.
        dir: PathBuf,
        reason: String,
    },
    /// ZooKeeper shows that this node must not start.
    #[error(transparent)]
    Meeting(#[from] milena_zookeeper::Error),
    /// A new node of a cluster with several nodes cannot find the others. Each node would create its own cluster.
    #[error(
        "{source}. This new node needs ZooKeeper to find the other nodes, because {size_hint} implies a cluster of \
         several nodes. Do one of the following. (1) Start ZooKeeper, or run Milena's zookeeper-server-start.sh if \
         all nodes are on this machine. (2) For a single broker, set the replication factors and minimum in-sync \
         replicas to 1, and list at most one ZooKeeper server. (3) To form a new cluster without ZooKeeper, \
         add these lines to the configuration file of each node: {lines}"
    )]
    NoMeetingPoint {
        /// Why ZooKeeper cannot be used.
        source: milena_zookeeper::Error,
        /// The line of the file that implies other nodes.
        size_hint: String,
        /// The lines to add to this node's configuration file.
        lines: String,
    },
    /// A new node cannot use a remote ZooKeeper, and waiting would not change that.
    #[error(
        "{0}. This new node needs ZooKeeper to find out whether its cluster exists. Correct this, or remove \
         zookeeper.connect to start a separate single-node cluster"
    )]
    UnusableMeetingPoint(milena_zookeeper::Error),
    /// The roster may list this node, so the node must not create its own cluster.
    #[error("this node began to form or join a cluster through ZooKeeper and cannot finish: {0}")]
    UnfinishedMeeting(milena_zookeeper::Error),
    /// The file with the result of the meeting cannot be read or written.
    #[error("cannot use {}: {source}", path.display())]
    MeetingNote { path: PathBuf, source: std::io::Error },
    /// The controller did not start.
    #[error("the controller cannot start: {0}")]
    Controller(#[from] milena_controller::StartError),
    /// The other controllers reject this node, or there are none.
    #[error("this node cannot take part in the metadata quorum: {0}")]
    Refused(String),
    /// Another running broker has this node's id.
    #[error(
        "another broker with node.id={0} is running in this cluster. Stop it first, or give this broker a different \
         node.id"
    )]
    DuplicateBroker(i32),
    /// The controller did not accept this broker.
    #[error("this broker stops, because it could not be registered: {0}")]
    Registration(String),
}
