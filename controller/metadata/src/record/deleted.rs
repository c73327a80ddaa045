//! The record for deleted topics, and a [`DeletedChange`] as bytes. Both are Milena's own, and their first byte names
//! their kind.

use std::sync::Arc;

use milena_protocol::wire::{Reader, WireError, Writer};

use super::mirror::{decode_keys, decode_option, encode_keys, encode_option};
use super::mirror_change::{decode_restored, encode_restored};
use super::{PartitionRecord, RecordError};
use crate::deleted::{
    DeletedChange, DeletedRecord, DeletedState, DeletedTopic, NewFromKept, NotKept, Replaced, Source, Undelete,
};
use crate::registration::PartitionRegistration;

impl DeletedRecord {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Set(entry) => {
                writer.int8(0);
                encode_entry(writer, entry);
            }
            Self::DeletedBy { topic_id, principal } => {
                writer.int8(1);
                writer.uuid(*topic_id);
                writer.string(principal);
            }
            Self::Released { topic_id, broker_id } => {
                writer.int8(2);
                writer.uuid(*topic_id);
                writer.int32(*broker_id);
            }
            Self::Removed { topic_id } => {
                writer.int8(3);
                writer.uuid(*topic_id);
            }
        }
        writer.no_tagged_fields();
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        let record = match reader.int8()? {
            0 => Self::Set(Arc::new(decode_entry(reader)?)),
            1 => Self::DeletedBy { topic_id: reader.uuid()?, principal: reader.string()? },
            2 => Self::Released { topic_id: reader.uuid()?, broker_id: reader.int32()? },
            3 => Self::Removed { topic_id: reader.uuid()? },
            _ => return Err(RecordError::InvalidField("kind of record for a deleted topic")),
        };
        reader.skip_tagged_fields()?;
        Ok(record)
    }
}

