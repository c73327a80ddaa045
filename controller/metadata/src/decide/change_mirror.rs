//! An operator or a broker changes a mirror. A repeated change succeeds and writes nothing. An error rejects the whole
//! change.
//!
//! Absent: validation of a mirror's keys and patterns. The broker checks them before it sends the change.

mod acls;
mod deleted;
mod follow;
mod restore;
mod states;
mod undelete;

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::response::ApiError;
use super::{Allowance, Context, Decision, Response};
use crate::image::{MetadataImage, TopicImage};
use crate::mirror::{ChangeMirror, Mirror, MirrorChange, MirrorConfig, MirrorOutcome, MirrorState, RESTORE, Rule};
use crate::record::{MirrorRecord, PartitionChangeRecord, Record};
use crate::topic_name::{abbreviated, validate_topic_name};

pub(super) use deleted::{deletion, without_holder};

/// Maximum size of a mirror's keys and values. They may contain a keystore and a truststore.
const CONFIG_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a mirror's rules. It allows one rule for each of 10,000 topics with the longest names.
const RULES_BYTES_MAX: usize = 4 << 20;

pub(super) fn decide(context: &Context<'_>, request: ChangeMirror, allowance: &mut Allowance) -> Decision {
    let mut draft = Draft::new(context.image);
    let changed = if &*request.mirror == RESTORE {
        restore::change(context, &mut draft, request.change, allowance)
    } else {
        change(context, &mut draft, request)
    };
    let (records, outcome) = match changed {
        Ok(()) => (draft.records, MirrorOutcome { error: None, refused: draft.refused }),
        Err(ApiError { code, message }) => {
            (Vec::new(), MirrorOutcome { error: Some((code, message.unwrap_or_default())), refused: Vec::new() })
        }
    };
    Decision { records, response: Response::ChangeMirror(outcome) }
}

/// Refuses a client's change of a topic that a mirror controls. `action` follows the words "before you" in the message.
pub(super) fn check_not_mirrored(image: &MetadataImage, topic: &TopicImage, action: &str) -> Result<(), ApiError> {
    let mirrored = image.mirrors.topic(topic.id).filter(|mirrored| mirrored.state != MirrorState::Stopped);
    let Some(mirror) = mirrored.and_then(|mirrored| mirrored.mirror.as_deref()) else { return Ok(()) };
    let name = &topic.name;
    let message = format!(
        "Topic '{name}' follows the mirror '{mirror}'. Run \"milena cluster-mirrors --mirror {mirror} --stop --topics {name}\" \
         before you {action}."
    );
    Err(ApiError::new(ResponseError::PolicyViolation, message))
}

/// The records so far, and the image after them. So each part of a change sees the earlier parts.
struct Draft {
    image: MetadataImage,
    records: Vec<Record>,
    refused: Vec<(String, String)>,
}

impl Draft {
    fn new(image: &MetadataImage) -> Self {
        Self { image: image.clone(), records: Vec::new(), refused: Vec::new() }
    }

    fn push(&mut self, record: Record) {
        let is_valid = self.image.try_replay(&record);
        debug_assert!(is_valid, "a mirror's record against nothing: {record:?}");
        self.records.push(record);
    }

    fn set(&mut self, mirror: Mirror) {
        if self.image.mirrors.get(&mirror.name).is_none_or(|present| **present != mirror) {
            self.push(Record::Mirror(MirrorRecord::Set(Arc::new(mirror))));
        }
    }

    /// Raises the leader epoch and keeps the leader. A partition without a leader gets a new epoch at its election.
    fn raise_leader_epoch(&mut self, topic: &TopicImage, partition_id: i32) {
        if let Some(partition) = topic.partitions.get(&partition_id).filter(|partition| partition.has_leader()) {
            let unchanged = PartitionChangeRecord::new(topic.id, partition_id);
            self.push(Record::PartitionChange(PartitionChangeRecord { leader: partition.leader, ..unchanged }));
        }
    }
}

