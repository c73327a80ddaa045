//! The requests Plan, Begin and Finish of an undelete, on the broker that the client asks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use milena_metadata::acl::AclOperation::{Create, Delete, Describe, Read};
use milena_metadata::decide::Call;
use milena_metadata::deleted::{DeletedChange, DeletedTopic, NewFromKept, NotKept, Replaced};
use milena_metadata::image::{ConfigMap, MetadataImage, TopicImage};
use milena_metadata::mirror::MirrorOutcome;
use milena_metadata::topic_config;
use milena_mirror::undelete::api::{Plan, Response, Wanted};
use milena_mirror::undelete::peer::{Reply, Step};
use milena_mirror::undelete::plan::{Draft, continued};
use milena_protocol::kafka_uuid;
use milena_utils::text::printable;
use uuid::Uuid;

use super::peers::{ask_all, ask_coordinators};
use super::{Failure, attribute, find, parse_id, require, submit, why_not_kept};
use crate::coordinators::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use crate::handlers::context::Context;
use crate::handlers::support::permission::{OnCluster, OnGroup};
use crate::handlers::support::throttling::mutation_payer;
use crate::node::Node;
use crate::registry_topic::{PROTECTED, REFUSED};

/// Maximum groups that a refusal names.
const GROUPS_SHOWN_MAX: usize = 100;

/// Whether a request creates the topic.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Plan,
    Begin,
}

pub(super) async fn begin(context: &Context<'_>, wanted: &Wanted, mode: Mode) -> Result<Response, Failure> {
    let (node, entry) = (context.node, find(context.node, &wanted.topic_id)?);
    let replaced = wanted.replaces.as_deref().map(parse_id).transpose()?;
    admit(context, &entry.name, &wanted.name)?;
    if replaced.is_some() {
        require(context, Delete, &wanted.name)?;
    }
    if node.protects_topic(&wanted.name) {
        return Err(Failure::new(REFUSED, PROTECTED));
    }
    if let Some(reason) = why_not_kept(&entry) {
        return Err(Failure::new(ResponseError::PolicyViolation, format!("{} is not kept: {reason}.", entry.name)));
    }

    let replies = ask_groups(context, entry.id, replaced).await?;
    let plan = match &entry.undelete {
        Some(undelete) => {
            let image = node.image();
            let topic = image.topics.by_id(undelete.topic_id).ok_or_else(changed)?;
            if *topic.name != *wanted.name {
                let message = format!("{} is being undeleted under another name. See --list-deleted.", entry.name);
                return Err(Failure::new(ResponseError::PolicyViolation, message));
            }
            let plan = continued(&entry, &undelete.sources, image.configs.topic(&topic.name));
            Plan { new_topic_id: Some(kafka_uuid::encode(topic.id)), ..plan }
        }
        None => Box::pin(create(context, &entry, wanted, replaced, &replies, mode)).await?,
    };

    let lacks_offsets = replies.values().any(|reply| reply.lacks_offsets);
    Ok(Response::Plan(Box::new(Plan { groups: names(&replies, |reply| &reply.groups), lacks_offsets, ..plan })))
}

pub(super) async fn finish(context: &Context<'_>, topic_id: Uuid) -> Result<Response, Failure> {
    let (node, image) = (context.node, context.node.image());
    let topic = image.topics.by_id(topic_id).filter(|_| image.mirrors.restore_id(topic_id).is_some());
    let unknown =
        || Failure::new(ResponseError::UnknownTopicId, "The topic was deleted, or no undelete has created it.");
    let topic = topic.ok_or_else(unknown)?;
    if !image.mirrors.is_restoring(topic_id) {
        return Ok(Response::Done);
    }
    let entry = image.undeleting(topic_id).ok_or_else(unknown)?;
    admit(context, &entry.name, &topic.name)?;

    // Once a partition is open, all offsets were written, and the groups may have moved on.
    if topic.partitions.keys().all(|index| image.mirrors.refuses_writes(topic_id, *index).is_some()) {
        ask_groups(context, entry.id, None).await?;
        ask_coordinators(node, OFFSETS_TOPIC, topic_id, Step::RestoreOffsets).await?;
    }
    ask_all(node, topic_id, Step::Close).await?;

    let image = node.image();
    let topic = image.topics.by_id(topic_id).ok_or_else(unknown)?;
    if !image.mirrors.is_restoring(topic_id) {
        return Ok(Response::Done);
    }
    let leaderless = topic.partitions.iter().find(|(_, partition)| !partition.has_leader());
    Err(Failure::Waiting(match leaderless {
        Some((index, _)) => format!("{}-{index} has no leader", topic.name),
        None => format!("the partitions of {} are opening", topic.name),
    }))
}

