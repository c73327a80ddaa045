//! What a restore will do. Everything that can be refused in advance is refused here.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::catalog::{Catalog, Point};
use milena_backup::manifest::{Manifest, Topic};
use milena_backup::object::Name;
use milena_backup::restore::{NO_LIMIT, Replay};
use milena_client::restore::{self, NewTopic, Replaced, State, Status, Target};
use milena_client::{Client, Outcome, ResponseError};
use milena_mirror::validation;
use milena_utils::text::{counted, size};

use super::existing::Existing;
use super::schemas::{Addition, Saved, Schemas, with_way_out};
use super::select::{Selection, probe};
use super::settings::Settings;
use super::{Options, advice, denials, replays, show_point, space};
use crate::error::Error;
use crate::options::CommandLine;
use crate::output::{now, say, some};
use crate::repository::Repository;

/// How many earlier points are tried as the one of an interrupted restore.
const EARLIER_POINTS_MAX: usize = 500;

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) name: Name,
    pub(super) point: Point,
    /// The schemas topic comes first.
    pub(super) topics: Vec<PlannedTopic>,
    pub(super) added_schemas: Option<Box<Addition>>,
    pub(super) settings: Settings,
    notes: Vec<String>,
    /// Lines about the saved ACLs and quotas that are not restored.
    pub(super) left_out: Vec<String>,
    /// Lines about the state of applications that outlives the restore.
    pub(super) applications: Vec<String>,
}

#[derive(Debug)]
pub(super) struct PlannedTopic {
    pub(super) saved_name: String,
    pub(super) saved: Topic,
    pub(super) new: NewTopic,
    pub(super) status: Status,
    /// The topic that has the name now, with `--replace`.
    pub(super) replaced: Option<Replaced>,
    pub(super) replay: Replay,
    pub(super) has_schemas: bool,
    /// The retention keys that are -1 for now, with their saved values. `None` stands for the cluster's default.
    pub(super) suspended: BTreeMap<&'static str, Option<String>>,
}

impl Plan {
    pub(super) async fn new(
        options: &Options,
        repository: &Repository,
        catalog: &Catalog,
        (chosen, mut manifest): (Name, Manifest),
        client: &mut Client,
    ) -> Result<Self, Error> {
        let registry = registry_topic(options, &manifest, client).await?;
        let mut selection = Selection::new(options, &mut manifest, registry.as_ref())?;
        let name = interrupted(options, catalog, &manifest, &selection, client).await?.unwrap_or(chosen);
        let point = catalog.points[&name].clone();
        if name != chosen {
            manifest = repository.manifest(&point.manifest).await?;
            selection = Selection::new(options, &mut manifest, registry.as_ref())?;
        }
        let (manifest, pinned) = (&manifest, &options.at_point(name));

        let schemas_name = selection.schemas.as_ref().map(|_| manifest.schemas_topic.as_str());
        let mut replays =
            replays(repository, manifest, selection.topics.keys().map(String::as_str).chain(schemas_name)).await?;
        let (mut wanted, mut added_schemas, mut notes) = (Vec::new(), None, Vec::new());
        if let Some(topic) = selection.schemas.as_deref() {
            let replay = replays.remove(manifest.schemas_topic.as_str()).expect("its replay was read");
            let saved = Saved { point: name, cluster_id: &point.cluster_id, manifest, replay, topic };
            match Box::pin(Schemas::plan(options, saved, repository, client)).await? {
                Schemas::Restore(replay) => {
                    wanted.push(Wanted { saved_name: &manifest.schemas_topic, name: topic, replay, has_schemas: true });
                    if registry.is_none() {
                        notes.push(format!("No broker runs a schema registry. Configure one with the topic {topic}."));
                    }
                }
                Schemas::Add(addition) => added_schemas = Some(addition),
                Schemas::Keep(note) => notes.push(note),
            }
        }
        for (saved_name, replay) in replays {
            wanted.push(Wanted { saved_name, name: &selection.topics[saved_name], replay, has_schemas: false });
        }
        if wanted.is_empty() && added_schemas.is_none() && !options.acls && !options.quotas {
            let error = Error::refused(
                "The selection has no topic to restore. Select others with --topics, or an earlier point with --at.",
            );
            return Err(notes.into_iter().fold(error, Error::line));
        }

        let topics = Box::pin(plan_topics(pinned, name, manifest, wanted, client)).await?;
        if name != chosen {
            check_continued(pinned, name, &topics)?;
        }
        let settings = Box::pin(Settings::plan(options, name, manifest, &topics, client)).await?;
        let has_other_work = settings.has_work() || added_schemas.is_some();
        if let Some(finished) = finished(pinned, manifest, &topics, has_other_work) {
            return Err(finished.refusal(client).await);
        }

        notes.extend(topics.iter().flat_map(PlannedTopic::notes));
        notes.extend(denials::check(options, name, manifest, &topics, client).await?);
        notes.extend(Box::pin(space::check(options, &topics, client)).await?);
        let restored: BTreeSet<&str> = topics.iter().map(|topic| topic.saved_name.as_str()).collect();
        let (left_out, applications) =
            (advice::left_out(pinned, manifest), advice::streams(pinned, manifest, &restored)?);
        Ok(Self { name, point, topics, added_schemas, settings, notes, left_out, applications })
    }

