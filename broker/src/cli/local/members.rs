//! Expels members of a group, in a node that its launcher has asked to.
//!
//! The node leaves the group in the members' names, which has the effect of their session timeouts. The requests go
//! straight to the coordinator, so they need no login and match no rule.

use std::sync::Arc;

use kafka_protocol::{
    ResponseError,
    messages::{GroupId, LeaveGroupRequest, ShareGroupHeartbeatRequest, leave_group_request::MemberIdentity},
};
use milena_client::text;
use milena_coordinator::{
    Client,
    group::request::{GroupReply, GroupRequest},
};
use milena_protocol::{errors, messages::streams_group::StreamsGroupHeartbeatRequest};
use milena_server::node::Node;
use tokio::time::sleep;

use super::{POLL_INTERVAL, link::NOT_COORDINATOR};

/// With this epoch, a static member also gives up its partitions.
const LEAVE_EPOCH: i32 = -1;

/// Removes the members with this client id, or all members. Returns their number, or [`NOT_COORDINATOR`].
pub(super) async fn expel(node: &Node, group: &str, client_id: Option<&str>) -> Result<i32, String> {
    if node.coordinators.groups.partition_of(&node.image(), group).is_none() {
        return Ok(0);
    }
    match leave(node, group, client_id).await {
        Ok(0) => Ok(0),
        Ok(count) => {
            tracing::info!(target: "milena", "milena dev has expelled {count} of the members of the group {group:?}");
            Ok(count as i32)
        }
        Err(ResponseError::NotCoordinator) => Ok(NOT_COORDINATOR),
        Err(error) => Err(format!("the coordinator of the group {group} fails with {}", errors::name(error.code()))),
    }
}

async fn leave(node: &Node, group: &str, client_id: Option<&str>) -> Result<usize, ResponseError> {
    let name = Arc::<str>::from(group);
    let mut count = 0;
    // Only the description for the group's type has members.
    for describe in [
        GroupRequest::DescribeGroup { client: client(5), group: Arc::clone(&name) },
        GroupRequest::DescribeConsumerGroup { group: Arc::clone(&name) },
        GroupRequest::DescribeShareGroup { group: Arc::clone(&name) },
        GroupRequest::DescribeStreamsGroup { group: name },
    ] {
        let described = call(node, group, describe).await?;
        let mut members = members_of(&described);
        members.retain(|(_, id)| client_id.is_none_or(|wanted| wanted == *id));
        if members.is_empty() {
            continue;
        }

        let member_ids = members.into_iter().map(|(member_id, _)| member_id);
        for request in leave_requests(&described, group, member_ids) {
            count += count_removed(&call(node, group, request).await?);
        }
        break;
    }
    Ok(count)
}

/// Waits while the coordinator loads. The caller applies a timeout.
async fn call(node: &Node, group: &str, request: GroupRequest) -> Result<GroupReply, ResponseError> {
    loop {
        match node.coordinators.groups.call(group, request.clone()).await.wait().await {
            Err(ResponseError::CoordinatorLoadInProgress) => sleep(POLL_INTERVAL).await,
            reply => return reply,
        }
    }
}

/// The member id and the client id of each member in a description.
fn members_of(described: &GroupReply) -> Vec<(&str, &str)> {
    match described {
        GroupReply::DescribeGroup(group) => group.members.iter().map(|it| (&*it.member_id, &*it.client_id)).collect(),
        GroupReply::DescribeConsumerGroup(group) => {
            group.members.iter().map(|it| (&*it.member_id, &*it.client_id)).collect()
        }
        GroupReply::DescribeShareGroup(group) => {
            group.members.iter().map(|it| (&*it.member_id, &*it.client_id)).collect()
        }
        GroupReply::DescribeStreamsGroup(group) => {
            group.members.iter().map(|it| (&*it.member_id, &*it.client_id)).collect()
        }
        _ => Vec::new(),
    }
}

fn leave_requests<'a>(
    described: &GroupReply,
    group: &str,
    member_ids: impl Iterator<Item = &'a str>,
) -> Vec<GroupRequest> {
    match described {
        GroupReply::DescribeShareGroup(_) => member_ids.map(|id| leave_share_group(group, id)).collect(),
        GroupReply::DescribeStreamsGroup(_) => member_ids.map(|id| leave_streams_group(group, id)).collect(),
        // LeaveGroup removes members of both protocols, also if their group has just changed its type.
        _ => {
            let members = member_ids.map(|id| MemberIdentity::default().with_member_id(text(id))).collect();
            let request = LeaveGroupRequest::default().with_group_id(GroupId(text(group))).with_members(members);
            vec![GroupRequest::LeaveGroup { client: client(5), request }]
        }
    }
}

fn leave_share_group(group: &str, member_id: &str) -> GroupRequest {
    let request = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_member_id(text(member_id))
        .with_member_epoch(LEAVE_EPOCH);
    GroupRequest::ShareGroupHeartbeat { client: client(1), request }
}

fn leave_streams_group(group: &str, member_id: &str) -> GroupRequest {
    let request = StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member_id.into(),
        member_epoch: LEAVE_EPOCH,
        ..StreamsGroupHeartbeatRequest::default()
    };
    GroupRequest::StreamsGroupHeartbeat { client: client(0), request: Box::new(request) }
}

/// A member that has just left by itself gets an error, and does not count.
fn count_removed(reply: &GroupReply) -> usize {
    match reply {
        GroupReply::LeaveGroup(response) => response.members.iter().filter(|member| member.error_code == 0).count(),
        GroupReply::ShareGroupHeartbeat(response) => usize::from(response.error_code == 0),
        GroupReply::StreamsGroupHeartbeat(response, _) => usize::from(response.error_code == 0),
        _ => 0,
    }
}

fn client(version: i16) -> Client {
    Client { id: Arc::default(), host: Arc::default(), version, requester: None }
}
