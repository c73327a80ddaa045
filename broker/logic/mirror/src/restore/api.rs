//! RestoreTopic, a request that Kafka does not have.
//!
//! The API has only version 0, with header version 1. Both bodies have the types of Kafka's flexible versions. The response
//! has header version 0 and begins with an error code. A message in UTF-8 follows an error, and a [`Response`] follows the
//! code 0, unless the [`Request`] names another body. Every request may be repeated.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use milena_metadata::deleted::Replaced;
use milena_protocol::wire::{Encoding, Reader, WireError, Writer};
use milena_protocol::{Offset, TopicIdPartition};
use uuid::Uuid;

use super::space::Disk;

/// The API key.
pub const KEY: i16 = 0x4D48;
/// Maximum partitions in one request.
pub const PARTITIONS_MAX: usize = 10_000;
/// Maximum topics in one request.
pub const TOPICS_MAX: usize = 100;
/// The error of an append that must wait for disk space or uploads. Its message changes whenever the uploads advance.
pub const DELAYED: ResponseError = ResponseError::ThrottlingQuotaExceeded;
/// Maximum configs of a topic.
const CONFIGS_MAX: usize = 200;
/// Maximum size of a topic's name, or of a config's key or value.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// A topic to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    pub name: String,
    /// Identifies the saved records. Only a restore with the same id can continue.
    pub restore_id: Uuid,
    pub partitions: i32,
    /// -1 for the cluster's default.
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
}

/// A topic that a restore has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub name: String,
    /// From [`Status`].
    pub topic_id: Uuid,
    pub restore_id: Uuid,
    pub partitions: i32,
}

/// The progress of a topic's restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// The topic does not exist.
    #[default]
    Absent,
    /// The leaders take saved batches, and serve no producer or consumer.
    Restoring,
    /// The leaders take no more batches, and abort the open transactions.
    Finishing,
    /// The topic is an ordinary one.
    Finished,
}

/// A topic as it is, or as it would be created.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    pub state: State,
    /// Nil if the topic is absent.
    pub topic_id: Uuid,
    /// The value of each key in [`EFFECTIVE`](crate::configs::EFFECTIVE) and [`TIERING`](super::space::TIERING), defaults
    /// included.
    pub configs: BTreeMap<String, String>,
    /// The key of each config that the cluster does not accept, and the reason.
    pub refused_configs: Vec<(String, String)>,
}

/// A request. Those that name a topic need the permissions Create and Write for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request<'a> {
    /// Lists the topics with an unfinished restore that the client may describe.
    ListUnfinished,
    /// Lists the topics that a mirror or a restore still writes, and that the client may describe.
    ListCopied,
    /// Lists the topics of the schema registries that the client may describe.
    ListSchemaTopics,
    /// Describes the broker's disks, with its replicas of these topics, or of all unfinished restores if the list is empty.
    /// Needs Describe or ClusterAction on the cluster. [`decode_disks`] reads the response.
    DescribeDisks(Vec<Uuid>),
    /// As `Begin`, but changes nothing.
    Plan(NewTopic),
    /// Creates the topic, unless the same restore has created it.
    Begin(NewTopic),
    /// As `Begin` or `Plan`, and deletes the topic that has the name in the same change. Also needs Delete for it.
    Replace { topic: NewTopic, replaced: Replaced, validate_only: bool },
    /// Asks the leader of some partitions for a step.
    Leader { target: Target, step: Step, timeout_ms: i32, entries: Vec<Entry<'a>> },
    /// Requests that each name a topic. The broker serves them concurrently, so the controller commits their changes
    /// together. Each succeeds or fails by itself. [`decode_batch`] reads the response.
    Batch(Vec<Self>),
}

/// What a leader does with each [`Entry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Returns the offsets of the log, once it is committed.
    Positions,
    /// Appends the records, waits until they are committed, and raises the log start.
    Append,
    /// Ends the restore, if the saved batches end at `at`.
    Finish,
}

