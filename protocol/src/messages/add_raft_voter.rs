//! AddRaftVoter (key 80), versions 0 and 1. v1 says whether the answer must wait until the change is committed.

use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(80, 0..=1, AddRaftVoterRequest, AddRaftVoterResponse);

flexible_structs! {
    pub struct AddRaftVoterRequest {
        cluster_id: Option<StrBytes>,
        timeout_ms: i32,
        voter_id: i32,
        voter_directory_id: Uuid,
        listeners: Vec<Listener>,
        [since 1] ack_when_committed: bool = true,
    }

    pub struct Listener {
        name: StrBytes,
        host: StrBytes,
        port: u16,
    }

    pub struct AddRaftVoterResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
}
