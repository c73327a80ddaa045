//! Adds, changes and removes the entries of deleted topics.
//!
//! Keeping never fails a deletion. An entry stays until its registered holders have released it and no undelete uses
//! it, or until newer entries need its place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::{Draft, check_not_mirrored, restore, undelete};
use crate::decide::Context;
use crate::decide::broker_heartbeat::current_registration;
use crate::decide::delete_topics::is_disabled;
use crate::decide::mutation_quota::Allowance;
use crate::decide::response::ApiError;
use crate::deleted::DeletedState::{self, Dropped, Kept, Purged};
use crate::deleted::{
    DELETED_TOPICS_MAX, DeletedChange, DeletedRecord, DeletedTopic, KEPT_PARTITIONS_MAX, NotKept, Replaced,
};
use crate::image::{MetadataImage, TopicImage};
use crate::mirror::{MirrorState, RestoredTopic};
use crate::record::{Record, RemoveTopicRecord};
use crate::topic_name::is_internal;

/// Maximum kept topics. The other entries give the brokers time to remove the logs of dropped topics.
const KEPT_TOPICS_MAX: usize = DELETED_TOPICS_MAX / 10 * 9;
/// Maximum size of the kept entries of one deletion. An undelete writes about three times as much, and one decision is
/// limited to 32 MiB.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// Maximum size of `deleted_by`.
const PRINCIPAL_BYTES_MAX: usize = 1024;

/// The records that delete these topics.
pub(in crate::decide) fn deletion(context: &Context<'_>, topics: &[&TopicImage]) -> Vec<Record> {
    let mut draft = Draft::new(context.image);
    if !topics.is_empty() {
        delete(context, &mut draft, topics);
        enforce_bounds(context, &mut draft);
    }
    draft.records
}

/// The records that remove the entries which only this broker holds, when it is unregistered.
pub(in crate::decide) fn without_holder(image: &MetadataImage, broker_id: i32) -> Vec<Record> {
    let is_holder = |id: i32| id != broker_id && image.brokers.get(id).is_some();
    image.deleted.iter().filter(|entry| is_released(entry, is_holder)).map(|entry| removal(entry.id)).collect()
}

pub(super) fn change(
    context: &Context<'_>,
    draft: &mut Draft,
    change: DeletedChange,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    if !context.image.features.keeps_deleted_topics() {
        let message = "The cluster keeps deleted topics only from milena.version 10 on.";
        return Err(ApiError::new(ResponseError::UnsupportedVersion, message));
    }
    match change {
        DeletedChange::Attribute { topic_ids, principal } => attribute(draft, &topic_ids, &principal),
        DeletedChange::Release { broker_id, broker_epoch, topics } => release(draft, broker_id, broker_epoch, &topics),
        DeletedChange::Purge { topic_id } => purge(draft, topic_id)?,
        DeletedChange::Undelete(topic) => undelete::begin(context, draft, topic, allowance)?,
        DeletedChange::Replace { replaced, topic } => replace_by_restore(context, draft, replaced, &topic, allowance)?,
    }
    Ok(())
}

fn delete(context: &Context<'_>, draft: &mut Draft, topics: &[&TopicImage]) {
    let image = context.image;
    let has_entries = image.features.keeps_deleted_topics() && context.layers().deleted_retention_ms() > 0;
    let (mut kept_topics, mut kept_partitions, mut kept_bytes) = (0, 0, 0);

    for (index, topic) in topics.iter().enumerate() {
        if let Some(entry) = image.undeleting(topic.id) {
            set(draft, DeletedTopic { undelete: None, ..DeletedTopic::clone(entry) });
        }
        draft.push(Record::RemoveTopic(RemoveTopicRecord { topic_id: topic.id }));
        if !has_entries || index >= DELETED_TOPICS_MAX {
            continue;
        }

        let entry = Arc::new(kept_entry(context, topic));
        let kept = Record::Deleted(DeletedRecord::Set(Arc::clone(&entry)));
        let (partitions, bytes) = (kept_partitions + topic.partitions.len(), kept_bytes + kept.encode().len());
        let fits = kept_topics < KEPT_TOPICS_MAX && partitions <= KEPT_PARTITIONS_MAX && bytes <= KEPT_BYTES_MAX;
        if let Some(reason) = image.why_not_kept(topic).or((!fits).then_some(NotKept::TooMany)) {
            set(draft, DeletedTopic { holders: BTreeSet::new(), ..unkept(&entry, DeletedState::NotKept(reason)) });
        } else {
            (kept_topics, kept_partitions, kept_bytes) = (kept_topics + 1, partitions, bytes);
            draft.push(kept);
        }
    }
}

