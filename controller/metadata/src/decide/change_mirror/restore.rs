//! The topics of a restore. Each is a mirrored topic without a mirror.
//!
//! It begins in the state `Stopping`, in which leaders append saved batches and producers retry. It ends as a forced cutover does.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use uuid::Uuid;

use super::follow::accepted_configs;
use super::{Draft, deleted, states};
use crate::decide::create_topics::{CLUSTER_METADATA_TOPIC, create_one};
use crate::decide::mutation_quota::Allowance;
use crate::decide::response::{ApiError, check_record_count, text};
use crate::decide::{Context, MAX_RECORDS_PER_USER_OP};
use crate::mirror::{MirrorChange, MirrorState, MirroredTopic, RESTORE, RestoredTopic};
use crate::placement;
use crate::record::{MirrorRecord, Record};
use crate::topic_name::{abbreviated, is_internal};

/// The configs that decide which records a topic keeps. A default in their place could remove restored records.
const RETAINING: [&str; 6] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];

pub(super) fn change(
    context: &Context<'_>,
    draft: &mut Draft,
    change: MirrorChange,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    match change {
        MirrorChange::Restore(topic) => create(context, draft, &topic, allowance),
        MirrorChange::Deleted(change) => deleted::change(context, draft, change, allowance),
        MirrorChange::SetState { topics, state: state @ MirrorState::Forced, .. } => {
            states::set(draft, RESTORE, &topics, state)
        }
        MirrorChange::Report { broker_id, broker_epoch, reports } => {
            states::report(draft, RESTORE, broker_id, broker_epoch, &reports);
            Ok(())
        }
        _ => Err(ApiError::invalid_request("A restore does not support this change.")),
    }
}

pub(super) fn create(
    context: &Context<'_>,
    draft: &mut Draft,
    wanted: &RestoredTopic,
    allowance: &mut Allowance,
) -> Result<(), ApiError> {
    let name = abbreviated(&wanted.name);
    if is_internal(name) || name == CLUSTER_METADATA_TOPIC {
        let message = format!("Topic '{name}' is internal, so it cannot be restored.");
        return Err(ApiError::new(ResponseError::InvalidTopicException, message));
    }
    let existing = context.image.topics.by_name(name);
    if let Some(topic) = existing
        && (context.image.mirrors.restore_id(topic.id) != Some(wanted.restore_id)
            || context.image.undeleting(topic.id).is_some()
            || topic.partition_count() < wanted.partitions)
    {
        let message = format!(
            "Topic '{name}' already exists, and this restore has not created it. Restore it under another name, or \
             delete the topic first."
        );
        return Err(ApiError::new(ResponseError::TopicAlreadyExists, message));
    }

    let (configs, refused) = accepted_configs(context, name, &wanted.configs);
    if let Some((key, reason)) = refused.iter().find(|(key, _)| RETAINING.contains(&key.as_str())) {
        let message = format!("This cluster does not accept the config {key} of topic '{name}'. {reason}");
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    }
    draft.refused = refused;
    if existing.is_some() {
        return Ok(());
    }

    if !(1..=MAX_RECORDS_PER_USER_OP as i32).contains(&wanted.partitions) {
        let message = format!("A restored topic must have 1 to {MAX_RECORDS_PER_USER_OP} partitions.");
        return Err(ApiError::new(ResponseError::InvalidPartitions, message));
    }
    let configs = configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(wanted.partitions)
        .with_replication_factor(wanted.replication_factor)
        .with_configs(configs.collect());
    let (records, created) = create_one(context, &topic, &mut placement::rng(context.seed), allowance)?;
    check_record_count(records.len())?;
    if wanted.validate_only {
        return Ok(());
    }

    for record in records {
        draft.push(record);
    }
    let topic = MirroredTopic {
        mirror: None,
        source_topic_id: Uuid::nil(),
        state: MirrorState::Stopping,
        reason: None,
        restore_id: Some(wanted.restore_id),
    };
    draft.push(Record::Mirror(MirrorRecord::Topic { topic_id: created.topic_id, topic }));
    Ok(())
}
