//! Takes a member one step towards its part of the target assignment.
//!
//! A member first revokes the tasks that it must not keep. Then it gets the target epoch, and each new task once that
//! task is free. A task is free when no other member of the same process has it. For an active task, no other member
//! may have it active either. A member's own task changes its role without being closed, so that it keeps its state.
//! Source: `CurrentAssignmentBuilder`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_protocol::messages::streams_group::{Assignment, StreamsGroupHeartbeatRequest, TaskIds};

use super::StreamsGroup;
use crate::group::config::GroupKind;
use crate::group::error::GroupError;
use crate::group::modern::JOIN_EPOCH;
use crate::group::modern::grouped;
use crate::group::record::streams::{Current, HeldTasks, STABLE, UNRELEASED_TASKS, UNREVOKED_TASKS};

/// Subtopology and partition of tasks, with the epochs at which they were assigned.
type Tasks<'a> = BTreeMap<(&'a Arc<str>, i32), i32>;

/// Checks the epoch of a member that does not join. The previous one is accepted if the member runs only assigned tasks.
pub(super) fn check_epoch(member: &Current, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let (received, known) = (request.member_epoch, member.member_epoch);
    let is_within = |owned: Option<&[TaskIds]>, assigned: &[HeldTasks]| {
        let assigned = held(assigned, known);
        owned.is_some_and(|owned| each(owned).all(|task| assigned.contains_key(&task)))
    };
    if received == known
        || received < known
            && received == member.previous_member_epoch
            && is_within(request.active_tasks.as_deref(), &member.active_tasks)
            && is_within(request.standby_tasks.as_deref(), &member.standby_tasks)
            && is_within(request.warmup_tasks.as_deref(), &member.warmup_tasks)
    {
        Ok(())
    } else {
        Err(GroupError::FencedMemberEpoch { kind: GroupKind::Streams, received, known })
    }
}

/// The member's next state; `None` if nothing changes, or the member has not revoked its tasks yet.
pub(super) fn next_step(
    group: &StreamsGroup,
    id: &str,
    target: &Assignment,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<Option<Current>, GroupError> {
    let (member, target_epoch) = (group.current_of(id), group.target_epoch.assignment_epoch);
    let epoch = member.member_epoch;
    let (active, standby) = (request.active_tasks.as_deref(), request.standby_tasks.as_deref());
    // A request without the member's epoch may be a late copy. Its list of tasks does not prove a revocation.
    let is_outdated =
        request.member_epoch != epoch && matches!(member.state, STABLE | UNREVOKED_TASKS | UNRELEASED_TASKS);
    // A member that has missed a promotion still reports the task as a standby.
    let may_run = |of_active: &Tasks<'_>, of_standby: &Tasks<'_>, kept_standby: &Tasks<'_>| match active.zip(standby) {
        Some((active, standby)) => {
            each(active).any(|task| of_active.contains_key(&task))
                || each(standby).any(|task| {
                    of_standby.contains_key(&task) || of_active.contains_key(&task) && !kept_standby.contains_key(&task)
                })
        }
        None => true,
    };

    let epoch_while_revoking = match member.state {
        STABLE if epoch == target_epoch => return Ok(None),
        STABLE | UNRELEASED_TASKS => epoch,
        UNREVOKED_TASKS if is_outdated => return Ok(None),
        UNREVOKED_TASKS => {
            let pending = [&member.active_tasks_pending_revocation, &member.standby_tasks_pending_revocation];
            if may_run(&held(pending[0], epoch), &held(pending[1], epoch), &held(&member.standby_tasks, epoch)) {
                return Ok(None);
            }
            epoch.saturating_add(1)
        }
        _ if active.is_some_and(<[_]>::is_empty) && standby.is_some_and(<[_]>::is_empty) => target_epoch,
        _ => return Err(GroupError::UnknownStreamsMemberState),
    };

    let mut active = Difference::between(held(&member.active_tasks, epoch), &target.active_tasks, target_epoch);
    let mut standby = Difference::between(held(&member.standby_tasks, epoch), &target.standby_tasks, target_epoch);
    // The member keeps running a standby task until that task becomes active.
    let (mut promoted, revoked): (Tasks<'_>, Tasks<'_>) =
        standby.revoked.into_iter().partition(|(task, _)| active.new.contains_key(task));
    standby.revoked = revoked;
    let wanted = active.new.len() + standby.new.len();
    if wanted > 0 {
        remove_unreleased(group, id, &mut active.new, &mut standby.new);
    }
    let is_complete = active.new.len() + standby.new.len() == wanted;
    // An active task becomes a standby task when the member revokes it.
    standby.kept.extend(standby.new.iter().filter(|(task, _)| active.revoked.contains_key(*task)));

    let has_revoked = !(active.revoked.is_empty() && standby.revoked.is_empty());
    // A member that joins must not start tasks that it has to revoke. Any other member would see no change in the
    // smaller assignment, and would never report it.
    if has_revoked && is_outdated && request.member_epoch != JOIN_EPOCH {
        return Ok(None);
    }

    // The previous epoch stays valid until the member has used a newer one.
    let previous_member_epoch = if is_outdated { member.previous_member_epoch } else { epoch };
    let mut next = Current { previous_member_epoch, ..Current::default() };
    if has_revoked && (is_outdated || may_run(&active.revoked, &standby.revoked, &standby.kept)) {
        (next.state, next.member_epoch) = (UNREVOKED_TASKS, epoch_while_revoking);
        next.active_tasks_pending_revocation = with_epochs(active.revoked);
        next.standby_tasks_pending_revocation = without_epochs(standby.revoked);
    } else {
        (next.state, next.member_epoch) = (if is_complete { STABLE } else { UNRELEASED_TASKS }, target_epoch);
        promoted.retain(|task, _| !active.new.contains_key(task));
        active.kept.append(&mut active.new);
        standby.kept.append(&mut standby.new);
    }
    standby.kept.append(&mut promoted);
    (next.active_tasks, next.standby_tasks) = (with_epochs(active.kept), without_epochs(standby.kept));
    Ok(Some(next).filter(|next| *next != *member))
}

