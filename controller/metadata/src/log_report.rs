//! A broker's reports about the logs of its partitions without a leader.
//!
//! A log does not change while its partition has no leader. A report therefore stays valid until the leader epoch or
//! the broker epoch changes.
//!
//! The reports are sent in a tagged field of an AssignReplicasToDirs request without directories.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{AssignReplicasToDirsRequest, BrokerId};
use milena_protocol::{LeaderEpoch, Offset};
use uuid::Uuid;

use crate::image::MetadataImage;

/// The tag of the reports. Kafka has no such field.
const TAG: i32 = 0x4D4C;
/// The tag of their high watermarks, in the same order.
const TAG_OF_HIGH_WATERMARKS: i32 = TAG + 1;
/// The tag of their [`Trust`], in the same order.
const TAG_OF_TRUST: i32 = TAG + 2;
/// Maximum leader epochs in one report.
const EPOCHS_MAX: usize = 8;

/// The state of one replica's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReport {
    /// The partition's topic.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition_id: i32,
    /// The partition's leader epoch in the metadata that the replica acts on.
    pub leader_epoch: LeaderEpoch,
    /// Set if the replica has lost records and was not in sync since.
    pub loss: Option<Loss>,
    /// The end of its log. A replica without a log reports the default.
    pub tail: LogTail,
    /// How far an election can trust this log in place of the logs of absent replicas.
    pub trust: Trust,
}

/// How reliable a broker knows its log to be, apart from a [`Loss`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// The log may be stale, corrupt or incomplete.
    Doubtful,
    /// The log has all records that the replica has acknowledged, unless it has lost its end in a power cut.
    Intact,
    /// The replica has synced before each acknowledgement, so no power cut can have lost an acknowledged record.
    Synced,
}

/// How a replica has lost records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// The log dir exists, but the log is missing or shorter than it was. A log that was never created looks the same.
    Log,
    /// The log dir is missing. Its disk was replaced, or is merely unmounted.
    LogDir,
    /// The log is intact, but the broker has accepted metadata that may be older than the log.
    Metadata,
}

/// The end of a log, with enough of its history to compare it with another log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogTail {
    end_offset: Offset,
    /// The replica's last known high watermark.
    high_watermark: Offset,
    /// The last leader epochs with their start offsets, newest first. Only an empty log has an epoch that starts at its end.
    epochs: Vec<(LeaderEpoch, Offset)>,
}

impl LogTail {
    /// `epochs` are the log's leader epochs with their start offsets, newest first.
    pub fn new(end_offset: Offset, epochs: impl Iterator<Item = (LeaderEpoch, Offset)>) -> Self {
        let mut epochs: Vec<_> = epochs.take(EPOCHS_MAX).collect();
        // A leader that has written nothing is not ahead of its followers.
        if epochs.iter().any(|(_, start_offset)| *start_offset < end_offset) || end_offset == 0 {
            epochs.retain(|(_, start_offset)| *start_offset < end_offset);
        }
        Self { end_offset, high_watermark: 0, epochs }
    }

    /// Adds the replica's high watermark.
    #[must_use]
    pub fn with_high_watermark(self, high_watermark: Offset) -> Self {
        Self { high_watermark, ..self }
    }

    /// The end of the log, exclusive.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The records below this offset were committed. A stored high watermark lags, and may be beyond a shortened log.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark.min(self.end_offset)
    }

    /// The leader epoch of the last record, even if that record is deleted.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.first().map(|(leader_epoch, _)| *leader_epoch)
    }

    /// Whether this log has the last record of `other`, or has gone so far beyond it that the reports cannot tell.
    pub fn contains(&self, other: &LogTail) -> bool {
        self.first_missing(other, other.end_offset).is_none()
    }

    /// The first offset below `end` at which this log is known to lack the record of `other`, even a deleted one.
    pub(crate) fn first_missing(&self, other: &LogTail, end: Offset) -> Option<Offset> {
        let shared_end = self.shared_end(other);
        (shared_end < end).then_some(shared_end)
    }

    /// The offset up to which both logs have the same history. They count as equal where their epochs cannot tell.
    pub fn shared_end(&self, other: &LogTail) -> Offset {
        let mut end = self.end_offset.min(other.end_offset);
        loop {
            end = match (self.epoch_before(end), other.epoch_before(end)) {
                (Some((own, own_start)), Some((others, others_start))) if own != others => own_start.max(others_start),
                (Some((own, start)), None) if other.begins_before(own) => start,
                (None, Some((others, start))) if self.begins_before(others) => start,
                _ => return end,
            };
        }
    }

    /// Whether its oldest known epoch is earlier than this one. Epochs only rise, so its deleted records had earlier
    /// ones too.
    fn begins_before(&self, leader_epoch: LeaderEpoch) -> bool {
        self.epochs.last().is_some_and(|(oldest, _)| *oldest < leader_epoch)
    }

    /// The leader epoch of the record just below `offset`, and its start offset.
    fn epoch_before(&self, offset: Offset) -> Option<(LeaderEpoch, Offset)> {
        self.epochs.iter().copied().find(|(_, start_offset)| *start_offset < offset)
    }
}

