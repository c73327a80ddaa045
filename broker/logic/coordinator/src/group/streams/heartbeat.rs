//! StreamsGroupHeartbeat (key 88), versions 0 and 1: joining, staying, leaving.
//!
//! A problem with topics is reported as a status in a successful response. The steps and their order are those of
//! `GroupMetadataManager.streamsGroupHeartbeat`.

use std::sync::Arc;

use milena_protocol::messages::streams_group::{
    Assignment, KeyValue, Status, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskIds, Topology,
};

use super::assignor::{self, MemberSpec, SubtopologySpec};
use super::reconcile::{check_epoch, has_same_tasks, holds, next_step, reports_its_tasks, task_ids};
use super::topology::{self, ConfiguredTopology, StatusCode, has_repeats};
use super::{Draft, SoftState, StreamsGroup, TASKS_IN_ONE_BATCH, describe, instances, request, task_offsets};
use crate::group::config::{initial_rebalance_delay_ms, standby_replicas, task_config};
use crate::group::draft::Draftable as _;
use crate::group::error::{GroupError, require};
use crate::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::record::modern::{Entry, Value};
use crate::group::record::streams::{Current, Epoch, IndexedTopology, Metadata, UNREVOKED_TASKS};
use crate::group::request::GroupReply;
use crate::group::{Group, GroupMoment, GroupShard, metadata_hash};
use crate::shard::{Client, Outcome};
use crate::weight::{Weigh as _, fits};

/// A key of the assignor's configuration in the group's record.
const STANDBY_REPLICAS: &str = "num.standby.replicas";
/// The key of the rack-aware tags in the group's record. It is left out if there are no tags.
const RACK_AWARE_TAGS: &str = "rack.aware.assignment.tags";
/// The first version whose clients know the status for missing client tags.
const MISSING_TAGS_VERSION: i16 = 1;

pub(in crate::group) fn heartbeat(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &StreamsGroupHeartbeatRequest,
) -> Outcome<GroupShard> {
    let outcome = request::check(request).and_then(|()| match request.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => leave(shard, at, request),
        _ => join_or_stay(shard, at, client, request),
    });
    outcome.unwrap_or_else(|error| Outcome::reply(refused(&error)))
}

/// The error response to a heartbeat.
pub(in crate::group) fn refused(error: &GroupError) -> GroupReply {
    let error_message = (*error != GroupError::Malformed).then(|| error.message().into());
    let response = StreamsGroupHeartbeatResponse { error_code: error.code().code(), error_message, ..without_status() };
    GroupReply::StreamsGroupHeartbeat(response, Vec::new())
}

/// Fences the members that have timed out, or ends the initial delay. `None` if nothing is due.
pub(in crate::group) fn expire(
    name: &Arc<str>,
    group: &StreamsGroup,
    at: GroupMoment<'_>,
) -> Option<Outcome<GroupShard>> {
    let fenced = group.timers.fence_late(name, at.now, |late| fence(Draft::new(name, group, at), late, None));
    fenced
        .or_else(|| group.soft_state.delayed_until.filter(|until| *until <= at.now).map(|_| end_delay(name, group, at)))
}

fn end_delay(name: &Arc<str>, group: &StreamsGroup, at: GroupMoment<'_>) -> Outcome<GroupShard> {
    let mut draft = Draft::new(name, group, at);
    draft.soft_state().delayed_until = None;
    if let Some(configured) = group.soft_state.configured.as_ref().filter(|_| !group.is_empty()) {
        let mut assigned = Draft::new(name, &draft.group, at);
        update_target_assignment(&mut assigned, configured);
        // If the assignment exceeds the memory limit, the next heartbeat retries and gets the error.
        if fits(group.weight(), assigned.group.weight(), at.memory_available) {
            return Outcome { is_divisible: is_large(configured), ..assigned.finish(None) };
        }
    }
    draft.finish(None)
}

/// Restarts the session and revocation timers after a replay.
pub(in crate::group) fn loaded<'a>(name: &Arc<str>, group: &StreamsGroup, at: GroupMoment<'a>) -> Draft<'a> {
    let mut draft = Draft::loaded(name, group, at);
    for id in group.members.keys() {
        update_revocation_timeout(&mut draft, id);
    }
    draft
}

