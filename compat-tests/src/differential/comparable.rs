//! Removes from answers what two right brokers may say differently: ids, clock times, and the order of hash maps.

use std::fmt::Debug;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, DeleteRecordsResponse, EndTxnResponse, FetchResponse,
    InitProducerIdResponse, ListOffsetsResponse, OffsetCommitResponse, OffsetFetchResponse, ProduceResponse,
    TxnOffsetCommitResponse,
};

use super::{log::FIRST_TIME, names::Names};

/// A response that can be compared with another broker's.
pub(super) trait Comparable: PartialEq + Debug + Default {
    /// Whether the request leaves logs, producers and groups as they are.
    const ONLY_READS: bool = false;

    /// Makes the response independent of the broker that has these names.
    fn normalise(&mut self, _: &mut Names) {}
}

/// Sorts topics by name and their partitions by index.
macro_rules! sort {
    ($topics:expr, $partitions:ident, $index:ident) => {
        $topics.sort_by(|one, other| one.name.cmp(&other.name));
        $topics.iter_mut().for_each(|topic| topic.$partitions.sort_by_key(|row| row.$index));
    };
}

impl Comparable for ProduceResponse {
    fn normalise(&mut self, names: &mut Names) {
        self.responses.iter_mut().for_each(|topic| names.make_common_topic(&mut topic.topic_id));
        self.responses.sort_by_key(|topic| topic.topic_id);
        sort!(self.responses, partition_responses, index);
    }
}

/// The order of the rows counts: it decides which partition gets the bytes.
impl Comparable for FetchResponse {
    const ONLY_READS: bool = true;

    fn normalise(&mut self, names: &mut Names) {
        if self.session_id != 0 {
            self.session_id = names.sessions.common(self.session_id.into()) as i32;
        }
        for topic in &mut self.responses {
            names.make_common_topic(&mut topic.topic_id);
            for row in &mut topic.partitions {
                let mut end_offset = 0;
                row.records = row.records.take().map(|records| normalised_batches(&records, names, &mut end_offset));
                let Some(aborted) = &mut row.aborted_transactions else { continue };
                // A broker may also list transactions that begin after the whole batches. Consumers ignore these.
                aborted.retain(|transaction| transaction.first_offset < end_offset);
                for transaction in aborted {
                    names.make_common_producer(&mut transaction.producer_id.0);
                }
            }
        }
    }
}

/// Gives batches common producer ids, and removes the clock from markers. A right checksum becomes 0.
/// Sets `end_offset` to the offset after the last whole batch.
fn normalised_batches(records: &[u8], names: &mut Names, end_offset: &mut i64) -> Bytes {
    const CRC: usize = 17;
    const ATTRIBUTES: usize = 21;
    const LAST_OFFSET_DELTA: usize = 23;
    const TIMES: usize = 27;
    const PRODUCER_ID: usize = 43;
    const PRODUCER_EPOCH: usize = 51;
    const CONTROL: u8 = 0x20;

    let mut all = records.to_vec();
    let mut rest = &mut all[..];
    while rest.len() > CRC {
        let size = 12 + (&rest[8..]).get_u32() as usize;
        if size > rest.len() || size < PRODUCER_EPOCH {
            // The last batch may be cut anywhere.
            let end = rest.len().min(PRODUCER_EPOCH);
            rest[CRC..end].fill(0);
            break;
        }
        let batch;
        (batch, rest) = rest.split_at_mut(size);
        *end_offset = (&batch[..]).get_i64() + i64::from((&batch[LAST_OFFSET_DELTA..]).get_i32()) + 1;

        let crc_error = (&batch[CRC..]).get_u32() ^ crc32c::crc32c(&batch[ATTRIBUTES..]);
        batch[CRC..ATTRIBUTES].copy_from_slice(&crc_error.to_be_bytes());
        let mut producer_id = (&batch[PRODUCER_ID..]).get_i64();
        names.make_common_producer(&mut producer_id);
        batch[PRODUCER_ID..PRODUCER_EPOCH].copy_from_slice(&producer_id.to_be_bytes());
        if batch[ATTRIBUTES + 1] & CONTROL != 0 {
            batch[TIMES..PRODUCER_ID].fill(0);
        }
    }
    all.into()
}

impl Comparable for ListOffsetsResponse {
    const ONLY_READS: bool = true;

    fn normalise(&mut self, _: &mut Names) {
        sort!(self.topics, partitions, partition_index);
        // Only markers are older than the first record.
        let rows = self.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        rows.filter(|row| (0..FIRST_TIME).contains(&row.timestamp)).for_each(|row| row.timestamp = 0);
    }
}

impl Comparable for DeleteRecordsResponse {
    fn normalise(&mut self, _: &mut Names) {
        sort!(self.topics, partitions, partition_index);
    }
}

impl Comparable for InitProducerIdResponse {
    fn normalise(&mut self, names: &mut Names) {
        if self.error_code == 0 {
            names.make_common_producer(&mut self.producer_id.0);
        }
    }
}

impl Comparable for AddPartitionsToTxnResponse {
    fn normalise(&mut self, _: &mut Names) {
        sort!(self.results_by_topic_v3_and_below, results_by_partition, partition_index);
    }
}

impl Comparable for AddOffsetsToTxnResponse {}

impl Comparable for EndTxnResponse {
    fn normalise(&mut self, names: &mut Names) {
        if self.error_code == 0 {
            names.make_common_producer(&mut self.producer_id.0);
        }
    }
}

impl Comparable for TxnOffsetCommitResponse {
    fn normalise(&mut self, names: &mut Names) {
        sort!(self.topics, partitions, partition_index);
        self.topics.iter_mut().for_each(|topic| names.make_common_topic(&mut topic.topic_id));
    }
}

impl Comparable for OffsetCommitResponse {
    fn normalise(&mut self, _: &mut Names) {
        sort!(self.topics, partitions, partition_index);
    }
}

impl Comparable for OffsetFetchResponse {
    const ONLY_READS: bool = true;

    fn normalise(&mut self, _: &mut Names) {
        sort!(self.topics, partitions, partition_index);
        for group in &mut self.groups {
            sort!(group.topics, partitions, partition_index);
        }
    }
}
