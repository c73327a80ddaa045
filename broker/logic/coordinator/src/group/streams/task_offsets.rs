//! The offsets that each member reports for the local state of its tasks. The assignor prefers members that have state.
//!
//! Reports have no records, so a new coordinator begins without them. Source: `MemberTaskOffsets`.

use std::sync::Arc;

use milena_protocol::messages::streams_group::{StreamsGroupHeartbeatRequest, TaskOffset};

use super::Draft;
use crate::group::error::GroupError;
use crate::weight::{Weigh, fits};

/// Memory of a member's entry without its offsets.
const MEMBER_WEIGHT: usize = 150;
/// Memory of an offset beside the characters of its subtopology's id.
const OFFSET_WEIGHT: usize = 64;

/// The last reports of one member, sorted by task.
#[derive(Clone, Debug, Default)]
pub(super) struct TaskOffsets {
    pub(super) offsets: Arc<[TaskOffset]>,
    pub(super) end_offsets: Arc<[TaskOffset]>,
}

impl Weigh for TaskOffsets {
    fn weight(&self) -> usize {
        let all = self.offsets.iter().chain(self.end_offsets.iter());
        MEMBER_WEIGHT + all.map(|it| OFFSET_WEIGHT + it.subtopology_id.len()).sum::<usize>()
    }
}

/// Keeps the lists that a heartbeat has. Without memory for them, the member has none: they are only hints.
pub(super) fn update(draft: &mut Draft<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let offsets = request.task_offsets.as_deref().map(sorted).transpose()?;
    let end_offsets = request.task_end_offsets.as_deref().map(sorted).transpose()?;
    if offsets.is_none() && end_offsets.is_none() {
        return Ok(());
    }

    let (id, weight_before) = (&request.member_id, draft.name.len() + draft.group.weight());
    let known = draft.soft_state().task_offsets.remove(id).unwrap_or_default();
    let reported = TaskOffsets {
        offsets: offsets.unwrap_or(known.offsets),
        end_offsets: end_offsets.unwrap_or(known.end_offsets),
    };
    let weight_after = draft.name.len() + draft.group.weight() + id.len() + reported.weight();
    if fits(weight_before, weight_after, draft.at.memory_available) {
        draft.soft_state().task_offsets.insert(Arc::clone(id), reported);
    }
    Ok(())
}

/// Refuses a list that has a task twice.
fn sorted(reported: &[TaskOffset]) -> Result<Arc<[TaskOffset]>, GroupError> {
    fn task(offset: &TaskOffset) -> (&str, i32) {
        (&offset.subtopology_id, offset.partition)
    }

    let mut offsets = reported.to_vec();
    offsets.sort_unstable_by(|one, other| task(one).cmp(&task(other)));
    if let Some([twice, _]) = offsets.array_windows().find(|[one, next]| task(one) == task(next)) {
        let (id, partition) = task(twice);
        return Err(GroupError::InvalidValue(format!(
            "Task offsets contain a duplicate entry for subtopology {id} and partition {partition}."
        )));
    }
    Ok(offsets.into())
}
