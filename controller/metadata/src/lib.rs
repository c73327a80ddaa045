//! The metadata of a cluster: Kafka's records, the image that they build, and the controller's decisions.
//!
//! Everything here is pure: no IO, no clock, no global randomness, no hash order. The controller calls [`decide()`] for
//! each request and commits the resulting records. Every node builds its next [`MetadataImage`] from them.

pub mod acl;
pub mod authorizer;
pub mod client_metrics_config;
pub mod config_def;
pub mod decide;
pub mod delegation_token;
pub mod deleted;
pub mod group_config;
pub mod image;
pub mod integrity;
pub mod kraft;
pub mod later_keys;
pub mod line_limit;
pub mod log_report;
pub mod mirror;
mod network;
pub mod partition_change;
pub mod placement;
pub mod planned_election;
pub mod quota;
pub mod ranking;
pub mod reassignment;
pub mod recently_used;
pub mod record;
pub mod recovery;
mod registration;
mod restored_topic;
pub mod scram;
pub mod topic_config;
mod topic_name;
pub mod upgrade;

use uuid::Uuid;

pub use config_def::{ConfigDef, ConfigType};
pub use decide::{Call, Context, Decision, Operation, Response, Sender, decide};
pub use image::{ConfigResource, ConfigResourceType, MetadataDelta, MetadataImage, PartitionRegistration, TopicImage};
pub use record::{Record, RecordError};

/// The directory of a replica that has not been assigned to one (`DirectoryId.UNASSIGNED`).
pub const UNASSIGNED_DIRECTORY: Uuid = Uuid::from_u128(1);
/// The directory of a replica whose directory is lost (`DirectoryId.LOST`).
pub const LOST_DIRECTORY: Uuid = Uuid::from_u128(2);
/// The directory of a replica of a broker that registered without directories (`DirectoryId.MIGRATING`).
pub const MIGRATING_DIRECTORY: Uuid = Uuid::from_u128(0);
