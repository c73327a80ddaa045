//! ConsumerGroupHeartbeat (key 68): joining, staying, leaving.
//!
//! Versions 0-1: v1 adds regular expressions, and members choose their ids. A member's first heartbeat has epoch 0 and
//! all fields. Later heartbeats have only the fields that changed. A heartbeat that changes nothing writes no record.
//! The checks and their order are those of `GroupCoordinatorService.throwIfConsumerGroupHeartbeatRequestIsInvalid` and
//! `GroupMetadataManager.consumerGroupHeartbeat`.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, consumer_group_heartbeat_request,
};
use milena_protocol::TopicIdPartition;
use milena_protocol::kafka_uuid;

use super::assignor::Assignor;
use super::draft::Draft;
use super::fence::fence;
use super::member::{JOIN_EPOCH, LEAVE_EPOCH, Member, STATIC_LEAVE_EPOCH};
use super::owned::OwnedPartitions;
use super::reconcile::Report;
use super::state::ConsumerGroup;
use super::{migration, target};
use crate::group::config::GroupKind;
use crate::group::error::GroupError;
use crate::group::record::ConsumerGroupMemberMetadataValue;
use crate::group::request::GroupReply;
use crate::group::settings::GroupSettings;
use crate::group::text::{is_blank, random_uuid, to_arc, to_str_bytes};
use crate::group::{Group, GroupMoment, GroupShard};
use crate::shard::{Client, Millis, Outcome, Ticket};

/// ConsumerGroupHeartbeat: joining, leaving, reconciling; also on a classic group, which may be converted.
pub(in crate::group) fn heartbeat(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    ticket: Ticket,
    client: &Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> Outcome<GroupShard> {
    let outcome = check_request(request, client.version, at.settings).and_then(|()| match request.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => leave(shard, at, request),
        _ => join_or_stay(shard, at, ticket, client, request),
    });
    outcome.unwrap_or_else(|error| Outcome::reply(refused(&error)))
}

/// The error response to a heartbeat.
pub(in crate::group) fn refused(error: &GroupError) -> GroupReply {
    let response = ConsumerGroupHeartbeatResponse::default().with_error_code(error.code().code());
    GroupReply::ConsumerGroupHeartbeat(response.with_error_message(Some(to_str_bytes(&error.message()))))
}

/// The checks that do not need the group.
fn check_request(
    request: &ConsumerGroupHeartbeatRequest,
    version: i16,
    settings: &GroupSettings,
) -> Result<(), GroupError> {
    let invalid = |reason| Err(GroupError::InvalidRequest(reason));
    let is_given_blank = |text: &Option<_>| text.as_deref().is_some_and(is_blank);
    let epoch = request.member_epoch;
    if (version >= 1 || epoch > 0 || epoch == LEAVE_EPOCH) && is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if is_blank(&request.group_id) {
        return invalid("GroupId can't be empty.");
    }
    if is_given_blank(&request.instance_id) {
        return invalid("InstanceId can't be empty.");
    }
    if is_given_blank(&request.rack_id) {
        return invalid("RackId can't be empty.");
    }
    if epoch == JOIN_EPOCH {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if !request.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.");
        }
    } else if epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none() {
        return invalid("InstanceId can't be null.");
    } else if epoch < STATIC_LEAVE_EPOCH {
        return invalid("MemberEpoch is invalid.");
    }
    let supported = || settings.group_consumer_assignors.iter().filter_map(|name| Assignor::named(name));
    match &request.server_assignor {
        Some(name) if supported().all(|assignor| assignor.name() != &**name) => {
            let supported = supported().map(|assignor| assignor.name().to_owned()).collect();
            Err(GroupError::UnsupportedAssignor { name: name.to_string(), supported })
        }
        _ => Ok(()),
    }
}

