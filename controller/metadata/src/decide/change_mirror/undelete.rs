//! Creates the topic of an undelete. It is closed like that of a restore, and its leaders are the brokers with the
//! chosen logs.
//!
//! Absent: validation of the configs. The old topic had them, and a refusal would leave no way to its records.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use rand::Rng;
use uuid::Uuid;

use super::{Draft, deleted};
use crate::decide::Context;
use crate::decide::create_topics::{CLUSTER_METADATA_TOPIC, check_new_name};
use crate::decide::mutation_quota::Allowance;
use crate::decide::new_partitions::{assigned_partition, check_directory_names, placed_partitions};
use crate::decide::response::ApiError;
use crate::deleted::{DeletedRecord, DeletedState, DeletedTopic, NewFromKept, Source, Undelete};
use crate::image::{ConfigResourceType, MetadataImage, PartitionRegistration};
use crate::mirror::{MirrorState, MirroredTopic};
use crate::placement;
use crate::record::{ConfigRecord, MirrorRecord, PartitionRecord, Record, TopicRecord};
use crate::topic_name::is_internal;

pub(super) fn begin(
    context: &Context<'_>,
    draft: &mut Draft,
    wanted: NewFromKept,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    let NewFromKept { deleted_id, name, configs, sources, replaced, validate_only } = wanted;
    let image = context.image;
    let entry = deleted::find(image, deleted_id)?;
    if let Some(running) = entry.undelete.as_ref().and_then(|undelete| image.topics.by_id(undelete.topic_id)) {
        if running.name == name {
            return Ok(());
        }
        return Err(ApiError::invalid_request(format!(
            "Topic '{}' is already being undeleted as '{}'. Finish that, or delete the new topic first.",
            entry.name, running.name
        )));
    }
    check_sources(image, &entry, &sources)?;

    if is_internal(&name) || &*name == CLUSTER_METADATA_TOPIC {
        let message = format!("Topic '{name}' is internal. Choose another name with --as.");
        return Err(ApiError::new(ResponseError::InvalidTopicException, message));
    }
    if let Some(replaced) = replaced {
        deleted::replace(context, draft, &name, replaced, allowance)?;
    }
    check_new_name(&draft.image, &name)?;
    check_directory_names(&name, sources.len() as i32)?;
    allowance.spend(sources.len())?;

    let mut rng = placement::rng(context.seed);
    let topic_id = placement::topic_id(image, &mut rng);
    draft.push(Record::Topic(TopicRecord { name: Arc::clone(&name), topic_id }));
    for (key, value) in configs {
        draft.push(Record::Config(ConfigRecord {
            resource_type: ConfigResourceType::Topic.id(),
            resource_name: Arc::clone(&name),
            name: key.into(),
            value: Some(value.into()),
        }));
    }
    for (index, (old, source)) in (0..).zip(entry.partitions.iter().zip(&sources)) {
        let mut partition = new_partition(image, topic_id, index, old, source.as_ref(), &mut rng)?;
        // A client without topic ids ignores a leader whose epoch is below that of the replaced topic.
        let of_replaced = image.topics.partition(&name, index).map_or(-1, |replaced| replaced.leader_epoch);
        let of_logs = source.as_ref().map_or(-1, |source| source.last_epoch);
        partition.leader_epoch = old.leader_epoch.max(of_replaced).max(of_logs).saturating_add(1);
        draft.push(Record::Partition(partition));
    }

    let topic = MirroredTopic {
        mirror: None,
        source_topic_id: Uuid::nil(),
        state: MirrorState::Forced,
        reason: None,
        restore_id: Some(deleted_id),
    };
    draft.push(Record::Mirror(MirrorRecord::Topic { topic_id, topic }));
    let undelete = Some(Arc::new(Undelete { topic_id, sources }));
    draft.push(Record::Deleted(DeletedRecord::Set(Arc::new(DeletedTopic { undelete, ..DeletedTopic::clone(&entry) }))));
    deleted::enforce_bounds(context, draft);
    if validate_only {
        draft.records.clear();
    }
    Ok(())
}

fn check_sources(image: &MetadataImage, entry: &DeletedTopic, sources: &[Option<Source>]) -> Result<(), ApiError> {
    let name = &entry.name;
    if entry.state != DeletedState::Kept || sources.iter().all(Option::is_none) {
        return Err(ApiError::invalid_request(format!("The logs of topic '{name}' are not kept.")));
    }
    if sources.len() != entry.partitions.len() {
        return Err(ApiError::invalid_request(format!("Topic '{name}' had {} partition(s).", entry.partitions.len())));
    }
    for (index, (partition, source)) in entry.partitions.iter().zip(sources).enumerate() {
        let Some(id) = source.as_ref().map(|source| source.broker_id) else { continue };
        if !(entry.holders.contains(&id) && partition.replicas.contains(&id) && image.brokers.is_active(id)) {
            let message =
                format!("Broker {id} cannot provide its log of {name}-{index} any more. Run the same command again.");
            return Err(ApiError::new(ResponseError::ReplicaNotAvailable, message));
        }
    }
    Ok(())
}

/// Only the source is in sync, because the other replicas start empty.
fn new_partition(
    image: &MetadataImage,
    topic_id: Uuid,
    index: i32,
    old: &PartitionRegistration,
    source: Option<&Source>,
    rng: &mut impl Rng,
) -> Result<PartitionRecord, ApiError> {
    let leader = source.map(|source| source.broker_id);
    let stays =
        |id: &i32| image.brokers.get(*id).is_some() && (!old.adding_replicas.contains(id) || leader == Some(*id));
    let replicas = old.replicas.iter().copied().filter(stays).collect();
    match (assigned_partition(image, topic_id, index, replicas), leader) {
        (Ok(partition), Some(leader)) => Ok(PartitionRecord { leader, isr: vec![leader], ..partition }),
        (Err(error), None) => {
            let count = old.replicas.len().saturating_sub(old.adding_replicas.len()).min(image.brokers.len());
            placed_partitions(image, topic_id, index, 1, count as i16, rng)?.pop().ok_or(error)
        }
        (assigned, _) => assigned,
    }
}
