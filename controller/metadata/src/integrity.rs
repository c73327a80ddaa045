//! The known defects of a partition's replicas in the metadata, and how a broker reports them.
//!
//! A report travels in a tagged field of an AssignReplicasToDirs request without directories. A broker repeats it until the metadata
//! agrees. `docs/internals/decisions/0016-scrubbing.md` has the rules.

use std::ops::Range;

use bytes::{Buf as _, BufMut as _, BytesMut};
use kafka_protocol::messages::{AssignReplicasToDirsRequest, BrokerId};
use milena_protocol::wire::{Reader, WireError, Writer};
use milena_protocol::{LeaderEpoch, Offset};
use uuid::Uuid;

/// The tag of the reports. Kafka has no such field.
const TAG: i32 = 0x4D49;

/// The part of a partition's state that protects records. It is empty for a healthy partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PartitionIntegrity {
    /// Replicas that lack committed records, or differ from their peers. They lead only while no other replica can.
    pub incomplete: Vec<i32>,
    /// Replicas that may have committed records which the leader lacks: an unclean election or a loss has passed their logs over.
    /// A replica leaves this list when it joins the ISR.
    pub passed_over: Vec<i32>,
    /// A range that covers all offsets that were lost rather than deleted. A copy of these records is quarantined,
    /// never deleted.
    pub lost: Range<Offset>,
    /// The first leader epoch after the last loss, or after the election of a replica that may still have the lost records. It is also
    /// `None` if a controller of release 0.8.0 wrote this state last.
    pub loss_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the last election that may have given up committed records. An election by witnesses does not
    /// count, and neither does one of the best of all logs, if a replica that had all committed records has kept its log.
    /// A controller of an earlier release does not set this field, and may clear it.
    pub lossy_election_epoch: Option<LeaderEpoch>,
}

/// A broker's report about the integrity of one of its replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IntegrityReport {
    /// The partition's topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition_id: i32,
    /// False if the replica belongs in [`PartitionIntegrity::incomplete`].
    pub is_complete: bool,
    /// Offsets that the replica gives up. Usually empty.
    pub lost: Range<Offset>,
}

/// The smallest range that covers both. An empty range covers nothing.
pub fn cover(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    match (one.is_empty(), other.is_empty()) {
        (_, true) => one.clone(),
        (true, false) => other.clone(),
        (false, false) => one.start.min(other.start)..one.end.max(other.end),
    }
}

/// The offsets that are in both ranges.
pub fn common(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    one.start.max(other.start)..one.end.min(other.end)
}

impl PartitionIntegrity {
    /// Whether these offsets are recorded as lost.
    pub fn has_recorded(&self, lost: &Range<Offset>) -> bool {
        cover(&self.lost, lost) == self.lost
    }

    pub(crate) fn pass_over(&mut self, replicas: &[i32]) {
        self.passed_over.extend(replicas);
        self.passed_over.sort_unstable();
        self.passed_over.dedup();
    }

    pub(crate) fn encode(&self, writer: &mut Writer<'_>) {
        writer.int32s(&self.incomplete);
        writer.int32s(&self.passed_over);
        writer.int64(self.lost.start);
        writer.int64(self.lost.end);

        // An earlier release ignores the fields that it does not know. -1 stands for `None` before another field.
        match (self.loss_epoch, self.lossy_election_epoch) {
            (None, None) => {}
            (Some(loss_epoch), None) => writer.int32(loss_epoch),
            (loss_epoch, Some(election_epoch)) => {
                writer.int32(loss_epoch.unwrap_or(-1));
                writer.int32(election_epoch);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, WireError> {
        Ok(Self {
            incomplete: reader.int32s()?,
            passed_over: reader.int32s()?,
            lost: reader.int64()?..reader.int64()?,
            loss_epoch: reader.int32().ok().filter(|epoch| *epoch >= 0),
            lossy_election_epoch: reader.int32().ok(),
        })
    }
}

impl IntegrityReport {
    /// The request that carries a broker's reports.
    pub fn request(broker_id: i32, broker_epoch: i64, reports: &[IntegrityReport]) -> AssignReplicasToDirsRequest {
        let mut bytes = BytesMut::new();
        for report in reports {
            bytes.put_u128(report.topic_id.as_u128());
            bytes.put_i32(report.partition_id);
            bytes.put_u8(report.is_complete.into());
            bytes.put_i64(report.lost.start);
            bytes.put_i64(report.lost.end);
        }
        let request = AssignReplicasToDirsRequest::default().with_broker_id(BrokerId(broker_id));
        request.with_broker_epoch(broker_epoch).with_unknown_tagged_field(TAG, bytes.freeze())
    }

    /// The reports in a request, up to the first one that cannot be read. `None` if the request has another purpose.
    pub(crate) fn all_in(request: &AssignReplicasToDirsRequest) -> Option<impl Iterator<Item = Self> + use<>> {
        let mut bytes = request.unknown_tagged_fields.get(&TAG)?.clone();
        Some(std::iter::from_fn(move || {
            Some(Self {
                topic_id: Uuid::from_u128(bytes.try_get_u128().ok()?),
                partition_id: bytes.try_get_i32().ok()?,
                is_complete: bytes.try_get_u8().ok()? != 0,
                lost: bytes.try_get_i64().ok()?..bytes.try_get_i64().ok()?,
            })
        }))
    }
}
