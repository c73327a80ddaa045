//! How the records of `__consumer_offsets` are written and read.
//!
//! Keys are plain, whatever their values are. Values are written as Kafka 4.3 writes them (`GroupCoordinatorRecordHelpers`),
//! except that offsets follow [`ValueVersions`]. They are read in every version that there has been.

use bytes::{BufMut, BytesMut};
use milena_protocol::types::{NO_LEADER_EPOCH, NO_TIMESTAMP};
use milena_protocol::wire::{Encoding, Reader, StringTooLong, WireError, Writer};
use uuid::Uuid;

use super::modern::{Entry, Schema as _};
use super::share::Share;
use super::streams::Streams;
use super::{
    ClassicMemberMetadata, ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataValue, CurrentMemberAssignmentValue,
    GroupMetadataValue, GroupRecord, MemberMetadata, OffsetCommitValue, RegularExpressionValue,
    TargetAssignmentMetadataValue, TopicPartitions,
};
use crate::record::{CoordinatorRecord, RecordError, ValueVersions, split_number};

const LEGACY_OFFSET_COMMIT: i16 = 0;
const OFFSET_COMMIT: i16 = 1;
const GROUP_METADATA: i16 = 2;
const CONSUMER_GROUP_METADATA: i16 = 3;
const CONSUMER_GROUP_PARTITION_METADATA: i16 = 4;
const CONSUMER_GROUP_MEMBER_METADATA: i16 = 5;
const CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA: i16 = 6;
const CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER: i16 = 7;
const CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT: i16 = 8;
const CONSUMER_GROUP_REGULAR_EXPRESSION: i16 = 16;
/// Far above every type of Kafka.
const KEPT_OFFSET: i16 = 20_000;

/// From this version on, the values of types 0 to 2 are flexible; all others always were.
const FIRST_FLEXIBLE: i16 = 4;
/// The tag of `is_copy`. It is Milena's own, and Kafka skips it.
const COPY_TAG: u32 = 127;

impl CoordinatorRecord for GroupRecord {
    fn write_key(&self, key: &mut BytesMut) -> Result<(), StringTooLong> {
        let mut write = |record_type, names: &[&str]| {
            key.put_i16(record_type);
            let mut writer = Writer::new(key, Encoding::Plain);
            for name in names {
                writer.string(name);
            }
            writer.finish()
        };
        match self {
            Self::OffsetCommit { group, topic, partition, .. } => {
                write(OFFSET_COMMIT, &[group, topic])?;
                key.put_i32(*partition);
                Ok(())
            }
            Self::KeptOffset { topic_id, group, partition, .. } => {
                write(KEPT_OFFSET, &[group])?;
                key.put_slice(topic_id.as_bytes());
                key.put_i32(*partition);
                Ok(())
            }
            Self::GroupMetadata { group, .. } => write(GROUP_METADATA, &[group]),
            Self::ConsumerGroupMetadata { group, .. } => write(CONSUMER_GROUP_METADATA, &[group]),
            Self::ConsumerGroupPartitionMetadata { group } => write(CONSUMER_GROUP_PARTITION_METADATA, &[group]),
            Self::ConsumerGroupMemberMetadata { group, member, .. } => {
                write(CONSUMER_GROUP_MEMBER_METADATA, &[group, member])
            }
            Self::ConsumerGroupTargetAssignmentMetadata { group, .. } => {
                write(CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA, &[group])
            }
            Self::ConsumerGroupTargetAssignmentMember { group, member, .. } => {
                write(CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER, &[group, member])
            }
            Self::ConsumerGroupCurrentMemberAssignment { group, member, .. } => {
                write(CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT, &[group, member])
            }
            Self::ConsumerGroupRegularExpression { group, regex, .. } => {
                write(CONSUMER_GROUP_REGULAR_EXPRESSION, &[group, regex])
            }
            Self::Share { group, entry } => entry.write_key(group, key),
            Self::Streams { group, entry } => entry.write_key(group, key),
        }
    }

