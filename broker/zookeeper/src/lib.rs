//! A ZooKeeper ensemble as the meeting point of new nodes.
//!
//! Files of the ZooKeeper era name no controllers. Their nodes find each other in one znode, the [`Roster`], which changes only by
//! compare-and-set. `roster` decides without IO, `meeting_point` reads and writes the znodes, `session` and `wire` speak ZooKeeper's
//! protocol, and `kafka` reads the registrations of an Apache Kafka.
//!
//! Absent: topics or any other metadata in ZooKeeper, watches, ZooKeeper's TLS and SASL.

mod ensemble;
mod error;
mod kafka;
mod meeting_point;
mod roster;
mod session;
mod wire;

pub use ensemble::{Address, Ensemble};
pub use error::Error;
pub use meeting_point::{GENERATED_IDS, MeetingPoint, brokers};
pub use roster::{Member, Newcomer, Roster};
