//! Decides whether a Fetch response without records proves that a log has none from the fetch offset to its end.
//!
//! Up to 3.8, Kafka's cleaner can remove the last batches of a log. But a leader also returns no records if a quota
//! throttles the client, if other partitions have used the response's size limit, or if remote storage is slow. So no
//! number of empty responses proves a gap. One response does, if the leader has read only its own disk, because it then
//! returns at least one batch if there is any. The mirror, `--verify` and the backup use this rule.
//!
//! The caller checks the response with [`is_idle`], then asks the same leader for its local log start offsets, and
//! passes them to [`evidence`]. These offsets only rise, so the leader also had the fetch offsets on its disk earlier.
//!
//! Absent: a search by timestamp. Timestamps need not rise with offsets, so a search cannot prove that a range is empty.
//!
//! A source shows in these ways that it has an offset on its own disk:
//!
//! | source | how it shows that |
//! |---|---|
//! | Milena, and Kafka from 3.5 on | ListOffsets returns the local log start offset. |
//! | earlier Kafka | It has no remote storage. The mirror recognizes it by its support for AlterReplicaLogDirs. |
//! | another product without ListOffsets version 8 | It cannot. The gap ends with the partition's next record. |

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use kafka_protocol::messages::{ApiKey, FetchResponse};
use milena_protocol::Offset;

/// The first version of ListOffsets that returns the local log start offset (KIP-405, Kafka 3.5).
const LOCAL_START_VERSION: i16 = 8;

/// How to learn the local log start offsets of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LocalStarts {
    /// ListOffsets returns them for the timestamp -4.
    Listed,
    /// The broker is a Kafka from before tiered storage, so all its records are local.
    AllLocal,
    /// The broker is another product, which may have remote storage.
    Unknown,
}

/// What the source has shown about a partition for which it returned no records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// A quota or another partition may have caused the empty response.
    Inconclusive,
    /// The fetch offset is below the leader's local log start offset.
    Remote,
    /// The leader has not returned its local log start offset.
    NoLocalStart,
    /// The leader has searched its own disk, and found no batch.
    EmptyOnDisk,
}

impl LocalStarts {
    /// `versions` has the versions that the broker supports, by API key.
    pub fn of(versions: &BTreeMap<i16, RangeInclusive<i16>>) -> Self {
        let served = |key: ApiKey| versions.get(&(key as i16));
        if served(ApiKey::ListOffsets).is_some_and(|served| *served.end() >= LOCAL_START_VERSION) {
            Self::Listed
        } else if served(ApiKey::AlterReplicaLogDirs).is_some() {
            // Products with their own storage, such as Redpanda, cannot move replicas between Kafka's log dirs.
            Self::AllLocal
        } else {
            Self::Unknown
        }
    }

    /// The local log start offset of a partition. `listed` is the offset that ListOffsets has returned, if any.
    pub fn offset(self, listed: Option<Offset>) -> Option<Offset> {
        match self {
            Self::Listed => listed,
            Self::AllLocal => Some(0),
            Self::Unknown => None,
        }
    }
}

impl Evidence {
    /// Whether the source has no records from the fetch offset to the end offset in its response. Only compaction
    /// leaves such a gap.
    pub fn proves_gap(self, is_compacted: bool) -> bool {
        self == Self::EmptyOnDisk && is_compacted
    }

    /// Says why a reader still waits for these offsets.
    pub fn explain(self, offsets: &Range<Offset>) -> String {
        let (first, last) = (offsets.start, offsets.end - 1);
        let reason = match self {
            Self::Inconclusive => "",
            Self::Remote => ", which begin in its remote storage",
            Self::NoLocalStart => ", and does not say whether they are in remote storage",
            Self::EmptyOnDisk => ", although the topic is not compacted",
        };
        format!("the source returns no records for the offsets {first} to {last}{reason}")
    }
}

/// Whether a response has no records of any partition, although it is not throttled and names no other replica to read.
pub fn is_idle(response: &FetchResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    response.throttle_time_ms <= 0
        && partitions.all(|it| it.records.as_ref().is_none_or(Bytes::is_empty) && it.preferred_read_replica.0 < 0)
}

/// The evidence for each partition of an idle response. `reads` has the fetch offset and the local log start offset of
/// every partition in the request, which must not belong to a fetch session.
///
/// Invariant: unless `reads` is empty, at least one result is not [`Evidence::Inconclusive`].
pub fn evidence(reads: &[(Offset, Option<Offset>)]) -> Vec<Evidence> {
    let alone = |&(offset, local_start): &(Offset, Option<Offset>)| match local_start {
        Some(start) if start > offset => Evidence::Remote,
        Some(0..) => Evidence::EmptyOnDisk,
        _ => Evidence::NoLocalStart,
    };

    // Kafka charges a remote read to the response's size limit, even if the read times out.
    let are_all_local = reads.iter().all(|read| alone(read) == Evidence::EmptyOnDisk);
    let together =
        |found: Evidence| if found == Evidence::EmptyOnDisk && !are_all_local { Evidence::Inconclusive } else { found };
    reads.iter().map(alone).map(together).collect()
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::BrokerId;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};

    use super::Evidence::{EmptyOnDisk, Inconclusive, NoLocalStart, Remote};
    use super::*;

    #[test]
    fn only_a_local_read_of_a_compacted_topic_proves_a_gap() {
        let found = [Some(0), Some(5), Some(6), Some(-1), None].map(|local_start| evidence(&[(5, local_start)])[0]);
        assert_eq!(found, [EmptyOnDisk, EmptyOnDisk, Remote, NoLocalStart, NoLocalStart]);
        assert_eq!(found.map(|it| it.proves_gap(true)), [true, true, false, false, false]);
        assert!(!EmptyOnDisk.proves_gap(false) && !Inconclusive.proves_gap(true));
    }

    #[test]
    fn a_read_that_may_be_remote_hides_the_records_of_other_partitions() {
        assert_eq!(evidence(&[(5, Some(0)), (5, Some(0))]), [EmptyOnDisk, EmptyOnDisk]);
        assert_eq!(evidence(&[(5, Some(9)), (5, Some(0))]), [Remote, Inconclusive]);
        assert_eq!(evidence(&[(5, Some(0)), (5, None)]), [Inconclusive, NoLocalStart]);
    }

    #[test]
    fn records_a_quota_or_a_preferred_replica_make_a_response_inconclusive() {
        let response = |second: PartitionData| {
            let topic = FetchableTopicResponse::default().with_partitions(vec![PartitionData::default(), second]);
            FetchResponse::default().with_responses(vec![topic])
        };
        assert!(is_idle(&response(PartitionData::default().with_records(None))));
        assert!(!is_idle(&response(PartitionData::default()).with_throttle_time_ms(1)));
        assert!(!is_idle(&response(PartitionData::default().with_records(Some(Bytes::from_static(b"x"))))));
        assert!(!is_idle(&response(PartitionData::default().with_preferred_read_replica(BrokerId(0)))));
    }

    #[test]
    fn only_kafka_has_no_remote_storage_before_it_lists_local_starts() {
        let of = |list_offsets: i16, other: ApiKey| {
            LocalStarts::of(&[(ApiKey::ListOffsets as i16, 0..=list_offsets), (other as i16, 0..=1)].into())
        };
        assert_eq!(of(8, ApiKey::AlterReplicaLogDirs), LocalStarts::Listed);
        assert_eq!(of(7, ApiKey::AlterReplicaLogDirs), LocalStarts::AllLocal);
        assert_eq!(of(7, ApiKey::DescribeLogDirs), LocalStarts::Unknown);
    }
}