    fn write_value(&self, versions: ValueVersions, bytes: &mut BytesMut) -> Result<bool, StringTooLong> {
        fn flexible<T>(
            bytes: &mut BytesMut,
            value: Option<&T>,
            write: impl FnOnce(&T, &mut Writer<'_>),
        ) -> Result<bool, StringTooLong> {
            let Some(value) = value else { return Ok(false) };
            bytes.put_i16(0);
            let mut writer = Writer::new(bytes, Encoding::Flexible);
            write(value, &mut writer);
            writer.finish().map(|()| true)
        }
        match self {
            Self::OffsetCommit { value: Some(value), .. } => value.write(versions.offset_commit, bytes).map(|()| true),
            Self::KeptOffset { value: Some(value), .. } => value.write(FIRST_FLEXIBLE, bytes).map(|()| true),
            Self::GroupMetadata { value: Some(value), .. } => value.write(bytes).map(|()| true),
            Self::ConsumerGroupMetadata { value, .. } => {
                flexible(bytes, value.as_ref(), ConsumerGroupMetadataValue::write)
            }
            Self::OffsetCommit { value: None, .. }
            | Self::KeptOffset { value: None, .. }
            | Self::GroupMetadata { value: None, .. }
            | Self::ConsumerGroupPartitionMetadata { .. } => Ok(false),
            Self::ConsumerGroupMemberMetadata { value, .. } => {
                flexible(bytes, value.as_ref(), ConsumerGroupMemberMetadataValue::write)
            }
            Self::ConsumerGroupTargetAssignmentMetadata { value, .. } => {
                flexible(bytes, value.as_ref(), TargetAssignmentMetadataValue::write)
            }
            Self::ConsumerGroupTargetAssignmentMember { value, .. } => {
                flexible(bytes, value.as_ref(), |topics, writer| {
                    write_topics(topics, AssignmentEpochs::Absent, writer);
                    writer.no_tagged_fields();
                })
            }
            Self::ConsumerGroupCurrentMemberAssignment { value, .. } => {
                flexible(bytes, value.as_ref(), CurrentMemberAssignmentValue::write)
            }
            Self::ConsumerGroupRegularExpression { value, .. } => {
                flexible(bytes, value.as_ref(), RegularExpressionValue::write)
            }
            Self::Share { entry, .. } => Ok(entry.write_value(bytes)),
            Self::Streams { entry, .. } => Ok(entry.write_value(bytes)),
        }
    }

    fn read(key: &[u8], value: Option<&[u8]>) -> Result<Option<Self>, RecordError> {
        let (record_type, key) = split_number(key)?;
        let mut key = Reader::new(key, Encoding::Plain);
        Ok(Some(match record_type {
            LEGACY_OFFSET_COMMIT | OFFSET_COMMIT => Self::OffsetCommit {
                group: key.string()?,
                topic: key.string()?,
                partition: key.int32()?,
                value: read_value(value, 4, OffsetCommitValue::read)?,
            },
            KEPT_OFFSET => Self::KeptOffset {
                group: key.string()?,
                topic_id: key.uuid()?,
                partition: key.int32()?,
                value: read_value(value, 4, OffsetCommitValue::read)?,
            },
            GROUP_METADATA => {
                Self::GroupMetadata { group: key.string()?, value: read_value(value, 4, GroupMetadataValue::read)? }
            }
            CONSUMER_GROUP_METADATA => Self::ConsumerGroupMetadata {
                group: key.string()?,
                value: read_value(value, 0, ConsumerGroupMetadataValue::read)?,
            },
            CONSUMER_GROUP_PARTITION_METADATA => Self::ConsumerGroupPartitionMetadata { group: key.string()? },
            CONSUMER_GROUP_MEMBER_METADATA => Self::ConsumerGroupMemberMetadata {
                group: key.string()?,
                member: key.string()?,
                value: read_value(value, 0, ConsumerGroupMemberMetadataValue::read)?,
            },
            CONSUMER_GROUP_TARGET_ASSIGNMENT_METADATA => Self::ConsumerGroupTargetAssignmentMetadata {
                group: key.string()?,
                value: read_value(value, 0, TargetAssignmentMetadataValue::read)?,
            },
            CONSUMER_GROUP_TARGET_ASSIGNMENT_MEMBER => Self::ConsumerGroupTargetAssignmentMember {
                group: key.string()?,
                member: key.string()?,
                value: read_value(value, 0, |reader, _| {
                    let topics = read_topics(reader)?;
                    reader.skip_tagged_fields()?;
                    Ok(topics)
                })?,
            },
            CONSUMER_GROUP_CURRENT_MEMBER_ASSIGNMENT => Self::ConsumerGroupCurrentMemberAssignment {
                group: key.string()?,
                member: key.string()?,
                value: read_value(value, 0, CurrentMemberAssignmentValue::read)?,
            },
            CONSUMER_GROUP_REGULAR_EXPRESSION => Self::ConsumerGroupRegularExpression {
                group: key.string()?,
                regex: key.string()?,
                value: read_value(value, 0, RegularExpressionValue::read)?,
            },
            _ if Share::TYPES.contains(&record_type) => {
                Self::Share { group: key.string()?, entry: Entry::read(record_type, &mut key, value)? }
            }
            _ if Streams::TYPES.contains(&record_type) => {
                Self::Streams { group: key.string()?, entry: Entry::read(record_type, &mut key, value)? }
            }
            _ => return Ok(None),
        }))
    }
}

/// Reads a value of any version up to `highest`; all are flexible where that is 0.
pub(super) fn read_value<T>(
    value: Option<&[u8]>,
    highest: i16,
    read: impl FnOnce(&mut Reader<'_>, i16) -> Result<T, WireError>,
) -> Result<Option<T>, RecordError> {
    let Some(value) = value else { return Ok(None) };
    let (version, value) = split_number(value)?;
    if !(0..=highest).contains(&version) {
        return Err(RecordError::UnknownVersion(version));
    }
    let is_flexible = highest == 0 || version >= FIRST_FLEXIBLE;
    let encoding = if is_flexible { Encoding::Flexible } else { Encoding::Plain };
    Ok(Some(read(&mut Reader::new(value, encoding), version)?))
}

impl OffsetCommitValue {
    /// Writes `version`, which is 3 or 4. Only 4 holds the topic id and `is_copy`. An offset with an expiry time needs
    /// version 1.
    fn write(&self, version: i16, bytes: &mut BytesMut) -> Result<(), StringTooLong> {
        if self.expire_timestamp == NO_TIMESTAMP {
            bytes.put_i16(version);
            let encoding = if version >= FIRST_FLEXIBLE { Encoding::Flexible } else { Encoding::Plain };
            let mut writer = Writer::new(bytes, encoding);
            writer.int64(self.offset);
            writer.int32(self.leader_epoch);
            writer.string(&self.metadata);
            writer.int64(self.commit_timestamp);
            let mut tagged = writer.tagged_fields();
            tagged.field_if(!self.topic_id.is_nil(), 0, |field| field.uuid(self.topic_id));
            tagged.field_if(self.is_copy, COPY_TAG, |_| ());
            writer.finish()
        } else {
            bytes.put_i16(1);
            let mut writer = Writer::new(bytes, Encoding::Plain);
            writer.int64(self.offset);
            writer.string(&self.metadata);
            writer.int64(self.commit_timestamp);
            writer.int64(self.expire_timestamp);
            writer.finish()
        }
    }

    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        let mut value = Self {
            offset: reader.int64()?,
            leader_epoch: if version >= 3 { reader.int32()? } else { NO_LEADER_EPOCH },
            metadata: reader.string()?,
            commit_timestamp: reader.int64()?,
            expire_timestamp: if version == 1 { reader.int64()? } else { NO_TIMESTAMP },
            topic_id: Uuid::nil(),
            is_copy: false,
        };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                value.topic_id = field.uuid()?;
            }
            value.is_copy |= tag == COPY_TAG;
            Ok(())
        })?;
        Ok(value)
    }
}