fn admit(context: &Context<'_>, old_name: &str, new_name: &str) -> Result<(), Failure> {
    require(context, Read, old_name)?;
    if OnCluster::listed(Create).allows(context) { Ok(()) } else { require(context, Create, new_name) }
}

/// Asks the coordinators for the groups with kept offsets, and checks that the client may read them all.
async fn ask_groups(
    context: &Context<'_>,
    topic_id: Uuid,
    replaced: Option<Uuid>,
) -> Result<BTreeMap<i32, Reply>, Failure> {
    let step = Step::Groups { replaced: replaced.map(|id| id.as_u128()) };
    let replies = Box::pin(ask_coordinators(context.node, OFFSETS_TOPIC, topic_id, step)).await?;
    for group in replies.values().flat_map(|reply| &reply.groups) {
        if let Err(error) = OnGroup::listed(Read).check(context, group) {
            let is_visible = OnGroup::listed(Describe).allows(context, group);
            let example = if is_visible { format!(", such as {group:.249}") } else { String::new() };
            let message = format!("You need the Read permission on each group with offsets for the topic{example}.");
            return Err(Failure::new(error, message));
        }
    }
    Ok(replies)
}

/// Plans, and has the controller create the topic, or only check it.
async fn create(
    context: &Context<'_>,
    entry: &DeletedTopic,
    wanted: &Wanted,
    replaced: Option<Uuid>,
    replies: &BTreeMap<i32, Reply>,
    mode: Mode,
) -> Result<Plan, Failure> {
    let (node, image) = (context.node, context.node.image());
    let live = image.topics.by_name(&wanted.name);
    if live.is_some_and(|live| image.undeleting(live.id).is_some_and(|other| other.id == entry.id)) {
        return Err(changed());
    }
    if live.is_some_and(|live| Some(live.id) != replaced) {
        let message = format!("The topic {} exists. Choose another name with --as, or add --replace.", wanted.name);
        return Err(Failure::new(ResponseError::TopicAlreadyExists, message));
    }

    if live.is_some() {
        check_stopped(context, replies)?;
    }

    let Draft { sources, configs, mut plan, .. } = Box::pin(draft(node, entry)).await?;
    plan.replaced_not_kept = live.and_then(|live| why_lost(node, &image, live, replies));
    if mode == Mode::Begin {
        check_accepted(wanted, &plan)?;
    }

    let validate_only = mode == Mode::Plan;
    let replaced = live.map(|live| Replaced { topic_id: live.id, may_be_lost: wanted.accepts_unkept || validate_only });
    let name = wanted.name.as_str().into();
    let topic = NewFromKept { deleted_id: entry.id, name, configs, sources: sources.clone(), replaced, validate_only };
    let payer = if validate_only { None } else { mutation_payer(context) };
    submit(context, Call::<MirrorOutcome>::from(DeletedChange::Undelete(topic)).charged_to(payer)).await?;
    if validate_only {
        return Ok(plan);
    }
    attribute(context, replaced.iter().map(|replaced| replaced.topic_id).collect()).await;

    // Another client may have been first, with other sources.
    let undelete = node.image().deleted.get(entry.id).and_then(|entry| entry.undelete.clone());
    let undelete = undelete.filter(|undelete| undelete.sources == sources).ok_or_else(changed)?;
    Ok(Plan { new_topic_id: Some(kafka_uuid::encode(undelete.topic_id)), ..plan })
}

/// A running consumer keeps its position from the replaced topic, and commits it over the restored offset. A later
/// restart cannot repair that.
fn check_stopped(context: &Context<'_>, replies: &BTreeMap<i32, Reply>) -> Result<(), Failure> {
    let running = names(replies, |reply| &reply.running);
    if running.is_empty() {
        return Ok(());
    }
    let shown = running.iter().take(GROUPS_SHOWN_MAX).map(|group| {
        let is_visible = OnGroup::listed(Describe).allows(context, group);
        if is_visible { format!("{:.249}", printable(group)) } else { "one that you may not describe".to_owned() }
    });
    let message = format!(
        "These groups read the present topic, and would skip or repeat records: {}. Stop their consumers, repeat the \
         undelete, and start them again. A stopped consumer may stay a member until its session expires.",
        shown.collect::<Vec<_>>().join(", ")
    );
    Err(Failure::new(ResponseError::PolicyViolation, message))
}

