//! FetchRequest v0-18, read and written by hand: a consumer without a session names all its partitions in every request.
//!
//! v3 limit of the response, v4 isolation level, v5 log start offset, v7 sessions, v9 leader epoch, v11 rack, v12 flexible and last
//! fetched epoch, v13 topic ids, v15 replica state, v17 directory id, v18 high watermark. Milena's followers add tagged fields that
//! Kafka does not have. Source: `FetchRequest.json`. The tests compare with the `kafka-protocol` crate.

use std::sync::Arc;

use bytes::BufMut as _;
use uuid::Uuid;

use crate::types::{LeaderEpoch, Offset};
use crate::wire::{Encoding, Reader, WireError, put_uvarint};

/// The tag of [`FetchPartition::has_readers`].
const HAS_READERS: u32 = 0x4D4C;
/// The tag of [`Replica::serves_consumers`].
const SERVES_CONSUMERS: u32 = 0x4D4D;
/// The tag of [`Replica::incarnation_id`].
pub const PROOF: u32 = 0x4D4E;
/// The tag of [`FetchPartition::cleaned`].
const CLEANED: u32 = 0x4D4F;
/// The tag of [`Replica::keeps_waiting`].
const KEEPS_WAITING: u32 = 0x4D50;
/// The tag of [`Replica::lane`].
const LANE: u32 = 0x4D51;
/// The tag of [`FetchPartition::stream`].
const STREAM: u32 = 0x4D54;
/// The tag of [`Replica::idle_wait_ms`].
const IDLE_WAIT: u32 = 0x4D55;
/// The tag of [`Replica::is_mirror`].
pub const IS_MIRROR: u32 = 0x4D56;

/// The fewest bytes of a topic and of a partition.
const TOPIC_BYTES: usize = 3;
const PARTITION_BYTES: usize = 16;

/// A request for records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchRequest {
    pub replica: Replica,
    /// How long the response may wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// The bytes that the response waits for.
    pub min_bytes: i32,
    /// The limit of the whole response.
    pub max_bytes: i32,
    /// 0 for all records, 1 for committed ones.
    pub isolation_level: i8,
    /// The fetch session, 0 for none.
    pub session_id: i32,
    /// The number of this request in its session; -1 for none.
    pub session_epoch: i32,
    /// The topics to fetch, in the order of the request.
    pub topics: Vec<FetchTopic<FetchPartition>>,
    /// The partitions that leave the session.
    pub forgotten: Vec<FetchTopic<i32>>,
    /// The consumer's rack.
    pub rack_id: Arc<str>,
}

/// The identity and the capabilities of the client or follower that fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replica {
    /// Its `node.id`; negative for a consumer.
    pub id: i32,
    /// Its broker epoch.
    pub epoch: i64,
    /// Proves the follower's identity, because only nodes know this id.
    pub incarnation_id: Option<Uuid>,
    /// Every Milena follower sets it. Without it, a leader of the previous release sends no consumer to that follower.
    pub serves_consumers: bool,
    /// Whether it understands partition responses that do not end its wait for the partition.
    pub keeps_waiting: bool,
    /// The fetcher that sends this request.
    pub lane: Lane,
    /// How long the response may wait while the leader has no news at all. With 0, `max_wait_ms` applies.
    pub idle_wait_ms: i32,
    /// Whether this consumer is a mirror. Only a mirror is told which offsets are lost.
    pub is_mirror: bool,
}

/// One of the fetchers that a follower has for a leader (`num.replica.fetchers`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// The fetcher's number, from 0.
    pub index: u8,
    /// The number of fetchers.
    pub count: u8,
}

/// Partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchTopic<P> {
    /// The name; empty from v13 on.
    pub name: Arc<str>,
    /// The id; nil before v13.
    pub id: Uuid,
    /// In the order of the request.
    pub partitions: Vec<P>,
}

/// The fetch parameters of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition's index.
    pub index: i32,
    /// The leader epoch that the reader knows; -1 skips the check.
    pub current_leader_epoch: LeaderEpoch,
    /// The first offset to read.
    pub fetch_offset: Offset,
    /// The epoch of the reader's last record; -1 if unknown.
    pub last_fetched_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start_offset: Offset,
    /// The limit for this partition.
    pub max_bytes: i32,
    /// The high watermark that the follower knows.
    pub high_watermark: Offset,
    /// The follower has compacted everything below.
    pub cleaned: Offset,
    /// Whether consumers read from the follower.
    pub has_readers: bool,
    /// Whether the leader may send ahead.
    pub stream: Stream,
}