fn kept_entry(context: &Context<'_>, topic: &TopicImage) -> DeletedTopic {
    let configs = context.image.configs.topic(&topic.name).iter();
    DeletedTopic {
        id: topic.id,
        name: Arc::clone(&topic.name),
        deleted_ms: context.now,
        deleted_by: None,
        state: Kept,
        holders: topic.partitions.values().flat_map(|partition| partition.replicas.iter().copied()).collect(),
        configs: configs.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        partitions: topic.partitions.values().cloned().collect(),
        undelete: None,
    }
}

/// The entry in a state that allows no undelete.
fn unkept(entry: &DeletedTopic, state: DeletedState) -> DeletedTopic {
    DeletedTopic { state, configs: BTreeMap::new(), partitions: Vec::new(), undelete: None, ..entry.clone() }
}

/// Removes the entries that have no use left, and makes room for new ones. It spares the entries of running undeletes,
/// and the topics that this decision keeps.
pub(super) fn enforce_bounds(context: &Context<'_>, draft: &mut Draft) {
    let expired_ms = context.now.saturating_sub(context.layers().deleted_retention_ms());
    let is_spared = |entry: &DeletedTopic| {
        entry.undelete.is_some() || (entry.state == Kept && context.image.deleted.get(entry.id).is_none())
    };
    let (mut entries, mut kept_topics, mut kept_partitions) = (0, 0, 0);
    let mut candidates = Vec::new();

    let all = draft.image.deleted.clone();
    for entry in all.iter() {
        let is_expired = matches!(entry.state, DeletedState::NotKept(_)) && entry.deleted_ms < expired_ms;
        if is_expired || is_released(entry, |id| context.image.brokers.get(id).is_some()) {
            draft.push(removal(entry.id));
            continue;
        }
        entries += 1;
        kept_topics += usize::from(entry.state == Kept);
        kept_partitions += entry.partitions.len();
        if !is_spared(entry) {
            candidates.push(entry);
        }
    }
    if entries <= KEPT_TOPICS_MAX && kept_partitions <= KEPT_PARTITIONS_MAX {
        return;
    }

    let rank = |state: DeletedState| match state {
        DeletedState::NotKept(_) => 0,
        Dropped => 1,
        Kept => 2,
        Purged => 3,
    };
    candidates.sort_by_key(|entry| (rank(entry.state), entry.deleted_ms));
    for entry in candidates {
        let has_too_many_kept = kept_topics > KEPT_TOPICS_MAX || kept_partitions > KEPT_PARTITIONS_MAX;
        if entries > DELETED_TOPICS_MAX {
            entries -= 1;
            draft.push(removal(entry.id));
        } else if entry.state == Kept && has_too_many_kept {
            set(draft, unkept(entry, Dropped));
        } else {
            continue;
        }
        kept_topics -= usize::from(entry.state == Kept);
        kept_partitions -= entry.partitions.len();
    }
}

/// Writes an entry that has changed, or removes it if it has no use left.
fn set(draft: &mut Draft, entry: DeletedTopic) {
    if is_released(&entry, |id| draft.image.brokers.get(id).is_some()) {
        draft.push(removal(entry.id));
    } else {
        draft.push(Record::Deleted(DeletedRecord::Set(Arc::new(entry))));
    }
}

fn is_released(entry: &DeletedTopic, is_registered: impl Fn(i32) -> bool) -> bool {
    !matches!(entry.state, DeletedState::NotKept(_))
        && entry.undelete.is_none()
        && !entry.holders.iter().copied().any(is_registered)
}

fn removal(topic_id: Uuid) -> Record {
    Record::Deleted(DeletedRecord::Removed { topic_id })
}

fn attribute(draft: &mut Draft, topic_ids: &[Uuid], principal: &str) {
    let principal: Arc<str> = principal[..principal.floor_char_boundary(PRINCIPAL_BYTES_MAX)].into();
    for &topic_id in topic_ids {
        if draft.image.deleted.get(topic_id).is_some_and(|entry| entry.deleted_by.is_none()) {
            draft.push(Record::Deleted(DeletedRecord::DeletedBy { topic_id, principal: Arc::clone(&principal) }));
        }
    }
}

fn release(draft: &mut Draft, broker_id: i32, broker_epoch: i64, topics: &[(Uuid, bool)]) {
    if current_registration(&draft.image, broker_id, broker_epoch).is_none() {
        return;
    }
    for &(topic_id, is_purged) in topics {
        let Some(entry) = draft.image.deleted.get(topic_id) else { continue };
        // A broker that has not seen the purge may still have quarantined files.
        if is_purged != (entry.state == Purged) || !entry.holders.contains(&broker_id) {
            continue;
        }
        if is_released(entry, |id| id != broker_id && draft.image.brokers.get(id).is_some()) {
            draft.push(removal(topic_id));
        } else {
            draft.push(Record::Deleted(DeletedRecord::Released { topic_id, broker_id }));
        }
    }
}

