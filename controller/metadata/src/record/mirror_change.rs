//! A [`ChangeMirror`] as bytes, for a node that forwards it to the active controller. It shares its fields with the records.
//!
//! The details of joins and reports follow their lists.

use bytes::BytesMut;
use milena_protocol::wire::{Encoding, Reader, WireError, Writer};

use super::RecordError;
use super::mirror::{
    decode_crc, decode_keys, decode_option, decode_parting, decode_rules, decode_state, encode_crc, encode_keys,
    encode_option, encode_parting, encode_rules, encode_state,
};
use crate::acl::Acl;
use crate::deleted::DeletedChange;
use crate::mirror::{
    ChangeMirror, Finding, Join, MirrorChange, MirrorConfig, PartitionReport, Reached, RestoredTopic, SourceTopic,
};

impl ChangeMirror {
    /// Appends its bytes.
    pub fn encode(&self, bytes: &mut BytesMut) {
        let writer = &mut Writer::new(bytes, Encoding::Flexible);
        writer.string(&self.mirror);
        match &self.change {
            MirrorChange::Create { config, source_cluster_id } | MirrorChange::Alter { config, source_cluster_id } => {
                writer.int8(i8::from(matches!(self.change, MirrorChange::Alter { .. })));
                encode_keys(writer, &config.0);
                writer.string(source_cluster_id);
            }
            MirrorChange::Delete => writer.int8(2),
            MirrorChange::AddRules(rules) => {
                writer.int8(3);
                encode_rules(writer, rules);
            }
            MirrorChange::Follow(topics) => {
                writer.int8(4);
                writer.array(topics, encode_topic);
                for join in topics.iter().filter_map(|topic| topic.joins.as_ref()) {
                    encode_join_details(writer, join);
                }
            }
            MirrorChange::SetState { topics, state, rules } => {
                writer.int8(5);
                writer.uuids(topics);
                encode_state(writer, *state);
                encode_rules(writer, rules);
            }
            MirrorChange::Fail(topics) => {
                writer.int8(6);
                writer.array(topics, |writer, (topic_id, reason)| {
                    writer.uuid(*topic_id);
                    writer.string(reason);
                });
            }
            MirrorChange::Recover(topics) => {
                writer.int8(7);
                writer.uuids(topics);
            }
            MirrorChange::Report { broker_id, broker_epoch, reports } => {
                writer.int8(8);
                writer.int32(*broker_id);
                writer.int64(*broker_epoch);
                writer.array(reports, encode_report);
                for report in reports {
                    match report.finding {
                        Finding::Joined => {}
                        Finding::Reached(_, tombstones_ms) => encode_option(writer, tombstones_ms, Writer::int64),
                        Finding::Ended(_, parting) => encode_option(writer, parting, encode_parting),
                    }
                }
            }
            MirrorChange::Acls(acls) => {
                writer.int8(9);
                writer.array(acls, |writer, acl| acl.encode(writer));
            }
            MirrorChange::Restore(topic) => {
                writer.int8(11);
                encode_restored(writer, topic);
            }
            MirrorChange::Deleted(change) => {
                writer.int8(12);
                change.encode(writer);
            }
        }
    }

    /// Reads what [`ChangeMirror::encode`] wrote.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let reader = &mut Reader::new(bytes, Encoding::Flexible);
        let mirror = reader.string()?;
        let change = match reader.int8()? {
            0 => {
                MirrorChange::Create { config: MirrorConfig(decode_keys(reader)?), source_cluster_id: reader.string()? }
            }
            1 => {
                MirrorChange::Alter { config: MirrorConfig(decode_keys(reader)?), source_cluster_id: reader.string()? }
            }
            2 => MirrorChange::Delete,
            3 => MirrorChange::AddRules(decode_rules(reader)?),
            // A node of the previous release sends 10 if a join has a divergence.
            4 | 10 => {
                let mut topics = reader.array(23, decode_topic)?;
                for join in topics.iter_mut().filter_map(|topic| topic.joins.as_mut()) {
                    decode_join_details(reader, join)?;
                }
                MirrorChange::Follow(topics)
            }
            5 => MirrorChange::SetState {
                topics: reader.uuids()?,
                state: decode_state(reader)?,
                rules: decode_rules(reader)?,
            },
            6 => MirrorChange::Fail(reader.array(17, |reader| Ok((reader.uuid()?, reader.string()?)))?),
            7 => MirrorChange::Recover(reader.uuids()?),
            8 => {
                let (broker_id, broker_epoch) = (reader.int32()?, reader.int64()?);
                let reports: Option<Vec<_>> = reader.array(25, decode_report)?.into_iter().collect();
                let mut reports = reports.ok_or(RecordError::InvalidField("kind of report"))?;
                for report in &mut reports {
                    match &mut report.finding {
                        Finding::Joined => {}
                        Finding::Reached(_, tombstones_ms) => *tombstones_ms = decode_option(reader, Reader::int64)?,
                        Finding::Ended(_, parting) => *parting = decode_option(reader, decode_parting)?,
                    }
                }
                MirrorChange::Report { broker_id, broker_epoch, reports }
            }
            9 => MirrorChange::Acls(reader.array(7, Acl::decode)?),
            11 => MirrorChange::Restore(decode_restored(reader)?),
            12 => MirrorChange::Deleted(DeletedChange::decode(reader)?),
            _ => return Err(RecordError::InvalidField("kind of change")),
        };
        Ok(Self { mirror, change })
    }
}