/// A stream is a series of responses for one partition that a leader sends without waiting for the follower's next
/// fetch. The follower numbers its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    /// The fetch requests one partition response.
    None,
    /// The fetch opens this stream, from the fetch offset on.
    Opens(i32),
    /// The fetch requests no records. It only reports how far the follower has written this stream.
    Reports(i32),
}

impl Stream {
    /// The number of the stream, if there is one.
    pub fn id(self) -> Option<i32> {
        if let Self::Opens(id) | Self::Reports(id) = self { Some(id) } else { None }
    }

    fn read(field: &mut Reader<'_>) -> Result<Self, WireError> {
        let id = field.int32()?;
        Ok(if field.int8()? == 0 { Self::Opens(id) } else { Self::Reports(id) })
    }

    fn bytes(self) -> [u8; 5] {
        let mut bytes = [u8::from(matches!(self, Self::Reports(_))); 5];
        bytes[..4].copy_from_slice(&self.id().unwrap_or(0).to_be_bytes());
        bytes
    }
}

impl Lane {
    /// The lane of a follower with one fetcher.
    pub const ONLY: Self = Self { index: 0, count: 1 };
}

impl Replica {
    /// The value in a consumer's request.
    pub const NONE: Self = Self {
        id: -1,
        epoch: -1,
        incarnation_id: None,
        serves_consumers: false,
        keeps_waiting: false,
        lane: Lane::ONLY,
        idle_wait_ms: 0,
        is_mirror: false,
    };