fn purge(draft: &mut Draft, topic_id: Uuid) -> Result<(), ApiError> {
    let entry = find(&draft.image, topic_id)?;
    if entry.undelete.is_some() {
        let message = format!("Topic '{}' is being undeleted. Finish that, or delete the new topic first.", entry.name);
        return Err(ApiError::invalid_request(message));
    }
    if entry.state != Purged {
        // A former replica may have quarantined files.
        let mut purged = unkept(&entry, Purged);
        purged.holders.extend(draft.image.brokers.iter().map(|broker| broker.id));
        set(draft, purged);
    }
    Ok(())
}

pub(super) fn find(image: &MetadataImage, topic_id: Uuid) -> Result<Arc<DeletedTopic>, ApiError> {
    let message = "No deleted topic has this id any more. \"milena topics --list-deleted\" shows the deleted topics.";
    image.deleted.get(topic_id).cloned().ok_or_else(|| ApiError::new(ResponseError::UnknownTopicId, message))
}

/// Ends the undelete, if any, whose topic has opened. The other logs stay if they may have more records.
pub(super) fn on_opened(draft: &mut Draft, topic_id: Uuid) {
    let Some(entry) = draft.image.undeleting(topic_id).cloned() else { return };
    let mut sources = entry.undelete.iter().flat_map(|undelete| &undelete.sources);
    if sources.all(|source| source.as_ref().is_some_and(|source| source.is_complete)) {
        set(draft, unkept(&entry, Dropped));
    } else {
        set(draft, DeletedTopic { undelete: None, ..DeletedTopic::clone(&entry) });
    }
}

/// Deletes the topic with this name, if it is the one that the operator has named. The caller then enforces the bounds.
pub(super) fn replace(
    context: &Context<'_>,
    draft: &mut Draft,
    name: &str,
    replaced: Replaced,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    let Some(topic) = context.image.topics.by_name(name).filter(|topic| topic.id == replaced.topic_id) else {
        return Ok(());
    };
    if is_disabled(context) {
        let message = format!("--replace must delete topic '{name}', but delete.topic.enable is false.");
        return Err(ApiError::new(ResponseError::TopicDeletionDisabled, message));
    }
    check_not_mirrored(context.image, topic, "replace it")?;

    delete(context, draft, &[&**topic]);
    let reason = match draft.image.deleted.get(topic.id).map(|entry| entry.state) {
        Some(DeletedState::NotKept(reason)) => Some(reason),
        Some(Kept | Dropped | Purged) => None,
        None => Some(NotKept::Disabled),
    };
    if let Some(reason) = reason
        && !replaced.may_be_lost
    {
        let message = format!(
            "The present topic '{name}' would not be kept, because {reason}. To delete it for good, add \
             --accept-not-kept."
        );
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    allowance.spend(topic.partitions.len())
}

fn replace_by_restore(
    context: &Context<'_>,
    draft: &mut Draft,
    replaced: Replaced,
    topic: &RestoredTopic,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    let mirrors = &context.image.mirrors;
    let is_own =
        mirrors.is_restoring(replaced.topic_id) && mirrors.restore_id(replaced.topic_id) == Some(topic.restore_id);
    if !is_own {
        replace(context, draft, &topic.name, replaced, allowance)?;
    }

    let image = draft.image.clone();
    restore::create(&Context { image: &image, ..*context }, draft, topic, allowance)?;
    if topic.validate_only {
        draft.records.clear();
    } else if !draft.records.is_empty() {
        enforce_bounds(context, draft);
    }
    Ok(())
}

impl MetadataImage {
    /// Why this live topic would not be kept. It does not read `delete.topic.retention.ms`.
    pub fn why_not_kept(&self, topic: &TopicImage) -> Option<NotKept> {
        let unstopped = self.mirrors.topic(topic.id).filter(|mirrored| mirrored.state != MirrorState::Stopped);
        if !self.features.keeps_deleted_topics() {
            Some(NotKept::Disabled)
        } else if is_internal(&topic.name) {
            Some(NotKept::Internal)
        } else if self.is_tiered(&topic.name) {
            Some(NotKept::Tiered)
        } else if let Some(mirrored) = unstopped
            && self.undeleting(topic.id).is_none()
        {
            Some(if mirrored.mirror.is_some() { NotKept::Mirrored } else { NotKept::Restoring })
        } else if topic.name.ends_with("-repartition") {
            Some(NotKept::Repartition)
        } else {
            None
        }
    }
}
