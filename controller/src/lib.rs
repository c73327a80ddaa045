//! The controller: the metadata quorum (Raft) and the single writer that decides changes of the metadata.
//!
//! [`Controller`] is a cheap handle that works from any runtime. A thread named `controller` runs a runtime of its own: a
//! busy data path or a stalled disk never causes an election. Changes are decided purely (`milena_metadata::decide`),
//! written as Kafka's metadata records, applied on every node from the log, and published as an immutable [`MetadataImage`].
//!
//! Controllers communicate over the controller's listener (`peers`), which hands the connections of Kafka's clients to
//! the server. Absent: the handling of client requests, and the data of partitions.
//!
//! Each folder uses only those before it: `log`, `membership`, `past`, `peers`, `joining`, `raft`, `active`. `handle` puts them together.
//! `kafka` takes the place of them all in a broker that has joined a cluster of Apache Kafka.
//! `adoption` runs before a controller starts, or after it has stopped for good.

mod access;
mod active;
pub mod adoption;
mod changes;
mod config;
mod endpoints;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
mod joining;
mod kafka;
mod leader_requests;
mod log;
mod membership;
mod node;
mod offload;
mod older_controllers;
pub mod overtaken;
mod past;
mod peers;
mod raft;
mod recovery;
mod statistics;
mod status;
mod submit;
mod timers;

pub use access::Access;
pub use changes::{Change, Changes};
pub use config::{ControllerConfig, ListenAddress, QuorumBeginning, VoterAddress};
pub use endpoints::{Endpoint, Endpoints};
pub use handle::{ChangeVoterError, Controller, ControllerFailure, StartError};
pub use log::{METADATA_DIRECTORY, QUARANTINE_DIRECTORY, segments::MetadataLogError};
pub use membership::quorum::{QuorumReplica, QuorumStatus};
pub use membership::voters::{VoterChange, VoterRefusal, VoterRefusalKind, VoterRequest};
pub use milena_metadata::{MetadataDelta, MetadataImage, Operation, Response};
pub use node::NodeId;
pub use older_controllers::{OlderControllers, wait_for_older_controllers};
pub use recovery::{JoinCheck, Recovery, RecoveryError, check_join, quarantine_metadata};
pub use statistics::Statistics;
pub use status::SharedStatus;
pub use submit::{SubmitError, Submitted};