/// Kafka's responses have an empty list of statuses, never null.
fn without_status() -> StreamsGroupHeartbeatResponse {
    StreamsGroupHeartbeatResponse { status: Some(Vec::new()), ..StreamsGroupHeartbeatResponse::default() }
}

fn join_or_stay(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    client: &Client,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let (id, is_joining) = (&request.member_id, request.member_epoch == JOIN_EPOCH);
    let mut draft =
        if is_joining { join(shard, at, &request.group_id)? } else { Draft::of_member(shard, &request.group_id, at)? };
    let is_new = !draft.group.members.contains_key(id);
    if is_joining {
        instances::admit(&mut draft, request)?;
    } else {
        instances::check_member(&draft, request)?;
        check_epoch(&draft.group.current_of(id), request)?;
    }
    let before = draft.group.current_of(id);

    let known = draft.group.members.get(id).cloned().unwrap_or_default();
    let metadata = new_metadata(Metadata::clone(&known), client, request)?;
    let (member_topology_epoch, has_endpoint) = (metadata.topology_epoch, metadata.user_endpoint.is_some());
    let is_endpoint_changed = metadata.user_endpoint != known.user_endpoint;
    let tasks = task_config(&draft.name, at);
    let missing_tags = missing_tags(&tasks.rack_aware_assignment_tags, &metadata);
    let affects_assignment = request.instance_id.is_none() || instances::affects_assignment(&known, &metadata);
    let is_member_changed = draft.set_member(id, metadata) && affects_assignment;

    let topology = update_topology(&mut draft, request.topology.as_ref())?;
    let (topology_epoch, needed_check) = (topology.topology.epoch, draft.needs_check());
    let configured = configure(&mut draft, &topology.topology)?;
    if configured.not_ready_status.is_none() {
        check_tasks(&configured, &before, request)?;
    }
    task_offsets::update(&mut draft, request)?;
    update_epoch(&mut draft, &configured, topology_epoch, &tasks.rack_aware_assignment_tags, is_member_changed);

    let mut status = Vec::new();
    if member_topology_epoch < topology_epoch {
        status.push(StatusCode::StaleTopology.with(format!(
            "The member's topology epoch {member_topology_epoch} is behind the group's topology epoch {topology_epoch}."
        )));
    }
    // A member whose records are written only in part would have no session, and so never be fenced.
    if is_new && is_large(&configured) {
        status.push(StatusCode::AssignmentDelayed.with("Assignment delayed until the next heartbeat."));
    } else {
        status.extend(update_target_assignment(&mut draft, &configured));
    }
    reconcile(&mut draft, request)?;
    status.extend(configured.not_ready_status.clone());
    note_shutdown(&mut draft, request);
    status.extend(draft.group.soft_state.shutdown_by.as_ref().map(|member| {
        StatusCode::ShutdownApplication.with(format!(
            "Streams group member {member} encountered a fatal error and requested a shutdown for the entire application."
        ))
    }));
    status.extend(missing_tags.filter(|_| client.version >= MISSING_TAGS_VERSION));

    let after = draft.group.current_of(id);
    let mut response = StreamsGroupHeartbeatResponse {
        member_id: Arc::clone(id),
        member_epoch: after.member_epoch,
        heartbeat_interval_ms: draft.config.heartbeat_interval_ms,
        task_offset_interval_ms: tasks.task_offset_interval_ms,
        acceptable_recovery_lag: tasks.acceptable_recovery_lag,
        status: Some(status),
        ..StreamsGroupHeartbeatResponse::default()
    };
    let has_changed = !has_same_tasks(&before, &after);
    if must_send_tasks(&mut draft, request, &before, &after) {
        response.active_tasks = Some(task_ids(&after.active_tasks));
        response.standby_tasks = Some(task_ids(&after.standby_tasks));
        response.warmup_tasks = Some(Vec::new());
    }
    if is_endpoint_changed || has_changed && has_endpoint {
        let epoch = &mut draft.soft_state().endpoint_information_epoch;
        *epoch = epoch.wrapping_add(1);
    }
    if draft.group.soft_state.endpoint_information_epoch != request.endpoint_information_epoch {
        response.partitions_by_user_endpoint = Some(describe::endpoints(&draft.group, id, &configured, at.image));
    }

    if shard.groups.get(&draft.name).and_then(StreamsGroup::of).is_none() {
        // Kafka keeps only the records and the timers of a group's first heartbeat, and clients can tell.
        draft.group.soft_state =
            SoftState { delayed_until: draft.group.soft_state.delayed_until, ..SoftState::default() };
    } else if needed_check {
        draft.set_checked();
    }
    response.endpoint_information_epoch = draft.group.soft_state.endpoint_information_epoch;
    let reply = GroupReply::StreamsGroupHeartbeat(response, configured.missing.clone());
    Ok(Outcome { is_divisible: !is_new && is_large(&configured), ..draft.finish_heartbeat(Arc::clone(id), reply) })
}

