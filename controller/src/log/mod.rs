//! The metadata log on disk: one ordered stream of checksummed frames, in segments, and the newest snapshot beside it.
//!
//! Votes, entries, truncations, purges and committed hints share one stream, so no write can overtake another. Raft
//! requires this of the vote and the log (openraft's `io_ordering`): an entry that survives a crash is preceded by the
//! vote under which it was written.
//!
//! ```text
//! milena-metadata/
//!   00000000000000000000.frames            oldest segment: a header frame (vote, committed, purged at its creation), then frames
//!   00000000000000000001.frames            the active segment
//!   reserve                                disk space for the case that the disk is full
//!   00000000000000000412-0000000007.image  the newest snapshot: everything up to index 412, written in term 7
//!   (the same with `.received`)            a snapshot that the leader has sent, until it is installed
//! ```
//!
//! The directory's name is not of the form `topic-partition`, so a Kafka that is started on our disk refuses it with "Found directory … is not in the
//! form of topic-partition" before it renames anything to `-stray`.
//!
//! This module does not depend on openraft or on the meaning of records.
//!
//! At startup, the segments are read in order, and synced before their entries are used.
//!
//! | finding | result |
//! |---|---|
//! | invalid bytes at the end of the last segment | truncated as an unfinished write |
//! | invalid bytes that were already synced, according to a later frame's `synced` field | startup fails |
//! | corruption in an earlier segment or a snapshot, or a missing segment | startup fails |
//! | a last segment without a valid header | removed, because it was never used |

pub(crate) mod frame;
pub(crate) mod queue;
pub(crate) mod reserve;
pub(crate) mod segments;
pub(crate) mod snapshot;

#[cfg(test)]
mod crash_test;

/// The folder of the metadata log inside the metadata log dir.
pub const METADATA_DIRECTORY: &str = "milena-metadata";
/// The folder of quarantined metadata logs, in the metadata log dir. A node that has it never founds a cluster.
pub const QUARANTINE_DIRECTORY: &str = "milena-metadata.old";
