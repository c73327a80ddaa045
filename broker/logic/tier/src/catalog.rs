//! The segments of one version of a tier, and the manifest and pages that list them.
//!
//! Segments follow each other without gap or overlap. A new version rewrites only the manifest, which has the newest segments.

use std::ops::Range;

use bytes::Bytes;
use milena_metadata::record::{Extent, ManifestSummary, Tier};
use milena_protocol::wire::{Reader, WireError, Writer};
use milena_protocol::{LeaderEpoch, Offset, Timestamp};

use crate::index::FoundSegment;
use crate::object::{CorruptObject, Kind, Object, ObjectId};

/// Segments in a page.
pub(crate) const PAGE_SEGMENTS: usize = 1024;
const SEGMENT_BYTES: usize = 76;
const PAGE_BYTES: usize = 28;

/// A segment in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The id in the object names of its index and its chunks.
    pub id: ObjectId,
    /// The first offset that it serves.
    pub base: Offset,
    /// The leader epoch of its first batch.
    pub first_epoch: LeaderEpoch,
    /// The number of its chunks.
    pub chunks: u32,
    /// The size of its index.
    pub index_bytes: u64,
    /// The largest timestamp of its records; -1 without one.
    pub max_timestamp: Timestamp,
    /// Its end, size and age.
    pub extent: Extent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Page {
    id: ObjectId,
    end: Offset,
}

/// All segments of one version. The default is that of a tier without a manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The id of its manifest.
    pub id: Option<ObjectId>,
    /// The log start offset when the manifest was written.
    pub start: Offset,
    /// The end of the last batch that was ever uploaded, exclusive.
    pub end: Offset,
    end_epoch: LeaderEpoch,
    pages: Vec<Page>,
    /// The segments that end after `start`, the oldest first.
    pub segments: Vec<Segment>,
}

/// A manifest whose pages are not read yet.
#[derive(Debug)]
pub struct Manifest(ObjectId, Catalog);

/// The next version of a catalog.
#[derive(Debug)]
pub struct Successor {
    /// The catalog of the new version.
    pub catalog: Catalog,
    /// The objects that must be written before the commit, in this order.
    pub writes: Vec<(Object, Bytes)>,
    /// The objects that are no longer needed after the commit.
    pub dropped: Vec<Object>,
}

impl Segment {
    fn objects(&self) -> impl Iterator<Item = Object> {
        (0..self.chunks).map(Kind::Chunk).chain([Kind::Index]).map(|kind| self.id.object(kind))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        self.id.encode(writer);
        writer.int64(self.base);
        writer.int32(self.first_epoch);
        writer.int32(self.chunks as i32);
        writer.int64(self.index_bytes as i64);
        writer.int64(self.max_timestamp);
        self.extent.encode(writer);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            id: ObjectId::decode(reader)?,
            base: reader.int64()?,
            first_epoch: reader.int32()?,
            chunks: reader.int32()? as u32,
            index_bytes: reader.int64()? as u64,
            max_timestamp: reader.int64()?,
            extent: Extent::decode(reader)?,
        })
    }
}

impl Manifest {
    /// Reads the manifest with this id.
    pub fn decode(id: ObjectId, bytes: &[u8]) -> Result<Self, CorruptObject> {
        let catalog = id.object(Kind::Manifest).unseal(bytes, |reader| {
            Ok(Catalog {
                id: Some(id),
                start: reader.int64()?,
                end: reader.int64()?,
                end_epoch: reader.int32()?,
                pages: reader
                    .array(PAGE_BYTES, |reader| Ok(Page { id: ObjectId::decode(reader)?, end: reader.int64()? }))?,
                segments: reader.array(SEGMENT_BYTES, Segment::decode)?,
            })
        })?;
        Ok(Self(id, catalog))
    }

    /// The pages that the manifest refers to.
    pub fn pages(&self) -> Vec<Object> {
        self.1.pages.iter().map(|page| page.id.object(Kind::Page)).collect()
    }

    /// Builds the catalog from the manifest and the bytes of its [pages](Manifest::pages).
    pub fn with_pages(self, pages: &[Bytes]) -> Result<Catalog, CorruptObject> {
        let mut segments = Vec::new();
        for (page, bytes) in self.pages().into_iter().zip(pages) {
            segments.extend(page.unseal(bytes, |reader| reader.array(SEGMENT_BYTES, Segment::decode))?);
        }
        let Self(id, catalog) = self;
        segments.extend(&catalog.segments);
        segments.retain(|segment| segment.extent.end > catalog.start);

        let catalog = Catalog { segments, ..catalog };
        if catalog.is_whole() {
            Ok(catalog)
        } else {
            Err(id.object(Kind::Manifest).corrupt("there is a gap between its segments"))
        }
    }
}