impl GroupMetadataValue {
    /// Version 3.
    fn write(&self, bytes: &mut BytesMut) -> Result<(), StringTooLong> {
        bytes.put_i16(3);
        let mut writer = Writer::new(bytes, Encoding::Plain);
        writer.string(&self.protocol_type);
        writer.int32(self.generation);
        writer.nullable_string(self.protocol.as_deref());
        writer.nullable_string(self.leader.as_deref());
        writer.int64(self.current_state_timestamp);
        writer.array(&self.members, |writer, member| {
            writer.string(&member.member_id);
            writer.nullable_string(member.group_instance_id.as_deref());
            writer.string(&member.client_id);
            writer.string(&member.client_host);
            writer.int32(member.rebalance_timeout_ms);
            writer.int32(member.session_timeout_ms);
            writer.bytes(&member.subscription);
            writer.bytes(&member.assignment);
        });
        writer.finish()
    }

    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        let value = Self {
            protocol_type: reader.string()?,
            generation: reader.int32()?,
            protocol: reader.nullable_string()?,
            leader: reader.nullable_string()?,
            current_state_timestamp: if version >= 2 { reader.int64()? } else { NO_TIMESTAMP },
            members: reader.array(15, |reader| MemberMetadata::read(reader, version))?,
        };
        reader.skip_tagged_fields()?;
        Ok(value)
    }
}

