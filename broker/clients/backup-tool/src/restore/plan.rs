//! What a restore will do. Everything that can be refused in advance is refused here.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::catalog::{Catalog, Point};
use milena_backup::manifest::{Acl, Manifest, Topic};
use milena_backup::object::Name;
use milena_backup::restore::{NO_LIMIT, Replay, restore_id};
use milena_client::ResponseError;
use milena_client::restore::{self, NewTopic, State, Status, Target};
use milena_client::{Client, pattern::Pattern};
use milena_mirror::validation;
use milena_protocol::Timestamp;
use milena_utils::text::{counted, size};

use super::groups::Groups;
use super::{Options, replays};
use crate::acls;
use crate::error::Error;
use crate::list::state;
use crate::options::{Cluster, patterns};
use crate::output::{Progress, now, say, some, time};
use crate::repository::Repository;

/// How many earlier points are tried as the one of an interrupted restore.
const EARLIER_POINTS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct Plan {
    name: Name,
    pub(super) point: Point,
    pub(super) topics: Vec<PlannedTopic>,
    pub(super) groups: Groups,
    /// The ACLs to create.
    pub(super) acls: Vec<Acl>,
    notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct PlannedTopic {
    pub(super) saved: Topic,
    pub(super) new: NewTopic,
    pub(super) status: Status,
    pub(super) replay: Replay,
    pub(super) has_schemas: bool,
    /// The retention keys that are -1 for now, with their saved values. `None` stands for the cluster's default.
    suspended: BTreeMap<&'static str, Option<String>>,
}

impl Plan {
    pub(super) async fn new(
        options: &Options,
        repository: &Repository,
        catalog: &Catalog,
        mut name: Name,
        client: &mut Client,
    ) -> Result<Self, Error> {
        let mut manifest = repository.manifest(&catalog.points[&name].manifest).await?;
        let mut selected = select(options, repository, catalog, &manifest).await?;
        let earlier = interrupted(options, catalog, name, &selected, client).await?;
        if let Some(earlier) = earlier {
            name = earlier;
            manifest = repository.manifest(&catalog.points[&name].manifest).await?;
            selected = select(options, repository, catalog, &manifest).await?;
        }

        let brokers = client.operation("metadata", async |client| Ok(client.cluster().await?.nodes.len())).await?;
        let mut topics = Vec::new();
        let mut progress = Progress::new();
        for (topic, replay) in replays(repository, &manifest, selected.iter().map(String::as_str)).await? {
            progress.show(|| format!("Checked {} of {} topics.", topics.len(), selected.len()));
            let saved = manifest.topics[topic].clone();
            let fitting = saved.replication_factor.min(i16::try_from(brokers).unwrap_or(i16::MAX));
            let new = NewTopic {
                partitions: saved.partitions.len() as i32,
                replication_factor: options.replication_factor.unwrap_or(fitting),
                ..new_topic(options, name, topic)
            };
            topics.push(PlannedTopic::new(saved, new, replay, topic == manifest.schemas_topic, options, client).await?);
        }
        let acls = if options.acls { missing_acls(&manifest, client).await? } else { Vec::new() };
        refuse_finished(&topics, &acls)?;
        if earlier.is_some() {
            let begun = topics.iter().filter(|topic| topic.status.state != State::Absent).map(|topic| &topic.new.name);
            let message =
                format!("The unfinished restore of {} is not of the newest point, but of {name}.", some(begun));
            if topics.iter().any(|topic| topic.status.state == State::Absent) {
                let advice = format!(
                    "To restore all topics from that point, add --point {name}. Otherwise delete the unfinished topics."
                );
                return Err(Error::Refused(message).and(advice));
            }
            say(message);
        }

        let groups = if options.no_groups { Groups::default() } else { Groups::plan(options, &topics, client).await? };
        let mut notes = notes(options, name, &manifest, &topics);
        if acls.iter().any(acls::denies_group) {
            notes.push(
                "Warning: the point has DENY ACLs for groups. They apply only if the brokers of this cluster have \
                 sasl.oauthbearer.groups.claim.name."
                    .to_owned(),
            );
        }
        Ok(Self { name, point: catalog.points[&name].clone(), topics, groups, acls, notes })
    }

    pub(super) fn show(&self) {
        say(format_args!("The point {} of {}: {}.", self.name, time(self.point.time_ms), state(&self.point)));
        for PlannedTopic { saved, new, status, replay, .. } in &self.topics {
            let action = match status.state {
                State::Absent => "Create",
                State::Restoring | State::Finishing => "Continue",
                State::Finished => "Keep",
            };
            let (partitions, size) = (counted(saved.partitions.len(), "partition"), size(replay.size()));
            let replicas = counted(new.replication_factor as usize, "replica");
            say(format_args!("{action} the topic {}: {partitions}, {replicas}, {size}.", new.name));
        }
        self.groups.show();
        if !self.acls.is_empty() {
            say(format_args!("Create {}.", counted(self.acls.len(), "ACL")));
        }
        self.notes.iter().for_each(say);
    }

    /// Prints the commands that set the saved retention again.
    pub(super) fn show_retention(&self, cluster: &Cluster) {
        let suspended: Vec<_> = self.topics.iter().filter(|topic| !topic.suspended.is_empty()).collect();
        if !suspended.is_empty() {
            say("The saved retention would delete restored records, so it is off. To set it again, run:");
        }
        for topic in suspended {
            let added =
                topic.suspended.iter().filter_map(|(key, value)| Some(format!("{key}={}", value.as_ref()?.trim())));
            let deleted = topic.suspended.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| (*key).to_owned());
            let lists = [("--add-config", added.collect::<Vec<_>>()), ("--delete-config", deleted.collect())];
            let changes = lists.into_iter().filter(|(_, list)| !list.is_empty());
            let changes: Vec<String> = changes.map(|(option, list)| format!("{option} {}", list.join(","))).collect();
            let (cluster, name) = (cluster.as_arguments(), &topic.new.name);
            say(format_args!("  milena configs {cluster} --alter --topic {name} {}", changes.join(" ")));
        }
    }
}

