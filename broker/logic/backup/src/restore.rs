//! The decisions of a restore: which batches to send, and which configs a restored topic gets.

use std::collections::BTreeMap;

use bytes::Bytes;
use milena_mirror::copy::batches::Batch;
use milena_mirror::retention;
use milena_protocol::record_batch::recompute_crc;
use milena_protocol::{BatchHeader, Offset, Timestamp};
use uuid::Uuid;

use crate::chunk::{Chunk, Extent};
use crate::manifest::{Needs, Topic};
use crate::object::{Name, ObjectError};
use crate::partition::Saved;

/// These name brokers of the source.
const NOT_RESTORED: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// The value that turns a kind of retention off.
pub const NO_LIMIT: &str = retention::NO_LIMIT;

/// The id with which a repeated command recognises the topic that it has created.
pub fn restore_id(point: Name, topic: &str) -> Uuid {
    Uuid::from_u128(xxhash_rust::xxh3::xxh3_128(format!("{point}/{topic}").as_bytes()))
}

/// A restore of one topic: its chunks in order, and how far each partition of the target has come.
#[derive(Debug)]
pub struct Replay {
    partitions: Vec<Position>,
    chunks: Vec<Chunk>,
}

#[derive(Debug)]
struct Position {
    saved: Saved,
    /// The target's log end. 0 while its log is empty.
    log_end: Offset,
}

/// Offsets of a point that no chunk has.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("partition {partition} lacks the batches from offset {offset}")]
pub struct Hole {
    pub partition: i32,
    pub offset: Offset,
}

/// The batches to append next, by partition.
pub type Request = BTreeMap<i32, Batches>;

/// Batches for one partition of the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batches {
    /// The offset at which the target's log must end.
    pub at: Offset,
    /// The log start offset that the partition gets. It may be inside the first batch, which is restored whole.
    pub start: Offset,
    pub records: Vec<u8>,
}

impl Replay {
    /// Takes the topic's chunks in the order of the indexes, and checks that they have every offset exactly once. A
    /// partition that has never been saved is restored empty.
    pub fn new(topic: &Topic, mut chunks: Vec<Chunk>) -> Result<Self, Hole> {
        let empty = Saved { chain: 0, start: 0, batches_end: 0, end: 0, is_late: false };
        let partitions = topic.partitions.iter().map(|it| Position { saved: it.saved.unwrap_or(empty), log_end: 0 });
        let mut replay = Self { partitions: partitions.collect(), chunks: Vec::new() };
        chunks.retain(|chunk| replay.needs(chunk));
        replay.chunks = chunks;
        debug_assert!(replay.survives_prunes(topic), "a prune would remove a chunk that this restore reads");

        let mut ends = BTreeMap::new();
        for (extent, saved) in replay.extents() {
            let end = ends.insert(extent.partition, extent.end);
            if end.map_or(extent.start > saved.start, |end| extent.start != end) {
                return Err(Hole { partition: extent.partition, offset: end.unwrap_or(saved.start) });
            }
        }
        for (partition, saved) in replay.ranges() {
            let offset = ends.get(&partition).copied().unwrap_or(saved.start);
            if offset < saved.batches_end {
                return Err(Hole { partition, offset });
            }
        }
        Ok(replay)
    }

    /// The range of each partition.
    pub fn ranges(&self) -> impl Iterator<Item = (i32, Saved)> {
        (0..).zip(self.partitions.iter().map(|position| position.saved))
    }

    /// Continues after the records that the target has. An empty log ends at 0.
    pub fn resume(&mut self, log_ends: impl IntoIterator<Item = Offset>) {
        for (position, log_end) in self.partitions.iter_mut().zip(log_ends) {
            position.log_end = log_end;
        }
    }

