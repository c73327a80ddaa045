//! JoinGroup (key 11) in a consumer group.
//!
//! Order of checks, as in `GroupMetadataManager.classicGroupJoinToConsumerGroup`: session timeout, migration policy,
//! `group.consumer.max.size`, protocols, member id. If the last member of the consumer protocol is static and returns
//! with the classic protocol, the group is downgraded.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerProtocolSubscription, JoinGroupRequest, JoinGroupResponse};

use crate::group::classic::{MEMBER_ID_REQUIRED, check_join_request, join_error, protocols, rebalance_timeout_ms};
use crate::group::consumer::ConsumerGroup;
use crate::group::consumer::draft::Draft;
use crate::group::consumer::heartbeat::{check_static_member, new_member_id};
use crate::group::consumer::member::Member;
use crate::group::consumer::migration;
use crate::group::consumer::reconcile::Report;
use crate::group::consumer_protocol::{CONSUMER, subscription};
use crate::group::record::{ClassicMemberMetadata, ConsumerGroupMemberMetadataValue};
use crate::group::request::GroupReply;
use crate::group::settings::MigrationPolicy;
use crate::group::text::{to_arc, to_str_bytes};
use crate::group::{GroupMoment, GroupShard};
use crate::shard::{Client, Millis, Outcome, Ticket};

pub(in crate::group) fn join(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    ticket: Ticket,
    client: &Client,
    request: &JoinGroupRequest,
) -> Outcome<GroupShard> {
    if let Err(error) = check_join_request(at, request) {
        return Outcome::reply(join_error(client.version, &request.member_id, error));
    }
    let is_unknown = request.member_id.is_empty();
    let id = if is_unknown { new_member_id(ticket.seed) } else { to_arc(&request.member_id) };
    let result = check_join(group, at, &id, request).and_then(|()| {
        if is_unknown && request.group_instance_id.is_none() && client.version >= MEMBER_ID_REQUIRED {
            return Ok(Outcome::reply(join_error(client.version, &id, ResponseError::MemberIdRequired)));
        }
        join_member(group, at, &id, client, request)
    });
    result.unwrap_or_else(|error| Outcome::reply(join_error(client.version, "", error)))
}

fn check_join(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    id: &Arc<str>,
    request: &JoinGroupRequest,
) -> Result<(), ResponseError> {
    if at.settings.group_consumer_migration_policy == MigrationPolicy::Disabled {
        return Err(ResponseError::InconsistentGroupProtocol);
    }
    if !group.has_capacity_for(id, request.group_instance_id.as_deref(), at.settings.group_consumer_max_size) {
        return Err(ResponseError::GroupMaxSizeReached);
    }
    let mut names = request.protocols.iter().map(|protocol| protocol.name.as_str());
    if request.protocol_type.as_str() == CONSUMER && names.any(|name| is_supported_by_all(group, name)) {
        Ok(())
    } else {
        Err(ResponseError::InconsistentGroupProtocol)
    }
}

/// Whether all classic members support this protocol. They will need a common one if the group is downgraded.
fn is_supported_by_all(group: &ConsumerGroup, protocol: &str) -> bool {
    let mut members = group.members().values().filter_map(|member| member.metadata.classic_member_metadata.as_ref());
    members.all(|member| member.supported_protocols.iter().any(|(name, _)| &**name == protocol))
}