    fn read_tag(&mut self, tag: u32, field: &mut Reader<'_>, version: i16) -> Result<(), WireError> {
        match tag {
            0 => _ = field.nullable_str()?,
            1 if version < 15 => return Err(WireError::TagTooEarly { tag }),
            1 => (self.id, self.epoch) = (field.int32()?, field.int64()?),
            SERVES_CONSUMERS => self.serves_consumers = true,
            PROOF => self.incarnation_id = Uuid::from_slice(field.take(field.remaining())?).ok(),
            KEEPS_WAITING => self.keeps_waiting = true,
            IS_MIRROR => self.is_mirror = true,
            IDLE_WAIT => self.idle_wait_ms = field.int32().unwrap_or(0),
            LANE => {
                if let Ok(&[index, count]) = field.take(2) {
                    self.lane = Lane { index, count };
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl FetchRequest {
    /// The version that followers send, unless the leader is a Kafka before 4.1.
    pub const FOLLOWERS_VERSION: i16 = 18;

    /// Reads a body of version 0 to 18. Bytes after it are ignored.
    ///
    /// # Errors
    /// It is no such request.
    pub fn decode(body: &[u8], version: i16) -> Result<Self, WireError> {
        let body = &mut Reader::new(body, if version >= 12 { Encoding::Flexible } else { Encoding::Plain });
        let partition = |body: &mut Reader<'_>| FetchPartition::decode(body, version);
        let mut request = Self {
            replica: Replica { id: if version < 15 { body.int32()? } else { -1 }, ..Replica::NONE },
            max_wait_ms: body.int32()?,
            min_bytes: body.int32()?,
            max_bytes: if version >= 3 { body.int32()? } else { i32::MAX },
            isolation_level: if version >= 4 { body.int8()? } else { 0 },
            session_id: if version >= 7 { body.int32()? } else { 0 },
            session_epoch: if version >= 7 { body.int32()? } else { -1 },
            topics: topics(body, version, |body| body.array(PARTITION_BYTES, partition))?,
            forgotten: if version >= 7 { topics(body, version, Reader::int32s)? } else { Vec::new() },
            rack_id: if version >= 11 { body.string()? } else { Arc::default() },
        };
        body.tagged_fields(|tag, field| request.replica.read_tag(tag, field, version))?;
        Ok(request)
    }

    /// Appends the body as a follower sends it: in version 17 or 18, and without a rack.
    pub fn encode(&self, body: &mut Vec<u8>, version: i16) {
        body.put_i32(self.max_wait_ms);
        body.put_i32(self.min_bytes);
        body.put_i32(self.max_bytes);
        body.put_i8(self.isolation_level);
        body.put_i32(self.session_id);
        body.put_i32(self.session_epoch);
        put_topics(body, &self.topics, |body, partition| partition.encode(body, version));
        put_topics(body, &self.forgotten, |body, index| body.put_i32(*index));
        body.put_u8(1);

        let Replica { id, epoch, incarnation_id, serves_consumers, keeps_waiting, lane, idle_wait_ms, .. } =
            self.replica;
        let mut state = [0; 13];
        state[..4].copy_from_slice(&id.to_be_bytes());
        state[4..12].copy_from_slice(&epoch.to_be_bytes());
        put_tags(
            body,
            [
                (true, 1, &state),
                (serves_consumers, SERVES_CONSUMERS, &[]),
                (incarnation_id.is_some(), PROOF, incarnation_id.unwrap_or_default().as_bytes()),
                (keeps_waiting, KEEPS_WAITING, &[]),
                (lane != Lane::ONLY, LANE, &[lane.index, lane.count]),
                (idle_wait_ms > 0, IDLE_WAIT, &idle_wait_ms.to_be_bytes()),
            ],
        );
    }
}

impl FetchPartition {
    fn decode(body: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        let mut partition = Self {
            index: body.int32()?,
            current_leader_epoch: if version >= 9 { body.int32()? } else { -1 },
            fetch_offset: body.int64()?,
            last_fetched_epoch: if version >= 12 { body.int32()? } else { -1 },
            log_start_offset: if version >= 5 { body.int64()? } else { -1 },
            max_bytes: body.int32()?,
            high_watermark: Offset::MAX,
            cleaned: 0,
            has_readers: false,
            stream: Stream::None,
        };
        body.tagged_fields(|tag, field| {
            match (tag, version) {
                (0, ..17) | (1, ..18) => return Err(WireError::TagTooEarly { tag }),
                (1, _) => partition.high_watermark = field.int64()?,
                (HAS_READERS, _) => partition.has_readers = true,
                (CLEANED, _) => partition.cleaned = field.int64().unwrap_or(0),
                (STREAM, _) => partition.stream = Stream::read(field).unwrap_or(Stream::None),
                _ => {}
            }
            Ok(())
        })?;
        Ok(partition)
    }

    fn encode(&self, body: &mut Vec<u8>, version: i16) {
        body.put_i32(self.index);
        body.put_i32(self.current_leader_epoch);
        body.put_i64(self.fetch_offset);
        body.put_i32(self.last_fetched_epoch);
        body.put_i64(self.log_start_offset);
        body.put_i32(self.max_bytes);
        put_tags(
            body,
            [
                (version >= 18, 1, &self.high_watermark.to_be_bytes()),
                (self.has_readers, HAS_READERS, &[]),
                (self.cleaned > 0, CLEANED, &self.cleaned.to_be_bytes()),
                (self.stream != Stream::None, STREAM, &self.stream.bytes()),
            ],
        );
    }
}

fn topics<'a, P>(
    body: &mut Reader<'a>,
    version: i16,
    partitions: impl Fn(&mut Reader<'a>) -> Result<Vec<P>, WireError>,
) -> Result<Vec<FetchTopic<P>>, WireError> {
    body.array(TOPIC_BYTES, |body| {
        let (name, id) = if version >= 13 { (Arc::default(), body.uuid()?) } else { (body.string()?, Uuid::nil()) };
        let partitions = partitions(body)?;
        body.skip_tagged_fields()?;
        Ok(FetchTopic { name, id, partitions })
    })
}

fn put_topics<P>(body: &mut Vec<u8>, topics: &[FetchTopic<P>], put_partition: impl Fn(&mut Vec<u8>, &P)) {
    put_uvarint(body, topics.len() as u32 + 1);
    for topic in topics {
        body.put_slice(topic.id.as_bytes());
        put_uvarint(body, topic.partitions.len() as u32 + 1);
        topic.partitions.iter().for_each(|partition| put_partition(body, partition));
        body.put_u8(0);
    }
}

/// Writes the tagged fields that are set. Each must be shorter than 128 bytes.
#[inline]
fn put_tags<const N: usize>(body: &mut Vec<u8>, fields: [(bool, u32, &[u8]); N]) {
    body.put_u8(fields.iter().filter(|(is_set, ..)| *is_set).count() as u8);
    for (_, tag, value) in fields.into_iter().filter(|(is_set, ..)| *is_set) {
        put_uvarint(body, tag);
        body.put_u8(value.len() as u8);
        body.put_slice(value);
    }
}

#[cfg(test)]
mod tests;
