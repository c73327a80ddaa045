//! The operators' operations on mirrors. The handler of ClusterMirrors has checked the permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::MetadataImage;
use milena_metadata::decide::validate_topic_name;
use milena_metadata::image::MILENA_VERSION;
use milena_metadata::mirror::{ChangeMirror, Mirror, MirrorChange, MirrorConfig, MirrorState, VALIDATION_FORCE};
use milena_metadata::record::BrokerFeature;
use milena_mirror::api::{Change, MirrorError};
use milena_mirror::selection::{self, Mirrored, Selection};
use milena_mirror::settings::{Settings, misread_keys};

use super::admin::{self, CONTROLLER_TIMEOUT, no_controller};
use super::source::Source;
use super::validation;
use crate::mirror_links::MirrorLink;
use crate::node::Node;

/// Kafka's error code, and a message for the operator.
#[derive(Debug)]
pub(crate) struct OperationError {
    pub(crate) code: i16,
    pub(crate) message: String,
}

impl OperationError {
    pub(crate) fn new(error: ResponseError, message: impl Into<String>) -> Self {
        Self { code: error.code(), message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ResponseError::InvalidRequest, message)
    }

    fn invalid_config(cause: impl ToString) -> Self {
        Self::new(ResponseError::InvalidConfig, cause.to_string())
    }

    fn no_controller(error: ResponseError) -> Self {
        Self::new(error, no_controller(error))
    }

    /// An error whose cause may be temporary.
    fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ResponseError::BrokerNotAvailable, message)
    }
}

/// Rejects an invalid mirror name. A valid name is safe in a log line.
pub(crate) fn check_name(name: &str) -> Result<(), OperationError> {
    validate_topic_name(name).map_err(|_| {
        OperationError::invalid("a mirror name must consist of 1 to 249 ASCII letters, digits, '.', '_' and '-'")
    })
}

/// Checks that the controllers are Milena's. Kafka's controllers cannot store a mirror.
pub(crate) fn check_not_joined(node: &Node) -> Result<(), OperationError> {
    if node.image().is_joined() {
        let message = "Mirrors do not work while Milena brokers are joined to an Apache Kafka cluster";
        return Err(OperationError::new(ResponseError::UnsupportedVersion, message));
    }
    Ok(())
}

pub(crate) async fn create(node: &Node, name: &str, config: BTreeMap<String, String>) -> Result<(), OperationError> {
    check_new_patterns(&config, &BTreeMap::new())?;
    let config = MirrorConfig(config);
    check_brokers_know(node, &config)?;
    let source_cluster_id = Box::pin(fetch_source_cluster_id(node, name, &config)).await?;
    submit(node, name, MirrorChange::Create { config, source_cluster_id }).await.map(drop)
}

pub(crate) async fn alter(node: &Node, name: &str, config: BTreeMap<String, String>) -> Result<(), OperationError> {
    let (_, mirror) = newest(node, name).await?;
    check_new_patterns(&config, &mirror.config.0)?;
    let config = MirrorConfig(config);
    check_brokers_know(node, &config)?;

    // A forced cutover may need this key after the source is lost.
    let [old, new] = [&mirror.config, &config].map(|it| it.0.iter().filter(|(key, _)| *key != VALIDATION_FORCE));
    let source_cluster_id = if mirror.config != config && old.eq(new) {
        Settings::parse(&config.0).map_err(OperationError::invalid_config)?;
        Arc::clone(&mirror.source_cluster_id)
    } else {
        Box::pin(fetch_source_cluster_id(node, name, &config)).await?
    };
    submit(node, name, MirrorChange::Alter { config, source_cluster_id }).await.map(drop)
}

pub(crate) async fn delete(node: &Node, name: &str) -> Result<(), OperationError> {
    submit(node, name, MirrorChange::Delete).await.map(drop)
}

pub(crate) async fn start(
    node: &Node,
    name: &str,
    include: &[String],
    exclude: &[String],
) -> Result<(), OperationError> {
    let rules = selection::start_rules(include, exclude).map_err(OperationError::invalid)?;
    submit(node, name, MirrorChange::AddRules(rules)).await.map(drop)
}

/// Returns the topics that have the wanted state afterwards. Changes none if the client may not describe one that matches.
pub(crate) async fn change(
    node: &Node,
    name: &str,
    patterns: &[String],
    change: Change,
    may_describe: impl Fn(&str) -> bool,
) -> Result<Vec<String>, OperationError> {
    let (image, mirror) = newest(node, name).await?;
    let matched = selection::matching(patterns, &topics_of(&image, name)).map_err(OperationError::invalid)?;
    if !matched.iter().all(|topic| may_describe(topic.name)) {
        let message = "the topic patterns match topics that you are not authorized to describe";
        return Err(OperationError::new(ResponseError::TopicAuthorizationFailed, message));
    }
    if change == Change::Recover {
        check_copied_again(&mirror, &matched).map_err(OperationError::invalid)?;
    }

    let (decided, names) = selection::decide(change, patterns, &matched).map_err(OperationError::invalid)?;
    let is_cutover = matches!(change, Change::Stop | Change::End | Change::Force);
    if is_cutover && Settings::parse(&mirror.config.0).is_ok_and(|settings| settings.may_end_validation) {
        Box::pin(validation::end(node, name, &names)).await;
    }
    if let Some(decided) = decided {
        submit(node, name, decided).await?;
    }
    Ok(names)
}