pub(super) fn has_same_tasks(one: &Current, other: &Current) -> bool {
    one.active_tasks == other.active_tasks && one.standby_tasks == other.standby_tasks
}

/// Whether a request reports exactly the tasks that are assigned to the member.
pub(super) fn reports_its_tasks(member: &Current, request: &StreamsGroupHeartbeatRequest) -> bool {
    let is_equal = |owned: Option<&[TaskIds]>, assigned: &[HeldTasks]| {
        owned.is_some_and(|owned| each(owned).collect::<BTreeSet<_>>() == assigned.iter().flat_map(keys).collect())
    };
    is_equal(request.active_tasks.as_deref(), &member.active_tasks)
        && is_equal(request.standby_tasks.as_deref(), &member.standby_tasks)
}

/// Whether a task is assigned to a member, or pending revocation.
pub(super) fn holds(member: &Current, subtopology: &Arc<str>, partition: i32) -> bool {
    let assigned = member.active_tasks.iter().chain(&member.standby_tasks);
    let pending = member.active_tasks_pending_revocation.iter().chain(&member.standby_tasks_pending_revocation);
    let mut tasks = assigned.chain(pending).filter(|tasks| tasks.subtopology_id == *subtopology);
    tasks.any(|tasks| tasks.partitions.binary_search(&partition).is_ok())
}

/// The tasks as messages have them.
pub(super) fn task_ids(tasks: &[HeldTasks]) -> Vec<TaskIds> {
    let ids =
        |it: &HeldTasks| TaskIds { subtopology_id: Arc::clone(&it.subtopology_id), partitions: it.partitions.clone() };
    tasks.iter().map(ids).collect()
}

/// The tasks that a member may still run: its assignment, and the tasks that it must revoke.
pub(super) fn with_pending_revocation(member: &Current) -> Assignment {
    let merged = |assigned: &[HeldTasks], pending: &[HeldTasks]| {
        let mut tasks = held(assigned, 0);
        tasks.append(&mut held(pending, 0));
        task_ids(&with_epochs(tasks))
    };
    Assignment {
        active_tasks: merged(&member.active_tasks, &member.active_tasks_pending_revocation),
        standby_tasks: merged(&member.standby_tasks, &member.standby_tasks_pending_revocation),
        warmup_tasks: merged(&member.warmup_tasks, &member.warmup_tasks_pending_revocation),
    }
}

/// A member's tasks in one role, compared with its target.
struct Difference<'a> {
    kept: Tasks<'a>,
    revoked: Tasks<'a>,
    new: Tasks<'a>,
}

impl<'a> Difference<'a> {
    fn between(assigned: Tasks<'a>, target: &'a [TaskIds], target_epoch: i32) -> Self {
        let mut new: Tasks<'a> = each(target).map(|task| (task, target_epoch)).collect();
        let (kept, revoked) = assigned.into_iter().partition(|(task, _)| new.remove(task).is_some());
        Self { kept, revoked, new }
    }
}

/// Removes the tasks that other members still hold. The member's own revocation has ended, so it blocks no task.
fn remove_unreleased<'a>(group: &'a StreamsGroup, id: &str, active: &mut Tasks<'a>, standby: &mut Tasks<'a>) {
    let process_of = |id: &str| group.members.get(id).map(|member| &member.process_id);
    let process = process_of(id);
    for (other_id, other) in group.current.iter().filter(|(other_id, _)| ***other_id != *id) {
        let its_active = other.active_tasks.iter().chain(&other.active_tasks_pending_revocation);
        if process_of(other_id) == process {
            let all = its_active.chain(&other.standby_tasks).chain(&other.standby_tasks_pending_revocation);
            for task in all.flat_map(keys) {
                active.remove(&task);
                standby.remove(&task);
            }
        } else {
            for task in its_active.flat_map(keys) {
                active.remove(&task);
            }
        }
    }
}

fn each(tasks: &[TaskIds]) -> impl Iterator<Item = (&Arc<str>, i32)> {
    tasks.iter().flat_map(|tasks| tasks.partitions.iter().map(|partition| (&tasks.subtopology_id, *partition)))
}

fn keys(tasks: &HeldTasks) -> impl Iterator<Item = (&Arc<str>, i32)> {
    tasks.partitions.iter().map(|partition| (&tasks.subtopology_id, *partition))
}

/// Tasks without epochs count as assigned at `member_epoch`.
fn held(tasks: &[HeldTasks], member_epoch: i32) -> Tasks<'_> {
    let mut all = Tasks::new();
    for tasks in tasks {
        let epochs = tasks.assignment_epochs.iter().flatten().copied().chain(std::iter::repeat(member_epoch));
        all.extend(keys(tasks).zip(epochs));
    }
    all
}

fn with_epochs(tasks: Tasks<'_>) -> Vec<HeldTasks> {
    let subtopologies = grouped(tasks.into_iter().map(|((id, partition), epoch)| (id, (partition, epoch))));
    let tasks = subtopologies.map(|(id, tasks)| {
        let (partitions, epochs) = tasks.into_iter().unzip();
        HeldTasks { subtopology_id: Arc::clone(id), partitions, assignment_epochs: Some(epochs) }
    });
    tasks.collect()
}

fn without_epochs(tasks: Tasks<'_>) -> Vec<HeldTasks> {
    with_epochs(tasks).into_iter().map(|tasks| HeldTasks { assignment_epochs: None, ..tasks }).collect()
}
