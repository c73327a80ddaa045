//! The states of mirrored topics, and what their leaders report.
//!
//! A partition with a stop offset may hold records of this cluster's producers. So its topic never follows the source again by a
//! change of state, and `Recover` never deletes it.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::{Draft, deleted};
use crate::decide::Context;
use crate::decide::broker_heartbeat::current_registration;
use crate::decide::delete_topics::is_disabled;
use crate::decide::response::ApiError;
use crate::image::{MetadataImage, TopicImage};
use crate::mirror::MirrorState::{self, Ending, Failed, Forced, Mirroring, Paused, Stopped, Stopping};
use crate::mirror::{Finding, MirroredPartition, MirroredTopic, Parting, PartitionReport, RESTORE, VALIDATION_ADVICE};
use crate::record::{MirrorRecord, Record, RemoveTopicRecord};
use crate::topic_config::{awaits_cutover, has_schema_validation, validation_obstacle};

/// Maximum size of the reason for a failure. The reasons of 10,000 topics must fit into one entry.
const REASON_BYTES_MAX: usize = 2048;

pub(super) fn set(draft: &mut Draft, mirror: &str, topic_ids: &[Uuid], wanted: MirrorState) -> Result<(), ApiError> {
    let (mut changes, mut failed) = (Vec::new(), Vec::new());
    for topic_id in topic_ids {
        let Some((topic, mirrored)) = find(&draft.image, mirror, *topic_id) else {
            let message = format!("One of the topics does not belong to the mirror '{mirror}' any more. Try again.");
            return Err(ApiError::new(ResponseError::UnknownTopicId, message));
        };
        let state = match next(mirrored.state, wanted) {
            Ok(Mirroring) if draft.image.mirrors.has_stop_offset(*topic_id) => Ending,
            Ok(state) => state,
            Err(reason) => return Err(ApiError::invalid_request(format!("Topic '{}' {reason}", topic.name))),
        };
        if matches!(wanted, Stopping | Ending | Forced) {
            check_validates(&draft.image, &topic.name)?;
        }
        if state != mirrored.state {
            changes.push((state, *topic_id));
        }
        if (mirrored.state, state) == (Failed, Forced) {
            failed.push(topic);
        }
    }

    // The offset at which a failed copy diverged from the source is unknown.
    for topic in failed {
        for &partition_id in topic.partitions.keys() {
            let present = draft.image.mirrors.partition(topic.id, partition_id);
            if present.stop_offset.is_none() && present.own_from.is_none() {
                let partition = MirroredPartition { own_from: Some(0), ..present };
                draft.push(Record::Mirror(MirrorRecord::Partition { topic_id: topic.id, partition_id, partition }));
            }
        }
    }
    for state in [Mirroring, Paused, Stopping, Ending, Forced] {
        let topic_ids: Vec<_> = changes.iter().filter(|(new, _)| *new == state).map(|(_, id)| *id).collect();
        if !topic_ids.is_empty() {
            draft.push(Record::Mirror(MirrorRecord::States { state, topic_ids }));
        }
    }
    Ok(())
}

/// Refuses the cutover of a topic whose schema validation would not work here.
fn check_validates(image: &MetadataImage, topic: &str) -> Result<(), ApiError> {
    if has_schema_validation(image.configs.topic(topic))
        && awaits_cutover(image, topic)
        && let Some(obstacle) = validation_obstacle(image)
    {
        let message = format!("The schema validation of topic '{topic}' {obstacle} {VALIDATION_ADVICE}.");
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    Ok(())
}

/// The state after an operator's change. A step of a cutover does not change a topic that is already past that step.
fn next(present: MirrorState, wanted: MirrorState) -> Result<MirrorState, &'static str> {
    match (present, wanted) {
        (_, Stopped | Failed) => Err("can be marked as stopped or failed only by its partition leaders."),
        (Ending | Forced | Stopped, Mirroring | Paused) => Err("has been cut over, and that cannot be undone."),
        (Failed, Paused | Stopping | Ending) => Err("has failed. Use --resume, --recover, or --stop with --force."),
        (Paused, Stopping) => Err("is paused. Use --resume, or --stop with --force."),
        (Stopping, Paused) => Err("is stopping. Use --resume before you pause it."),
        (Mirroring | Paused, Ending) => {
            Err("is being mirrored or is paused, so the cutover cannot finish. Run --stop again.")
        }
        (Ending | Forced, Stopping | Ending) | (Stopped, _) => Ok(present),
        _ => Ok(wanted),
    }
}

/// A topic that has failed keeps its first reason.
pub(super) fn fail(draft: &mut Draft, mirror: &str, failures: &[(Uuid, Arc<str>)]) {
    for (topic_id, reason) in failures {
        let Some((topic, mirrored)) = find(&draft.image, mirror, *topic_id) else { continue };
        if matches!(mirrored.state, Forced | Stopped | Failed) {
            continue;
        }
        // A leader may have closed its log for the cutover. It needs a new leader epoch to copy again after `--resume`.
        if mirrored.state == Ending {
            for partition_id in topic.partitions.keys() {
                if draft.image.mirrors.refuses_writes(topic.id, *partition_id).is_some() {
                    draft.raise_leader_epoch(&topic, *partition_id);
                }
            }
        }
        let reason = Some(Arc::from(&reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]));
        let failed = MirroredTopic { state: Failed, reason, ..mirrored };
        draft.push(Record::Mirror(MirrorRecord::Topic { topic_id: topic.id, topic: failed }));
    }
}