/// One partition in a request to its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Entry<'a> {
    pub partition: i32,
    /// The log start offset that the partition must get.
    pub start: Offset,
    /// The end of the previous batch. Any offset up to `start` means that no earlier batch is needed.
    pub at: Offset,
    /// Whole batches.
    pub records: &'a [u8],
}

/// A response. Each request sets only some of its fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Response {
    /// How long the broker ignores the connection, because the client has exceeded a quota.
    pub throttle_time_ms: i32,
    /// For `Plan` and `Begin`. A leader sets only the state, which it reads last.
    pub status: Status,
    /// For `Positions`: the offsets of each entry's log.
    pub positions: Vec<Range<Offset>>,
    /// For the lists.
    pub topics: Vec<String>,
}

const STEPS: [Step; 3] = [Step::Positions, Step::Append, Step::Finish];
const STATES: [State; 4] = [State::Absent, State::Restoring, State::Finishing, State::Finished];

impl<'a> Request<'a> {
    /// The topic on which it needs permissions.
    pub fn topic(&self) -> Option<&str> {
        match self {
            Self::Plan(NewTopic { name, .. })
            | Self::Begin(NewTopic { name, .. })
            | Self::Replace { topic: NewTopic { name, .. }, .. }
            | Self::Leader { target: Target { name, .. }, .. } => Some(name),
            Self::ListUnfinished
            | Self::ListCopied
            | Self::ListSchemaTopics
            | Self::DescribeDisks(_)
            | Self::Batch(_) => None,
        }
    }

    /// The body of the request.
    pub fn encode(&self) -> Vec<u8> {
        encoded(|writer| self.write(writer))
    }

    /// Reads a body without copying its records. `None` if it is malformed, or exceeds a limit.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes, Encoding::Flexible);
        let request = match reader.int8().ok()? {
            0 => Self::ListUnfinished,
            4 => Self::ListCopied,
            5 => Self::ListSchemaTopics,
            6 => Self::DescribeDisks(read_array(reader, TOPICS_MAX, Reader::uuid).ok()?),
            7 => Self::read_batch(reader)?,
            kind => Self::read_for_topic(kind, reader)?.0,
        };
        (reader.remaining() == 0).then_some(request)
    }

    fn write(&self, writer: &mut Writer<'_>) {
        match self {
            Self::ListUnfinished => writer.int8(0),
            Self::ListCopied => writer.int8(4),
            Self::ListSchemaTopics => writer.int8(5),
            Self::DescribeDisks(topic_ids) => {
                writer.int8(6);
                writer.uuids(topic_ids);
            }
            Self::Plan(topic) | Self::Begin(topic) => {
                writer.int8(if matches!(self, Self::Plan(_)) { 1 } else { 2 });
                write_new_topic(writer, topic);
            }
            Self::Replace { topic, replaced, validate_only } => {
                writer.int8(8);
                write_new_topic(writer, topic);
                writer.uuid(replaced.topic_id);
                writer.int8(replaced.may_be_lost.into());
                writer.int8((*validate_only).into());
            }
            Self::Leader { target, step, timeout_ms, entries } => {
                writer.int8(3);
                writer.string(&target.name);
                writer.uuid(target.topic_id);
                writer.uuid(target.restore_id);
                writer.int32(target.partitions);
                writer.int8(*step as i8);
                writer.int32(*timeout_ms);
                writer.array(entries, |writer, entry| {
                    writer.int32(entry.partition);
                    writer.int64(entry.start);
                    writer.int64(entry.at);
                    writer.bytes(entry.records);
                });
            }
            Self::Batch(requests) => {
                writer.int8(7);
                writer.array(requests, |writer, request| request.write(writer));
            }
        }
    }

    /// A single topic may exceed the limit of partitions, so that the controller's error explains the limit.
    fn read_batch(reader: &mut Reader<'a>) -> Option<Self> {
        let (mut requests, mut total) = (Vec::new(), 0_usize);
        for _ in 0..read_length(reader, TOPICS_MAX).ok()? {
            let kind = reader.int8().ok()?;
            let (request, partitions) = Self::read_for_topic(kind, reader)?;
            total = total.saturating_add(partitions);
            if total > PARTITIONS_MAX && !requests.is_empty() {
                return None;
            }
            requests.push(request);
        }
        Some(Self::Batch(requests))
    }

    /// Reads a request that names a topic. Also returns the number of its partitions.
    fn read_for_topic(kind: i8, reader: &mut Reader<'a>) -> Option<(Self, usize)> {
        match kind {
            1 | 2 => {
                let topic = read_new_topic(reader).ok()?;
                let partitions = topic.partitions.max(0) as usize;
                Some((if kind == 1 { Self::Plan(topic) } else { Self::Begin(topic) }, partitions))
            }
            3 => {
                let target = read_target(reader).ok()?;
                let step = *STEPS.get(reader.int8().ok()? as usize)?;
                let timeout_ms = reader.int32().ok()?;
                let entries = read_array(reader, PARTITIONS_MAX, read_entry).ok()?;
                let partitions = entries.len();
                Some((Self::Leader { target, step, timeout_ms, entries }, partitions))
            }
            8 => {
                let topic = read_new_topic(reader).ok()?;
                let replaced = Replaced { topic_id: reader.uuid().ok()?, may_be_lost: reader.int8().ok()? != 0 };
                let validate_only = reader.int8().ok()? != 0;
                let partitions = topic.partitions.max(0) as usize;
                Some((Self::Replace { topic, replaced, validate_only }, partitions))
            }
            _ => None,
        }
    }
}