impl Catalog {
    /// The segments that end after `offset`.
    pub fn from(&self, offset: Offset) -> &[Segment] {
        &self.segments[self.segments.partition_point(|segment| segment.extent.end <= offset)..]
    }

    /// The objects of the segments that end at `start` or before.
    pub fn objects_below(&self, start: Offset) -> impl Iterator<Item = Object> {
        self.segments.iter().take_while(move |segment| segment.extent.end <= start).flat_map(Segment::objects)
    }

    /// Whether this version needs an object.
    pub fn reaches(&self, object: &Object) -> bool {
        match object.kind {
            Kind::Manifest => self.id == Some(object.id),
            Kind::Page => self.pages.iter().any(|page| page.id == object.id),
            Kind::Index | Kind::Chunk(_) => {
                self.segments.binary_search_by_key(&object.id, |segment| segment.id).is_ok()
            }
        }
    }

    /// Returns the next version, named `id`. It drops the segments below `start`. `added` is a new segment with the
    /// leader epoch of its last batch.
    pub fn next(&self, id: ObjectId, start: Offset, added: Option<(Segment, LeaderEpoch)>) -> Successor {
        let (expired_pages, pages) = self.pages.split_at(self.pages.partition_point(|page| page.end <= start));
        let dropped = self.objects_below(start).chain(expired_pages.iter().map(|page| page.id.object(Kind::Page)));
        let dropped = dropped.chain(self.id.map(|id| id.object(Kind::Manifest))).collect();

        let (end, end_epoch) = added.map_or((self.end, self.end_epoch), |(segment, epoch)| (segment.extent.end, epoch));
        let segments = self.from(start).iter().copied().chain(added.map(|(segment, _)| segment)).collect();
        let mut catalog = Catalog { id: Some(id), start, end, end_epoch, pages: pages.to_vec(), segments };

        let mut writes = Vec::new();
        if catalog.unpaged().len() >= PAGE_SEGMENTS {
            let page = id.object(Kind::Page);
            writes.push((page, page.seal(|writer| writer.array(catalog.unpaged(), |writer, it| it.encode(writer)))));
            catalog.pages.push(Page { id, end });
        }
        let manifest = id.object(Kind::Manifest);
        writes.push((manifest, manifest.seal(|writer| catalog.encode(writer))));
        Successor { catalog, writes, dropped }
    }

    /// Whether this version continues the history of `earlier`. A version that does not was written after a restore
    /// that was later undone.
    pub fn continues(&self, earlier: &Catalog) -> bool {
        let has = |last: &Segment| self.start >= last.extent.end || self.reaches(&last.id.object(Kind::Index));
        self.end >= earlier.end && earlier.segments.last().is_none_or(has)
    }

    /// Whether this version may continue `tier`, as far as the metadata alone shows. It must reach the end of `tier`,
    /// with a segment that was uploaded by then. Unlike [`Catalog::continues`], this needs no manifest of `tier`.
    pub fn covers(&self, tier: &Tier) -> bool {
        let Some(summary) = tier.manifest.filter(|summary| summary.segments > 0) else { return true };
        let is_of_tier = |last: &Segment| last.extent.end == summary.end && last.id.version <= tier.version;
        self.start >= summary.end || self.from(summary.end - 1).first().is_some_and(is_of_tier)
    }

    /// Returns this catalog without the segments after `end`. `tier` is an earlier state of the same tier, and `end` is
    /// at or past its end.
    #[must_use]
    pub fn back_to(&self, tier: &Tier, end: Offset) -> Catalog {
        let segments = self.segments[..self.segments.len() - self.from(end).len()].to_vec();
        let end = segments.last().map_or(tier.end(), |last| last.extent.end);
        let start = if segments.is_empty() { end } else { self.start_after(tier) };
        let end_epoch = tier.manifest.filter(|it| it.end == end).map_or(-1, |it| it.end_epoch);
        let pages = self.pages.iter().filter(|page| page.end <= end).copied().collect();
        Catalog { id: self.id, start, end, end_epoch, pages, segments }
    }

    /// The log start offset if this version replaces `tier`. Before its first upload, a tier starts where the leader's
    /// local log does.
    pub fn start_after(&self, tier: &Tier) -> Offset {
        if tier.manifest.is_some() { self.start.max(tier.start) } else { self.start }
    }