impl PlannedTopic {
    async fn new(
        saved: Topic,
        mut new: NewTopic,
        replay: Replay,
        has_schemas: bool,
        options: &Options,
        client: &mut Client,
    ) -> Result<Self, Error> {
        // Without configs, the plan of a new topic shows the cluster's defaults.
        let mut status = restore::plan(client, &new).await.map_err(with_advice)?;
        let mut configs = replay.configs(&saved, &status.configs, now());
        new.configs = configs.values;
        if status.state == State::Absent {
            status = restore::plan(client, &new).await.map_err(with_advice)?;
        }
        if let Some(reason) = validation::drop_if_refused(&mut new.configs, &status.refused_configs)
            && !options.allow_unvalidated
        {
            return Err(Error::refused(format_args!("{} would lose its schema validation: {reason}", new.name))
                .and("Nothing was changed. To restore it without validation, add --allow-unvalidated."));
        }

        // Records may have grown too old since an interrupted restore began. Once a topic finishes, retention runs anyway.
        let is_off = |key: &str| status.configs.get(key).is_none_or(|value| value == NO_LIMIT);
        if let Some(key) = configs.suspended.keys().find(|key| !is_off(key))
            && status.state == State::Restoring
        {
            return Err(Error::refused(format_args!(
                "{key} would now delete saved records of {0}. Turn it off, and repeat the restore: milena configs {1} \
                 --alter --topic {0} --add-config {key}={NO_LIMIT}",
                new.name,
                options.cluster.as_arguments()
            )));
        }
        configs.suspended.retain(|key, _| is_off(key));
        Ok(Self { saved, new, status, replay, has_schemas, suspended: configs.suspended })
    }

    pub(super) fn target(&self) -> Target {
        let NewTopic { name, restore_id, partitions, .. } = self.new.clone();
        Target { name, topic_id: self.status.topic_id, restore_id, partitions }
    }

