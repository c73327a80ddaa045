//! The decisions of a mirror, which follows another cluster as a consumer and keeps its offsets.
//!
//! Everything here is pure. The module `mirroring` of the server waits for the source and acts on these decisions.

pub mod acl_rules;
pub mod acls;
pub mod api;
pub mod comparison;
pub mod configs;
pub mod copy;
pub mod cutover;
pub mod failback;
pub mod gap;
mod lag;
pub mod offsets;
pub mod patterns;
pub mod restore;
pub mod secrets;
pub mod selection;
pub mod settings;
pub mod topics;
pub mod validation;
pub mod verify;
