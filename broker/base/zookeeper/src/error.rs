//! Errors of finding a cluster's nodes through ZooKeeper, and of reading Kafka's znodes.

use std::io;

/// An error of an operation on the ensemble.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connect string cannot be read.
    #[error("the ZooKeeper connect string \"{0}\" is not of the form host:port,host:port/chroot")]
    ConnectString(String),
    /// No server opened a session. The text names each one with its reason.
    #[error("ZooKeeper does not respond at {0}")]
    Unreachable(String),
    /// The configuration forbids a plain connection.
    #[error("zookeeper.ssl.client.enable is set, but Milena does not support TLS to ZooKeeper")]
    NeedsTls,
    /// A request got no response. It may have been executed.
    #[error("the connection to ZooKeeper was lost: {0}")]
    Broken(#[from] io::Error),
    /// A file of the local roster cannot be written.
    #[error("cannot write the local file that lists the nodes in place of ZooKeeper: {0}")]
    Local(io::Error),
    /// The ensemble responded with an error.
    #[error("ZooKeeper rejected a request for {path}: {reason}")]
    Refused {
        /// The znode.
        path: String,
        /// What the error code means.
        reason: String,
    },
    /// Another program wrote the roster.
    #[error("{0} does not contain a valid list of Milena nodes; delete it, or use another chroot in zookeeper.connect")]
    Unreadable(String),
    /// The znodes of a Kafka exceed this many bytes.
    #[error("the Apache Kafka metadata in ZooKeeper exceeds the limit of {0} bytes")]
    TooLarge(usize),
    /// Neither Milena nor Apache Kafka has registered a broker.
    #[error("no broker is registered in ZooKeeper at {0}; check the chroot, or use --bootstrap-server")]
    NoBrokers(String),
    /// Brokers of an Apache Kafka have sessions under the chroot.
    #[error(
        "an Apache Kafka cluster is running under zookeeper.connect={ensemble} (broker ids {ids}), and this node \
         cannot join it; nothing was written. Stop that cluster, or change the setting on all new nodes to \
         zookeeper.connect={ensemble}/milena-cluster"
    )]
    KafkaRuns {
        /// The connect string.
        ensemble: String,
        /// The ids of its brokers.
        ids: String,
    },
    /// A node with another disk has a session under this node's id.
    #[error(
        "another node with broker.id={0} is running under this zookeeper.connect. If this is an additional node, give \
         it its own broker.id and a new directory in log.dirs"
    )]
    IdTaken(i32),
    /// A new node was given the id of another cluster.
    #[error(
        "this new node has the cluster id {ours}, but another cluster ({theirs}) is registered in ZooKeeper under the \
         node's zookeeper.connect. To join that cluster, start the node without CLUSTER_ID in its environment, and \
         with a new directory in log.dirs. To run a separate cluster, use another chroot in zookeeper.connect"
    )]
    OtherClusterId {
        /// From the environment or the log dirs.
        ours: String,
        /// The cluster id in the roster.
        theirs: String,
    },
    /// The roster is not that of this node's cluster.
    #[error(
        "this node belongs to the cluster {ours}, but another cluster ({theirs}) is registered under the node's \
         zookeeper.connect. Clusters never merge, and both may contain records, so keep the log dirs of all nodes. \
         Either give one cluster another chroot in zookeeper.connect, or stop the nodes of the other cluster and \
         delete {roster}"
    )]
    OtherCluster {
        /// The cluster id of this node.
        ours: String,
        /// The cluster id in the roster.
        theirs: String,
        /// Where that roster is.
        roster: String,
    },
}