pub(super) fn encode_restored(writer: &mut Writer<'_>, topic: &RestoredTopic) {
    writer.string(&topic.name);
    writer.uuid(topic.restore_id);
    writer.int32(topic.partitions);
    writer.int16(topic.replication_factor);
    encode_keys(writer, &topic.configs);
    writer.boolean(topic.validate_only);
}

pub(super) fn decode_restored(reader: &mut Reader<'_>) -> Result<RestoredTopic, WireError> {
    Ok(RestoredTopic {
        name: reader.string()?,
        restore_id: reader.uuid()?,
        partitions: reader.int32()?,
        replication_factor: reader.int16()?,
        configs: decode_keys(reader)?,
        validate_only: reader.boolean()?,
    })
}

fn encode_topic(writer: &mut Writer<'_>, topic: &SourceTopic) {
    writer.string(&topic.name);
    writer.uuid(topic.source_topic_id);
    writer.int32(topic.partitions);
    encode_keys(writer, &topic.configs);
    encode_option(writer, topic.joins.as_ref(), |writer, Join { topic_id, offsets, .. }| {
        writer.uuid(*topic_id);
        writer.array(offsets, |writer, offset| writer.int64(*offset));
    });
}

fn decode_topic(reader: &mut Reader<'_>) -> Result<SourceTopic, WireError> {
    Ok(SourceTopic {
        name: reader.string()?,
        source_topic_id: reader.uuid()?,
        partitions: reader.int32()?,
        configs: decode_keys(reader)?,
        joins: decode_option(reader, |reader| {
            Ok(Join { topic_id: reader.uuid()?, offsets: reader.array(8, Reader::int64)?, ..Join::default() })
        })?,
    })
}

fn encode_join_details(writer: &mut Writer<'_>, join: &Join) {
    writer.int64(join.stopped_at_ms);
    writer.array(&join.acls, |writer, acl| acl.encode(writer));
    encode_option(writer, join.divergence.as_ref(), |writer, (reason, tails)| {
        writer.string(reason);
        writer.array(tails, |writer, (offset, crc)| {
            writer.int64(*offset);
            encode_crc(writer, *crc);
        });
    });
}

fn decode_join_details(reader: &mut Reader<'_>, join: &mut Join) -> Result<(), WireError> {
    join.stopped_at_ms = reader.int64()?;
    join.acls = reader.array(7, Acl::decode)?;
    join.divergence = decode_option(reader, |reader| {
        Ok((reader.string()?, reader.array(9, |reader| Ok((reader.int64()?, decode_crc(reader)?)))?))
    })?;
    Ok(())
}

fn encode_report(writer: &mut Writer<'_>, report: &PartitionReport) {
    writer.uuid(report.topic_id);
    writer.int32(report.partition_id);
    writer.int32(report.leader_epoch);
    match report.finding {
        Finding::Joined => writer.int8(0),
        Finding::Reached(reached, _) => {
            writer.int8(1);
            writer.int64(reached.offset);
            writer.int64(reached.at_ms);
        }
        Finding::Ended(offset, _) => {
            writer.int8(2);
            writer.int64(offset);
        }
    }
}

/// `None` for an unknown kind.
fn decode_report(reader: &mut Reader<'_>) -> Result<Option<PartitionReport>, WireError> {
    let (topic_id, partition_id, leader_epoch) = (reader.uuid()?, reader.int32()?, reader.int32()?);
    let finding = match reader.int8()? {
        0 => Finding::Joined,
        1 => Finding::Reached(Reached { offset: reader.int64()?, at_ms: reader.int64()? }, None),
        2 => Finding::Ended(reader.int64()?, None),
        _ => return Ok(None),
    };
    Ok(Some(PartitionReport { topic_id, partition_id, leader_epoch, finding }))
}
