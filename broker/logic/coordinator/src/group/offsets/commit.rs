//! OffsetCommit and TxnOffsetCommit: one record for each partition.
//!
//! The group decides who may commit ([`check_offset_commit`](crate::group::Group::check_offset_commit)). A group id
//! without a group accepts any commit without a generation. The handler has already checked that the partitions exist.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::types::NO_TIMESTAMP;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

use super::OffsetCommitValue;
use crate::group::membership::{Committer, MayCommit};
use crate::group::record::GroupRecord;
use crate::group::request::{GroupReply, transactional_response};
use crate::group::text::to_arc;
use crate::group::{GroupMoment, GroupShard, OUT_OF_MEMORY};
use crate::shard::{Client, Outcome, ProducerIdAndEpoch};

/// An unknown group has an error of its own from this version of OffsetCommit on.
const GROUP_ID_NOT_FOUND: i16 = 9;
/// An unknown group and a stale member epoch have errors of their own from this version of TxnOffsetCommit on (KIP-1319).
const TRANSACTIONAL_GROUP_ERRORS: i16 = 6;
/// The `retention_time_ms` that selects the broker's retention.
const DEFAULT_RETENTION: i64 = -1;
/// The error for a commit that does not fit into one batch.
const TOO_LARGE: ResponseError = ResponseError::InvalidCommitOffsetSize;

/// OffsetCommit. `commit_timestamps` are there in v1 only, one for each offset; -1 is now.
pub(in crate::group) fn commit(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &OffsetCommitRequest,
    commit_timestamps: &[Timestamp],
) -> Outcome<GroupShard> {
    let committer = Committer {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
        is_transactional: false,
        version: client.version,
    };
    let mut offsets = match OffsetRecords::begin(shard, at, &request.group_id, &committer) {
        Ok(offsets) => offsets,
        Err(error) => return refused(request, error),
    };
    if request.retention_time_ms != DEFAULT_RETENTION {
        offsets.expire_timestamp = at.wall.saturating_add(request.retention_time_ms);
    }
    let mut commit_timestamps = commit_timestamps.iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        offsets.begin_topic(&topic.name, topic.topic_id);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let given = commit_timestamps.next().filter(|timestamp| **timestamp != NO_TIMESTAMP);
            offsets.commit_timestamp = given.copied().unwrap_or(at.wall);
            let (offset, leader_epoch) = (partition.committed_offset, partition.committed_leader_epoch);
            let metadata = partition.committed_metadata.as_deref();
            let added = offsets.add(partition.partition_index, offset, leader_epoch, metadata);
            match added {
                Ok(error_code) => partitions.push(
                    OffsetCommitResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(error_code),
                ),
                Err(error) => return refused(request, error),
            }
        }
        topics.push(
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions),
        );
    }
    if !shard.offsets.has_memory_for(&offsets.records, at.memory_available) {
        return refused(request, OUT_OF_MEMORY);
    }
    let group = shard.groups.get(request.group_id.as_str());
    let touch = group.and_then(|group| group.touch_on_commit(&request.member_id, at.now));
    let response = OffsetCommitResponse::default().with_topics(topics);
    let reply = Outcome::reply(GroupReply::OffsetCommit(response));
    Outcome { records: offsets.records, soft: touch.into_iter().collect(), if_too_large: Some(TOO_LARGE), ..reply }
}

/// The same error for every partition.
fn refused(request: &OffsetCommitRequest, error: ResponseError) -> Outcome<GroupShard> {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            OffsetCommitResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(error.code())
        });
        OffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.collect())
    });
    Outcome::reply(GroupReply::OffsetCommit(OffsetCommitResponse::default().with_topics(topics.collect())))
}

/// TxnOffsetCommit: the records belong to the producer's transaction, and count once that is committed.
pub(in crate::group) fn commit_in_transaction(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &TxnOffsetCommitRequest,
) -> Outcome<GroupShard> {
    let committer = Committer {
        member_id: &request.member_id,
        instance_id: request.group_instance_id.as_deref(),
        generation: request.generation_id_or_member_epoch,
        is_transactional: true,
        version: client.version,
    };
    let refuse = |error| refused_in_transaction(request, client.version, error);
    if request.group_id.is_empty() {
        return refuse(ResponseError::InvalidGroupId);
    }
    let mut offsets = match OffsetRecords::begin(shard, at, &request.group_id, &committer) {
        Ok(offsets) => offsets,
        Err(error) => return refuse(error),
    };
    let mut response = transactional_response(request, 0);
    for (topic, topic_response) in request.topics.iter().zip(&mut response.topics) {
        offsets.begin_topic(&topic.name, topic.topic_id);
        for (partition, partition_response) in topic.partitions.iter().zip(&mut topic_response.partitions) {
            let (offset, leader_epoch) = (partition.committed_offset, partition.committed_leader_epoch);
            let metadata = partition.committed_metadata.as_deref();
            match offsets.add(partition.partition_index, offset, leader_epoch, metadata) {
                Ok(error_code) => partition_response.error_code = error_code,
                Err(error) => return refuse(error),
            }
        }
    }
    if !shard.offsets.has_memory_for(&offsets.records, at.memory_available) {
        return refuse(OUT_OF_MEMORY);
    }
    let producer = ProducerIdAndEpoch { producer_id: request.producer_id.0, producer_epoch: request.producer_epoch };
    let reply = Outcome::reply(GroupReply::TxnOffsetCommit(response));
    Outcome { records: offsets.records, producer: Some(producer), if_too_large: Some(TOO_LARGE), ..reply }
}