impl LogReport {
    /// The request that carries a broker's reports.
    pub fn request(broker_id: i32, broker_epoch: i64, reports: &[LogReport]) -> AssignReplicasToDirsRequest {
        let (mut bytes, mut high_watermarks) = (BytesMut::new(), BytesMut::new());
        for report in reports {
            report.encode(&mut bytes);
            high_watermarks.put_i64(report.tail.high_watermark);
        }

        let request = AssignReplicasToDirsRequest::default().with_broker_id(BrokerId(broker_id));
        let request = request.with_broker_epoch(broker_epoch).with_unknown_tagged_field(TAG, bytes.freeze());
        request
            .with_unknown_tagged_field(TAG_OF_HIGH_WATERMARKS, high_watermarks.freeze())
            .with_unknown_tagged_field(TAG_OF_TRUST, reports.iter().map(|report| report.trust as u8).collect())
    }

    /// The reports in a request, up to the first one that cannot be read. `None` if the request assigns replicas instead.
    pub(crate) fn all_in(request: &AssignReplicasToDirsRequest) -> Option<impl Iterator<Item = LogReport> + use<>> {
        let mut bytes = request.unknown_tagged_fields.get(&TAG)?.clone();
        let field = |tag| request.unknown_tagged_fields.get(&tag).cloned().unwrap_or_default();
        let (mut high_watermarks, mut trust) = (field(TAG_OF_HIGH_WATERMARKS), field(TAG_OF_TRUST));
        Some(std::iter::from_fn(move || {
            let trust = *[Trust::Doubtful, Trust::Intact, Trust::Synced].get(usize::from(trust.try_get_u8().ok()?))?;
            LogReport::decode(&mut bytes, high_watermarks.try_get_i64().ok()?, trust)
        }))
    }

    fn encode(&self, bytes: &mut BytesMut) {
        bytes.put_u128(self.topic_id.as_u128());
        bytes.put_i32(self.partition_id);
        bytes.put_i32(self.leader_epoch);
        bytes.put_u8(match self.loss {
            None => 0,
            Some(Loss::Log) => 1,
            Some(Loss::LogDir) => 2,
            Some(Loss::Metadata) => 3,
        });
        bytes.put_i64(self.tail.end_offset);
        bytes.put_u8(self.tail.epochs.len() as u8);
        for (leader_epoch, start_offset) in &self.tail.epochs {
            bytes.put_i32(*leader_epoch);
            bytes.put_i64(*start_offset);
        }
    }

    fn decode(bytes: &mut Bytes, high_watermark: Offset, trust: Trust) -> Option<LogReport> {
        let topic_id = Uuid::from_u128(bytes.try_get_u128().ok()?);
        let (partition_id, leader_epoch) = (bytes.try_get_i32().ok()?, bytes.try_get_i32().ok()?);
        let loss = *[None, Some(Loss::Log), Some(Loss::LogDir), Some(Loss::Metadata)]
            .get(usize::from(bytes.try_get_u8().ok()?))?;
        let end_offset = bytes.try_get_i64().ok()?;
        let count = bytes.try_get_u8().ok()?;
        let epochs = (0..count).map(|_| Some((bytes.try_get_i32().ok()?, bytes.try_get_i64().ok()?)));
        let tail = LogTail { end_offset, high_watermark, epochs: epochs.collect::<Option<_>>()? };
        Some(LogReport { topic_id, partition_id, leader_epoch, loss, tail, trust })
    }

