//! Makes the catalog of a tier from its segments' own objects, after its manifest or a page was lost.

use futures_util::future::join_all;
use milena_metadata::record::Tier;
use milena_protocol::TopicIdPartition;
use milena_protocol::record_batch::BATCH_HEADER_BYTES;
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
        let version = tier.version;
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
        for some in ids.chunks(PAGES_AT_ONCE) {
            for segment in join_all(some.iter().map(|id| reread(|| self.find_segment(partition_id, *id)))).await {
                match segment {
                    Err(error) if error.is_lost() => {}
                    segment => found.push(segment?),
                }
            }
        }
        Ok(Catalog::rebuilt(tier, found))
    }

    async fn find_segment(&self, partition_id: TopicIdPartition, id: ObjectId) -> Result<FoundSegment, TierError> {
        let head = self.get(partition_id, id.object(Kind::Chunk(0)), BATCH_HEADER_BYTES as u64).await?;
        let index = self.get(partition_id, id.object(Kind::Index), INDEX_BYTES_MAX).await?;
        Ok(FoundSegment::decode(id, &index, &head, self.clock.now())?)
    }
}
