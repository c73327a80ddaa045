//! WriteShareGroupState (key 85) and ReadShareGroupStateSummary (key 87), versions 0 and 1. v1 counts the finished records (KIP-1226).

use std::sync::Arc;

use uuid::Uuid;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(85, 0..=1, WriteShareGroupStateRequest, WriteShareGroupStateResponse);
flexible_api!(87, 0..=1, ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse);

flexible_structs! {
    pub struct WriteShareGroupStateRequest {
        group_id: Arc<str>,
        topics: Vec<WriteTopic>,
    }

    pub struct WriteTopic {
        topic_id: Uuid,
        partitions: Vec<WritePartition>,
    }

    pub struct WritePartition {
        partition: i32,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        [since 1] delivery_complete_count: i32 = -1,
        state_batches: Vec<StateBatch>,
    }

    pub struct StateBatch {
        first_offset: i64,
        last_offset: i64,
        delivery_state: i8,
        delivery_count: i16,
    }

    pub struct WriteShareGroupStateResponse {
        results: Vec<WrittenTopic>,
    }

    pub struct WrittenTopic {
        topic_id: Uuid,
        partitions: Vec<WrittenPartition>,
    }

    pub struct WrittenPartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
    }

    pub struct ReadShareGroupStateSummaryRequest {
        group_id: Arc<str>,
        topics: Vec<SummaryTopic>,
    }

    pub struct SummaryTopic {
        topic_id: Uuid,
        partitions: Vec<SummaryPartition>,
    }

    pub struct SummaryPartition {
        partition: i32,
        leader_epoch: i32,
    }

    pub struct ReadShareGroupStateSummaryResponse {
        results: Vec<SummarizedTopic>,
    }

    pub struct SummarizedTopic {
        topic_id: Uuid,
        partitions: Vec<SummarizedPartition>,
    }

    pub struct SummarizedPartition {
        partition: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        state_epoch: i32,
        leader_epoch: i32,
        start_offset: i64,
        [since 1] delivery_complete_count: i32 = -1,
    }
}