impl MemberMetadata {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        let mut member = Self {
            member_id: reader.string()?,
            group_instance_id: if version >= 3 { reader.nullable_string()? } else { None },
            client_id: reader.string()?,
            client_host: reader.string()?,
            rebalance_timeout_ms: if version >= 1 { reader.int32()? } else { -1 },
            session_timeout_ms: reader.int32()?,
            subscription: reader.bytes()?,
            assignment: reader.bytes()?,
        };
        if member.rebalance_timeout_ms == -1 {
            member.rebalance_timeout_ms = member.session_timeout_ms;
        }
        reader.skip_tagged_fields()?;
        Ok(member)
    }
}

impl ConsumerGroupMetadataValue {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.int32(self.epoch);
        writer.tagged_fields().field_if(self.metadata_hash != 0, 0, |field| field.int64(self.metadata_hash));
    }

    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let mut value = Self { epoch: reader.int32()?, metadata_hash: 0 };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                value.metadata_hash = field.int64()?;
            }
            Ok(())
        })?;
        Ok(value)
    }
}

impl ConsumerGroupMemberMetadataValue {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.nullable_string(self.instance_id.as_deref());
        writer.nullable_string(self.rack_id.as_deref());
        writer.string(&self.client_id);
        writer.string(&self.client_host);
        writer.array(&self.subscribed_topic_names, |writer, name| writer.string(name));
        writer.string(self.subscribed_topic_regex.as_deref().unwrap_or_default());
        writer.int32(self.rebalance_timeout_ms);
        writer.nullable_string(self.server_assignor.as_deref());
        writer.tagged_fields().field_if(true, 0, |field| match &self.classic_member_metadata {
            Some(metadata) => metadata.write(field),
            None => field.unsigned_varint(0),
        });
    }

    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let mut value = Self {
            instance_id: reader.nullable_string()?,
            rack_id: reader.nullable_string()?,
            client_id: reader.string()?,
            client_host: reader.string()?,
            subscribed_topic_names: reader.array(1, Reader::string)?,
            subscribed_topic_regex: reader.nullable_string()?.filter(|regex| !regex.is_empty()),
            rebalance_timeout_ms: reader.int32()?,
            server_assignor: reader.nullable_string()?,
            classic_member_metadata: None,
        };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                value.classic_member_metadata = ClassicMemberMetadata::read(field)?;
            }
            Ok(())
        })?;
        Ok(value)
    }
}

