//! Creates or extends the mirrored topics for the source's topics. Each topic succeeds or fails independently.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use rand::Rng;
use uuid::Uuid;

use super::{Draft, acls, states};
use crate::decide::config_change::{self, check_topic_configs};
use crate::decide::create_topics::{CLUSTER_METADATA_TOPIC, create_one};
use crate::decide::mutation_quota::Allowance;
use crate::decide::new_partitions::{check_directory_names, placed_partitions};
use crate::decide::response::{ApiError, text};
use crate::decide::{Context, MAX_RECORDS_PER_USER_OP};
use crate::image::{ConfigMap, ConfigResource, TopicImage};
use crate::mirror::{Join, MirrorState, MirroredPartition, MirroredTopic, NEXT_BATCH, Reached, SourceTopic};
use crate::placement;
use crate::record::{MirrorRecord, PartitionRecord, Record};
use crate::topic_config::is_of_schema_validation;
use crate::topic_name::{abbreviated, is_internal};

/// Maximum new partitions of one topic in one operation.
const PARTITIONS_MAX: i32 = MAX_RECORDS_PER_USER_OP as i32;
/// Maximum size of a config's value, so that the records of one operation fit into one entry.
const VALUE_BYTES_MAX: usize = 1024;

/// The topic that reaches the limit of records is still completed, so every operation makes progress.
pub(super) fn all(context: &Context<'_>, draft: &mut Draft, mirror: &Arc<str>, topics: &[SourceTopic]) {
    let mut rng = placement::rng(context.seed);
    for source in topics {
        let outcome = if draft.records.len() < MAX_RECORDS_PER_USER_OP {
            one(context, draft, mirror, source, &mut rng)
        } else {
            Err(NEXT_BATCH.to_owned())
        };
        if let Err(reason) = outcome {
            draft.refused.push((abbreviated(&source.name).to_owned(), reason));
        }
    }
}

fn one(
    context: &Context<'_>,
    draft: &mut Draft,
    mirror: &Arc<str>,
    source: &SourceTopic,
    rng: &mut impl Rng,
) -> Result<(), String> {
    if is_internal(&source.name) || &*source.name == CLUSTER_METADATA_TOPIC {
        return Err("An internal topic cannot be mirrored.".to_owned());
    }
    if source.partitions < 1 {
        return Err("The source cluster reports no partitions for this topic.".to_owned());
    }
    let Some(topic) = draft.image.topics.by_name(&source.name).cloned() else {
        create(context, draft, mirror, source, rng)?;
        return check_complete(source, PARTITIONS_MAX);
    };

    let present = draft.image.mirrors.topic(topic.id).cloned();
    let running = present.as_ref().filter(|present| present.state != MirrorState::Stopped);
    match (running, &source.joins) {
        (Some(MirroredTopic { mirror: Some(other), .. }), _) if other != mirror => {
            return Err(format!("The topic already belongs to the mirror '{other}'."));
        }
        (Some(MirroredTopic { restore_id: Some(_), .. }), _) => {
            return Err("A topic with this name is being restored in this cluster.".to_owned());
        }
        (Some(running), _) => {
            let (before, now) = (running.source_topic_id, source.source_topic_id);
            if before != now && !before.is_nil() && !now.is_nil() {
                return Err("The source cluster has deleted this topic and created it again.".to_owned());
            }
            let is_ending = matches!(running.state, MirrorState::Ending | MirrorState::Forced);
            if is_ending && source.partitions > topic.partition_count() {
                return Err("Partitions were added to the topic in the source cluster after the cutover. The new \
                    partitions are not copied."
                    .to_owned());
            }
            if is_ending || running.state == MirrorState::Failed {
                return Ok(());
            }
        }
        (None, Some(wanted)) => {
            join(context, draft, mirror, source, &topic, wanted)?;
            if wanted.divergence.is_some() {
                return Ok(());
            }
        }
        (None, None) if present.as_ref().is_some_and(|stopped| stopped.mirror.as_ref() == Some(mirror)) => {
            return Ok(());
        }
        (None, None) => {
            return Err("A topic with this name already exists in this cluster. Exclude it from the mirror.".to_owned());
        }
    }

    let first = topic.partition_count();
    let count = (source.partitions - first).min(PARTITIONS_MAX);
    if count > 0 {
        check_directory_names(&topic.name, first + count).map_err(reason)?;
        let placed = placed_partitions(&draft.image, topic.id, first, count, topic.replication_factor(), rng);
        for partition in placed.map_err(reason)? {
            add_partition(context, draft, partition);
        }
    }
    check_complete(source, first.saturating_add(PARTITIONS_MAX))
}

fn check_complete(source: &SourceTopic, partitions_max: i32) -> Result<(), String> {
    if source.partitions > partitions_max { Err(NEXT_BATCH.to_owned()) } else { Ok(()) }
}