    /// The chunks with batches that the target lacks.
    pub fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.chunks.iter().filter(|chunk| self.needs(chunk))
    }

    /// Adds the batches of a chunk that the target lacks to `request`. Call it for each of [`Self::chunks`], in order.
    pub fn take(&mut self, chunk: &Chunk, bytes: &Bytes, request: &mut Request) -> Result<(), ObjectError> {
        for (extent, bytes) in chunk.split(bytes)? {
            if self.position(extent).is_some() {
                self.partitions[extent.partition as usize].take(extent, &bytes, request)?;
            }
        }
        Ok(())
    }

    /// Checks that every partition has got its last batch. Returns the log end of each.
    pub fn check_complete(&self) -> Result<Vec<Offset>, Hole> {
        for (partition, Position { saved, log_end }) in (0..).zip(&self.partitions) {
            let offset = saved.start.max(*log_end);
            if offset != saved.batches_end && offset != saved.end {
                return Err(Hole { partition, offset });
            }
        }
        Ok(self.partitions.iter().map(|position| position.log_end).collect())
    }

    /// The size of the batches that the target lacks, in bytes. It may include a few that are not restored.
    pub fn size(&self) -> u64 {
        self.extents().map(|(extent, _)| extent.size as u64).sum()
    }

    /// The retention keys that would delete restored records at once, with these configs in force.
    fn exceeded_retention(&self, topic: &Topic, now: Timestamp) -> Vec<&'static str> {
        let mut sizes: BTreeMap<i32, i64> = BTreeMap::new();
        self.extents().for_each(|(extent, _)| *sizes.entry(extent.partition).or_default() += extent.size as i64);
        let oldest_ms = self.extents().filter_map(|(extent, _)| extent.oldest_ms).min();
        retention::exceeded(|key| topic.config(key), oldest_ms, sizes.into_values().max(), now)
    }

    /// The configs of the restored topic. `defaults` are the target's values for the keys that the topic inherited.
    /// Call it before [`Self::resume`].
    pub fn configs(&self, topic: &Topic, defaults: &BTreeMap<String, String>, now: Timestamp) -> Configs {
        let differing = topic.inherited.iter().filter(|(key, value)| defaults.get(*key) != Some(value));
        let own = topic.configs.iter().filter(|(key, _)| !NOT_RESTORED.contains(&key.as_str()));
        let mut values: BTreeMap<String, String> =
            differing.chain(own).map(|(key, value)| (key.clone(), value.clone())).collect();

        let mut suspended = BTreeMap::new();
        for key in self.exceeded_retention(topic, now) {
            suspended.insert(key, values.insert(key.to_owned(), NO_LIMIT.to_owned()));
        }
        Configs { values, suspended }
    }

    fn survives_prunes(&self, topic: &Topic) -> bool {
        let mut needs = Needs::default();
        needs.add_topic(topic);
        self.extents().all(|(extent, _)| needs.includes_extent(extent))
    }

    fn needs(&self, chunk: &Chunk) -> bool {
        chunk.extents.iter().any(|extent| self.position(extent).is_some())
    }

    /// The extents that the target lacks, each with its partition's range.
    pub fn extents(&self) -> impl Iterator<Item = (&Extent, Saved)> {
        let extents = self.chunks.iter().flat_map(|chunk| &chunk.extents);
        extents.filter_map(|extent| Some((extent, self.position(extent)?.saved)))
    }

    /// The extent's partition, if it lacks batches of the extent.
    fn position(&self, extent: &Extent) -> Option<&Position> {
        let position = self.partitions.get(usize::try_from(extent.partition).ok()?)?;
        let Saved { chain, start, batches_end, .. } = position.saved;
        let start = position.log_end.max(start);
        (extent.chain == chain && start < batches_end.min(extent.end) && extent.start < batches_end).then_some(position)
    }
}

impl Position {
    fn take(&mut self, extent: &Extent, bytes: &[u8], request: &mut Request) -> Result<(), ObjectError> {
        let all = extent.batches(bytes)?;
        let start = self.log_end.max(self.saved.start);
        let rest = &all[all.partition_point(|batch| batch.end() <= start)..];
        let wanted = &rest[..rest.partition_point(|batch| batch.end() <= self.saved.batches_end)];
        let Some(last) = wanted.last() else { return Ok(()) };

        let at = std::mem::replace(&mut self.log_end, last.end());
        assert!(
            at < self.log_end && self.log_end <= self.saved.batches_end,
            "a restore of {:?} goes from offset {at} to {}",
            self.saved,
            self.log_end
        );

        let batches =
            request.entry(extent.partition).or_insert(Batches { at, start: self.saved.start, records: Vec::new() });
        for batch in wanted {
            push_without_delete_horizon(batch, &mut batches.records);
        }
        Ok(())
    }
}

/// A chain may have a tombstone or a marker together with the records that the source has since removed for it. With the
/// source's delete horizon, the target could remove it while a consumer is between the two. Without one, the target's
/// cleaner sets a new horizon when it removes these records.
///
/// The base timestamp stays, so each record keeps its bytes and its timestamp.
fn push_without_delete_horizon(batch: &Batch<'_>, output: &mut Vec<u8>) {
    let (header, position) = (batch.header(), output.len());
    output.extend_from_slice(batch.bytes());
    if matches!(batch, Batch::New(_)) && header.attributes.has_delete_horizon() {
        let copy = &mut output[position..];
        BatchHeader { attributes: header.attributes.with_delete_horizon(false), ..header }.write(copy);
        recompute_crc(copy);
    }
}

/// The configs of a restored topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Configs {
    pub values: BTreeMap<String, String>,
    /// The retention keys that are -1 for now, with their saved values. `None` stands for the target's default.
    pub suspended: BTreeMap<&'static str, Option<String>>,
}

#[cfg(test)]
mod tests {
    use milena_mirror::copy::batches::walk;
    use milena_protocol::Codec;
    use milena_protocol::records::BatchBuilder;