/// Adds or updates the member, and reconciles it one step towards the target assignment.
fn join_member(
    group: &ConsumerGroup,
    at: GroupMoment<'_>,
    id: &Arc<str>,
    client: &Client,
    request: &JoinGroupRequest,
) -> Result<Outcome<GroupShard>, ResponseError> {
    let mut draft = Draft::new(&to_arc(&request.group_id), group, at);
    let mut is_last_consumer = false;
    if let Some(instance_id) = &request.group_instance_id {
        if !request.member_id.is_empty() {
            check_static_member(group, id, &to_arc(instance_id)).map_err(|error| error.code())?;
        }
        if let Some((holder, member)) = group.static_member(instance_id) {
            let leaving = std::slice::from_ref(holder);
            is_last_consumer = !member.is_classic() && migration::is_downgrade(group, leaving, 1, at.settings);
            if holder != id {
                draft.replace(holder, id);
            }
        }
    }

    // All protocols come with the same subscription.
    let metadata = request.protocols.first().map(|protocol| &protocol.metadata);
    let subscription = metadata.and_then(subscription).ok_or(ResponseError::InconsistentGroupProtocol)?;
    let before = draft.group.member(id).map(|member| Member::clone(member)).unwrap_or_default();
    let metadata = new_metadata(&before, client, request, &subscription);
    let timers = (metadata.rebalance_timeout_ms, request.session_timeout_ms);
    let protocol_name = request.protocols.first().map(|protocol| protocol.name.clone());
    let change = draft.subscribe(client, id, metadata.into()).map_err(|error| error.code())?;
    if change.any() || draft.group.soft_state.wants_refresh {
        draft.refresh_metadata(change.any());
    }

    // A group that is about to be downgraded computes no target assignment.
    if !is_last_consumer {
        draft.update_target_assignment().map_err(|error| error.code())?;
    }
    if !is_last_consumer || draft.group.assignment_epoch == draft.group.epoch {
        let owned = owned_partitions(&subscription, at);
        let report = Report { owned: Some(&owned), has_new_subscription: change.any(), has_previous_epoch: false };
        draft.reconcile(id, report).map_err(|error| error.code())?;
    }

    let response = JoinGroupResponse::default()
        .with_member_id(to_str_bytes(id))
        .with_generation_id(draft.group.member(id).map_or(0, |member| member.epoch))
        .with_protocol_type(Some(to_str_bytes(CONSUMER)))
        .with_protocol_name(protocol_name);
    let reply = Some(GroupReply::JoinGroup(response));
    if is_last_consumer {
        return Ok(migration::downgrade(draft, &[], group.epoch, reply));
    }
    let (rebalance_timeout_ms, session_timeout_ms) = timers;
    draft.update_timers(id, |timers| {
        timers.join = None;
        timers.session = Some(at.now + Millis::from(session_timeout_ms));
        timers.sync = Some(at.now + Millis::from(rebalance_timeout_ms));
    });
    Ok(draft.finish(reply))
}

fn new_metadata(
    before: &Member,
    client: &Client,
    request: &JoinGroupRequest,
    subscription: &ConsumerProtocolSubscription,
) -> ConsumerGroupMemberMetadataValue {
    let before = &before.metadata;
    let topics: BTreeSet<Arc<str>> = subscription.topics.iter().map(to_arc).collect();
    let rack_id = subscription.rack_id.as_ref().filter(|rack_id| !rack_id.is_empty()).map(to_arc);
    let protocols = protocols(request);
    let protocols = protocols.iter().map(|protocol| (Arc::clone(&protocol.name), protocol.metadata.clone()));
    ConsumerGroupMemberMetadataValue {
        instance_id: request.group_instance_id.as_ref().map(to_arc).or_else(|| before.instance_id.clone()),
        rack_id: rack_id.or_else(|| before.rack_id.clone()),
        client_id: Arc::clone(&client.id),
        client_host: Arc::clone(&client.host),
        subscribed_topic_names: topics.into_iter().collect(),
        subscribed_topic_regex: Some("".into()),
        rebalance_timeout_ms: match rebalance_timeout_ms(client, request) {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        server_assignor: before.server_assignor.clone(),
        classic_member_metadata: Some(ClassicMemberMetadata {
            session_timeout_ms: request.session_timeout_ms,
            supported_protocols: protocols.collect(),
        }),
    }
}

/// The partitions that the member reports as owned. With an eager protocol, it has revoked all of them before it joins.
fn owned_partitions(subscription: &ConsumerProtocolSubscription, at: GroupMoment<'_>) -> Vec<TopicPartitions> {
    let topics = subscription.owned_partitions.iter().filter_map(|owned| {
        let topic = at.image.topics.by_name(&owned.topic)?;
        Some(TopicPartitions::default().with_topic_id(topic.id).with_partitions(owned.partitions.clone()))
    });
    topics.collect()
}
