//! TxnOffsetCommit (key 28), versions 0 to 6. v6 names topics by their ids (KIP-1319).

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(28, 0..=6, TxnOffsetCommitRequest, TxnOffsetCommitResponse);

flexible_structs! {
    pub struct TxnOffsetCommitRequest {
        transactional_id: StrBytes,
        group_id: GroupId,
        producer_id: i64,
        producer_epoch: i16,
        [since 3] generation_id_or_member_epoch: i32 = -1,
        [since 3] member_id: StrBytes,
        [since 3] group_instance_id: Option<StrBytes>,
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }

    pub struct TxnOffsetCommitRequestTopic {
        [until 5] name: StrBytes,
        [since 6] topic_id: Uuid,
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }

    pub struct TxnOffsetCommitRequestPartition {
        partition_index: i32,
        committed_offset: i64,
        [since 2] committed_leader_epoch: i32 = -1,
        committed_metadata: Option<StrBytes>,
    }

    pub struct TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<TxnOffsetCommitResponseTopic>,
    }

    pub struct TxnOffsetCommitResponseTopic {
        [until 5] name: StrBytes,
        [since 6] topic_id: Uuid,
        partitions: Vec<TxnOffsetCommitResponsePartition>,
    }

    pub struct TxnOffsetCommitResponsePartition {
        partition_index: i32,
        error_code: i16,
    }
}

impl TxnOffsetCommitRequest {
    /// The answer with this code for every partition.
    pub fn response(&self, error_code: i16) -> TxnOffsetCommitResponse {
        let topics = self.topics.iter().map(|topic| topic.response(error_code)).collect();
        TxnOffsetCommitResponse { throttle_time_ms: 0, topics }
    }
}

impl TxnOffsetCommitRequestTopic {
    /// The topic's part of an answer, with this code for every partition.
    pub fn response(&self, error_code: i16) -> TxnOffsetCommitResponseTopic {
        let indexes = self.partitions.iter().map(|partition| partition.partition_index);
        let rows = indexes.map(|partition_index| TxnOffsetCommitResponsePartition { partition_index, error_code });
        TxnOffsetCommitResponseTopic { name: self.name.clone(), topic_id: self.topic_id, partitions: rows.collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::{check_both_ways, golden_message};

    #[test]
    fn version_6_is_what_kafka_writes() {
        let partition = TxnOffsetCommitRequestPartition {
            partition_index: 3,
            committed_offset: 42,
            committed_leader_epoch: 1,
            committed_metadata: Some("x".into()),
        };
        let topic_id = Uuid::from_u64_pair(5, 6);
        let request = TxnOffsetCommitRequest {
            transactional_id: "t".into(),
            group_id: GroupId("g".into()),
            producer_id: 4711,
            producer_epoch: 2,
            generation_id_or_member_epoch: 7,
            member_id: "m".into(),
            group_instance_id: Some("i".into()),
            topics: vec![TxnOffsetCommitRequestTopic { name: StrBytes::new(), topic_id, partitions: vec![partition] }],
        };
        check_both_ways(&request, 6, golden_message("txn-offset-commit-6"));
    }
}