fn create(
    context: &Context<'_>,
    draft: &mut Draft,
    mirror: &Arc<str>,
    source: &SourceTopic,
    rng: &mut impl Rng,
) -> Result<(), String> {
    let (configs, mut skipped) = accepted_configs(context, &source.name, &source.configs);
    let configs = configs
        .iter()
        .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
    let wanted = CreatableTopic::default()
        .with_name(TopicName(text(&source.name)))
        .with_num_partitions(source.partitions.min(PARTITIONS_MAX))
        .with_replication_factor(-1)
        .with_configs(configs.collect());
    let (records, created) =
        create_one(&Context { image: &draft.image, ..*context }, &wanted, rng, &mut Allowance::unlimited())
            .map_err(reason)?;

    for record in records {
        match record {
            Record::Partition(partition) => add_partition(context, draft, partition),
            other => draft.push(other),
        }
    }
    mark(draft, mirror, source, created.topic_id);

    // In a cluster that cannot validate schemas, only a topic that is already marked may have those configs.
    if skipped.iter().any(|(key, _)| is_of_schema_validation(key)) {
        let context = Context { image: &draft.image, ..*context };
        let configs;
        (configs, skipped) = accepted_configs(&context, &source.name, &source.configs);
        let changes = configs.into_iter().map(|(key, value)| (key, Some(value))).collect();
        for record in config_change::records(&context, &ConfigResource::topic(Arc::clone(&source.name)), changes) {
            draft.push(record);
        }
    }
    for (key, reason) in skipped {
        draft.refused.push((source.name.to_string(), format!("The config {key} is not copied. {reason}")));
    }
    Ok(())
}

/// The configs that a topic may have here, and the key and the reason for each of the others.
pub(super) fn accepted_configs(
    context: &Context<'_>,
    topic: &str,
    configs: &BTreeMap<String, String>,
) -> (ConfigMap, Vec<(String, String)>) {
    let (mut accepted, mut skipped) = (ConfigMap::new(), Vec::new());
    // The keys of tiered storage come last, because their limits depend on the retention.
    let mut configs: Vec<_> = configs.iter().collect();
    configs.sort_by_key(|(key, _)| key.starts_with("local.") || key.starts_with("remote."));
    for (key, value) in configs {
        let key = abbreviated(key);
        let checked = if value.len() > VALUE_BYTES_MAX {
            Err(format!("Its value has more than {VALUE_BYTES_MAX} bytes."))
        } else {
            let more = accepted.update(key.into(), value.as_str().into());
            check_topic_configs(context, topic, &more).map(|()| more).map_err(reason)
        };
        match checked {
            Ok(more) => accepted = more,
            Err(reason) => skipped.push((key.to_owned(), reason)),
        }
    }
    (accepted, skipped)
}

/// Takes over an ordinary or stopped topic. Its leaders check the offsets after the new epoch has fenced all writes.
fn join(
    context: &Context<'_>,
    draft: &mut Draft,
    mirror: &Arc<str>,
    source: &SourceTopic,
    topic: &TopicImage,
    Join { topic_id, offsets, stopped_at_ms, acls, divergence }: &Join,
) -> Result<(), String> {
    if topic.id != *topic_id {
        return Err(
            "The failback is rejected. The topic in the source cluster is not a copy of this cluster's topic. It was \
             mirrored from a different topic with the same name."
                .to_owned(),
        );
    }
    if offsets.len() != topic.partitions.len() || (divergence.is_none() && source.partitions < topic.partition_count())
    {
        let (here, copied) = (topic.partitions.len(), offsets.len().min(source.partitions as usize));
        return Err(format!(
            "The failback is rejected. The topic has {here} partition(s) in this cluster, but the other cluster has \
             copied {copied} partition(s). The numbers must be equal."
        ));
    }
    if divergence.is_some() {
        states::check_recoverable(context).map_err(reason)?;
    }
    for (partition_id, offset) in (0..).zip(offsets).filter(|_| divergence.is_none()) {
        let known_end = draft.image.mirrors.partition(topic.id, partition_id).stop_offset.unwrap_or(0);
        if *offset < known_end {
            return Err(format!(
                "The failback is rejected, because the other cluster's copy is incomplete. That cluster has copied \
                 partition {partition_id} only up to offset {offset}, but the partition has reached offset \
                 {known_end} in this cluster."
            ));
        }
    }

    mark(draft, mirror, source, topic.id);
    for (partition_id, &offset) in (0..).zip(offsets) {
        let tail = divergence.as_ref().map(|(_, tails)| tails.get(partition_id as usize).copied().unwrap_or_default());
        let partition = MirroredPartition {
            joins_at: Some(offset),
            joined_at: Some(offset),
            // This log lacks the records that the source has written since its cutover, and tombstones among them may
            // have expired.
            reached: Some(Reached { offset, at_ms: context.now.min(*stopped_at_ms) }),
            own_from: tail.map(|(offset, _)| offset),
            shared_crc: tail.and_then(|(_, crc)| crc),
            ..MirroredPartition::default()
        };
        draft.push(Record::Mirror(MirrorRecord::Partition { topic_id: topic.id, partition_id, partition }));
        draft.raise_leader_epoch(topic, partition_id);
    }
    acls::adopt(draft, mirror, acls);
    if let Some((reason, _)) = divergence {
        states::fail(draft, mirror, &[(topic.id, Arc::clone(reason))]);
    }
    Ok(())
}

fn mark(draft: &mut Draft, mirror: &Arc<str>, source: &SourceTopic, topic_id: Uuid) {
    let topic = MirroredTopic {
        mirror: Some(Arc::clone(mirror)),
        source_topic_id: source.source_topic_id,
        state: MirrorState::Mirroring,
        reason: None,
        restore_id: None,
    };
    draft.push(Record::Mirror(MirrorRecord::Topic { topic_id, topic }));
}

fn add_partition(context: &Context<'_>, draft: &mut Draft, record: PartitionRecord) {
    let (topic_id, partition_id) = (record.topic_id, record.partition_id);
    let reached = Some(Reached { offset: 0, at_ms: context.now });
    let partition = MirroredPartition { reached, ..MirroredPartition::default() };
    draft.push(Record::Partition(record));
    draft.push(Record::Mirror(MirrorRecord::Partition { topic_id, partition_id, partition }));
}

fn reason(error: ApiError) -> String {
    error.message.unwrap_or_default()
}