    /// Rebuilds the catalog of `tier` from the segments found in the store. Returns `None` if they have a gap or are
    /// ambiguous. `unreadable` are the other segments that the store lists.
    pub fn rebuilt(tier: &Tier, found: Vec<FoundSegment>, unreadable: &[ObjectId]) -> Option<Catalog> {
        let summary = tier.manifest?;
        Self::of_segments(tier.start..summary.end, summary.end_epoch, found, unreadable)
    }

    /// As [`Catalog::rebuilt`], for a later version of `tier` with this end and this leader epoch of its last batch.
    /// Retention may have moved its start, so it begins with the oldest segment in the store.
    pub fn rebuilt_up_to(
        tier: &Tier,
        (end, end_epoch): (Offset, LeaderEpoch),
        found: Vec<FoundSegment>,
        unreadable: &[ObjectId],
    ) -> Option<Catalog> {
        let oldest = found.iter().map(|it| it.segment.base).min()?;
        let has_start = tier.manifest.is_some() && oldest <= tier.start;
        if !has_start && !unreadable.is_empty() {
            return None;
        }
        let start = if has_start { tier.start } else { oldest };
        Self::of_segments(start..end, end_epoch, found, unreadable)
    }

    fn of_segments(
        offsets: Range<Offset>,
        end_epoch: LeaderEpoch,
        mut found: Vec<FoundSegment>,
        unreadable: &[ObjectId],
    ) -> Option<Catalog> {
        found.sort_unstable_by_key(|it| (it.segment.extent.end, it.segment.id));
        let mut segments: Vec<Segment> = Vec::new();
        let mut end = offsets.end;
        while end > offsets.start {
            let ends_there = |it: &&FoundSegment| it.segment.extent.end == end;
            let mut candidates =
                found[..found.partition_point(|it| it.segment.extent.end <= end)].iter().rev().take_while(ends_there);
            // A repeated upload has the same chunks. Different chunks belong to another history.
            let newest = candidates.next().filter(|newest| candidates.all(|other| other.chunks == newest.chunks))?;
            if newest.segment.base >= end || segments.last().is_some_and(|next| next.id <= newest.segment.id) {
                return None;
            }
            end = newest.segment.base;
            segments.push(newest.segment);
        }
        segments.reverse();

        // An unreadable segment may be the right one, in the place of a segment of another history. That is ruled out
        // if it is older than all of them, or another attempt at the version of one.
        let oldest = segments.first()?.id;
        let is_needless = |id: &ObjectId| *id < oldest || segments.iter().any(|it| it.id.version == id.version);
        if !unreadable.iter().all(is_needless) {
            return None;
        }
        Some(Catalog { id: None, start: offsets.start, end: offsets.end, end_epoch, pages: Vec::new(), segments })
    }

    /// The summary of this version that the metadata stores.
    pub fn summary(&self) -> Option<ManifestSummary> {
        let ObjectId { leader_epoch, nonce, .. } = self.id?;
        let others = self.segments.iter().skip(1).map(|segment| segment.extent);
        let sum = |sum: Extent, next: Extent| Extent {
            end: next.end,
            bytes: sum.bytes.saturating_add(next.bytes),
            timestamp: sum.timestamp.max(next.timestamp),
        };
        let nothing = Extent { end: self.end, ..Extent::default() };
        Some(ManifestSummary {
            leader_epoch,
            nonce,
            end: self.end,
            end_epoch: self.end_epoch,
            segments: self.segments.len() as u64,
            max_timestamp: self.segments.iter().map(|segment| segment.max_timestamp).max().unwrap_or(-1),
            oldest: self.segments.first().map_or(nothing, |oldest| oldest.extent),
            others: others.fold(nothing, sum),
        })
    }

    /// Whether the segments follow each other from the log start on.
    pub(crate) fn is_whole(&self) -> bool {
        let begins = self.segments.first().is_none_or(|first| first.base <= self.start);
        begins && self.segments.windows(2).all(|pair| pair[0].extent.end == pair[1].base)
    }

    fn unpaged(&self) -> &[Segment] {
        self.from(self.pages.last().map_or(-1, |page| page.end))
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.int64(self.start);
        writer.int64(self.end);
        writer.int32(self.end_epoch);
        writer.array(&self.pages, |writer, page| {
            page.id.encode(writer);
            writer.int64(page.end);
        });
        writer.array(self.unpaged(), |writer, segment| segment.encode(writer));
    }
}