/// The same error for every partition. Older producers know generations only.
fn refused_in_transaction(request: &TxnOffsetCommitRequest, version: i16, error: ResponseError) -> Outcome<GroupShard> {
    let error = match error {
        ResponseError::StaleMemberEpoch if version < TRANSACTIONAL_GROUP_ERRORS => ResponseError::IllegalGeneration,
        error => error,
    };
    Outcome::reply(GroupReply::TxnOffsetCommit(transactional_response(request, error.code())))
}

/// Builds the records of one commit. Shares the strings of group and topic names that the shard already has.
struct OffsetRecords<'a> {
    shard: &'a GroupShard,
    may_commit: MayCommit<'a>,
    metadata_length_max: usize,
    commit_timestamp: Timestamp,
    expire_timestamp: Timestamp,
    group: Arc<str>,
    topic: Arc<str>,
    topic_id: Uuid,
    records: Vec<GroupRecord>,
}

impl<'a> OffsetRecords<'a> {
    /// Checks whether this client may commit under this name.
    fn begin(
        shard: &'a GroupShard,
        at: GroupMoment<'_>,
        group_id: &StrBytes,
        committer: &Committer<'a>,
    ) -> Result<Self, ResponseError> {
        let group = shard.groups.get_key_value(group_id.as_str());
        let known = shard.offsets.groups.get(group_id);
        let not_found_since = if committer.is_transactional { TRANSACTIONAL_GROUP_ERRORS } else { GROUP_ID_NOT_FOUND };
        let may_commit = match group {
            Some((_, group)) => group.check_offset_commit(committer)?,
            None if committer.generation < 0 => MayCommit::All,
            None if known.is_some() => return Err(ResponseError::UnknownMemberId),
            None if committer.version < not_found_since => return Err(ResponseError::IllegalGeneration),
            None => return Err(ResponseError::GroupIdNotFound),
        };
        let name = known.or(group.map(|(name, _)| name));
        Ok(Self {
            shard,
            may_commit,
            metadata_length_max: usize::try_from(at.settings.offset_metadata_max_bytes).unwrap_or(0),
            commit_timestamp: at.wall,
            expire_timestamp: NO_TIMESTAMP,
            group: name.map_or_else(|| to_arc(group_id), Arc::clone),
            topic: Arc::default(),
            topic_id: Uuid::nil(),
            records: Vec::new(),
        })
    }

    fn begin_topic(&mut self, name: &StrBytes, topic_id: Uuid) {
        self.topic = self.shard.offsets.topics.get(name).map_or_else(|| to_arc(name), Arc::clone);
        self.topic_id = topic_id;
    }

    /// Adds an offset of the current topic, and returns the partition's error code. An `Err` fails the whole request.
    fn add(
        &mut self,
        partition: i32,
        offset: Offset,
        leader_epoch: LeaderEpoch,
        metadata: Option<&str>,
    ) -> Result<i16, ResponseError> {
        let metadata = metadata.unwrap_or_default();
        // Kafka counts UTF-16 code units, although the config's name says bytes.
        let most = self.metadata_length_max;
        if metadata.len() > most && metadata.encode_utf16().count() > most {
            return Ok(ResponseError::OffsetMetadataTooLarge.code());
        }
        self.may_commit.check(&self.topic, self.topic_id, partition)?;
        let value = OffsetCommitValue {
            offset,
            leader_epoch,
            metadata: if metadata.is_empty() { Arc::default() } else { metadata.into() },
            commit_timestamp: self.commit_timestamp,
            expire_timestamp: self.expire_timestamp,
            topic_id: self.topic_id,
            is_copy: false,
        };
        let (group, topic) = (Arc::clone(&self.group), Arc::clone(&self.topic));
        self.records.push(GroupRecord::OffsetCommit { group, topic, partition, value: Some(value) });
        Ok(0)
    }
}
