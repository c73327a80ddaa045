//! DescribeGroups (key 15), for one group: its state, its protocol and its members.
//!
//! Versions 0–6. v4 shows `group.instance.id`; v6 says that a group does not exist (KIP-1043), where older versions call it dead. Groups
//! that have nothing but offsets are empty ones.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};

use super::member::ClassicMember;
use super::{ClassicGroup, State};
use crate::group::request::GroupReply;
use crate::group::text::to_str_bytes;
use crate::group::{Group, GroupShard};
use crate::shard::{Client, Outcome};

/// A missing group is an error from this version on.
const GROUP_ID_NOT_FOUND: i16 = 6;

/// Handles DescribeGroups, also for a group that does not exist or is not a classic group.
pub(in crate::group) fn describe(shard: &GroupShard, client: &Client, group_id: &Arc<str>) -> Outcome<GroupShard> {
    let named = DescribedGroup::default().with_group_id(GroupId(to_str_bytes(group_id)));
    let missing = |what: &str| {
        let group = named.clone().with_group_state(to_str_bytes("Dead"));
        if client.version < GROUP_ID_NOT_FOUND {
            return group;
        }
        let message = to_str_bytes(&format!("Group {group_id} {what}."));
        group.with_error_code(ResponseError::GroupIdNotFound.code()).with_error_message(Some(message))
    };
    let described = match shard.groups.get(group_id) {
        Some(Group::Classic(group)) => group.describe(named),
        Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) => missing("is not a classic group"),
        None if shard.offsets.contains(group_id) => named.with_group_state(to_str_bytes("Empty")),
        None => missing("not found"),
    };
    Outcome::reply(GroupReply::DescribeGroup(described))
}

impl ClassicGroup {
    /// Shows the protocol, and the members' metadata and assignments, only while the group is stable.
    fn describe(&self, named: DescribedGroup) -> DescribedGroup {
        let protocol = self.protocol_name.as_deref().filter(|_| self.state == State::Stable);
        let member = |member: &Arc<ClassicMember>| {
            DescribedGroupMember::default()
                .with_member_id(to_str_bytes(&member.member_id))
                .with_group_instance_id(member.instance_id.as_deref().map(to_str_bytes))
                .with_client_id(to_str_bytes(&member.client_id))
                .with_client_host(to_str_bytes(&member.client_host))
                .with_member_metadata(protocol.map(|name| member.metadata(Some(name))).unwrap_or_default())
                .with_member_assignment(protocol.map(|_| member.assignment.clone()).unwrap_or_default())
        };
        named
            .with_group_state(to_str_bytes(self.state_name()))
            .with_protocol_type(to_str_bytes(self.protocol_type.as_deref().unwrap_or_default()))
            .with_protocol_data(to_str_bytes(protocol.unwrap_or_default()))
            .with_members(self.members().map(member).collect())
    }
}
