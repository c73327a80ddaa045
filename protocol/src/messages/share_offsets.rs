//! DescribeShareGroupOffsets (key 90), versions 0 and 1. v1 adds the lag (KIP-1226).

use std::sync::Arc;

use uuid::Uuid;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(90, 0..=1, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse);

flexible_structs! {
    pub struct DescribeShareGroupOffsetsRequest {
        groups: Vec<RequestedGroup>,
    }

    pub struct RequestedGroup {
        group_id: Arc<str>,
        topics: Option<Vec<RequestedTopic>>,
    }

    pub struct RequestedTopic {
        topic_name: Arc<str>,
        partitions: Vec<i32>,
    }

    pub struct DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribedGroup>,
    }

    pub struct DescribedGroup {
        group_id: Arc<str>,
        topics: Vec<DescribedTopic>,
        error_code: i16,
        error_message: Option<Arc<str>>,
    }

    pub struct DescribedTopic {
        topic_name: Arc<str>,
        topic_id: Uuid,
        partitions: Vec<DescribedPartition>,
    }

    pub struct DescribedPartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        [since 1] lag: i64 = -1,
        error_code: i16,
        error_message: Option<Arc<str>>,
    }
}