    /// Whether the report of this incarnation of a broker still describes one of its replicas.
    pub(crate) fn is_current(&self, image: &MetadataImage, broker_id: i32, broker_epoch: i64) -> bool {
        let partition = image.topics.partition_by_id(self.topic_id, self.partition_id);
        image.brokers.get(broker_id).is_some_and(|broker| broker.epoch == broker_epoch)
            && partition.is_some_and(|it| it.leader_epoch == self.leader_epoch && it.replicas.contains(&broker_id))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tail(end_offset: Offset, epochs: &[(LeaderEpoch, Offset)]) -> LogTail {
        LogTail::new(end_offset, epochs.iter().rev().copied())
    }

    #[test]
    fn an_epoch_without_records_counts_only_in_a_log_whose_records_are_all_deleted() {
        assert_eq!(tail(10, &[(1, 0), (4, 10)]).last_epoch(), Some(1));
        assert_eq!(tail(10, &[(4, 10)]).last_epoch(), Some(4));
        assert_eq!(tail(0, &[(4, 0)]), LogTail::default());
    }

    #[test]
    fn a_log_contains_its_beginnings_and_no_log_that_diverges() {
        let log = tail(20, &[(1, 5), (3, 10)]);
        for beginning in [tail(0, &[]), tail(4, &[(0, 0)]), tail(10, &[(1, 0)]), tail(11, &[(3, 10)]), log.clone()] {
            assert!(log.contains(&beginning), "{beginning:?}");
        }
        for other in [tail(11, &[(1, 0)]), tail(9, &[(1, 0), (2, 8)]), tail(21, &[(3, 10)])] {
            assert!(!log.contains(&other), "{other:?}");
        }
    }

    #[test]
    fn two_logs_share_the_records_below_their_first_difference() {
        let log = tail(20, &[(1, 5), (3, 10)]);
        let others = [(tail(30, &[(1, 0)]), 10), (tail(30, &[(1, 0), (2, 8), (4, 15)]), 8), (tail(30, &[(4, 30)]), 20)];
        for (other, expected) in others {
            assert_eq!([log.shared_end(&other), other.shared_end(&log)], [expected; 2], "{other:?}");
        }
    }

    #[test]
    fn a_later_epoch_below_the_end_of_an_empty_log_is_another_history() {
        let empty = tail(10, &[(2, 10)]);
        assert_eq!([1, 2, 3].map(|epoch| tail(12, &[(epoch, 0)]).contains(&empty)), [true, true, false]);
    }

    #[test]
    fn a_later_epoch_below_the_start_of_a_log_is_another_history() {
        let short = tail(60, &[(0, 0), (2, 50)]);
        for (long, expected) in [(tail(100, &[(0, 80)]), 50), (tail(100, &[(2, 80)]), 60), (tail(100, &[]), 60)] {
            assert_eq!([short.shared_end(&long), long.shared_end(&short)], [expected; 2], "{long:?}");
        }
    }

    /// Nodes of different releases must agree on them.
    #[test]
    fn the_tags_of_a_request_never_change() {
        assert_eq!(
            LogReport::request(1, 2, &[]).unknown_tagged_fields.into_keys().collect::<Vec<_>>(),
            [0x4D4C, 0x4D4D, 0x4D4E]
        );
    }

    proptest! {
        #[test]
        fn reports_arrive_as_they_were_sent(end_offset: i64, epochs: Vec<(i32, i64)>, leader_epoch: i32) {
            let report = |loss| LogReport {
                topic_id: Uuid::from_u128(7),
                partition_id: 3,
                leader_epoch,
                loss,
                tail: tail(end_offset, &epochs).with_high_watermark(end_offset / 2),
                trust: [Trust::Doubtful, Trust::Intact, Trust::Synced][epochs.len() % 3],
            };
            let sent = [None, Some(Loss::Log), Some(Loss::LogDir), Some(Loss::Metadata)].map(report);
            let arrived: Vec<_> = LogReport::all_in(&LogReport::request(1, 2, &sent)).unwrap().collect();
            prop_assert_eq!(arrived, sent);
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>) {
            _ = LogReport::decode(&mut bytes.into(), 0, Trust::Intact);
        }
    }
}