impl ClassicMemberMetadata {
    /// A leading 1 marks the struct as not null.
    fn write(&self, writer: &mut Writer<'_>) {
        writer.unsigned_varint(1);
        writer.int32(self.session_timeout_ms);
        writer.array(&self.supported_protocols, |writer, (name, metadata)| {
            writer.string(name);
            writer.bytes(metadata);
            writer.no_tagged_fields();
        });
        writer.no_tagged_fields();
    }

    fn read(reader: &mut Reader<'_>) -> Result<Option<Self>, WireError> {
        if reader.unsigned_varint()? == 0 {
            return Ok(None);
        }
        let value = Self {
            session_timeout_ms: reader.int32()?,
            supported_protocols: reader.array(3, |reader| {
                let protocol = (reader.string()?, reader.bytes()?);
                reader.skip_tagged_fields()?;
                Ok(protocol)
            })?,
        };
        reader.skip_tagged_fields()?;
        Ok(Some(value))
    }
}

impl TargetAssignmentMetadataValue {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.int32(self.assignment_epoch);
        let timestamp = self.assignment_timestamp;
        writer.tagged_fields().field_if(timestamp != 0, 0, |field| field.int64(timestamp));
    }

    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let mut value = Self { assignment_epoch: reader.int32()?, assignment_timestamp: 0 };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                value.assignment_timestamp = field.int64()?;
            }
            Ok(())
        })?;
        Ok(value)
    }
}

/// Whether a record's partitions have epochs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AssignmentEpochs {
    Absent,
    Tagged,
}

fn write_topics(topics: &[TopicPartitions], epochs: AssignmentEpochs, writer: &mut Writer<'_>) {
    writer.array(topics, |writer, topic| {
        writer.uuid(topic.topic_id);
        writer.int32s(&topic.partitions);
        let has_epochs = epochs == AssignmentEpochs::Tagged && !topic.assignment_epochs.is_empty();
        writer.tagged_fields().field_if(has_epochs, 0, |field| field.int32s(&topic.assignment_epochs));
    });
}

fn read_topics(reader: &mut Reader<'_>) -> Result<Vec<TopicPartitions>, WireError> {
    reader.array(18, |reader| {
        let mut topic =
            TopicPartitions { topic_id: reader.uuid()?, partitions: reader.int32s()?, assignment_epochs: Vec::new() };
        reader.tagged_fields(|tag, field| {
            if tag == 0 {
                topic.assignment_epochs = field.nullable_int32s()?.unwrap_or_default();
            }
            Ok(())
        })?;
        Ok(topic)
    })
}

impl CurrentMemberAssignmentValue {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.int32(self.member_epoch);
        writer.int32(self.previous_member_epoch);
        writer.int8(self.state);
        write_topics(&self.assigned_partitions, AssignmentEpochs::Tagged, writer);
        write_topics(&self.partitions_pending_revocation, AssignmentEpochs::Tagged, writer);
        writer.no_tagged_fields();
    }

    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let value = Self {
            member_epoch: reader.int32()?,
            previous_member_epoch: reader.int32()?,
            state: reader.int8()?,
            assigned_partitions: read_topics(reader)?,
            partitions_pending_revocation: read_topics(reader)?,
        };
        reader.skip_tagged_fields()?;
        Ok(value)
    }
}

impl RegularExpressionValue {
    fn write(&self, writer: &mut Writer<'_>) {
        writer.array(&self.topics, |writer, topic| writer.string(topic));
        writer.int64(self.version);
        writer.int64(self.timestamp);
        writer.no_tagged_fields();
    }

    fn read(reader: &mut Reader<'_>, _: i16) -> Result<Self, WireError> {
        let value =
            Self { topics: reader.array(1, Reader::string)?, version: reader.int64()?, timestamp: reader.int64()? };
        reader.skip_tagged_fields()?;
        Ok(value)
    }
}

#[cfg(test)]
mod tests;