async fn draft(node: &Node, entry: &DeletedTopic) -> Result<Draft, Failure> {
    let replies = ask_all(node, entry.id, Step::Logs).await?;
    let absent: Vec<i32> = entry.holders.iter().copied().filter(|id| !replies.contains_key(id)).collect();
    let logs: Vec<_> = replies.into_values().flat_map(|reply| reply.logs).collect();

    let image = node.image();
    let mut draft = Draft::new(entry, &logs, &absent, &effective_configs(node, &image, entry), node.now());
    if draft.sources.iter().all(Option::is_none) {
        let advice = if absent.is_empty() { String::new() } else { format!(" Start the brokers {absent:?}.") };
        let message = format!("No running broker has a kept log of {}.{advice}", entry.name);
        return Err(Failure::new(ResponseError::PolicyViolation, message));
    }
    if let Some(source) = draft.sources.iter().flatten().find(|source| !image.brokers.is_active(source.broker_id)) {
        return Err(Failure::Waiting(format!("broker {} is stopping", source.broker_id)));
    }

    if !draft.open.is_empty() {
        let replies = ask_coordinators(node, TRANSACTIONS_TOPIC, entry.id, Step::Fates(draft.open.clone())).await?;
        let verdicts = replies.into_values().flat_map(|reply| reply.verdicts).collect();
        draft.end_transactions(&verdicts).map_err(|open| {
            let (producer, partition) = (open.producer_id, open.partition);
            Failure::Waiting(format!("producer {producer} has a transaction in progress in {}-{partition}", entry.name))
        })?;
    }
    Ok(draft)
}

fn effective_configs(node: &Node, image: &MetadataImage, entry: &DeletedTopic) -> BTreeMap<&'static str, String> {
    let own = entry.configs.iter().map(|(key, value)| (Arc::<str>::from(&**key), Arc::<str>::from(&**value)));
    let resolved = topic_config::resolve(&own.collect::<ConfigMap>(), &node.layers(image));
    resolved.into_iter().map(|config| (config.name, config.value)).collect()
}

/// Why the topic would not be kept if it were deleted now.
fn why_lost(node: &Node, image: &MetadataImage, topic: &TopicImage, replies: &BTreeMap<i32, Reply>) -> Option<String> {
    let is_disabled = node.layers(image).deleted_retention_ms() <= 0;
    if let Some(reason) = image.why_not_kept(topic).or(is_disabled.then_some(NotKept::Disabled)) {
        return Some(reason.to_string());
    }
    let mut replicas = topic.partitions.values().flat_map(|partition| &partition.replicas);
    let broker = replicas.find(|id| replies.get(*id).is_some_and(|reply| !reply.can_keep))?;
    Some(format!("broker {broker} is short of disk space, or its delete.topic.retention.ms is 0"))
}

fn check_accepted(wanted: &Wanted, plan: &Plan) -> Result<(), Failure> {
    let incomplete = plan.partitions.iter().find_map(|it| Some((it.partition, it.incomplete.as_ref()?)));
    let message = match (incomplete, &plan.replaced_not_kept) {
        (Some((partition, reason)), _) if !wanted.accepts_incomplete => {
            format!("Partition {partition} may lack records: {reason}. To accept that, add --accept-incomplete.")
        }
        (_, Some(reason)) if !wanted.accepts_unkept => {
            format!("The replaced topic would not be kept: {reason}. To accept that, add --accept-not-kept.")
        }
        _ => return Ok(()),
    };
    Err(Failure::new(ResponseError::PolicyViolation, message))
}

/// The groups of all replies, sorted.
fn names(replies: &BTreeMap<i32, Reply>, groups: fn(&Reply) -> &Vec<String>) -> Vec<String> {
    replies.values().flat_map(groups).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

fn changed() -> Failure {
    Failure::Waiting("another request has changed the topic".to_owned())
}
