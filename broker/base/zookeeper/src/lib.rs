//! A ZooKeeper ensemble as the meeting point of new nodes.
//!
//! Files of the ZooKeeper era name no controllers. Their nodes find each other in one znode, the [`Roster`], which
//! changes only by compare-and-set. `roster` decides without IO, and `meeting_point` reads and writes the znodes. `store`
//! finds them in ZooKeeper (`session`, `wire`) or in files of this machine (`local`). `kafka` reads the registrations of
//! an Apache Kafka, and `kafka_cluster` its metadata.
//!
//! Absent: Milena's own topics or other metadata in ZooKeeper, watches, ZooKeeper's TLS and SASL.
//!
//! For a cluster on one host, `zookeeper-server-start.sh` keeps a local roster, where file locks show which nodes are
//! running. A real ZooKeeper server would be another process to supervise, and every user of the host could connect to
//! it. Only that script creates the local roster. If brokers created it, unrelated brokers that use the same sample
//! configuration would try to form one cluster.
//!
//! This crate has its own client, because it needs only six request types.

mod ensemble;
mod error;
mod kafka;
mod kafka_cluster;
mod local;
mod meeting_point;
mod roster;
mod session;
mod store;
mod wire;

pub use ensemble::{Address, DEFAULT_PORT, Ensemble};
pub use error::Error;
pub use kafka_cluster::{KafkaCluster, KafkaZnode, read_kafka};
pub use local::LocalRosters;
pub use meeting_point::{GENERATED_IDS, MeetingPoint, brokers};
pub use roster::{Member, Newcomer, Roster};
pub use store::Deadlines;