    pub(super) fn show(&self) {
        show_point(self.name, &self.point);
        for PlannedTopic { saved, new, status, replaced, replay, .. } in &self.topics {
            let action = match status.state {
                State::Absent if replaced.is_some() => "Replace",
                State::Absent => "Create",
                State::Restoring | State::Finishing => "Continue",
                State::Finished => "Keep",
            };
            let (partitions, size) = (counted(saved.partitions.len(), "partition"), size(replay.size()));
            let replicas = counted(new.replication_factor as usize, "replica");
            say(format_args!("{action} the topic {}: {partitions}, {replicas}, {size}.", new.name));
        }
        if let Some(addition) = &self.added_schemas {
            say(format_args!("Add the saved schemas to {}. Its registry is read-only meanwhile.", addition.topic));
        }
        self.settings.show();
        self.notes.iter().for_each(say);
    }
}

/// A saved topic, before the cluster has been asked about it.
struct Wanted<'a> {
    saved_name: &'a str,
    name: &'a str,
    replay: Replay,
    has_schemas: bool,
}

/// Asks the cluster about all topics at once: for its defaults, and then whether it accepts the configs.
async fn plan_topics(
    options: &Options,
    point: Name,
    manifest: &Manifest,
    wanted: Vec<Wanted<'_>>,
    client: &mut Client,
) -> Result<Vec<PlannedTopic>, Error> {
    let brokers = client.operation("metadata", async |client| Ok(client.cluster().await?.nodes.len())).await?;
    let brokers = i16::try_from(brokers).unwrap_or(i16::MAX);
    let bare = wanted.iter().map(|topic| {
        let saved = &manifest.topics[topic.saved_name];
        NewTopic {
            partitions: saved.partitions.len() as i32,
            replication_factor: options.replication_factor.unwrap_or(saved.replication_factor.min(brokers)),
            ..probe(point, topic.saved_name, topic.name)
        }
    });
    let bare: Vec<NewTopic> = bare.collect();
    let mut statuses = restore::plan(client, &bare).await?;
    let replaced = Box::pin(replaced(options, &wanted, &statuses, client)).await?;
    if !replaced.is_empty() {
        statuses = restore::plan_replacing(client, &bare, &replaced).await?;
    }

    let (mut topics, mut existing) = (Vec::new(), Vec::new());
    for ((topic, mut new), status) in wanted.into_iter().zip(bare).zip(statuses) {
        let Wanted { saved_name, replay, has_schemas, .. } = topic;
        let status = match status {
            Err(error) if error.is(ResponseError::TopicAlreadyExists) && !has_schemas => {
                existing.push(saved_name);
                continue;
            }
            status => status.map_err(|error| refusal(error, has_schemas))?,
        };
        let saved = manifest.topics[saved_name].clone();
        let configs = replay.configs(&saved, &status.configs, now());
        new.configs = configs.values;
        let (saved_name, suspended) = (saved_name.to_owned(), configs.suspended);
        let replaced = replaced.get(&new.name).copied();
        topics.push(PlannedTopic { saved_name, saved, new, status, replaced, replay, has_schemas, suspended });
    }
    if !existing.is_empty() {
        let has_others = topics.iter().any(|topic| !topic.has_schemas && topic.status.state != State::Finished);
        let existing = Existing { options, manifest, topics: existing, has_others, are_restored: false };
        return Err(existing.refusal(client).await);
    }

    let absent: Vec<&mut PlannedTopic> =
        topics.iter_mut().filter(|topic| topic.status.state == State::Absent).collect();
    let configured: Vec<NewTopic> = absent.iter().map(|topic| topic.new.clone()).collect();
    for (topic, status) in absent.into_iter().zip(restore::plan_replacing(client, &configured, &replaced).await?) {
        topic.status = status.map_err(|error| refusal(error, topic.has_schemas))?;
    }
    for topic in &mut topics {
        topic.check_configs(options)?;
    }
    Ok(topics)
}

