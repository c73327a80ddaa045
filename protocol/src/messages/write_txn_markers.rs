//! WriteTxnMarkers (key 27), versions 1 and 2. v2 adds the transaction version to each marker (KIP-1228).
//!
//! The tagged fields are Milena's own. With them, a leader recognises a marker that arrives after its retry.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(27, 1..=2, WriteTxnMarkersRequest, WriteTxnMarkersResponse);

flexible_structs! {
    pub struct WriteTxnMarkersRequest {
        markers: Vec<WritableTxnMarker>,
    }

    pub struct WritableTxnMarker {
        producer_id: i64,
        producer_epoch: i16,
        transaction_result: bool,
        topics: Vec<WritableTxnMarkerTopic>,
        coordinator_epoch: i32,
        [since 2] transaction_version: i8,
    } + tagged {
        // It grows with each transaction of one coordinator epoch.
        0x4D4C => transaction_number: i64 = -1,
    }

    pub struct WritableTxnMarkerTopic {
        name: StrBytes,
        partition_indexes: Vec<i32>,
    } + tagged {
        0x4D4C => topic_id: Uuid,
        // One for each partition index.
        0x4D4D => leader_epochs: Vec<i32>,
    }

    pub struct WriteTxnMarkersResponse {
        markers: Vec<WritableTxnMarkerResult>,
    }

    pub struct WritableTxnMarkerResult {
        producer_id: i64,
        topics: Vec<WritableTxnMarkerTopicResult>,
    }

    pub struct WritableTxnMarkerTopicResult {
        name: StrBytes,
        partitions: Vec<WritableTxnMarkerPartitionResult>,
    }

    pub struct WritableTxnMarkerPartitionResult {
        partition_index: i32,
        error_code: i16,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{check_both_ways, golden_message};

    #[test]
    fn version_2_is_what_kafka_writes() {
        let marker = WritableTxnMarker {
            producer_id: 4711,
            producer_epoch: 3,
            transaction_result: true,
            topics: vec![WritableTxnMarkerTopic {
                name: "t".into(),
                partition_indexes: vec![0, 5],
                ..Default::default()
            }],
            coordinator_epoch: 9,
            transaction_version: 2,
            ..Default::default()
        };
        check_both_ways(&WriteTxnMarkersRequest { markers: vec![marker] }, 2, golden_message("write-txn-markers-2"));
    }
}
