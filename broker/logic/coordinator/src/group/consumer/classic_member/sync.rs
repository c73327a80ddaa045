//! SyncGroup (key 14) in a consumer group: a member fetches what it owns. It is never parked.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::ClassicCaller;
use crate::group::classic::{check_sync_request, sync_error};
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::member::MemberState;
use crate::group::consumer::migration::to_consumer_protocol;
use crate::group::consumer_protocol::CONSUMER;
use crate::group::request::GroupReply;
use crate::group::timers::Timers;
use crate::group::{GroupMoment, GroupShard};
use crate::shard::{Client, Outcome};

pub(in crate::group) fn sync(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    client: &Client,
    request: &SyncGroupRequest,
) -> Outcome<GroupShard> {
    let instance_id = request.group_instance_id.as_deref();
    let caller = check_sync_request(client, request)
        .and_then(|()| ClassicCaller::check(group, &request.member_id, instance_id, request.generation_id))
        .and_then(|caller| caller.check_protocol(request).map(|()| caller));
    let caller = match caller {
        Ok(caller) => caller,
        Err(error) => return Outcome::reply(sync_error(error)),
    };

    // A member that must revoke partitions first needs this response to learn which ones. It rejoins after that.
    let is_behind = caller.member.epoch < group.assignment_epoch;
    if is_behind && caller.member.state != MemberState::UnrevokedPartitions {
        let join_ends = caller.join_ends(at);
        let soft = caller.update_timers(&request.group_id, |timers| _ = timers.join.get_or_insert(join_ends));
        return Outcome { soft: vec![soft], ..Outcome::reply(sync_error(ResponseError::RebalanceInProgress)) };
    }
    let subscription = caller.protocol().map(|(_, subscription)| subscription.clone()).unwrap_or_default();
    let response = SyncGroupResponse::default()
        .with_protocol_type(request.protocol_type.clone())
        .with_protocol_name(request.protocol_name.clone())
        .with_assignment(to_consumer_protocol(caller.member.assigned.keys().copied(), &subscription, at.image));
    let session = Some(caller.session_ends(at));
    let soft = caller.update_timers(&request.group_id, |timers| *timers = Timers { session, sync: None, ..*timers });
    Outcome { soft: vec![soft], ..Outcome::reply(GroupReply::SyncGroup(response)) }
}

impl ClassicCaller<'_> {
    /// Whether the member means the protocol that it was told.
    fn check_protocol(&self, request: &SyncGroupRequest) -> Result<(), ResponseError> {
        let known = self.protocol().map(|(name, _)| &**name);
        let agrees = |requested: Option<&str>, known: Option<&str>| requested.is_none() || requested == known;
        if agrees(request.protocol_type.as_deref(), Some(CONSUMER)) && agrees(request.protocol_name.as_deref(), known) {
            Ok(())
        } else {
            Err(ResponseError::InconsistentGroupProtocol)
        }
    }
}
