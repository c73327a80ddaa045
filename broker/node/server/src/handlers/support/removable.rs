//! Estimates the bytes that a lowered retention or DeleteRecords would remove from the partitions that this broker leads.
//!
//! The result is a lower bound: it omits tiered objects, and partitions that cannot be read.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use milena_metadata::acl::AclOperation::Describe;
use milena_metadata::image::{ConfigMap, MetadataImage};
use milena_metadata::topic_config;
use milena_mirror::undelete::api::Removal;
use milena_storage::{LogConfig, LogReader};

use super::permission::OnTopic;
use crate::handlers::context::Context;
use crate::node::Node;

pub(super) async fn removable(
    context: &Context<'_>,
    topic: &str,
    removal: &Removal,
) -> Result<u64, (ResponseError, String)> {
    // The tools ask without the user's request, so a denial is not logged.
    if !OnTopic::listed(Describe).allows(context, topic) {
        let message = "You need the Describe permission on the topic.".to_owned();
        return Err((ResponseError::TopicAuthorizationFailed, message));
    }
    let (node, image) = (context.node, context.node.image());
    let Some(found) = image.topics.by_name(topic) else { return Ok(0) };
    let (values, cuts) = match removal {
        Removal::Configs(changes) => (Some(values_after(node, &image, topic, changes)), BTreeMap::new()),
        Removal::Before(cuts) => (None, cuts.iter().copied().collect::<BTreeMap<i32, i64>>()),
    };

    let replicas =
        found.partitions.keys().filter_map(|index| Some((*index, node.replicas.get(found.id, *index).ok()?)));
    let led: Vec<_> = replicas.filter(|(_, partition)| partition.check_leader(-1).is_ok()).collect();
    let mut bytes = 0;
    for (index, partition) in led {
        let (config, high_watermark, now) = (partition.config(), partition.high_watermark(), node.now());
        let estimate = |reader: &LogReader| {
            if let Some(values) = &values {
                let expired = |limits: &LogConfig| reader.expired_bytes(limits, now, high_watermark).ok();
                return Some(expired(&with_limits(&config, values)?)?.saturating_sub(expired(&config)?));
            }
            let cut = cuts.get(&index).map(|cut| if *cut == -1 { high_watermark } else { *cut })?;
            let is_refused = cut > high_watermark || (config.cleanup_policy.compact && !config.cleanup_policy.delete);
            if is_refused { None } else { reader.bytes_between(reader.log_start_offset(), cut).ok() }
        };
        bytes += partition.search(|reader| Ok(estimate(reader))).await.ok().flatten().unwrap_or(0);
    }
    Ok(bytes)
}

/// All configs of the topic after the changes, defaults included. The new values are not validated.
fn values_after(
    node: &Node,
    image: &MetadataImage,
    topic: &str,
    changes: &BTreeMap<String, Option<String>>,
) -> BTreeMap<String, String> {
    let mut own: ConfigMap = image.configs.topic(topic).clone();
    for key in changes.keys() {
        own.remove(key.as_str());
    }
    let resolved =
        topic_config::resolve(&own, &node.layers(image)).into_iter().map(|it| (it.name.to_owned(), it.value));
    resolved.chain(changes.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)))).collect()
}

/// `None` if a value is invalid.
fn with_limits(config: &LogConfig, values: &BTreeMap<String, String>) -> Option<LogConfig> {
    let mut limits = config.clone();
    limits.retention_ms = values.get("retention.ms")?.trim().parse().ok()?;
    limits.retention_bytes = values.get("retention.bytes")?.trim().parse().ok()?;
    limits.cleanup_policy.delete = values.get("cleanup.policy")?.contains("delete");
    Some(limits)
}