fn is_large(configured: &ConfiguredTopology) -> bool {
    configured.not_ready_status.is_none()
        && configured.subtopologies.values().map(|part| part.tasks).sum::<i32>() > TASKS_IN_ONE_BATCH
}

/// Returns a draft of the group that a member joins. It replaces an empty classic group, whose offsets stay.
fn join<'a>(shard: &GroupShard, at: GroupMoment<'a>, name: &Arc<str>) -> Result<Draft<'a>, GroupError> {
    let is_empty_classic = match shard.groups.get(name) {
        Some(Group::Classic(group)) => group.is_empty(),
        Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) => false,
        None => shard.offsets.contains(name),
    };
    let mut draft = if is_empty_classic { Draft::replacing_classic(name, at) } else { Draft::or_new(shard, name, at)? };

    let delay_ms = initial_rebalance_delay_ms(name, at);
    if draft.group.is_empty() && delay_ms > 0 {
        draft.soft_state().delayed_until.get_or_insert(at.now + i64::from(delay_ms));
    }
    Ok(draft)
}

/// Fields that the heartbeat leaves out keep their values. Only a join can clear the endpoint or the rack.
fn new_metadata(
    before: Metadata,
    client: &Client,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Metadata, GroupError> {
    let is_joining = request.member_epoch == JOIN_EPOCH;
    let before = if is_joining { Metadata { user_endpoint: None, rack_id: None, ..before } } else { before };
    let mut client_tags = request.client_tags.clone().unwrap_or(before.client_tags);
    client_tags.sort_by(|one, other| one.key.cmp(&other.key));
    if has_repeats(client_tags.iter().map(|tag| &tag.key)) {
        return Err(GroupError::Malformed);
    }

    Ok(Metadata {
        instance_id: request.instance_id.clone().or(before.instance_id),
        rack_id: request.rack_id.clone().or(before.rack_id),
        client_id: Arc::clone(&client.id),
        client_host: Arc::clone(&client.host),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: request.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.clone().unwrap_or(before.process_id),
        user_endpoint: request.user_endpoint.clone().or(before.user_endpoint),
        client_tags,
    })
}

/// The status for a member that lacks some of the `required` client tags. Its own tags are sorted.
fn missing_tags(required: &[String], member: &Metadata) -> Option<Status> {
    let is_missing = |key: &&str| member.client_tags.binary_search_by(|tag| str::cmp(&tag.key, key)).is_err();
    let missing: Vec<&str> = required.iter().map(String::as_str).filter(is_missing).collect();
    (!missing.is_empty()).then(|| {
        StatusCode::MissingClientTags.with(format!(
            "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
             'client.tag.<tagKey>' in your Streams config.",
            missing.join(", ")
        ))
    })
}

/// The group's topology, which its first member brings. Later members must bring the same one, or an older one.
fn update_topology(draft: &mut Draft<'_>, brought: Option<&Topology>) -> Result<Value<IndexedTopology>, GroupError> {
    let known = draft.group.topics.clone();
    let Some(brought) = brought else { return known.ok_or(GroupError::UnknownStreamsMemberState) };
    if has_repeats(brought.subtopologies.iter().map(|part| &part.subtopology_id)) {
        return Err(GroupError::Malformed);
    }
    let Some(known) = known else {
        let topology = Value::from(IndexedTopology::from(brought.clone()));
        draft.push(Entry::Topics(Some(topology.clone())));
        return Ok(topology);
    };

    let epoch = known.topology.epoch;
    require(brought.epoch <= epoch, "Topology updates are not supported yet.")?;
    if brought.epoch == epoch && topology::canonical(brought) != topology::canonical(&known.topology) {
        return Err(GroupError::InvalidTopologyEpoch(epoch));
    }
    Ok(known)
}

/// The topology with the partition counts of the present metadata.
fn configure(draft: &mut Draft<'_>, topology: &Topology) -> Result<Arc<ConfiguredTopology>, GroupError> {
    let known = draft.group.soft_state.configured.clone();
    let metadata_hash = match &known {
        Some(known) if !draft.needs_check() => known.metadata_hash,
        _ => metadata_hash::of_group(topology::required_topics(topology).into_iter(), draft.at.image),
    };
    if let Some(known) = known.filter(|known| known.metadata_hash == metadata_hash) {
        return Ok(known);
    }

    let configured = Arc::new(topology::configure(topology, metadata_hash, draft.at.image)?);
    draft.soft_state().configured = Some(Arc::clone(&configured));
    Ok(configured)
}

/// Checks that the tasks that a member reports exist. Its own tasks may be gone: their topic may have been created
/// again with fewer partitions.
fn check_tasks(
    configured: &ConfiguredTopology,
    member: &Current,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), GroupError> {
    let owned = request.active_tasks.iter().chain(&request.standby_tasks).chain(&request.warmup_tasks);
    for TaskIds { subtopology_id: id, partitions } in owned.flatten() {
        let Some(tasks) = configured.subtopologies.get(id).map(|part| part.tasks) else {
            return Err(GroupError::InvalidValue(format!("Subtopology {id} does not exist in the topology.")));
        };
        if let Some(task) = partitions.iter().find(|task| !(0..tasks).contains(*task) && !holds(member, id, **task)) {
            return Err(GroupError::InvalidValue(format!(
                "Task {task} for subtopology {id} is invalid. Number of tasks for this subtopology: {tasks}"
            )));
        }
    }
    Ok(())
}

/// Raises the group epoch if anything that the assignment depends on has changed.
fn update_epoch(
    draft: &mut Draft<'_>,
    configured: &ConfiguredTopology,
    topology_epoch: i32,
    rack_aware_tags: &[String],
    is_member_changed: bool,
) {
    let config = |key: &str, value: String| KeyValue { key: key.into(), value: value.into() };
    let mut configs = vec![config(STANDBY_REPLICAS, standby_replicas(&draft.name, draft.at).to_string())];
    if !rack_aware_tags.is_empty() {
        configs.push(config(RACK_AWARE_TAGS, rack_aware_tags.join(",")));
    }
    let epoch = Epoch {
        metadata_hash: configured.metadata_hash,
        validated_topology_epoch: if configured.not_ready_status.is_none() { topology_epoch } else { -1 },
        last_assignment_configs: Some(configs),
        ..*draft.group.epoch
    };
    if is_member_changed || epoch != *draft.group.epoch {
        raise_epoch(draft, epoch);
    }
}

fn raise_epoch(draft: &mut Draft<'_>, epoch: Epoch) {
    draft.push(Entry::Epoch(Some(Epoch { epoch: epoch.epoch.saturating_add(1), ..epoch }.into())));
}

/// Computes a new target assignment if the group epoch is ahead of the assignment epoch. Returns a status if the
/// assignment is delayed.
fn update_target_assignment(draft: &mut Draft<'_>, configured: &ConfiguredTopology) -> Option<Status> {
    let group = &draft.group;
    if group.soft_state.delayed_until.is_some_and(|until| draft.at.now < until) {
        return Some(
            StatusCode::AssignmentDelayed.with("Assignment delayed due to the configured initial rebalance delay."),
        );
    }
    if group.target_epoch.assignment_epoch >= group.epoch.epoch {
        return None;
    }
    if !draft.may_assign() {
        return Some(
            StatusCode::AssignmentDelayed.with("Assignment delayed due to the configured assignment interval."),
        );
    }

    let ready = configured.subtopologies.iter().filter(|_| configured.not_ready_status.is_none());
    let subtopologies = ready.map(|(id, part)| SubtopologySpec {
        id,
        tasks: part.tasks,
        is_stateful: !part.topics.state_changelog_topics.is_empty(),
    });
    let members = group.members.iter().map(|(id, member)| MemberSpec {
        process_id: &member.process_id,
        current: group.current.get(id).map(|current| &**current),
        offsets: group.soft_state.task_offsets.get(id).map_or(&[][..], |reported| &reported.offsets[..]),
    });
    let standbys = group.epoch.last_assignment_configs.iter().flatten().find(|it| &*it.key == STANDBY_REPLICAS);
    let standbys = standbys.and_then(|config| config.value.parse().ok()).unwrap_or(0);
    let targets = assignor::assign(&subtopologies.collect::<Vec<_>>(), &members.collect::<Vec<_>>(), standbys);
    draft.set_targets(group.epoch.epoch, targets);
    None
}

fn reconcile(draft: &mut Draft<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let (id, nothing) = (&request.member_id, Assignment::default());
    let target = draft.group.targets.get(id).map_or(&nothing, |target| &**target);
    let Some(next) = next_step(&draft.group, id, target, request)? else { return Ok(()) };

    // A client that has never heard of a task would not acknowledge its revocation. So it must confirm its tasks first,
    // within its rebalance timeout.
    if next.state == UNREVOKED_TASKS
        && request.active_tasks.is_none()
        && draft.group.soft_state.unconfirmed.contains_key(id)
    {
        let deadline = draft.group.members.get(id).map(|member| draft.at.now + i64::from(member.rebalance_timeout_ms));
        draft.update_timers(id, |timers| timers.revocation = timers.revocation.or(deadline));
        draft.has_soft_changes = true;
    } else {
        draft.push(Entry::Current(Arc::clone(id), Some(next.into())));
        update_revocation_timeout(draft, id);
    }
    Ok(())
}

/// Whether the response needs the member's assignment. Also notes whether the member has confirmed that assignment.
fn must_send_tasks(
    draft: &mut Draft<'_>,
    request: &StreamsGroupHeartbeatRequest,
    before: &Current,
    after: &Current,
) -> bool {
    let (id, has_changed) = (&request.member_id, !has_same_tasks(before, after));
    let was_unconfirmed = draft.group.soft_state.unconfirmed.contains_key(id);
    if request.member_epoch != JOIN_EPOCH && reports_its_tasks(after, request) {
        if was_unconfirmed {
            draft.soft_state().unconfirmed.remove(id);
        }
    } else if has_changed && before.member_epoch == after.member_epoch {
        draft.soft_state().unconfirmed.insert(Arc::clone(id), ());
    }
    // A client reports its tasks when it joins, and after each failed request.
    request.active_tasks.is_some() || has_changed || was_unconfirmed
}

/// A member must revoke tasks within its rebalance timeout.
fn update_revocation_timeout(draft: &mut Draft<'_>, id: &Arc<str>) {
    let member = draft.group.members.get(id).filter(|_| draft.group.current_of(id).state == UNREVOKED_TASKS);
    draft.set_revocation_timeout(id, member.map(|member| member.rebalance_timeout_ms));
}

fn note_shutdown(draft: &mut Draft<'_>, request: &StreamsGroupHeartbeatRequest) {
    if request.shutdown_application {
        draft.soft_state().shutdown_by.get_or_insert_with(|| Arc::clone(&request.member_id));
    }
}

fn leave(
    shard: &GroupShard,
    at: GroupMoment<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Outcome<GroupShard>, GroupError> {
    let mut draft = Draft::existing(shard, &request.group_id, at)?;
    instances::check_member(&draft, request)?;

    note_shutdown(&mut draft, request);
    let (member_id, member_epoch) = (Arc::clone(&request.member_id), request.member_epoch);
    let response = StreamsGroupHeartbeatResponse { member_id, member_epoch, ..without_status() };
    let reply = GroupReply::StreamsGroupHeartbeat(response, Vec::new());
    if member_epoch == STATIC_LEAVE_EPOCH {
        instances::leave_temporarily(&mut draft, &request.member_id);
        return Ok(draft.finish(Some(reply)));
    }
    Ok(fence(draft, std::slice::from_ref(&request.member_id), Some(reply)))
}

/// Removes members. Each raises the group epoch, as in Kafka.
pub(in crate::group) fn fence(
    mut draft: Draft<'_>,
    members: &[Arc<str>],
    reply: Option<GroupReply>,
) -> Outcome<GroupShard> {
    for id in members {
        draft.remove(id);
        draft.soft_state().forget(id);
        let epoch = Epoch::clone(&draft.group.epoch);
        raise_epoch(&mut draft, epoch);
    }
    let epoch = draft.group.epoch.epoch;
    draft.set_assigned_if_empty(epoch);
    if draft.group.is_empty() {
        draft.soft_state().shutdown_by = None;
    }
    draft.finish(reply)
}