impl DeletedChange {
    pub(super) fn encode(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Attribute { topic_ids, principal } => {
                writer.int8(0);
                writer.uuids(topic_ids);
                writer.string(principal);
            }
            Self::Release { broker_id, broker_epoch, topics } => {
                writer.int8(1);
                writer.int32(*broker_id);
                writer.int64(*broker_epoch);
                writer.array(topics, |writer, (topic_id, is_purged)| {
                    writer.uuid(*topic_id);
                    writer.boolean(*is_purged);
                });
            }
            Self::Purge { topic_id } => {
                writer.int8(2);
                writer.uuid(*topic_id);
            }
            Self::Undelete(topic) => {
                writer.int8(3);
                writer.uuid(topic.deleted_id);
                writer.string(&topic.name);
                encode_keys(writer, &topic.configs);
                encode_sources(writer, &topic.sources);
                encode_option(writer, topic.replaced, encode_replaced);
                writer.boolean(topic.validate_only);
            }
            Self::Replace { replaced, topic } => {
                writer.int8(4);
                encode_replaced(writer, *replaced);
                encode_restored(writer, topic);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, RecordError> {
        Ok(match reader.int8()? {
            0 => Self::Attribute { topic_ids: reader.uuids()?, principal: reader.string()? },
            1 => Self::Release {
                broker_id: reader.int32()?,
                broker_epoch: reader.int64()?,
                topics: reader.array(17, |reader| Ok((reader.uuid()?, reader.boolean()?)))?,
            },
            2 => Self::Purge { topic_id: reader.uuid()? },
            3 => Self::Undelete(NewFromKept {
                deleted_id: reader.uuid()?,
                name: reader.string()?,
                configs: decode_keys(reader)?,
                sources: decode_sources(reader)?,
                replaced: decode_option(reader, decode_replaced)?,
                validate_only: reader.boolean()?,
            }),
            4 => Self::Replace { replaced: decode_replaced(reader)?, topic: decode_restored(reader)? },
            _ => return Err(RecordError::InvalidField("kind of change of a deleted topic")),
        })
    }
}

fn encode_entry(writer: &mut Writer<'_>, entry: &DeletedTopic) {
    writer.uuid(entry.id);
    writer.string(&entry.name);
    writer.int64(entry.deleted_ms);
    writer.nullable_string(entry.deleted_by.as_deref());
    writer.int8(match entry.state {
        DeletedState::Kept => 0,
        DeletedState::Dropped => 1,
        DeletedState::Purged => 2,
        DeletedState::NotKept(NotKept::Disabled) => 3,
        DeletedState::NotKept(NotKept::Tiered) => 4,
        DeletedState::NotKept(NotKept::Mirrored) => 5,
        DeletedState::NotKept(NotKept::Restoring) => 6,
        DeletedState::NotKept(NotKept::Internal) => 7,
        DeletedState::NotKept(NotKept::Repartition) => 8,
        DeletedState::NotKept(NotKept::TooMany) => 9,
    });
    writer.array(&entry.holders, |writer, id| writer.int32(*id));
    encode_keys(writer, &entry.configs);
    writer.array(entry.partitions.iter().enumerate(), |writer, (index, partition)| {
        partition.to_record(entry.id, index as i32).encode(writer, PartitionRecord::VERSION);
    });
    encode_option(writer, entry.undelete.as_ref(), |writer, undelete| {
        writer.uuid(undelete.topic_id);
        encode_sources(writer, &undelete.sources);
    });
}

fn decode_entry(reader: &mut Reader<'_>) -> Result<DeletedTopic, RecordError> {
    Ok(DeletedTopic {
        id: reader.uuid()?,
        name: reader.string()?,
        deleted_ms: reader.int64()?,
        deleted_by: reader.nullable_string()?,
        state: match reader.int8()? {
            0 => DeletedState::Kept,
            1 => DeletedState::Dropped,
            2 => DeletedState::Purged,
            3 => DeletedState::NotKept(NotKept::Disabled),
            4 => DeletedState::NotKept(NotKept::Tiered),
            5 => DeletedState::NotKept(NotKept::Mirrored),
            6 => DeletedState::NotKept(NotKept::Restoring),
            7 => DeletedState::NotKept(NotKept::Internal),
            8 => DeletedState::NotKept(NotKept::Repartition),
            9 => DeletedState::NotKept(NotKept::TooMany),
            _ => return Err(RecordError::InvalidField("state of a deleted topic")),
        },
        holders: reader.int32s()?.into_iter().collect(),
        configs: decode_keys(reader)?,
        partitions: reader.array(38, |reader| {
            let record = PartitionRecord::decode(reader, PartitionRecord::VERSION)?;
            Ok(Arc::new(PartitionRegistration::from(&record)))
        })?,
        undelete: decode_option(reader, |reader| {
            Ok(Arc::new(Undelete { topic_id: reader.uuid()?, sources: decode_sources(reader)? }))
        })?,
    })
}

fn encode_sources(writer: &mut Writer<'_>, sources: &[Option<Source>]) {
    writer.array(sources, |writer, source| encode_option(writer, source.as_ref(), encode_source));
}

fn decode_sources(reader: &mut Reader<'_>) -> Result<Vec<Option<Source>>, WireError> {
    reader.array(1, |reader| decode_option(reader, decode_source))
}

fn encode_source(writer: &mut Writer<'_>, source: &Source) {
    writer.int32(source.broker_id);
    writer.int64(source.log_start_offset);
    writer.int64(source.log_end_offset);
    writer.boolean(source.is_complete);
    writer.int32(source.last_epoch);
    encode_option(writer, source.first_dirty_offset, Writer::int64);
    writer.array(&source.commits, |writer, (producer_id, producer_epoch)| {
        writer.int64(*producer_id);
        writer.int16(*producer_epoch);
    });
}

fn decode_source(reader: &mut Reader<'_>) -> Result<Source, WireError> {
    Ok(Source {
        broker_id: reader.int32()?,
        log_start_offset: reader.int64()?,
        log_end_offset: reader.int64()?,
        is_complete: reader.boolean()?,
        last_epoch: reader.int32()?,
        first_dirty_offset: decode_option(reader, Reader::int64)?,
        commits: reader.array(10, |reader| Ok((reader.int64()?, reader.int16()?)))?,
    })
}

fn encode_replaced(writer: &mut Writer<'_>, replaced: Replaced) {
    writer.uuid(replaced.topic_id);
    writer.boolean(replaced.may_be_lost);
}

fn decode_replaced(reader: &mut Reader<'_>) -> Result<Replaced, WireError> {
    Ok(Replaced { topic_id: reader.uuid()?, may_be_lost: reader.boolean()? })
}
