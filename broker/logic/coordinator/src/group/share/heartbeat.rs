//! ShareGroupHeartbeat (key 76), version 1: joining, staying, leaving.
//!
//! Checks and their order as in `GroupCoordinatorService.throwIfShareGroupHeartbeatRequestIsInvalid` and
//! `GroupMetadataManager.shareGroupHeartbeat`.
//!
//! A heartbeat can arrive after its consumer has given up on it and sent newer ones. The consumer does not see that
//! response, and it sends its subscription only after a change or an error. Its member epoch reveals what it has missed:
//!
//! | the late heartbeat changes | the consumer's next heartbeat |
//! |---|---|
//! | the member epoch | has the previous epoch, and gets the assignment |
//! | the assignment within one epoch | gets the assignment with the next epoch |
//! | the subscription, and so the epoch | is fenced, so the consumer joins again with its real subscription |
//!
//! In the last two cases the member's previous epoch is set to its current one, which makes older epochs invalid.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use milena_protocol::TopicIdPartition;
use uuid::Uuid;

use super::assignor::{self, MemberSpec, PartitionSet};
use super::{Draft, ShareGroup, states};
use crate::group::config::GroupKind;
use crate::group::error::{GroupError, require};
use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, by_topic};
use crate::group::record::modern::Entry;
use crate::group::record::share::{Current, Epoch, Metadata, Partitions, Target};
use crate::group::request::GroupReply;
use crate::group::text::{is_blank, to_arc, to_str_bytes};
use crate::group::{GroupMoment, GroupShard, metadata_hash};
use crate::shard::{Client, Outcome};

pub(in crate::group) fn heartbeat(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &ShareGroupHeartbeatRequest,
) -> Outcome<GroupShard> {
    let outcome = check_request(request).and_then(|()| match request.member_epoch {
        LEAVE_EPOCH => leave(shard, at, request),
        _ => join_or_stay(shard, at, client, request),
    });
    outcome.unwrap_or_else(|error| Outcome::reply(refused(&error)))
}

/// The error response to a heartbeat.
pub(in crate::group) fn refused(error: &GroupError) -> GroupReply {
    let response = ShareGroupHeartbeatResponse::default().with_error_code(error.code().code());
    GroupReply::ShareGroupHeartbeat(response.with_error_message(Some(to_str_bytes(&error.message()))))
}

/// Fences the members that have timed out. `None` if there are none.
pub(in crate::group) fn expire(
    name: &Arc<str>,
    group: &ShareGroup,
    at: GroupMoment<'_>,
) -> Option<Outcome<GroupShard>> {
    group.timers.fence_late(name, at.now, |late| fence(Draft::new(name, group, at), late, None))
}

