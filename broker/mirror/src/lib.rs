//! The decisions of a mirror, which follows another cluster as a consumer and keeps its offsets.
//!
//! Everything here is pure. The module `mirroring` of the server waits for the source and acts on these decisions.

pub mod api;
