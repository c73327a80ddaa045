//! Makes the catalog of a tier from its segments' own objects, if its manifest or a page cannot be read.

use futures_util::future::join_all;
use milena_metadata::record::Tier;
use milena_protocol::TopicIdPartition;
use milena_protocol::record_batch::BATCH_HEADER_BYTES;
use milena_storage::batch_headers;
use milena_tier::{Catalog, FoundSegment, Kind, Object, ObjectId, SEGMENTS};

use super::{PAGES_AT_ONCE, Remote, TierError, reread};

/// All segments go into one page, which must stay below `MANIFEST_BYTES_MAX`.
const SEGMENTS_MAX: usize = 50_000;
/// A larger index counts as corrupt.
const INDEX_BYTES_MAX: u64 = 64 << 20;

impl Remote {
    /// Returns `None` if the remaining segments do not cover the whole tier. Takes two requests for each segment.
    pub(crate) async fn rebuild_catalog(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
    ) -> Result<Option<Catalog>, TierError> {
        let (found, unreadable) = self.find_segments(partition_id, tier.version).await?;
        Ok(Catalog::rebuilt(tier, found, &unreadable))
    }

    /// As [`Remote::rebuild_catalog`], but up to the newest segment in the store. Returns `None` unless the version of
    /// that segment is above `version`.
    pub(crate) async fn rebuild_newer_catalog(
        &self,
        partition_id: TopicIdPartition,
        tier: &Tier,
        version: i64,
    ) -> Result<Option<Catalog>, TierError> {
        let (found, unreadable) = self.find_segments(partition_id, i64::MAX).await?;
        let is_whole_listing = found.len() + unreadable.len() < SEGMENTS_MAX;
        let newest = found.iter().map(|it| it.segment).max_by_key(|segment| segment.id);
        let Some(newest) = newest.filter(|it| it.id.version > version && is_whole_listing) else { return Ok(None) };

        // The leader needs the epoch of the last batch to tell whether its log has the same history.
        let last_chunk = match self.chunk_bytes(partition_id, &newest, newest.chunks.saturating_sub(1)).await {
            Err(error) if error.is_lost() => return Ok(None),
            bytes => bytes?,
        };
        let last = batch_headers(&last_chunk).last();
        Ok(last.and_then(|it| Catalog::rebuilt_up_to(tier, (newest.extent.end, it.leader_epoch), found, &unreadable)))
    }

    /// Reads the segments up to `version` whose indexes the store lists. Also returns the ids of the unreadable ones.
    async fn find_segments(
        &self,
        partition_id: TopicIdPartition,
        version: i64,
    ) -> Result<(Vec<FoundSegment>, Vec<ObjectId>), TierError> {
        let parse = move |name: &str| {
            let object = Object::parse(&format!("{SEGMENTS}{name}"))?;
            (object.kind == Kind::Index && object.id.version <= version).then_some(object.id)
        };
        let names = self.list(
            self.prefix(partition_id) + SEGMENTS,
            Box::new(move |name, _| parse(name).is_some()),
            SEGMENTS_MAX,
        );
        let ids: Vec<ObjectId> = names.await?.iter().filter_map(|name| parse(name)).collect();

        let mut found = Vec::new();
        let mut unreadable = Vec::new();
        for some in ids.chunks(PAGES_AT_ONCE) {
            let segments = join_all(some.iter().map(|id| reread(|| self.find_segment(partition_id, *id)))).await;
            for (id, segment) in some.iter().zip(segments) {
                match segment {
                    Err(error) if error.is_lost() => unreadable.push(*id),
                    segment => found.push(segment?),
                }
            }
        }
        Ok((found, unreadable))
    }

    async fn find_segment(&self, partition_id: TopicIdPartition, id: ObjectId) -> Result<FoundSegment, TierError> {
        let head = self.get(partition_id, id.object(Kind::Chunk(0)), BATCH_HEADER_BYTES as u64).await?;
        let index = self.get(partition_id, id.object(Kind::Index), INDEX_BYTES_MAX).await?;
        Ok(FoundSegment::decode(id, &index, &head, self.clock.now())?)
    }
}
