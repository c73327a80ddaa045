//! Tiered storage without IO: the names and formats of the objects in the store, and the rules for them.
//!
//! ```text
//! metadata record ──> manifest ──> pages ──> segments: an index, and chunks of whole batches
//! ```
//!
//! Only a lost or corrupt object is ever written again. `docs/internals/formats.md` lists the objects. Absent: the
//! store, clocks, randomness.
//!
//! The log start and the end of the tier are stored in the cluster metadata, so truncating a local log after a crash
//! cannot delete tiered records.
//!
//! The metadata has one small record per partition. So it does not grow with the number of segments, and a new leader
//! knows the end of the tier without reading the store.
//!
//! The object store needs an atomic PUT, with consistent reads and listings. It needs no multipart uploads, range reads
//! or conditional writes.

mod catalog;
mod checksum;
mod index;
mod object;
mod restore;
mod rules;
mod spans;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, Manifest, Segment, Successor};
pub use index::{CHUNK_BYTES, ChunkEntry, FoundSegment, SegmentIndex, SegmentWriter};
pub use object::{CorruptObject, Kind, MANIFESTS, Object, ObjectId, SEGMENTS};
pub use restore::piece_of;
pub use rules::{check_successor, conflicts, is_upload_due, needs_restart, retained_start};
pub use spans::{Span, Spans};
