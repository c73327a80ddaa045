//! Builds the responses to JoinGroup, SyncGroup and Heartbeat.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{HeartbeatResponse, JoinGroupResponse, SyncGroupResponse};
use kafka_protocol::protocol::StrBytes;

use super::ClassicGroup;
use super::member::ClassicMember;
use crate::group::request::GroupReply;
use crate::group::text::to_str_bytes;

/// From this version on, a JoinGroup response can tell the leader to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT: i16 = 9;
/// From this version on, the protocol name in a JoinGroup response may be null.
const NULLABLE_PROTOCOL_NAME: i16 = 7;

pub(in crate::group) fn join_error(version: i16, member_id: &str, error: ResponseError) -> GroupReply {
    let no_name = (version < NULLABLE_PROTOCOL_NAME).then(StrBytes::default);
    let response = JoinGroupResponse::default().with_error_code(error.code()).with_member_id(to_str_bytes(member_id));
    GroupReply::JoinGroup(response.with_protocol_name(no_name))
}

pub(in crate::group) fn sync_error(error: ResponseError) -> GroupReply {
    GroupReply::SyncGroup(SyncGroupResponse::default().with_error_code(error.code()))
}

pub(in crate::group) fn heartbeat_reply(error: Option<ResponseError>) -> GroupReply {
    GroupReply::Heartbeat(HeartbeatResponse::default().with_error_code(error.map_or(0, |error| error.code())))
}

impl ClassicGroup {
    /// The JoinGroup response for the current generation. Only the leader gets the list of members.
    pub(super) fn joined(&self, member_id: &str) -> GroupReply {
        let members = if self.is_leader(member_id) { self.member_list() } else { Vec::new() };
        GroupReply::JoinGroup(self.join_response(member_id).with_members(members))
    }

    /// The JoinGroup response for a static member that returned with a new id, without a rebalance. Before v9 the
    /// response names `old_leader`: a member that saw itself as the leader would compute an assignment.
    pub(super) fn joined_unchanged(&self, version: i16, member_id: &str, old_leader: Option<&str>) -> GroupReply {
        let response = self.join_response(member_id);
        if version < SKIP_ASSIGNMENT {
            return GroupReply::JoinGroup(response.with_leader(to_str_bytes(old_leader.unwrap_or_default())));
        }
        let is_leader = self.is_leader(member_id);
        let members = if is_leader { self.member_list() } else { Vec::new() };
        GroupReply::JoinGroup(response.with_members(members).with_skip_assignment(is_leader))
    }

    /// The SyncGroup response with a member's assignment.
    pub(super) fn synced(&self, assignment: Bytes) -> GroupReply {
        GroupReply::SyncGroup(
            SyncGroupResponse::default()
                .with_protocol_type(self.protocol_type.as_deref().map(to_str_bytes))
                .with_protocol_name(self.protocol_name.as_deref().map(to_str_bytes))
                .with_assignment(assignment),
        )
    }

    fn join_response(&self, member_id: &str) -> JoinGroupResponse {
        JoinGroupResponse::default()
            .with_generation_id(self.generation)
            .with_protocol_type(self.protocol_type.as_deref().map(to_str_bytes))
            .with_protocol_name(self.protocol_name.as_deref().map(to_str_bytes))
            .with_leader(to_str_bytes(self.leader.as_deref().unwrap_or_default()))
            .with_member_id(to_str_bytes(member_id))
    }

    fn member_list(&self) -> Vec<JoinGroupResponseMember> {
        let describe = |member: &Arc<ClassicMember>| {
            JoinGroupResponseMember::default()
                .with_member_id(to_str_bytes(&member.member_id))
                .with_group_instance_id(member.instance_id.as_deref().map(to_str_bytes))
                .with_metadata(member.metadata(self.protocol_name.as_deref()))
        };
        self.members().map(describe).collect()
    }
}
