//! LeaveGroup (key 13) in a consumer group: any member can be named, whichever protocol it uses.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::LeaveGroupRequest;
use kafka_protocol::messages::leave_group_request::MemberIdentity;

use super::check_member;
use crate::group::classic::{leave_response, leaving_members};
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::draft::Draft;
use crate::group::consumer::fence::fence;
use crate::group::request::GroupReply;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::{Client, Outcome};

pub(in crate::group) fn leave(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    client: &Client,
    request: &LeaveGroupRequest,
) -> Outcome<GroupShard> {
    let leaving = leaving_members(client, request);
    let found: Vec<_> = leaving.iter().map(|member| find(group, member)).collect();
    let errors: Vec<_> = found.iter().map(|found| found.as_ref().err().copied()).collect();
    let reply = GroupReply::LeaveGroup(leave_response(client.version, &leaving, &errors));
    let members: BTreeSet<Arc<str>> = found.into_iter().flatten().collect();
    if members.is_empty() {
        return Outcome::reply(reply);
    }
    let members: Vec<_> = members.into_iter().collect();
    fence(Draft::new(&request.group_id.as_str().into(), group, at), &members, Some(reply))
}

/// Administrators name static members by their instance id alone.
fn find(group: &ConsumerGroup, leaving: &MemberIdentity) -> Result<Arc<str>, ResponseError> {
    let instance_id = leaving.group_instance_id.as_deref();
    if let Some(instance_id) = instance_id
        && leaving.member_id.is_empty()
    {
        let member = group.static_member(instance_id).ok_or(ResponseError::UnknownMemberId)?;
        return Ok(Arc::clone(member.0));
    }
    check_member(group, &leaving.member_id, instance_id).map(|(id, _)| Arc::clone(id))
}
