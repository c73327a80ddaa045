//! Static members: a member with `group.instance.id` may leave temporarily. Its tasks stay reserved until its session
//! expires.
//!
//! Source: `GroupMetadataManager.getOrMaybeCreateStaticStreamsGroupMember`, `streamsGroupStaticMemberGroupLeave`.

use std::sync::Arc;

use milena_protocol::messages::streams_group::StreamsGroupHeartbeatRequest;

use super::{Draft, StreamsGroup, TASKS_IN_ONE_BATCH};
use crate::group::error::GroupError;
use crate::group::modern::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::record::modern::Entry;
use crate::group::record::streams::{Current, Metadata};

/// Admits a joining member. A static member replaces the member that has left with its instance id.
///
/// A known member joins again after it has lost a response, or after it was fenced. It keeps its state.
pub(super) fn admit(draft: &mut Draft<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let id = &request.member_id;
    if let Some((known, instance)) = draft.group.members.get(id).zip(request.instance_id.as_ref()) {
        GroupError::check_same_instance(id, known.instance_id.as_ref(), instance)?;
    }
    let Some((instance, owner)) = request.instance_id.clone().zip(owner_of(&draft.group, request)) else {
        let max_size = draft.at.settings.group_streams_max_size;
        return if draft.group.members.contains_key(id) { Ok(()) } else { draft.check_size(max_size) };
    };
    let current = draft.group.current_of(&owner);
    if current.member_epoch != STATIC_LEAVE_EPOCH {
        let member = Arc::clone(id);
        return if owner == member { Ok(()) } else { Err(GroupError::UnreleasedInstance { member, instance, owner }) };
    }

    if owner != *id {
        let metadata = draft.group.members.get(&owner).cloned();
        let target = draft.group.targets.get(&owner).cloned().unwrap_or_default();
        draft.remove(&owner);
        draft.soft_state().forget(&owner);

        // The copies must fit into one batch. With more tasks, the member joins as a new one.
        let held = current.active_tasks.iter().chain(&current.standby_tasks).map(|it| it.partitions.len());
        let wanted = target.active_tasks.iter().chain(&target.standby_tasks).map(|it| it.partitions.len());
        if held.sum::<usize>().max(wanted.sum()) > TASKS_IN_ONE_BATCH as usize {
            return Ok(());
        }
        draft.push(Entry::Member(Arc::clone(id), metadata));
        draft.push(Entry::Target(Arc::clone(id), Some(target)));
    }
    let current = Current { member_epoch: JOIN_EPOCH, previous_member_epoch: JOIN_EPOCH, ..Current::clone(&current) };
    draft.push(Entry::Current(Arc::clone(id), Some(current.into())));
    Ok(())
}

/// Checks a heartbeat that is not a join: the member must be known, and must own its instance id.
pub(super) fn check_member(draft: &Draft<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let id = &request.member_id;
    let Some(instance) = request.instance_id.clone() else { return draft.check_member(id) };
    match owner_of(&draft.group, request) {
        Some(owner) if owner == *id => Ok(()),
        Some(owner) => Err(GroupError::FencedInstance { member: Arc::clone(id), instance, owner }),
        None => Err(GroupError::UnknownInstance(instance)),
    }
}

/// Whether a change of a static member needs a new assignment. A restart alone does not.
pub(super) fn affects_assignment(before: &Metadata, after: &Metadata) -> bool {
    before.topology_epoch != after.topology_epoch
        || before.rack_id != after.rack_id
        || before.client_tags != after.client_tags
        || before.process_id != after.process_id
}

/// The member keeps its tasks, except those that it had to revoke. Its successor may commit for them with any epoch.
pub(super) fn leave_temporarily(draft: &mut Draft<'_>, id: &Arc<str>) {
    let mut current = Current {
        member_epoch: STATIC_LEAVE_EPOCH,
        active_tasks_pending_revocation: Vec::new(),
        standby_tasks_pending_revocation: Vec::new(),
        warmup_tasks_pending_revocation: Vec::new(),
        ..Current::clone(&draft.group.current_of(id))
    };
    for tasks in &mut current.active_tasks {
        tasks.assignment_epochs = Some(vec![0; tasks.partitions.len()]);
    }
    draft.push(Entry::Current(Arc::clone(id), Some(current.into())));
    draft.set_revocation_timeout(id, None);
}

/// The member with the request's instance id. It is usually the sender, so that one is tried first.
fn owner_of(group: &StreamsGroup, request: &StreamsGroupHeartbeatRequest) -> Option<Arc<str>> {
    let instance = request.instance_id.as_ref()?;
    let mut members = group.members.get_key_value(&request.member_id).into_iter().chain(group.members.iter());
    members.find(|(_, member)| member.instance_id.as_ref() == Some(instance)).map(|(id, _)| Arc::clone(id))
}
