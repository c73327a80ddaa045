//! The checks of a StreamsGroupHeartbeat that do not need the group.
//!
//! Source: `GroupCoordinatorService.streamsGroupHeartbeat`.

use milena_protocol::messages::streams_group::{StreamsGroupHeartbeatRequest, Subtopology};

use crate::group::error::{GroupError, require};
use crate::group::modern::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::text::is_blank;

pub(super) fn check(request: &StreamsGroupHeartbeatRequest) -> Result<(), GroupError> {
    let parts = request.topology.as_ref().map_or(&[][..], |topology| &topology.subtopologies);
    let has_patterns = parts.iter().any(|part| !part.source_topic_regex.is_empty());
    require(!has_patterns, "Regular expressions for source topics are not supported yet.")?;

    require(!is_blank(&request.member_id), "MemberId can't be empty.")?;
    require(!is_blank(&request.group_id), "GroupId can't be empty.")?;
    require(!request.instance_id.as_deref().is_some_and(is_blank), "InstanceId can't be empty.")?;
    require(!request.rack_id.as_deref().is_some_and(is_blank), "RackId can't be empty.")?;
    let epoch = request.member_epoch;
    if epoch == JOIN_EPOCH {
        return check_join(request, parts);
    }
    require(epoch != STATIC_LEAVE_EPOCH || request.instance_id.is_some(), "InstanceId can't be null.")?;
    if epoch < STATIC_LEAVE_EPOCH {
        return Err(GroupError::InvalidValue(format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        )));
    }

    let given = [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(Option::is_some);
    require(given == [given[0]; 3], "If one task-type is non-null, all must be non-null.")?;
    require(request.topology.is_none(), "Topology can only be provided when (re-)joining.")
}

fn check_join(request: &StreamsGroupHeartbeatRequest, parts: &[Subtopology]) -> Result<(), GroupError> {
    require(request.rebalance_timeout_ms != -1, "RebalanceTimeoutMs must be provided in first request.")?;
    for (tasks, reason) in [
        (&request.active_tasks, "ActiveTasks must be empty when (re-)joining."),
        (&request.standby_tasks, "StandbyTasks must be empty when (re-)joining."),
        (&request.warmup_tasks, "WarmupTasks must be empty when (re-)joining."),
    ] {
        require(tasks.as_ref().is_some_and(Vec::is_empty), reason)?;
    }
    require(request.topology.is_some(), "Topology must be non-null when (re-)joining.")?;

    if let Some(epoch @ ..0) = request.topology.as_ref().map(|topology| topology.epoch) {
        let reason = format!("Topology epoch must be non-negative, but it is set to {epoch}.");
        return Err(GroupError::InvalidTopology(reason));
    }
    match parts.iter().flat_map(|part| &part.state_changelog_topics).find(|topic| topic.partitions != 0) {
        Some(topic) => Err(GroupError::InvalidTopology(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name, topic.partitions
        ))),
        None => Ok(()),
    }
}