    use super::*;
    use crate::object::ObjectRef;
    use crate::partition::Partition;

    const NOW: Timestamp = 10_000;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// A topic with the offsets 10 to 30. Each extent has 100 bytes, and is 5 s old.
    fn replay(extents: &[(Offset, Offset)]) -> (Topic, Result<Replay, Hole>) {
        let mut partition = Partition::default();
        partition.saved = Some(Saved { chain: 7, start: 10, batches_end: 30, end: 30, is_late: false });
        let topic = Topic { partitions: vec![partition], ..Topic::default() };
        let chunk = |&(start, end): &(Offset, Offset)| Chunk {
            object: ObjectRef::new(Name { time_ms: 0, random: 0 }, b""),
            topic: String::new(),
            extents: vec![Extent { partition: 0, chain: 7, start, end, size: 100, oldest_ms: Some(5_000) }],
        };
        let replay = Replay::new(&topic, extents.iter().map(chunk).collect());
        (topic, replay)
    }

    #[test]
    fn chunks_must_have_every_offset_exactly_once() {
        let hole_at = |extents| replay(extents).1.err().map(|hole| hole.offset);
        assert_eq!(hole_at(&[(0, 5), (5, 20), (20, 40), (40, 50)]), None);
        assert_eq!(hole_at(&[]), Some(10));
        assert_eq!(hole_at(&[(11, 30)]), Some(10));
        assert_eq!(hole_at(&[(10, 20), (21, 30)]), Some(20));
        assert_eq!(hole_at(&[(10, 20), (15, 30)]), Some(20));
        assert_eq!(hole_at(&[(10, 29)]), Some(29));
    }

    #[test]
    fn a_restored_batch_loses_its_delete_horizon_and_nothing_else() {
        for (codec, is_marker) in [(Codec::None, false), (Codec::Gzip, false), (Codec::None, true)] {
            let original = BatchBuilder::new().base_offset(29).append(5, Some(b"k"), None, []).build().unwrap();
            let original = BatchHeader::parse(&original).unwrap();
            let original = BatchHeader { attributes: original.attributes.with_control(is_marker), ..original };
            let mut builder = BatchBuilder::replacing(&original, codec, Some(NOW));
            builder.append_with_offset_delta(0, 5, Some(b"k"), None, []);
            let saved = Bytes::from(builder.build().unwrap().to_vec());

            let mut replay = replay(&[(10, 30)]).1.unwrap();
            let mut chunk = replay.chunks[0].clone();
            chunk.extents[0].size = saved.len();
            let mut request = Request::new();
            replay.take(&chunk, &saved, &mut request).unwrap();

            let (Batch::New(before), Batch::New(after)) =
                (walk(&saved).unwrap()[0], walk(&request[&0].records).unwrap()[0])
            else {
                panic!("both batches have format 2");
            };
            assert!(after.crc_is_valid() && after.record_bytes() == before.record_bytes());
            assert_eq!((before.header().delete_horizon_ms(), after.header().delete_horizon_ms()), (Some(NOW), None));
            let attributes = after.header().attributes.with_delete_horizon(true);
            assert_eq!(BatchHeader { attributes, crc: before.header().crc, ..*after.header() }, *before.header());
        }
    }

    #[test]
    fn a_default_is_set_only_if_the_target_has_another() {
        let (mut topic, replay) = replay(&[(10, 30)]);
        topic.configs = map(&[("segment.ms", "9"), ("leader.replication.throttled.replicas", "0:1")]);
        topic.inherited = map(&[("cleanup.policy", "compact"), ("retention.ms", "1")]);
        let defaults = map(&[("cleanup.policy", "delete"), ("retention.ms", "1")]);
        let configs = replay.unwrap().configs(&topic, &defaults, NOW);
        assert_eq!(configs.values, map(&[("cleanup.policy", "compact"), ("segment.ms", "9")]));
        assert!(configs.suspended.is_empty());
    }

    #[test]
    fn only_a_retention_that_would_delete_records_is_suspended() {
        let (mut topic, replay) = replay(&[(10, 20), (20, 30)]);
        let replay = replay.unwrap();
        topic.configs = map(&[("retention.ms", "5500"), ("retention.bytes", "200")]);
        assert_eq!(replay.configs(&topic, &map(&[]), NOW).values, topic.configs);

        topic.configs = map(&[("retention.bytes", "199")]);
        topic.inherited = map(&[("retention.ms", "5499")]);
        let configs = replay.configs(&topic, &topic.inherited, NOW);
        assert_eq!(configs.values, map(&[("retention.bytes", "-1"), ("retention.ms", "-1")]));
        assert_eq!(configs.suspended, [("retention.bytes", Some("199".to_owned())), ("retention.ms", None)].into());
    }
}