impl Response {
    /// The bytes after the error code.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = BytesMut::new();
        let writer = &mut Writer::new(&mut bytes, Encoding::Flexible);
        writer.int32(self.throttle_time_ms);
        writer.int8(self.status.state as i8);
        writer.uuid(self.status.topic_id);
        writer.array(&self.status.configs, write_pair);
        writer.array(&self.status.refused_configs, |writer, (key, reason)| write_pair(writer, (key, reason)));
        writer.array(&self.positions, |writer, offsets| {
            writer.int64(offsets.start);
            writer.int64(offsets.end);
        });
        writer.array(&self.topics, |writer, name| writer.string(name));
        bytes.into()
    }

    /// Reads the bytes after the error code. `None` if they are malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let reader = &mut Reader::new(bytes, Encoding::Flexible);
        Some(Self {
            throttle_time_ms: reader.int32().ok()?,
            status: Status {
                state: *STATES.get(reader.int8().ok()? as usize)?,
                topic_id: reader.uuid().ok()?,
                configs: reader.array(2, read_pair).ok()?.into_iter().collect(),
                refused_configs: reader.array(2, read_pair).ok()?,
            },
            positions: reader.array(16, |reader| Ok(reader.int64()?..reader.int64()?)).ok()?,
            topics: reader.array(1, read_text).ok()?,
        })
    }
}

/// The response to a [`Request::Batch`]: the error code and the remaining bytes of the response to each request.
pub fn encode_batch(responses: &[(i16, Vec<u8>)]) -> Vec<u8> {
    encoded(|writer| {
        writer.array(responses, |writer, (code, rest)| {
            writer.int16(*code);
            writer.bytes(rest);
        });
    })
}

/// Reads what [`encode_batch`] wrote.
pub fn decode_batch(bytes: &[u8]) -> Option<Vec<(i16, &[u8])>> {
    let reader = &mut Reader::new(bytes, Encoding::Flexible);
    read_array(reader, TOPICS_MAX, |reader| Ok((reader.int16()?, read_bytes(reader)?))).ok()
}