/// Copies this broker's share now, with the newest keys and the newest metadata.
pub(crate) async fn refresh(
    node: &Node,
    name: &str,
    may_see: impl Fn(&MirrorError) -> bool,
) -> Result<(), OperationError> {
    match link(node, name).await?.refresh().await {
        Ok(()) => Ok(()),
        Err(error) if may_see(&error) => Err(OperationError::unavailable(error.message)),
        Err(_) => Err(OperationError::unavailable(
            "the mirror cannot copy the offsets of a group or topic. The details are hidden, because you are not \
             authorized to describe that group or topic",
        )),
    }
}

/// Marks these diverged topics as failed.
pub(crate) async fn fail_diverged(node: &Node, name: &str, topics: &[String]) -> Result<(), OperationError> {
    link(node, name).await?.fail_diverged(topics).await.map_err(OperationError::invalid)
}

/// The link with the newest keys.
async fn link(node: &Node, name: &str) -> Result<Arc<dyn MirrorLink>, OperationError> {
    let (_, mirror) = newest(node, name).await?;
    let link = tokio::time::timeout(CONTROLLER_TIMEOUT, node.mirrors.wait_for(&mirror)).await;
    link.map_err(|_| OperationError::unavailable(format!("broker {} has not started the mirror", node.id)))
}

/// Returns the topics or ACLs that the controller has left out, each with the reason.
pub(super) async fn submit(
    node: &Node,
    name: &str,
    change: MirrorChange,
) -> Result<Vec<(String, String)>, OperationError> {
    let outcome = node.submit(ChangeMirror { mirror: name.into(), change }, CONTROLLER_TIMEOUT).await;
    let outcome = outcome.map_err(OperationError::no_controller)?;
    match outcome.error {
        Some((code, message)) => Err(OperationError { code, message }),
        None => Ok(outcome.refused),
    }
}

/// Refuses a pattern that would be misread, unless the mirror already has that value.
fn check_new_patterns(new: &BTreeMap<String, String>, old: &BTreeMap<String, String>) -> Result<(), OperationError> {
    match misread_keys(new).find(|(key, _)| new.get(*key) != old.get(*key)) {
        Some((_, message)) => Err(OperationError::invalid_config(message)),
        None => Ok(()),
    }
}

/// A broker that does not support level 10 copies nothing for a mirror with this key. The key is also allowed at level
/// 9, so the brokers' registrations decide.
fn check_brokers_know(node: &Node, config: &MirrorConfig) -> Result<(), OperationError> {
    let is_new = |it: &BrokerFeature| &*it.name == MILENA_VERSION && it.max_supported_version >= 10;
    match node.image().brokers.alive().find(|broker| !broker.features.iter().any(is_new)) {
        Some(older) if config.0.contains_key(VALIDATION_FORCE) => Err(OperationError::invalid_config(format!(
            "{VALIDATION_FORCE} is unknown to the release of broker {}. Upgrade that broker first",
            older.id
        ))),
        _ => Ok(()),
    }
}

/// Checks the keys, connects with them, and returns the source's cluster id.
async fn fetch_source_cluster_id(node: &Node, name: &str, config: &MirrorConfig) -> Result<Arc<str>, OperationError> {
    let source = Source::new(node, name, config, None);
    let metadata = source.metadata(Some(&[])).await.map_err(OperationError::invalid_config)?;
    metadata
        .cluster_id
        .as_deref()
        .map(Arc::from)
        .ok_or_else(|| OperationError::invalid_config("the source has no cluster id"))
}

async fn newest(node: &Node, name: &str) -> Result<(Arc<MetadataImage>, Arc<Mirror>), OperationError> {
    admin::catch_up(node).await.map_err(OperationError::no_controller)?;
    let image = node.image();
    match image.mirrors.get(name).cloned() {
        Some(mirror) => Ok((image, mirror)),
        None => {
            Err(OperationError::new(ResponseError::ResourceNotFound, format!("The mirror '{name}' does not exist.")))
        }
    }
}

/// The topics of a mirror, sorted by name.
fn topics_of<'a>(image: &'a MetadataImage, mirror: &str) -> Vec<Mirrored<'a>> {
    let topics = image
        .mirrors
        .topics_of(mirror)
        .filter_map(|(id, topic)| Some(Mirrored { id, name: &image.topics.by_id(id)?.name, state: topic.state }));
    let mut topics: Vec<Mirrored<'a>> = topics.collect();
    topics.sort_by_key(|topic| topic.name);
    topics
}

/// Refuses to recover a topic that the mirror now excludes, because its deleted copy would not be created again.
fn check_copied_again(mirror: &Mirror, topics: &[Mirrored<'_>]) -> Result<(), String> {
    let settings = Settings::parse(&mirror.config.0)?;
    let selection = Selection::new(&mirror.rules)?;
    match topics.iter().find(|topic| topic.state == MirrorState::Failed && !selection.includes(&settings, topic.name)) {
        Some(topic) => Err(format!(
            "the topic {} is now excluded from the mirror, so --recover would delete it without copying it again; \
             first add it to the mirror with --start",
            topic.name
        )),
        None => Ok(()),
    }
}