    fn notes(&self) -> Vec<String> {
        let name = &self.new.name;
        let mut notes = Vec::new();
        let indexes = |test: fn(&milena_backup::partition::Partition) -> bool| {
            let partitions = self.saved.partitions.iter().enumerate().filter(|(_, partition)| test(partition));
            Some(some(partitions.map(|(index, _)| format!("{name}-{index}")))).filter(|list| !list.is_empty())
        };
        if let Some(list) = indexes(|it| it.saved.is_none()) {
            notes
                .push(format!("Warning: the point lacks {list}, which will be empty. An earlier point may have them."));
        }
        if let Some(list) = indexes(|it| it.saved.is_some() && it.stale.is_some()) {
            notes.push(format!("Warning: the records of {list} are those of an earlier point."));
        }
        if let Some(list) = indexes(|it| it.saved.is_some_and(|saved| saved.is_late)) {
            notes.push(format!(
                "Warning: saving {list} took longer than delete.retention.ms. Deleted keys and aborted records may reappear."
            ));
        }

        let pinned = self.new.configs.iter().filter(|(key, _)| !self.saved.configs.contains_key(*key));
        let pinned: Vec<_> = pinned.filter(|(key, _)| !self.suspended.contains_key(key.as_str())).collect();
        if !pinned.is_empty() && self.status.state == State::Absent {
            let list = some(pinned.into_iter().map(|(key, value)| format!("{key}={value}")));
            notes.push(format!("{name} gets {list}, because the source had other defaults than this cluster."));
        }
        notes.extend(self.suspended.keys().map(|key| format!("{name} gets {key}=-1, to keep the restored records.")));
        let refused = self.status.refused_configs.iter();
        notes.extend(refused.map(|(key, reason)| format!("Warning: {name} does not get its config {key}: {reason}")));
        notes
    }
}

/// A topic of one partition, which is enough to ask for the state of its restore.
fn new_topic(options: &Options, point: Name, topic: &str) -> NewTopic {
    NewTopic {
        name: options.new_name.as_deref().unwrap_or(topic).to_owned(),
        restore_id: restore_id(point, topic),
        partitions: 1,
        replication_factor: 1,
        configs: BTreeMap::new(),
    }
}

/// The saved topics that the options name. The schemas need `--schemas`, or their exact name.
async fn select(
    options: &Options,
    repository: &Repository,
    catalog: &Catalog,
    manifest: &Manifest,
) -> Result<BTreeSet<String>, Error> {
    let schemas = &manifest.schemas_topic;
    let mut selected = BTreeSet::new();
    if options.topics.is_empty() {
        selected.extend(manifest.topics.keys().filter(|name| *name != schemas).cloned());
    }
    for (text, pattern) in options.topics.iter().zip(patterns(&options.topics)?) {
        // A name with a dot must not select another topic as well.
        let is_name = manifest.topics.contains_key(text);
        let is_selected =
            |name: &&String| if is_name { *name == text } else { *name != schemas && pattern.matches(name) };
        let matching: Vec<&String> = manifest.topics.keys().filter(is_selected).collect();
        if matching.is_empty() {
            let error = Error::refused(format_args!("The point has no topic that matches '{text}'."));
            return Err(match newest_with(repository, catalog, &pattern).await {
                Some(time_ms) => {
                    error.and(format_args!("To use the last point that has it, add --at {}", time(time_ms)))
                }
                None => error,
            });
        }
        selected.extend(matching.into_iter().cloned());
    }

    if options.schemas {
        if !manifest.topics.contains_key(schemas) {
            return Err(Error::refused(format_args!(
                "The point has no schemas, because it lacks the topic {schemas}."
            )));
        }
        selected.insert(schemas.clone());
    }
    if options.new_name.is_some() && selected.len() > 1 {
        return Err(Error::refused(format_args!("--as needs one topic, but --topics selects {}.", some(&selected))));
    }
    if selected.is_empty() && !options.acls {
        return Err(Error::refused("The point has no topic. Choose an earlier one with --at."));
    }
    Ok(selected)
}

