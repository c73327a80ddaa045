//! SyncGroup (key 14) in a consumer group: a member fetches what it owns. It is never parked.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::Asker;
use crate::group::classic::{check_sync_request, sync_error};
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::member::MemberState;
use crate::group::consumer::migration::to_consumer_protocol;
use crate::group::consumer_protocol::CONSUMER;
use crate::group::request::GroupReply;
use crate::group::timers::Timers;
use crate::group::{At, GroupShard};
use crate::shard::{Client, Outcome};

pub(in crate::group) fn sync(
    group: &ConsumerGroup,
    at: At<'_>,
    client: &Client,
    request: &SyncGroupRequest,
) -> Outcome<GroupShard> {
    let instance_id = request.group_instance_id.as_deref();
    let asker = check_sync_request(client, request)
        .and_then(|()| Asker::check(group, &request.member_id, instance_id, request.generation_id))
        .and_then(|asker| asker.check_protocol(request).map(|()| asker));
    let asker = match asker {
        Ok(asker) => asker,
        Err(error) => return Outcome::reply(sync_error(error)),
    };

    // Who has yet to give partitions back must first learn which: it joins again after that.
    let is_behind = asker.member.epoch < group.assignment_epoch;
    if is_behind && asker.member.state != MemberState::UnrevokedPartitions {
        let join_ends = asker.join_ends(at);
        let soft = asker.expect(&request.group_id, |timers| _ = timers.join.get_or_insert(join_ends));
        return Outcome { soft: vec![soft], ..Outcome::reply(sync_error(ResponseError::RebalanceInProgress)) };
    }
    let subscription = asker.protocol().map(|(_, subscription)| subscription.clone()).unwrap_or_default();
    let response = SyncGroupResponse::default()
        .with_protocol_type(request.protocol_type.clone())
        .with_protocol_name(request.protocol_name.clone())
        .with_assignment(to_consumer_protocol(asker.member.assigned.keys().copied(), &subscription, at.image));
    let session = Some(asker.session_ends(at));
    let soft = asker.expect(&request.group_id, |timers| *timers = Timers { session, sync: None, ..*timers });
    Outcome { soft: vec![soft], ..Outcome::reply(GroupReply::SyncGroup(response)) }
}

impl Asker<'_> {
    /// Whether the member means the protocol that it was told.
    fn check_protocol(&self, request: &SyncGroupRequest) -> Result<(), ResponseError> {
        let known = self.protocol().map(|(name, _)| &**name);
        let agrees = |asked: Option<&str>, known: Option<&str>| asked.is_none() || asked == known;
        if agrees(request.protocol_type.as_deref(), Some(CONSUMER)) && agrees(request.protocol_name.as_deref(), known) {
            Ok(())
        } else {
            Err(ResponseError::InconsistentGroupProtocol)
        }
    }
}