/// Handles every heartbeat that is not a leave.
fn join_or_stay(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    ticket: Ticket,
    client: &Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let mut draft = draft_for(shard, at, request)?;
    let id = if request.member_id.is_empty() { new_member_id(ticket.seed) } else { to_arc(&request.member_id) };
    let max_size = at.settings.group_consumer_max_size;
    if !draft.group.has_capacity_for(&id, request.instance_id.as_deref(), max_size) {
        return Err(GroupError::GroupMaxSizeReached(GroupKind::Consumer, max_size));
    }
    match &request.instance_id {
        Some(instance_id) => admit_static_member(&mut draft, &id, &to_arc(instance_id), request)?,
        None => admit_dynamic_member(&draft, &id, request)?,
    }

    let before = draft.group.member(&id).cloned().unwrap_or_default();
    let wants_refresh = draft.group.soft_state.wants_refresh;
    let metadata = new_metadata(&before, client, request);
    // Counting the votes visits every member, so do it only if this member's vote changes.
    let changes_vote = metadata.server_assignor != before.metadata.server_assignor;
    let old_assignor = changes_vote.then(|| target::assignor(&draft.group, at.settings));
    let change = draft.subscribe(client, &id, metadata)?;
    let needs_assignment =
        change.needs_assignment() || old_assignor.is_some_and(|old| old != target::assignor(&draft.group, at.settings));
    if needs_assignment || wants_refresh {
        draft.refresh_metadata(needs_assignment);
    }
    draft.update_target_assignment()?;
    let owned = request.topic_partitions.as_deref();
    let has_previous_epoch = request.member_epoch == before.previous_epoch;
    draft.reconcile(&id, Report { owned, has_new_subscription: change.any(), has_previous_epoch })?;

    let after = draft.group.member(&id).cloned().unwrap_or_default();
    let is_full_request = request.rebalance_timeout_ms != -1
        && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
        && owned.is_some();
    let has_changed = !Arc::ptr_eq(&before, &after) && before.assigned != after.assigned;

    // After a timeout, librdkafka repeats a heartbeat unchanged. The member's epoch shows a missed response only if
    // that had a new epoch. Any other new assignment is repeated until the member reports it.
    let unacknowledged = &mut draft.group.soft_state.unacknowledged;
    if has_changed && after.epoch == before.epoch {
        unacknowledged.insert(Arc::clone(&id), Millis::MAX);
    } else if unacknowledged.contains_key(&id) && owned.is_some_and(|owned| is_reported(&after.assigned, owned)) {
        unacknowledged.remove(&id);
        draft.has_soft_changes = true;
    }
    let may_have_missed =
        request.member_epoch != before.epoch || unacknowledged.get(&id).is_some_and(|until| at.now < *until);
    let wants_assignment = request.member_epoch == JOIN_EPOCH || is_full_request || has_changed || may_have_missed;
    let response = ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(to_str_bytes(&id)))
        .with_member_epoch(after.epoch)
        .with_heartbeat_interval_ms(draft.config.heartbeat_interval_ms)
        .with_assignment(wants_assignment.then(|| to_response(&after.assigned)));
    Ok(draft.finish_heartbeat(id, GroupReply::ConsumerGroupHeartbeat(response)))
}

/// Returns a draft of the request's group. A joining member may create the group, or upgrade a classic group.
fn draft_for<'a>(
    shard: &GroupShard,
    at: GroupMoment<'a>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Draft<'a>, GroupError> {
    let name = to_arc(&request.group_id);
    if request.member_epoch != JOIN_EPOCH {
        // The group may have been downgraded when this member timed out. Kafka's GROUP_ID_NOT_FOUND is fatal, while
        // UNKNOWN_MEMBER_ID makes the client join again.
        if let Some(Group::Classic(group)) = shard.groups.get(&name)
            && (group.protocol_type.is_none() || group.is_of_consumers())
        {
            return Err(GroupError::UnknownMember { group: name, member: to_arc(&request.member_id) });
        }
        return Draft::of_member(shard, &name, at);
    }
    match shard.groups.get(&name) {
        None => Ok(Draft::new(&name, &ConsumerGroup::default(), at)),
        Some(Group::Classic(group)) if group.is_empty() => Ok(Draft::replacing_classic(&name, at)),
        Some(Group::Classic(group)) => migration::upgrade(group, at),
        Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) => Draft::existing(shard, &name, at),
    }
}

/// An id for a member of version 0, which has none of its own.
pub(super) fn new_member_id(seed: u64) -> Arc<str> {
    let mut seed = seed;
    loop {
        let id = random_uuid(seed);
        if kafka_uuid::is_usable(id) {
            return kafka_uuid::encode(id).into();
        }
        seed = seed.wrapping_add(1);
    }
}

fn admit_dynamic_member(
    draft: &Draft<'_>,
    id: &Arc<str>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    match draft.group.member(id) {
        Some(member) => check_epoch(member, request),
        None if request.member_epoch == JOIN_EPOCH => Ok(()),
        None => Err(GroupError::UnknownMember { group: Arc::clone(&draft.name), member: Arc::clone(id) }),
    }
}

/// A static member may replace a member that has left with the same instance id. A join with the holder's own member id
/// follows a lost response or a fenced epoch.
fn admit_static_member(
    draft: &mut Draft<'_>,
    id: &Arc<str>,
    instance: &Arc<str>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    let holder = draft.group.static_member(instance).map(|(id, member)| (Arc::clone(id), Arc::clone(member)));
    if request.member_epoch != JOIN_EPOCH {
        let owner = check_static_member(&draft.group, id, instance)?;
        return check_epoch(owner, request);
    }
    if let Some(known) = draft.group.member(id) {
        GroupError::check_same_instance(id, known.metadata.instance_id.as_ref(), instance)?;
    }

    let Some((owner, member)) = holder else { return Ok(()) };
    if member.is_classic() || member.epoch == STATIC_LEAVE_EPOCH {
        draft.replace(&owner, id);
    } else if owner != *id {
        let (member, instance) = (Arc::clone(id), Arc::clone(instance));
        return Err(GroupError::UnreleasedInstance { member, instance, owner });
    }
    Ok(())
}