/// The time of the newest point with a matching topic.
async fn newest_with(repository: &Repository, catalog: &Catalog, pattern: &Pattern) -> Option<Timestamp> {
    let mut progress = Progress::new();
    let mut seen = BTreeSet::new();
    for (_, point) in catalog.listed().rev().filter(|(_, point)| seen.insert(point.manifest.name)) {
        progress.show(|| format!("Looking for the topic in the point of {}.", time(point.time_ms)));
        if repository.manifest(&point.manifest).await.ok()?.topics.keys().any(|name| pattern.matches(name)) {
            return Some(point.time_ms);
        }
    }
    None
}

/// The earlier point of an unfinished restore. A running backup may have written new points since that command began.
async fn interrupted(
    options: &Options,
    catalog: &Catalog,
    chosen: Name,
    selected: &BTreeSet<String>,
    client: &mut Client,
) -> Result<Option<Name>, Error> {
    if options.point.is_some() || options.at.is_some() {
        return Ok(None);
    }
    let mut points = catalog.listed().rev().map(|(name, _)| name).take(EARLIER_POINTS_MAX).peekable();
    for topic in selected {
        // The first topic that exists decides the point. If it is finished, a later topic must be unfinished.
        while let Some(name) = points.peek().copied() {
            match restore::plan(client, &new_topic(options, name, topic)).await.map(|status| status.state) {
                Err(error) if error.is(ResponseError::TopicAlreadyExists) => _ = points.next(),
                Ok(State::Restoring | State::Finishing) => return Ok((name != chosen).then_some(name)),
                Ok(State::Absent | State::Finished) => break,
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(None)
}

/// A restore finishes its first topic only after it has created all. So finished topics count as existing ones, unless
/// the command continues that restore, or adds its schemas or ACLs.
fn refuse_finished(topics: &[PlannedTopic], acls: &[Acl]) -> Result<(), Error> {
    let is_finished = |topic: &PlannedTopic| topic.status.state == State::Finished;
    let creates_topics = topics.iter().any(|topic| topic.status.state == State::Absent && !topic.has_schemas);
    let has_work = !acls.is_empty() || !topics.iter().all(is_finished);
    if !topics.iter().any(is_finished) || has_work && !creates_topics {
        return Ok(());
    }
    let finished = topics.iter().filter(|topic| topic.status.state == State::Finished).map(|topic| &topic.new.name);
    Err(Error::refused(format_args!(
        "The cluster already has {}, from a finished restore of this point. Nothing was changed. Select other topics with \
         --topics.",
        some(finished)
    )))
}

fn with_advice(error: milena_client::Error) -> Error {
    if error.is(ResponseError::TopicAlreadyExists) {
        let advice = "Nothing was changed. Select other topics with --topics, or give this one a new name with --as.";
        return Error::refused(error).and(advice);
    }
    error.into()
}

async fn missing_acls(manifest: &Manifest, client: &mut Client) -> Result<Vec<Acl>, Error> {
    let Some(saved) = &manifest.acls else {
        return Err(Error::refused(
            "The point has no ACLs. The source had no authorizer, or the backup lacked the permission Describe on the cluster.",
        ));
    };
    let present =
        acls::describe(client).await.map_err(|error| Error::from(error).and("The ACLs cannot be restored."))?;
    Ok(saved.iter().filter(|acl| present.binary_search(acl).is_err()).cloned().collect())
}

fn notes(options: &Options, point: Name, manifest: &Manifest, topics: &[PlannedTopic]) -> Vec<String> {
    let mut notes: Vec<String> = topics.iter().flat_map(PlannedTopic::notes).collect();
    if options.topics.is_empty() && !options.schemas && manifest.topics.contains_key(&manifest.schemas_topic) {
        notes.push(format!(
            "The point has schemas. To restore them, repeat the command with --point {point} --schemas."
        ));
    }
    if options.topics.is_empty() && !options.acls && manifest.acls.as_ref().is_some_and(|acls| !acls.is_empty()) {
        notes.push(format!("The point has ACLs. To restore them, repeat the command with --point {point} --acls."));
    }
    notes
}
