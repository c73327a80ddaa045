//! The decisions of `milena backup`, without IO. `docs/internals/decisions/0020-backups.md` has the invariants,
//! and `docs/internals/formats.md` the format.
//!
//! A [`catalog::Point`] names a [`manifest::Manifest`], which names indexes, which name chunks of batches.
//!
//! Absent: requests to brokers and to the store. They are in `milena-backup-tool`.

pub mod applications;
pub mod atomic;
pub mod catalog;
pub mod chunk;
pub mod copy_request;
pub mod history;
pub mod index;
pub mod manifest;
pub mod object;
pub mod partition;
pub mod restore;
pub mod settings;
pub mod streams;
