//! DeleteGroups (key 42), versions 0 to 3. v3 adds a message to each group's error (KIP-1331).

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(42, 0..=3, DeleteGroupsRequest, DeleteGroupsResponse);

flexible_structs! {
    pub struct DeleteGroupsRequest {
        groups_names: Vec<GroupId>,
    }

    pub struct DeleteGroupsResponse {
        throttle_time_ms: i32,
        results: Vec<DeletableGroupResult>,
    }

    pub struct DeletableGroupResult {
        group_id: GroupId,
        error_code: i16,
        [since 3] error_message: Option<StrBytes>,
    }
}
