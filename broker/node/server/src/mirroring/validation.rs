//! Keeps a cutover from ending the schema validation of a topic. `milena_mirror::validation` says which configs are copied.

use std::collections::BTreeMap;

use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::mirror::VALIDATION_ADVICE;
use milena_metadata::topic_config::{
    SCHEMA_VALIDATION_CONFIGS, awaits_cutover, has_schema_validation, validation_obstacle,
};
use milena_metadata::{ConfigResourceType, MetadataImage};
use milena_mirror::api;
use milena_mirror::configs::SourceConfig;
use milena_mirror::validation::{copied, is_on, refusal};

use super::Link;
use super::admin::{CONTROLLER_TIMEOUT, RoundReport};
use crate::node::Node;

/// The operation of IncrementalAlterConfigs that removes a key.
const DELETE: i8 = 1;

/// The configs of validation to set for a topic. Reports an error if its cutover will be refused.
pub(super) fn configs(
    link: &Link,
    topic: &str,
    source: &BTreeMap<&str, SourceConfig<'_>>,
    found: &mut RoundReport,
) -> BTreeMap<String, String> {
    let (wanted, obstacle) = (copied(source, &link.settings), validation_obstacle(&link.node.image()));
    if link.settings.may_end_validation {
        return if obstacle.is_some() { BTreeMap::new() } else { wanted.unwrap_or_default() };
    }
    if wanted.as_ref().is_ok_and(|configs| !is_on(configs)) {
        found.validated.remove(topic);
        return wanted.unwrap_or_default();
    }

    match (&wanted, obstacle) {
        (Err(reason), _) => found.error(Some(topic), format!("{reason}. {VALIDATION_ADVICE}")),
        (_, Some(obstacle)) => {
            found.error(Some(topic), format!("its schema validation {obstacle} {VALIDATION_ADVICE}"));
        }
        _ => {}
    }
    found.validated.insert(topic.to_owned(), wanted.clone());
    wanted.unwrap_or_default()
}

/// Marks the topics that lack configs of the source's validation. The controller does not know about these.
pub(super) fn add_refusals(image: &MetadataImage, found: &RoundReport, described: &mut api::Mirror) {
    for topic in described.topics.iter_mut().filter(|topic| awaits_cutover(image, &topic.name)) {
        let wanted = found.validated.get(&topic.name);
        topic.validation_refusal = wanted.and_then(|it| refusal(&topic.name, it, image.configs.topic(&topic.name)));
    }
}

/// Removes the validation of these topics if this cluster cannot validate. The controller refuses the cutover of a topic
/// for which that fails.
pub(super) async fn end(node: &Node, mirror: &str, topics: &[String]) {
    let image = node.image();
    let removal =
        |key| AlterableConfig::default().with_name(StrBytes::from_static_str(key)).with_config_operation(DELETE);
    let mut request = IncrementalAlterConfigsRequest::default();
    for topic in topics {
        let present = image.configs.topic(topic);
        if has_schema_validation(present) && awaits_cutover(&image, topic) && validation_obstacle(&image).is_some() {
            let keys = SCHEMA_VALIDATION_CONFIGS.iter().map(|it| it.name).filter(|key| present.contains_key(*key));
            let resource = AlterConfigsResource::default()
                .with_resource_type(ConfigResourceType::Topic.id())
                .with_resource_name(StrBytes::from_string(topic.clone()));
            request.resources.push(resource.with_configs(keys.map(removal).collect()));
        }
    }

    if !request.resources.is_empty() {
        let pending = node.audit_log.begin_own(&format!("mirror {mirror}"), "MirrorConfigs").of(request.clone());
        pending.end_with(&node.submit((1, request), CONTROLLER_TIMEOUT).await);
    }
}