/// The topics that `--replace` deletes, by name: those that this restore has not created, except that of the schemas.
async fn replaced(
    options: &Options,
    wanted: &[Wanted<'_>],
    statuses: &[Outcome<Status>],
    client: &mut Client,
) -> Result<BTreeMap<String, Replaced>, Error> {
    let exists = |status: &Outcome<Status>| status.as_ref().is_err_and(|it| it.is(ResponseError::TopicAlreadyExists));
    let taken = wanted.iter().zip(statuses).filter(|(topic, status)| !topic.has_schemas && exists(status));
    let names: Vec<&str> = taken.map(|(topic, _)| topic.name).collect();
    if !options.replace || names.is_empty() {
        return Ok(BTreeMap::new());
    }
    let present = client.operation("metadata", async |client| client.topics(Some(&names), false).await).await?;
    let may_be_lost = options.accept_not_kept;
    Ok(present
        .into_iter()
        .filter_map(|(name, it)| Some((name, Replaced { topic_id: it.ok()?.id, may_be_lost })))
        .collect())
}

fn refusal(error: milena_client::Error, has_schemas: bool) -> Error {
    if has_schemas { with_way_out(error.into()) } else { error.into() }
}

impl PlannedTopic {
    fn check_configs(&mut self, options: &Options) -> Result<(), Error> {
        let Self { new, status, suspended, .. } = self;
        if let Some(reason) = validation::drop_if_refused(&mut new.configs, &status.refused_configs)
            && !options.allow_unvalidated
        {
            return Err(Error::refused(format_args!("{} would lose its schema validation: {reason}", new.name))
                .and("Nothing was changed. To restore it without validation, add --allow-unvalidated."));
        }

        // Records may have grown too old since an interrupted restore began. Once a topic finishes, retention runs anyway.
        let is_off = |key: &str| status.configs.get(key).is_none_or(|value| value == NO_LIMIT);
        if let Some(key) = suspended.keys().find(|key| !is_off(key))
            && status.state == State::Restoring
        {
            let turn_off = CommandLine::tool("configs", &options.cluster)
                .flag("--alter")
                .option("--topic", &new.name)
                .option("--add-config", format_args!("{key}={NO_LIMIT}"));
            let message = format!("{key} would now delete saved records of {}. Turn it off, and continue:", new.name);
            return Err(Error::Refused(message).line(turn_off).line(options.command()));
        }
        suspended.retain(|key, _| is_off(key));
        Ok(())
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
        for (key, saved) in &self.suspended {
            let saved = saved.as_deref().unwrap_or("the default");
            notes.push(format!("{name} gets {key}=-1 instead of {saved}, to keep the restored records."));
        }
        let refused = self.status.refused_configs.iter();
        notes.extend(refused.map(|(key, reason)| format!("Warning: {name} does not get its config {key}: {reason}")));
        notes
    }
}

/// The topic of the cluster's schema registry, if a broker runs one.
async fn registry_topic(options: &Options, manifest: &Manifest, client: &mut Client) -> Result<Option<String>, Error> {
    if options.no_schemas {
        return Ok(None);
    }
    let mut topics = match client.operation("restoreTopic", async |client| client.schema_topics().await).await {
        Err(error) if error.class.ends_with(".InvalidRequestException") => {
            return Err(Error::refused(
                "A broker runs an older release of Milena. Upgrade all brokers to the release of this tool.",
            ));
        }
        topics => topics?,
    };
    Ok(topics.take(&manifest.schemas_topic).or_else(|| topics.pop_first()))
}

/// The point of an unfinished restore. A running backup may have written new points since that command began.
async fn interrupted(
    options: &Options,
    catalog: &Catalog,
    manifest: &Manifest,
    selection: &Selection,
    client: &mut Client,
) -> Result<Option<Name>, Error> {
    if options.point.is_some() || options.at.is_some() {
        return Ok(None);
    }
    let unfinished = client.operation("restoreTopic", async |client| client.unfinished_restores().await).await?;
    let schemas = selection.schemas.as_ref().map(|name| (&manifest.schemas_topic, name));
    let Some((saved_name, name)) = selection.topics.iter().chain(schemas).find(|(_, name)| unfinished.contains(*name))
    else {
        return Ok(None);
    };
    for (point, _) in catalog.listed().rev().take(EARLIER_POINTS_MAX) {
        match restore::plan(client, &[probe(point, saved_name, name)]).await?.remove(0) {
            Ok(_) => return Ok(Some(point)),
            Err(error) if error.is(ResponseError::TopicAlreadyExists) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

/// An unfinished restore of an earlier point continues, but does not choose the point of other topics.
fn check_continued(options: &Options, point: Name, topics: &[PlannedTopic]) -> Result<(), Error> {
    let begun = topics.iter().filter(|topic| topic.status.state != State::Absent).map(|topic| &topic.new.name);
    let message = format!("The unfinished restore of {} is not of the newest point, but of {point}.", some(begun));
    if topics.iter().any(|topic| topic.status.state == State::Absent) {
        let advice = "Delete the unfinished topics. Or, to restore all topics from that point, run:";
        return Err(Error::Refused(message).and(advice).line(options.command()));
    }
    say(message);
    Ok(())
}

/// A restore finishes its first topic only after it has created all. So finished topics count as existing ones, unless
/// the command continues that restore, or adds its schemas, ACLs or quotas.
fn finished<'a>(
    options: &'a Options,
    manifest: &'a Manifest,
    topics: &'a [PlannedTopic],
    has_other_work: bool,
) -> Option<Existing<'a>> {
    let is_finished = |topic: &&PlannedTopic| topic.status.state == State::Finished;
    let finished: Vec<&str> = topics.iter().filter(is_finished).map(|topic| topic.saved_name.as_str()).collect();
    let has_others = topics.iter().any(|topic| topic.status.state == State::Absent && !topic.has_schemas);
    let has_work = has_other_work || finished.len() < topics.len();
    if finished.is_empty() || (has_work && !has_others) {
        return None;
    }
    Some(Existing { options, manifest, topics: finished, has_others, are_restored: true })
}