pub(super) fn check_recoverable(context: &Context<'_>) -> Result<(), ApiError> {
    if is_disabled(context) {
        let message = "--recover must delete this cluster's copy of the topic, but delete.topic.enable is false.";
        return Err(ApiError::new(ResponseError::TopicDeletionDisabled, message));
    }
    Ok(())
}

pub(super) fn recover(
    context: &Context<'_>,
    draft: &mut Draft,
    mirror: &str,
    topic_ids: &[Uuid],
) -> Result<(), ApiError> {
    check_recoverable(context)?;
    for topic_id in topic_ids {
        let Some(name) = draft.image.topics.by_id(*topic_id).map(|topic| &topic.name) else { continue };
        if find(&draft.image, mirror, *topic_id).is_none_or(|(_, mirrored)| mirrored.state != Failed) {
            return Err(ApiError::invalid_request(format!(
                "Topic '{name}' is not a failed topic of the mirror '{mirror}'."
            )));
        }
        if draft.image.mirrors.has_stop_offset(*topic_id) {
            return Err(ApiError::invalid_request(format!(
                "Topic '{name}' failed during its cutover, and may have records that the source does not have. Use \
                 --resume, or --stop with --force."
            )));
        }
        draft.push(Record::RemoveTopic(RemoveTopicRecord { topic_id: *topic_id }));
    }
    Ok(())
}

pub(super) fn report(draft: &mut Draft, mirror: &str, broker_id: i32, broker_epoch: i64, reports: &[PartitionReport]) {
    if current_registration(&draft.image, broker_id, broker_epoch).is_none() {
        return;
    }
    let mut ended = BTreeSet::new();
    for &PartitionReport { topic_id, partition_id, leader_epoch, finding } in reports {
        let Some((topic, _)) = find(&draft.image, mirror, topic_id) else { continue };
        let Some(state) = draft.image.mirrors.refuses_writes(topic_id, partition_id) else { continue };
        let leadership =
            topic.partitions.get(&partition_id).map(|partition| (partition.leader, partition.leader_epoch));
        let present = draft.image.mirrors.partition(topic_id, partition_id);
        let partition = with_finding(present, state, finding, leader_epoch);
        if leadership != Some((broker_id, leader_epoch)) || partition == present {
            continue;
        }
        draft.push(Record::Mirror(MirrorRecord::Partition { topic_id, partition_id, partition }));
        if partition.stop_offset.is_some() {
            draft.raise_leader_epoch(&topic, partition_id);
            ended.insert(topic_id);
        }
    }

    let topic_ids: Vec<_> = ended.into_iter().filter(|topic_id| takes_writes(&draft.image, *topic_id)).collect();
    for topic_id in &topic_ids {
        deleted::on_opened(draft, *topic_id);
    }
    if !topic_ids.is_empty() {
        draft.push(Record::Mirror(MirrorRecord::States { state: Stopped, topic_ids }));
    }
}

fn with_finding(
    present: MirroredPartition,
    state: MirrorState,
    finding: Finding,
    leader_epoch: i32,
) -> MirroredPartition {
    match finding {
        Finding::Joined => MirroredPartition { joins_at: None, own_from: None, ..present },
        Finding::Reached(new, tombstones_ms)
            if present.reached.is_none_or(|old| (old.offset, old.at_ms) < (new.offset, new.at_ms)) =>
        {
            MirroredPartition { reached: Some(new), tombstones_ms, ..present }
        }
        Finding::Reached(_, seen) => {
            MirroredPartition { tombstones_ms: present.tombstones_ms.into_iter().chain(seen).min(), ..present }
        }
        Finding::Ended(offset, parting) if offset >= 0 && matches!(state, Ending | Forced) => MirroredPartition {
            stop_offset: Some(offset),
            stop_epoch: Some(leader_epoch),
            parting: parting.map(|parting| without_own_records(parting, present)),
            joins_at: None,
            own_from: None,
            ..present
        },
        Finding::Ended(..) => present,
    }
}

/// The leader assumes that its whole log is a copy of the source. That is wrong if the topic has failed, or has never
/// joined.
fn without_own_records(parting: Parting, partition: MirroredPartition) -> Parting {
    let copied_end = parting.copied_end.min(partition.own_from.or(partition.joins_at).unwrap_or(i64::MAX));
    let shared_end = parting.shared_end.min(copied_end).min(partition.joins_at.unwrap_or(i64::MAX));
    Parting { shared_end, copied_end, ..parting }
}

/// Whether all partitions of the topic accept writes.
fn takes_writes(image: &MetadataImage, topic_id: Uuid) -> bool {
    let count = image.topics.by_id(topic_id).map_or(0, |topic| topic.partition_count());
    (0..count).all(|partition_id| image.mirrors.refuses_writes(topic_id, partition_id).is_none())
}

/// The topic of that id, if it belongs to this mirror.
fn find(image: &MetadataImage, mirror: &str, topic_id: Uuid) -> Option<(Arc<TopicImage>, MirroredTopic)> {
    let belongs =
        |topic: &&MirroredTopic| topic.mirror.as_deref().or(topic.restore_id.map(|_| RESTORE)) == Some(mirror);
    let mirrored = image.mirrors.topic(topic_id).filter(belongs)?;
    Some((Arc::clone(image.topics.by_id(topic_id)?), mirrored.clone()))
}
