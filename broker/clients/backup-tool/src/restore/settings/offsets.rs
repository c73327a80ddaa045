//! `--only groups`: the saved offsets, for topics that the cluster has.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::settings::offsets::{Change, Logs, Offsets, changes};
use milena_client::{Client, ResponseError, TopicPartition, timestamp};
use milena_protocol::kafka_uuid;

use super::requests::{each, is_restored, reason};
use crate::error::Error;
use crate::options::exactly;
use crate::output::{say, some};
use crate::restore::Options;
use crate::restore::groups::{self, Groups, HAS_MEMBERS};

#[derive(Debug, Default)]
pub(super) struct Resets {
    groups: Groups,
    /// The changes to show, by group.
    changes: BTreeMap<String, Vec<Change>>,
    /// The groups that stay as they are, each with its obstacles by topic.
    blocked: BTreeMap<String, BTreeMap<String, String>>,
    /// Those of them that also have offsets in topics without an obstacle.
    partly_blocked: Vec<String>,
    /// The present offsets in selected topics that the point lacks.
    kept: Vec<String>,
}

impl Resets {
    pub(super) async fn plan(
        options: &Options,
        point: Name,
        manifest: &Manifest,
        topics: &BTreeSet<String>,
        client: &mut Client,
    ) -> Result<Self, Error> {
        let saved_names: BTreeMap<&str, &str> = topics.iter().map(|it| (options.target_name(it), &**it)).collect();
        let named = saved_names.iter().map(|(name, saved_name)| (*name, &manifest.topics[*saved_name]));
        let saved = groups::saved(options, manifest, named)?;
        let used: BTreeMap<&str, &str> =
            saved.values().flat_map(Offsets::keys).map(|name| (&**name, saved_names[&**name])).collect();
        let logs = Box::pin(read_logs(point, manifest, &used, client)).await?;
        let present = groups::committed(client, &saved).await?;

        let mut resets = Self::default();
        for ((group, saved), present) in saved.iter().zip(present) {
            match present {
                Ok(mut present) => {
                    present.retain(|topic, _| saved_names.contains_key(topic.as_str()));
                    resets.add(group, saved, &present, &logs);
                }
                Err(error) => _ = resets.groups.failed.insert(group.clone(), groups::explained(&error)),
            }
        }
        for group in resets.groups.take_active(client).await? {
            resets.changes.remove(&group);
            resets.groups.failed.insert(group, HAS_MEMBERS.to_owned());
        }
        Ok(resets)
    }

    fn add(&mut self, group: &str, saved: &Offsets, present: &Offsets, logs: &BTreeMap<String, Logs>) {
        let changed = match changes(saved, present, logs) {
            Ok(changed) => changed,
            Err(obstacles) => {
                if obstacles.len() < saved.len() {
                    self.partly_blocked.push(group.to_owned());
                }
                self.blocked.insert(group.to_owned(), obstacles);
                return;
            }
        };

        for (topic, partitions) in present {
            let unsaved = partitions.keys().filter(|index| !saved.get(topic).is_some_and(|it| it.contains_key(*index)));
            self.kept.extend(unsaved.map(|index| format!("{group} in {topic}-{index}")));
        }
        for change in changed {
            let offsets = self.groups.offsets.entry(group.to_owned()).or_default();
            offsets.entry(change.topic.clone()).or_default().insert(change.partition, change.new.clone());
            self.changes.entry(group.to_owned()).or_default().push(change);
        }
    }

    pub(super) fn has_work(&self) -> bool {
        !self.changes.is_empty()
    }

    pub(super) fn show(&self) {
        for (group, changes) in &self.changes {
            say(format_args!("Commit offsets of the group {group}:"));
            for Change { topic, partition, old, saved, new } in changes {
                let remark = if *saved < new.offset {
                    format!(" (the log start, because the records from the saved offset {saved} are deleted)")
                } else if *old == Some(new.offset) {
                    " (only its metadata differs)".to_owned()
                } else {
                    String::new()
                };
                let old = old.map_or_else(|| "none".to_owned(), |old| old.to_string());
                say(format_args!("    {topic}-{partition}: {old} -> {}{remark}", new.offset));
            }
        }
        if self.changes.values().flatten().any(|change| change.old > Some(change.new.offset)) {
            say(
                "Warning: where an offset goes back, records are processed again. An application's state and output do \
                 not go back with it.",
            );
        }
        if !self.kept.is_empty() {
            say(format_args!("These offsets stay, because the point lacks them: {}.", some(&self.kept)));
        }
        self.groups.problems().iter().for_each(say);
        self.obstacles().for_each(say);
    }

