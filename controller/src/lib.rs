//! The controller: the metadata quorum (Raft) and the single writer that decides changes of the metadata.
//!
//! [`Controller`] is a cheap handle that works from any runtime. Behind it a thread named `controller` runs a runtime of its own: a busy data path or a
//! stalled disk never causes an election. Changes are decided purely (`milena_metadata::decide`), written as Kafka's metadata records, applied on every
//! node from the log, and published as an immutable [`MetadataImage`].
//!
//! Several controllers speak over the controller's listener (`peers`), which passes connections of Kafka's clients on. Absent: what these ask for, and
//! anything about partitions' data.

mod admission;
mod aside;
mod balance;
mod batch;
mod catching_up;
mod changes;
mod config;
mod deaths;
mod endpoints;
mod fixed_voters;
mod formation;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handle;
mod history;
mod leader_requests;
mod leaderless;
mod log;
mod member_note;
mod membership;
mod node;
mod older_copy;
pub mod overtaken;
mod participation;
mod peers;
mod quorum;
mod raft;
mod raft_answers;
#[cfg(test)]
mod raft_crash_test;
mod raft_leading;
mod raft_log;
mod raft_members;
mod raft_network;
mod raft_quorum;
mod raft_snapshots;
mod raft_state_machine;
mod raft_voters;
mod recent;
mod recovery;
mod refusals;
mod sessions;
mod spread;
mod starts;
mod succession;
mod timers;
mod token_sweep;
mod unclean_elections;
mod voters;
mod writer;

pub use changes::{Change, Changes};
pub use config::{ControllerConfig, ListenAddress, QuorumBeginning, VoterAddress};
pub use endpoints::{Endpoint, Endpoints};
pub use handle::{ChangeVoterError, Controller, ControllerFailure, StartError};
pub use log::{METADATA_DIRECTORY, segments::MetadataLogError};
pub use milena_metadata::{MetadataDelta, MetadataImage, Operation, Response};
pub use node::NodeId;
pub use peers::Access;
pub use quorum::{QuorumReplica, QuorumStatus};
pub use recovery::{Recovery, RecoveryError, SET_ASIDE_DIRECTORY, set_metadata_aside};
pub use voters::{VoterChange, VoterRefusal, VoterRefusalKind, VoterRequest};
pub use writer::{SubmitError, Submitted};
