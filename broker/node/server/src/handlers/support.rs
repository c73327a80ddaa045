//! Code that several handlers share.

pub(super) mod acknowledgements;
pub(super) mod acls;
pub(super) mod audit;
mod cluster_mirrors;
pub(super) mod config_resources;
pub(super) mod coordinator_calls;
pub(super) mod endpoints;
pub(super) mod errors;
mod hold_commits;
pub(super) mod librdkafka;
pub(super) mod outcome;
pub(super) mod own;
mod own_audit;
pub(super) mod partitions;
pub(super) mod permission;
mod recover_partitions;
pub(super) mod repeated_names;
mod restore_topic;
pub(super) mod served_on;
pub(super) mod share_coordinator;
pub(super) mod throttle_time;
pub(super) mod throttling;
pub(super) mod timeouts;
pub(super) mod token_requests;
pub(super) mod voters;
pub(super) mod wire;