fn change(context: &Context<'_>, draft: &mut Draft, request: ChangeMirror) -> Result<(), ApiError> {
    let ChangeMirror { mirror: name, change } = request;
    let Some(mirror) = context.image.mirrors.get(&name) else {
        return match change {
            MirrorChange::Create { config, source_cluster_id } => {
                create(draft, Mirror { name, config, source_cluster_id, rules: Vec::new() })
            }
            MirrorChange::Delete => Ok(()),
            _ => {
                let message = format!("The mirror '{}' does not exist.", abbreviated(&name));
                Err(ApiError::new(ResponseError::ResourceNotFound, message))
            }
        };
    };

    match change {
        MirrorChange::Create { config, source_cluster_id } => {
            if config != mirror.config || source_cluster_id != mirror.source_cluster_id {
                let message =
                    format!("The mirror '{name}' already exists with a different config. Change it with --alter.");
                return Err(ApiError::new(ResponseError::DuplicateResource, message));
            }
        }
        MirrorChange::Alter { config, source_cluster_id } => alter(draft, mirror, config, &source_cluster_id)?,
        MirrorChange::Delete => delete(draft, &name)?,
        MirrorChange::AddRules(rules) => add_rules(draft, mirror, &rules)?,
        MirrorChange::Follow(topics) => follow::all(context, draft, &name, &topics),
        MirrorChange::SetState { topics, state, rules } => {
            states::set(draft, &name, &topics, state)?;
            add_rules(draft, mirror, &rules)?;
        }
        MirrorChange::Fail(topics) => states::fail(draft, &name, &topics),
        MirrorChange::Recover(topics) => states::recover(context, draft, &name, &topics)?,
        MirrorChange::Report { broker_id, broker_epoch, reports } => {
            states::report(draft, &name, broker_id, broker_epoch, &reports);
        }
        MirrorChange::Acls(wanted) => acls::copy(context, draft, &name, &wanted),
        MirrorChange::Restore(_) | MirrorChange::Deleted(_) => {
            return Err(ApiError::invalid_request("A restore has no mirror."));
        }
    }
    Ok(())
}

fn create(draft: &mut Draft, mirror: Mirror) -> Result<(), ApiError> {
    if validate_topic_name(&mirror.name).is_err() {
        return Err(ApiError::invalid_request(format!(
            "'{}' is not a valid mirror name. Use 1 to 249 ASCII letters, digits, '.', '_' and '-'.",
            abbreviated(&mirror.name).escape_debug()
        )));
    }
    let source = &mirror.source_cluster_id;
    if source.is_empty() || abbreviated(source).len() < source.len() {
        return Err(ApiError::invalid_request("The source has no valid cluster id."));
    }
    if draft.image.cluster.as_ref().is_some_and(|cluster| cluster.cluster_id == *source) {
        return Err(ApiError::invalid_request(format!(
            "The source has the same cluster id as this cluster, {source}. Check bootstrap.servers. If the source \
             really is another cluster, one of the two clusters must be created with a different id. Note that all \
             containers without CLUSTER_ID get the same id."
        )));
    }
    check_size(&mirror.config)?;
    draft.set(mirror);
    Ok(())
}

fn alter(draft: &mut Draft, mirror: &Mirror, config: MirrorConfig, source_cluster_id: &str) -> Result<(), ApiError> {
    if *mirror.source_cluster_id != *source_cluster_id {
        let message = format!(
            "The mirror '{}' follows the cluster {}, but the new config points to the cluster {}. Check \
             bootstrap.servers.",
            mirror.name,
            mirror.source_cluster_id,
            abbreviated(source_cluster_id)
        );
        return Err(ApiError::new(ResponseError::InconsistentClusterId, message));
    }
    check_size(&config)?;
    draft.set(Mirror { config, ..mirror.clone() });
    Ok(())
}

fn check_size(config: &MirrorConfig) -> Result<(), ApiError> {
    let bytes: usize = config.0.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > CONFIG_BYTES_MAX {
        let message = format!("The config of the mirror has {bytes} bytes, and the limit is {CONFIG_BYTES_MAX}.");
        return Err(ApiError::new(ResponseError::InvalidConfig, message));
    }
    Ok(())
}

fn delete(draft: &mut Draft, name: &Arc<str>) -> Result<(), ApiError> {
    let running = draft.image.mirrors.topics_of(name).filter(|(_, topic)| topic.state != MirrorState::Stopped);
    let running: Vec<_> = running.filter_map(|(topic_id, _)| draft.image.topics.by_id(topic_id)).collect();
    if let Some(first) = running.iter().map(|topic| &topic.name).min() {
        let message = format!(
            "The mirror '{name}' has {} topic(s) that are not stopped, such as '{first}'. Stop them with --stop first.",
            running.len()
        );
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    draft.push(Record::Mirror(MirrorRecord::Removed(Arc::clone(name))));
    Ok(())
}

fn add_rules(draft: &mut Draft, mirror: &Mirror, added: &[Rule]) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    let newest_first = mirror.rules.iter().chain(added).rev();
    let mut rules: Vec<Rule> = newest_first.filter(|rule| seen.insert(Arc::clone(&rule.pattern))).cloned().collect();
    rules.reverse();
    if rules.iter().map(|rule| rule.pattern.len()).sum::<usize>() > RULES_BYTES_MAX {
        let message = format!(
            "The topic patterns of a mirror are limited to {RULES_BYTES_MAX} bytes in total. Use a pattern that the \
             mirror already has."
        );
        return Err(ApiError::new(ResponseError::PolicyViolation, message));
    }
    draft.set(Mirror { rules, ..mirror.clone() });
    Ok(())
}
