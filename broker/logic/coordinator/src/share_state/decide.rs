//! Decides the five requests of the share coordinator, with Kafka's checks in Kafka's order.
//!
//! Every successful request except a summary writes a record, even if nothing changes. A former coordinator cannot
//! commit that record, and so cannot respond.

use std::cmp::Ordering;

use super::batches::{ARCHIVED, AVAILABLE, combine};
use super::record::{ShareSnapshotValue, ShareStateRecord, ShareUpdateValue};
use super::{
    EpochStarts, SharePartitionKey, ShareStateMoment, ShareStateShard, State, StateError, StateReply, StateRequest,
    StateSummary, StateWrite, updated, weight,
};
use crate::weight::fits;
use kafka_protocol::ResponseError;
use milena_protocol::Offset;
use milena_protocol::messages::share_state::StateBatch;

/// Maximum batches of a state. Its snapshot then fits the default `message.max.bytes`.
pub(super) const BATCHES_MAX: usize = 40_000;

impl ShareStateShard {
    pub(super) fn decide_request(
        &self,
        at: ShareStateMoment<'_>,
        key: SharePartitionKey,
        request: StateRequest,
    ) -> Result<(StateReply, Option<ShareStateRecord>), StateError> {
        check_signs(&key, &request)?;

        let state = self.states.get(&key);
        let initialized = |operation: &str| {
            let message = || format!("{operation} operation on uninitialized share partition not allowed.");
            state.ok_or_else(|| StateError::invalid(&message()))
        };
        let record = match request {
            StateRequest::Initialize { state_epoch, start_offset } => {
                initialize(at, key, state, state_epoch, start_offset)?
            }
            StateRequest::Write(request) => {
                request.state_batches.iter().try_for_each(check_batch)?;
                write(at, key, initialized("Write")?, &request)?
            }
            StateRequest::Read { leader_epoch, log } => {
                let state = initialized("Read")?;
                let record = read(at, key, state, leader_epoch, &log)?;
                let value = if let ShareStateRecord::Snapshot(_, value) = &record { value } else { &state.value };
                return Ok((
                    StateReply { summary: summary(value), batches: value.state_batches.clone() },
                    Some(record),
                ));
            }
            StateRequest::Summary => {
                check_topic(at, &key)?;
                let summary = state.map_or(StateSummary::UNKNOWN, |state| summary(&state.value));
                return Ok((StateReply { summary, batches: Vec::new() }, None));
            }
            StateRequest::Delete => {
                check_topic(at, &key)?;
                ShareStateRecord::Tombstone(key)
            }
        };
        Ok((StateReply::default(), Some(record)))
    }
}

fn initialize(
    at: ShareStateMoment<'_>,
    key: SharePartitionKey,
    state: Option<&State>,
    state_epoch: i32,
    start_offset: Offset,
) -> Result<ShareStateRecord, StateError> {
    if state.is_some_and(|state| state_epoch < state.value.state_epoch) {
        return Err(ResponseError::FencedStateEpoch.into());
    }
    check_topic(at, &key)?;
    if i16::try_from(key.group.len()).is_err() {
        return Err(StateError::invalid("The group id is too long."));
    }

    // A late copy must not undo what consumers have done since then. Our resets raise the epoch, but those of Kafka's group
    // coordinators may not.
    let may_be_reset = start_offset != -1 && at.image.is_joined();
    if let Some(state) = state.filter(|state| state_epoch == state.value.state_epoch && !may_be_reset) {
        return Ok(next_snapshot(at, key, state.value.clone()));
    }

    let partition = at.image.topics.partition_by_id(key.topic_id, key.partition);
    let value = ShareSnapshotValue {
        log_epoch: partition.map_or(-1, |partition| log_epoch(at, partition.leader_epoch)),
        snapshot_epoch: state.map_or(-1, |state| state.value.snapshot_epoch),
        state_epoch,
        start_offset,
        delivery_complete_count: if start_offset == -1 { -1 } else { 0 },
        ..ShareSnapshotValue::default()
    };
    check_memory(at, &key, state, &value)?;
    Ok(next_snapshot(at, key, value))
}

fn read(
    at: ShareStateMoment<'_>,
    key: SharePartitionKey,
    state: &State,
    leader_epoch: i32,
    log: &EpochStarts,
) -> Result<ShareStateRecord, StateError> {
    if leader_epoch < state.leader_fence {
        return Err(ResponseError::FencedLeaderEpoch.into());
    }
    check_topic(at, &key)?;

    if let Some(value) = log.cut(&state.value) {
        return Ok(next_snapshot(at, key, ShareSnapshotValue { leader_epoch, ..value }));
    }
    let ShareSnapshotValue { snapshot_epoch, start_offset, delivery_complete_count, log_epoch, .. } = state.value;
    let state_batches = Vec::new();
    let update = ShareUpdateValue {
        snapshot_epoch,
        leader_epoch,
        start_offset,
        state_batches,
        delivery_complete_count,
        log_epoch,
    };
    change(at, key, state, update)
}