/// The response to a [`Request::DescribeDisks`].
pub fn encode_disks(disks: &[Disk]) -> Vec<u8> {
    encoded(|writer| {
        writer.array(disks, |writer, disk| {
            writer.int64(disk.total_bytes as i64);
            writer.int64(disk.usable_bytes as i64);
            writer.array(&disk.logs, |writer, (id, bytes)| {
                writer.uuid(id.topic_id);
                writer.int32(id.partition);
                writer.int64(*bytes as i64);
            });
        });
    })
}

/// Reads what [`encode_disks`] wrote.
pub fn decode_disks(bytes: &[u8]) -> Option<Vec<Disk>> {
    Reader::new(bytes, Encoding::Flexible).array(17, read_disk).ok()
}

fn encoded(write: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    write(&mut Writer::new(&mut bytes, Encoding::Flexible));
    bytes.into()
}

fn write_pair(writer: &mut Writer<'_>, (key, value): (&String, &String)) {
    writer.string(key);
    writer.string(value);
}

fn write_new_topic(writer: &mut Writer<'_>, topic: &NewTopic) {
    writer.string(&topic.name);
    writer.uuid(topic.restore_id);
    writer.int32(topic.partitions);
    writer.int16(topic.replication_factor);
    writer.array(&topic.configs, write_pair);
}

fn read_new_topic(reader: &mut Reader<'_>) -> Result<NewTopic, WireError> {
    Ok(NewTopic {
        name: read_text(reader)?,
        restore_id: reader.uuid()?,
        partitions: reader.int32()?,
        replication_factor: reader.int16()?,
        configs: read_array(reader, CONFIGS_MAX, read_pair)?.into_iter().collect(),
    })
}

fn read_target(reader: &mut Reader<'_>) -> Result<Target, WireError> {
    Ok(Target {
        name: read_text(reader)?,
        topic_id: reader.uuid()?,
        restore_id: reader.uuid()?,
        partitions: reader.int32()?,
    })
}

fn read_entry<'a>(reader: &mut Reader<'a>) -> Result<Entry<'a>, WireError> {
    let (partition, start, at) = (reader.int32()?, reader.int64()?, reader.int64()?);
    Ok(Entry { partition, start, at, records: read_bytes(reader)? })
}

fn read_disk(reader: &mut Reader<'_>) -> Result<Disk, WireError> {
    let (total_bytes, usable_bytes) = (reader.int64()? as u64, reader.int64()? as u64);
    let logs = reader.array(28, |reader| Ok((reader.uuid()?, reader.int32()?, reader.int64()?)))?;
    let logs = logs.into_iter().map(|(topic_id, index, bytes)| (TopicIdPartition::new(topic_id, index), bytes as u64));
    Ok(Disk { total_bytes, usable_bytes, logs: logs.collect() })
}

fn read_bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], WireError> {
    let length = read_length(reader, usize::MAX)?;
    reader.take(length)
}

fn read_pair(reader: &mut Reader<'_>) -> Result<(String, String), WireError> {
    Ok((read_text(reader)?, read_text(reader)?))
}

fn read_text(reader: &mut Reader<'_>) -> Result<String, WireError> {
    let length = read_length(reader, TEXT_BYTES_MAX)?;
    Ok(String::from_utf8_lossy(reader.take(length)?).into_owned())
}

fn read_array<'a, T>(
    reader: &mut Reader<'a>,
    count_max: usize,
    read: impl Fn(&mut Reader<'a>) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    (0..read_length(reader, count_max)?).map(|_| read(reader)).collect()
}

fn read_length(reader: &mut Reader<'_>, count_max: usize) -> Result<usize, WireError> {
    let count = (reader.unsigned_varint()? as usize).checked_sub(1).ok_or(WireError::UnexpectedNull)?;
    if count > count_max { Err(WireError::CountTooLarge { count, remaining: reader.remaining() }) } else { Ok(count) }
}
