//! ShareFetch (key 78) and ShareAcknowledge (key 79), versions 1 and 2. v2 adds the acquire mode (KIP-1206) and renewals (KIP-1222).
//!
//! Unlike the crate's response, ours carries records as ranges of files. The two APIs share some of their structs.

use std::sync::Arc;

use uuid::Uuid;

use super::flexible::{Records, flexible_api};
use crate::flexible_structs;

flexible_api!(78, 1..=2, ShareFetchRequest, ShareFetchResponse);
flexible_api!(79, 1..=2, ShareAcknowledgeRequest, ShareAcknowledgeResponse);

flexible_structs! {
    pub struct ShareFetchRequest {
        group_id: Option<Arc<str>>,
        member_id: Option<Arc<str>>,
        share_session_epoch: i32,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        max_records: i32,
        batch_size: i32,
        [since 2] share_acquire_mode: i8,
        [since 2] is_renew_ack: bool,
        topics: Vec<RequestedTopic>,
        forgotten_topics_data: Vec<ForgottenTopic>,
    }

    pub struct RequestedTopic {
        topic_id: Uuid,
        partitions: Vec<RequestedPartition>,
    }

    pub struct RequestedPartition {
        partition_index: i32,
        acknowledgement_batches: Vec<AcknowledgementBatch>,
    }

    pub struct AcknowledgementBatch {
        first_offset: i64,
        last_offset: i64,
        acknowledge_types: Vec<i8>,
    }

    pub struct ForgottenTopic {
        topic_id: Uuid,
        partitions: Vec<i32>,
    }

    pub struct ShareFetchResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        acquisition_lock_timeout_ms: i32,
        responses: Vec<FetchedTopic>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    pub struct FetchedTopic {
        topic_id: Uuid,
        partitions: Vec<FetchedPartition>,
    }

    pub struct FetchedPartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        acknowledge_error_code: i16,
        acknowledge_error_message: Option<Arc<str>>,
        current_leader: LeaderIdAndEpoch,
        records: Records,
        acquired_records: Vec<AcquiredRecords>,
    }

    pub struct LeaderIdAndEpoch {
        leader_id: i32,
        leader_epoch: i32,
    }

    pub struct AcquiredRecords {
        first_offset: i64,
        last_offset: i64,
        delivery_count: i16,
    }

    pub struct NodeEndpoint {
        node_id: i32,
        host: Arc<str>,
        port: i32,
        rack: Option<Arc<str>>,
    }

    pub struct ShareAcknowledgeRequest {
        group_id: Option<Arc<str>>,
        member_id: Option<Arc<str>>,
        share_session_epoch: i32,
        [since 2] is_renew_ack: bool,
        topics: Vec<RequestedTopic>,
    }

    pub struct ShareAcknowledgeResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        [since 2] acquisition_lock_timeout_ms: i32,
        responses: Vec<AcknowledgedTopic>,
        node_endpoints: Vec<NodeEndpoint>,
    }

    pub struct AcknowledgedTopic {
        topic_id: Uuid,
        partitions: Vec<AcknowledgedPartition>,
    }

    pub struct AcknowledgedPartition {
        partition_index: i32,
        error_code: i16,
        error_message: Option<Arc<str>>,
        current_leader: LeaderIdAndEpoch,
    }
}
