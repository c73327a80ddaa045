//! LeaveGroup (key 13): removes members, and rebalances the group.
//!
//! Versions 0–5. v3 names several members, and has an error code for each. Administrators can name a member by
//! `group.instance.id` alone (KIP-345). Earlier versions have one member and one error code.

use std::borrow::Cow;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::leave_group_response::MemberResponse;
use kafka_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};

use super::{ClassicGroup, GroupMoment, State};
use crate::group::request::GroupReply;
use crate::group::{Group, GroupShard};
use crate::shard::{Client, Outcome};

/// Several members can leave at once from this version on.
const SEVERAL_MEMBERS: i16 = 3;

pub(in crate::group) fn leave(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &LeaveGroupRequest,
) -> Outcome<GroupShard> {
    if request.group_id.is_empty() {
        let response = LeaveGroupResponse::default().with_error_code(ResponseError::InvalidGroupId.code());
        return Outcome::reply(GroupReply::LeaveGroup(response));
    }
    let leaving = leaving_members(client, request);

    let mut outcome = Outcome::default();
    let group = shard.groups.get(request.group_id.as_str());
    let errors: Vec<Option<ResponseError>> = match group {
        Some(Group::Classic(group)) => {
            let mut group = ClassicGroup::clone(group);
            let errors: Vec<_> = leaving.iter().map(|member| group.leave(member, &mut outcome).err()).collect();
            if errors.iter().any(Option::is_none) {
                if group.state != State::Empty {
                    group.rebalance(at, &mut outcome);
                }
                group.put(&mut outcome);
            }
            errors
        }
        _ => vec![Some(ResponseError::UnknownMemberId); leaving.len()],
    };
    outcome.reply = Some(GroupReply::LeaveGroup(response(client.version, &leaving, &errors)));
    outcome
}

impl ClassicGroup {
    fn leave(&mut self, leaving: &MemberIdentity, outcome: &mut Outcome<GroupShard>) -> Result<(), ResponseError> {
        let instance_id = leaving.group_instance_id.as_deref();
        let member_id = if leaving.member_id.is_empty() {
            let known = instance_id.and_then(|instance_id| self.static_members.get(instance_id));
            known.cloned().ok_or(ResponseError::UnknownMemberId)?
        } else if let Some((pending, _)) = self.pending_members.get_key_value(leaving.member_id.as_str()) {
            Arc::clone(pending)
        } else {
            Arc::clone(self.check_member(&leaving.member_id, instance_id)?.0)
        };
        self.remove(&member_id, ResponseError::UnknownMemberId, outcome);
        Ok(())
    }
}

/// The members that the request names.
pub(in crate::group) fn leaving_members<'a>(
    client: &Client,
    request: &'a LeaveGroupRequest,
) -> Cow<'a, [MemberIdentity]> {
    if client.version < SEVERAL_MEMBERS {
        Cow::Owned(vec![MemberIdentity::default().with_member_id(request.member_id.clone())])
    } else {
        Cow::Borrowed(&request.members)
    }
}

/// Builds the response for `version`. `errors` has one entry for each member of `leaving`.
pub(in crate::group) fn response(
    version: i16,
    leaving: &[MemberIdentity],
    errors: &[Option<ResponseError>],
) -> LeaveGroupResponse {
    let code = |error: &Option<ResponseError>| error.map_or(0, |error| error.code());
    if version < SEVERAL_MEMBERS {
        return LeaveGroupResponse::default().with_error_code(errors.first().map_or(0, code));
    }
    let member = |(member, error): (&MemberIdentity, &Option<ResponseError>)| {
        MemberResponse::default()
            .with_member_id(member.member_id.clone())
            .with_group_instance_id(member.group_instance_id.clone())
            .with_error_code(code(error))
    };
    LeaveGroupResponse::default().with_members(leaving.iter().zip(errors).map(member).collect())
}