fn check_request(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    let has_topics = request.subscribed_topic_names.as_ref().is_some_and(|topics| !topics.is_empty());
    require(!is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty.")?;
    require(request.member_epoch != JOIN_EPOCH || has_topics, "SubscribedTopicNames must be set in first request.")?;
    require(request.member_epoch >= LEAVE_EPOCH, "MemberEpoch is invalid.")
}

fn join_or_stay(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &ShareGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let (name, id) = (to_arc(&request.group_id), to_arc(&request.member_id));
    let is_joining = request.member_epoch == JOIN_EPOCH;
    let mut draft = if is_joining { Draft::or_new(shard, &name, at) } else { Draft::of_member(shard, &name, at) }?;
    let is_known = draft.group.members.contains_key(&id);
    if !is_known {
        draft.check_size(at.settings.group_share_max_size)?;
    }
    let before = draft.group.current_of(&id);
    if !is_joining {
        draft.check_member(&id)?;
    }
    let has_new_subscription = subscribe(&mut draft, &id, client, request);
    // The retry of a new subscription has an epoch that the first attempt has made invalid.
    let repeats_subscription = request.subscribed_topic_names.is_some() && !has_new_subscription;
    let is_retry = repeats_subscription && request.member_epoch < before.member_epoch;
    if !is_joining && !is_retry {
        check_epoch(&before, request.member_epoch)?;
    }

    let epoch_before = draft.group.epoch.epoch;
    let topics = draft.needs_check().then(|| subscribed_topics(&draft.group));
    if let Some(topics) = &topics {
        let metadata_hash = metadata_hash::of_group(topics.iter(), at.image);
        if has_new_subscription || metadata_hash != draft.group.epoch.metadata_hash || has_unassigned(&draft, topics) {
            raise_epoch(&mut draft, metadata_hash);
        }
    }
    // Such a change cannot wait for the assignment interval, because only a new assignment gives the member a new epoch.
    let has_resubscribed = has_new_subscription && is_known;
    if has_resubscribed || draft.may_assign() {
        update_target_assignment(&mut draft);
    }
    if before.member_epoch != draft.group.target_epoch.assignment_epoch || draft.group.epoch.epoch != epoch_before {
        reconcile(&mut draft, &id, &before, has_resubscribed);
    }
    let initialization = topics.and_then(|topics| states::initialize_missing(&mut draft, &topics));

    let after = draft.group.current_of(&id);
    let needs_assignment = request.subscribed_topic_names.is_some()
        || before.assigned_partitions != after.assigned_partitions
        || request.member_epoch != before.member_epoch
        || (before.previous_member_epoch == before.member_epoch && after.member_epoch != before.member_epoch);
    let response = ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(to_str_bytes(&id)))
        .with_member_epoch(after.member_epoch)
        .with_heartbeat_interval_ms(draft.config.heartbeat_interval_ms)
        .with_assignment(needs_assignment.then(|| to_response(&after.assigned_partitions)));
    let outcome = draft.finish_heartbeat(id, GroupReply::ShareGroupHeartbeat(response));
    Ok(Outcome { effects: initialization.into_iter().collect(), ..outcome })
}

/// The previous epoch is accepted, because the response with the current epoch may have been lost.
fn check_epoch(member: &Current, received: i32) -> Result<(), GroupError> {
    let (known, previous) = (member.member_epoch, member.previous_member_epoch);
    if received > known {
        Err(GroupError::FencedMemberEpoch { kind: GroupKind::Share, received, known })
    } else if received < known && received != previous {
        Err(GroupError::OldShareMemberEpoch { received, known, previous })
    } else {
        Ok(())
    }
}

/// Updates the member's metadata. Returns whether its subscribed topics have changed.
fn subscribe(draft: &mut Draft<'_>, id: &Arc<str>, client: &Client, request: &ShareGroupHeartbeatRequest) -> bool {
    let before = draft.group.members.get(id).cloned().unwrap_or_default();
    let subscribed_topic_names = match &request.subscribed_topic_names {
        Some(names) => names.iter().map(|name| to_arc(name)).collect::<BTreeSet<_>>().into_iter().collect(),
        None => before.subscribed_topic_names.clone(),
    };
    let is_new = subscribed_topic_names != before.subscribed_topic_names;

    let rack_id = request.rack_id.as_ref().map(to_arc).or_else(|| before.rack_id.clone());
    let (client_id, client_host) = (Arc::clone(&client.id), Arc::clone(&client.host));
    draft.set_member(id, Metadata { rack_id, client_id, client_host, subscribed_topic_names });
    is_new
}

fn subscribed_topics(group: &ShareGroup) -> BTreeSet<Arc<str>> {
    let mut topics = BTreeSet::new();
    topics.extend(group.members.values().flat_map(|member| member.subscribed_topic_names.iter().cloned()));
    topics
}

/// The ids of the topics that exist.
fn topic_ids<'a>(names: impl IntoIterator<Item = &'a Arc<str>>, at: GroupMoment<'_>) -> BTreeSet<Uuid> {
    names.into_iter().filter_map(|name| at.image.topics.by_name(name)).map(|topic| topic.id).collect()
}

pub(super) fn each(topics: &[Partitions]) -> impl Iterator<Item = TopicIdPartition> {
    topics.iter().flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.topic_id, *index)))
}