fn write(
    at: ShareStateMoment<'_>,
    key: SharePartitionKey,
    state: &State,
    request: &StateWrite,
) -> Result<ShareStateRecord, StateError> {
    let value = &state.value;
    if request.leader_epoch < state.leader_fence {
        return Err(ResponseError::FencedLeaderEpoch.into());
    }
    if request.state_epoch < value.state_epoch {
        return Err(ResponseError::FencedStateEpoch.into());
    }
    check_topic(at, &key)?;
    check_count(request.state_batches.len())?;

    // The count of a late write refers to an earlier start offset.
    let delivery_complete_count = match request.start_offset.cmp(&value.start_offset) {
        Ordering::Less => value.delivery_complete_count,
        Ordering::Equal => request.delivery_complete_count.max(value.delivery_complete_count),
        Ordering::Greater => request.delivery_complete_count,
    };
    let start_offset = request.start_offset.max(value.start_offset);
    let update = ShareUpdateValue {
        snapshot_epoch: value.snapshot_epoch,
        leader_epoch: value.leader_epoch,
        start_offset,
        state_batches: combine(&request.state_batches, start_offset),
        delivery_complete_count,
        log_epoch: log_epoch(at, request.leader_epoch.max(value.log_epoch)),
    };
    change(at, key, state, update)
}

/// An epoch that is too low would make a later read repeat accepted records, so a doubtful one is not stored.
fn log_epoch(at: ShareStateMoment<'_>, leader_epoch: i32) -> i32 {
    if at.image.features.share_writes_have_current_epoch() { leader_epoch } else { -1 }
}

/// The update as a record, or a snapshot with it if one is due.
fn change(
    at: ShareStateMoment<'_>,
    key: SharePartitionKey,
    state: &State,
    update: ShareUpdateValue,
) -> Result<ShareStateRecord, StateError> {
    let value = updated(&state.value, &update);
    check_count(value.state_batches.len())?;
    check_memory(at, &key, Some(state), &value)?;

    let is_snapshot_due = state.updates >= at.settings.updates_per_snapshot;
    Ok(if is_snapshot_due { next_snapshot(at, key, value) } else { ShareStateRecord::Update(key, update) })
}

fn next_snapshot(at: ShareStateMoment<'_>, key: SharePartitionKey, mut value: ShareSnapshotValue) -> ShareStateRecord {
    value.snapshot_epoch = value.snapshot_epoch.wrapping_add(1);
    (value.create_timestamp, value.write_timestamp) = (at.wall, at.wall);
    ShareStateRecord::Snapshot(key, value)
}

fn summary(value: &ShareSnapshotValue) -> StateSummary {
    let ShareSnapshotValue { state_epoch, leader_epoch, start_offset, delivery_complete_count, .. } = *value;
    StateSummary { state_epoch, leader_epoch, start_offset, delivery_complete_count }
}

fn check_signs(key: &SharePartitionKey, request: &StateRequest) -> Result<(), StateError> {
    let (leader_epoch, state_epoch) = match request {
        StateRequest::Initialize { state_epoch, .. } => (0, *state_epoch),
        StateRequest::Read { leader_epoch, .. } => (*leader_epoch, 0),
        StateRequest::Write(write) => (write.leader_epoch, write.state_epoch),
        StateRequest::Summary | StateRequest::Delete => (0, 0),
    };
    let numbers = [("partition id", key.partition), ("leader epoch", leader_epoch), ("state epoch", state_epoch)];
    match numbers.into_iter().find(|(_, number)| *number < 0) {
        Some((name, _)) => Err(StateError::invalid(&format!("The {name} cannot be a negative number."))),
        None => Ok(()),
    }
}

fn check_batch(batch: &StateBatch) -> Result<(), StateError> {
    let problem = if !(0..=batch.last_offset).contains(&batch.first_offset) {
        "The first offset of a state batch is negative, or greater than its last offset."
    } else if batch.last_offset == Offset::MAX {
        // Kafka adds 1 to the last offset when it loads the state, and fails after the overflow.
        "The last offset of a state batch is too large."
    } else if batch.delivery_count < 0 {
        "The delivery count of a state batch is negative."
    } else if !(AVAILABLE..=ARCHIVED).contains(&batch.delivery_state) {
        "The delivery state of a state batch is unknown."
    } else {
        return Ok(());
    };
    Err(StateError::invalid(problem))
}

fn check_topic(at: ShareStateMoment<'_>, key: &SharePartitionKey) -> Result<(), StateError> {
    let partition = at.image.topics.partition_by_id(key.topic_id, key.partition);
    partition.map(drop).ok_or_else(|| ResponseError::UnknownTopicOrPartition.into())
}

fn check_count(batches: usize) -> Result<(), StateError> {
    if batches > BATCHES_MAX {
        return Err(StateError::invalid(&format!(
            "A share partition cannot have more than {BATCHES_MAX} state batches."
        )));
    }
    Ok(())
}

fn check_memory(
    at: ShareStateMoment<'_>,
    key: &SharePartitionKey,
    before: Option<&State>,
    after: &ShareSnapshotValue,
) -> Result<(), StateError> {
    let before = before.map_or(0, |state| weight(key, &state.value));
    if fits(before, weight(key, after), at.memory_available) {
        Ok(())
    } else {
        Err(ResponseError::CoordinatorNotAvailable.into())
    }
}