    pub(super) async fn commit(&mut self, client: &Client) -> Result<(), Error> {
        self.groups.commit(client).await.map(drop)
    }

    pub(super) fn advice(&self, options: &Options) -> Vec<String> {
        let mut lines = [self.groups.problems(), self.groups.advice(options)].concat();
        lines.extend(self.obstacles());
        if !self.partly_blocked.is_empty() {
            lines.push("To restore their offsets in the other topics, run:".to_owned());
        }

        let mut by_topics: BTreeMap<Vec<String>, Vec<&String>> = BTreeMap::new();
        for group in &self.partly_blocked {
            by_topics.entry(self.blocked[group].keys().map(|topic| exactly(topic)).collect()).or_default().push(group);
        }
        for (topics, blocked) in by_topics {
            let exclude_topics = [options.exclude_topics.clone(), topics].concat();
            lines.extend(groups::commands(&Options { exclude_topics, ..options.clone() }, &blocked));
        }
        lines
    }

    fn obstacles(&self) -> impl Iterator<Item = String> {
        self.blocked.iter().map(|(group, it)| format!("The group {group} stays as it is: {}.", some(it.values())))
    }
}

/// The logs of the topics that the cluster has. `saved_names` has the name in the point for each name in the cluster.
///
/// Saved offsets fit only the saved topic itself, and a restore of it from the same point.
async fn read_logs(
    point: Name,
    manifest: &Manifest,
    saved_names: &BTreeMap<&str, &str>,
    client: &mut Client,
) -> Result<BTreeMap<String, Logs>, Error> {
    let names: Vec<&str> = saved_names.keys().copied().collect();
    let mut live = client.operation("metadata", async |client| client.topics(Some(&names), false).await).await?;

    let mut topics: BTreeMap<String, Logs> = BTreeMap::new();
    let mut partitions = Vec::new();
    let mut with_other_id = Vec::new();
    for (&name, &saved_name) in saved_names {
        match live.remove(name) {
            Some(Ok(topic)) => {
                topics.insert(name.to_owned(), Ok(BTreeMap::new()));
                partitions.extend((0..topic.leaders.len() as i32).map(|index| TopicPartition::new(name, index)));
                if kafka_uuid::encode(topic.id) != manifest.topics[saved_name].id {
                    with_other_id.push((name.to_owned(), saved_name.to_owned()));
                }
            }
            Some(Err(error)) if !error.is(ResponseError::UnknownTopicOrPartition) => {
                topics.insert(name.to_owned(), Err(format!("{name} cannot be read: {}", reason(&error))));
            }
            _ => {}
        }
    }

    let call = async |client: &mut Client, (name, saved_name): &(String, String)| {
        is_restored(client, point, saved_name, name).await
    };
    let outcomes = each(client, "Checked topics", &with_other_id, call).await?;
    for ((name, _), outcome) in with_other_id.into_iter().zip(outcomes) {
        let obstacle = match outcome {
            Ok(true) => continue,
            Ok(false) => format!("{name} is neither the saved topic nor a finished restore of this point"),
            Err(error) => format!("{name} has a new id, and may not be a restore of this point: {}", reason(&error)),
        };
        topics.insert(name, Err(obstacle));
    }

    partitions.retain(|partition| topics[&partition.topic].is_ok());
    let at = |time: i64| partitions.iter().map(|it| (it.clone(), time)).collect::<BTreeMap<_, _>>();
    let starts = Box::pin(client.list_offsets(&at(timestamp::EARLIEST))).await?;
    let mut ends = Box::pin(client.list_offsets(&at(timestamp::LATEST))).await?;
    for (partition, start) in starts {
        let (Some(end), Some(topic)) = (ends.remove(&partition), topics.get_mut(&partition.topic)) else { continue };
        match (start, end) {
            (Ok(start), Ok(end)) => {
                if let Ok(logs) = topic {
                    logs.insert(partition.partition, start..end);
                }
            }
            (Err(error), _) | (_, Err(error)) => {
                *topic = Err(format!("{partition} cannot be read: {}", reason(&error)));
            }
        }
    }
    Ok(topics)
}