/// Whether a subscribed partition was initialized after the target assignment of the present epoch.
fn has_unassigned(draft: &Draft<'_>, topics: &BTreeSet<Arc<str>>) -> bool {
    let group = &draft.group;
    if group.target_epoch.assignment_epoch < group.epoch.epoch {
        return false;
    }
    let assigned: PartitionSet = group.targets.values().flat_map(|target| each(&target.topics)).collect();
    let topics = topic_ids(topics, draft.at);
    group.initialized().any(|partition| topics.contains(&partition.topic_id) && !assigned.contains(&partition))
}

pub(super) fn raise_epoch(draft: &mut Draft<'_>, metadata_hash: i64) {
    let epoch = draft.group.epoch.epoch.saturating_add(1);
    draft.push(Entry::Epoch(Some(Epoch { epoch, metadata_hash }.into())));
}

fn update_target_assignment(draft: &mut Draft<'_>) {
    let group = &draft.group;
    if group.target_epoch.assignment_epoch >= group.epoch.epoch {
        return;
    }

    let members = group.members.iter().map(|(id, member)| MemberSpec {
        topics: topic_ids(&member.subscribed_topic_names, draft.at),
        previous: group.targets.get(id).into_iter().flat_map(|target| each(&target.topics)).collect(),
    });
    let assignment = assignor::assign(&members.collect::<Vec<_>>(), &group.initialized().collect());
    let targets = assignment.into_iter().map(|partitions| Target {
        topics: by_topic(partitions).map(|(topic_id, partitions)| Partitions { topic_id, partitions }).collect(),
    });
    draft.set_targets(group.epoch.epoch, targets.collect());
}

/// Gives a member its part of the target assignment, without the topics that it no longer subscribes to.
fn reconcile(draft: &mut Draft<'_>, id: &Arc<str>, before: &Current, has_resubscribed: bool) {
    let group = &draft.group;
    let topics = topic_ids(group.members.get(id).into_iter().flat_map(|it| &it.subscribed_topic_names), draft.at);
    let target = group.targets.get(id).into_iter().flat_map(|target| &target.topics);
    let assigned_partitions: Vec<_> = target.filter(|topic| topics.contains(&topic.topic_id)).cloned().collect();

    let member_epoch = group.target_epoch.assignment_epoch;
    if member_epoch != before.member_epoch || assigned_partitions != before.assigned_partitions {
        let previous_member_epoch = if has_resubscribed { member_epoch } else { before.member_epoch };
        let after = Current { member_epoch, previous_member_epoch, state: 0, assigned_partitions };
        draft.push(Entry::Current(Arc::clone(id), Some(after.into())));
    }
}

fn to_response(topics: &[Partitions]) -> Assignment {
    let topic = |topic: &Partitions| {
        TopicPartitions::default().with_topic_id(topic.topic_id).with_partitions(topic.partitions.clone())
    };
    Assignment::default().with_topic_partitions(topics.iter().map(topic).collect())
}

fn leave(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    request: &ShareGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let draft = Draft::existing(shard, &to_arc(&request.group_id), at)?;
    let id = to_arc(&request.member_id);
    draft.check_member(&id)?;

    let response =
        ShareGroupHeartbeatResponse::default().with_member_id(Some(to_str_bytes(&id))).with_member_epoch(LEAVE_EPOCH);
    Ok(fence(draft, &[id], Some(GroupReply::ShareGroupHeartbeat(response))))
}

/// Removes members. Each raises the group epoch, as in Kafka.
pub(in crate::group) fn fence(
    mut draft: Draft<'_>,
    members: &[Arc<str>],
    reply: Option<GroupReply>,
) -> Outcome<GroupShard> {
    for id in members {
        draft.remove(id);
        let metadata_hash = metadata_hash::of_group(subscribed_topics(&draft.group).iter(), draft.at.image);
        raise_epoch(&mut draft, metadata_hash);
    }
    let epoch = draft.group.epoch.epoch;
    draft.set_assigned_if_empty(epoch);
    draft.finish(reply)
}