/// Returns the static member with this instance id. Fails unless its member id is `id`.
pub(super) fn check_static_member<'a>(
    group: &'a ConsumerGroup,
    id: &Arc<str>,
    instance: &Arc<str>,
) -> Result<&'a Member, GroupError> {
    match group.static_member(instance) {
        None => Err(GroupError::UnknownInstance(Arc::clone(instance))),
        Some((owner, member)) if owner == id => Ok(member),
        Some((owner, _)) => Err(GroupError::FencedInstance {
            member: Arc::clone(id),
            instance: Arc::clone(instance),
            owner: Arc::clone(owner),
        }),
    }
}

/// Checks the member epoch. The previous epoch is accepted, because a response may have been lost, but only if the
/// member owns no partitions beyond its assignment.
fn check_epoch(member: &Member, request: &ConsumerGroupHeartbeatRequest) -> Result<(), GroupError> {
    let received = request.member_epoch;
    let owns_only_assigned = || {
        request.topic_partitions.as_ref().is_some_and(|topics| {
            topics.iter().all(|topic| {
                let is_assigned =
                    |partition: &i32| member.assigned.contains_key(&TopicIdPartition::new(topic.topic_id, *partition));
                topic.partitions.iter().all(is_assigned)
            })
        })
    };
    if received == JOIN_EPOCH
        || received == member.epoch
        || received < member.epoch && received == member.previous_epoch && owns_only_assigned()
    {
        Ok(())
    } else {
        Err(GroupError::FencedMemberEpoch { kind: GroupKind::Consumer, received, known: member.epoch })
    }
}

/// Merges the request's fields into the member's metadata. Most heartbeats have no such fields.
fn new_metadata(
    member: &Member,
    client: &Client,
    request: &ConsumerGroupHeartbeatRequest,
) -> Arc<ConsumerGroupMemberMetadataValue> {
    let before = &member.metadata;
    let has_no_fields = request.rebalance_timeout_ms == -1
        && request.subscribed_topic_names.is_none()
        && request.subscribed_topic_regex.is_none()
        && request.server_assignor.is_none()
        && request.rack_id.is_none()
        && request.instance_id.as_deref().is_none_or(|id| before.instance_id.as_deref() == Some(id));
    if has_no_fields && !member.is_classic() && (&before.client_id, &before.client_host) == (&client.id, &client.host) {
        return Arc::clone(before);
    }
    let sorted = |names: &Vec<_>| {
        let names: BTreeSet<Arc<str>> =
            names.iter().map(|name: &kafka_protocol::messages::TopicName| to_arc(name)).collect();
        names.into_iter().collect()
    };
    let rebalance_timeout_ms = match request.rebalance_timeout_ms {
        -1 => before.rebalance_timeout_ms,
        timeout_ms => timeout_ms,
    };
    Arc::new(ConsumerGroupMemberMetadataValue {
        instance_id: request.instance_id.as_ref().map(to_arc).or_else(|| before.instance_id.clone()),
        rack_id: request.rack_id.as_ref().map(to_arc).or_else(|| before.rack_id.clone()),
        client_id: Arc::clone(&client.id),
        client_host: Arc::clone(&client.host),
        subscribed_topic_names: request
            .subscribed_topic_names
            .as_ref()
            .map_or_else(|| before.subscribed_topic_names.clone(), sorted),
        subscribed_topic_regex: request
            .subscribed_topic_regex
            .as_ref()
            .map(to_arc)
            .or_else(|| before.subscribed_topic_regex.clone()),
        rebalance_timeout_ms,
        server_assignor: request.server_assignor.as_ref().map(to_arc).or_else(|| before.server_assignor.clone()),
        classic_member_metadata: None,
    })
}

fn is_reported(assigned: &OwnedPartitions, owned: &[consumer_group_heartbeat_request::TopicPartitions]) -> bool {
    let owned = owned
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, *index)));
    owned.collect::<BTreeSet<_>>().iter().eq(assigned.keys())
}

fn to_response(partitions: &OwnedPartitions) -> Assignment {
    let topics = partitions.to_record().into_iter();
    let topics =
        topics.map(|topic| TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions));
    Assignment::default().with_topic_partitions(topics.collect())
}

/// Handles a member that leaves, permanently or temporarily.
fn leave(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let mut draft = Draft::existing(shard, &to_arc(&request.group_id), at)?;
    let id = to_arc(&request.member_id);
    match &request.instance_id {
        Some(instance) => {
            check_static_member(&draft.group, &id, &to_arc(instance))?;
        }
        None if draft.group.member(&id).is_none() => {
            return Err(GroupError::UnknownMember { group: draft.name, member: id });
        }
        None => {}
    }
    let response = ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(to_str_bytes(&id)))
        .with_member_epoch(request.member_epoch);
    let reply = Some(GroupReply::ConsumerGroupHeartbeat(response));
    if request.member_epoch == STATIC_LEAVE_EPOCH {
        draft.leave_temporarily(&id);
        return Ok(draft.finish(reply));
    }
    Ok(fence(draft, &[id], reply))
}
