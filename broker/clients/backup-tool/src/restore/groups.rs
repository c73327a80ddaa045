//! The group offsets of a restore.
//!
//! They are committed before the records arrive. A consumer that starts too early therefore waits at its saved offset.
//!
//! A group that the cluster refuses does not keep the topics closed. A group with members does, because they would
//! begin at `auto.offset.reset` before the operator can react.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::manifest::{CommittedOffset, Manifest, Topic};
use milena_backup::settings::offsets::Offsets;
use milena_client::restore::State;
use milena_client::{
    Client, Coordinated, Outcome, ResponseError, TopicPartition,
    groups::{self, Commits, Committed},
};
use milena_utils::text::counted;

use super::plan::PlannedTopic;
use super::settings::names::{saved_groups, select, selecting};
use super::settings::requests::{each, is_refusal, reason};
use super::{Options, Part};
use crate::error::Error;
use crate::output::{say, some};

pub(super) const HAS_MEMBERS: &str = "The group has members. Stop its consumers";
/// With the longest metadata that brokers accept by default, these still fit into one batch.
const OFFSETS_PER_REQUEST: usize = 200;
/// A system limits the length of an argument.
const GROUPS_PER_COMMAND: usize = 500;

/// The offsets to commit, and the groups that have not got theirs.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// By group.
    pub(super) offsets: BTreeMap<String, Offsets>,
    /// The reason, by group.
    pub(super) failed: BTreeMap<String, String>,
    /// The groups that have got some offsets without their metadata.
    without_metadata: Vec<String>,
    /// The groups that have members, and get no offsets for a topic with a new name.
    skipped: Vec<String>,
}

impl Groups {
    /// The offsets for the topics that a restore creates.
    pub(super) async fn plan(
        options: &Options,
        manifest: &Manifest,
        topics: &[PlannedTopic],
        client: &mut Client,
    ) -> Result<Self, Error> {
        let closed = topics.iter().filter(|topic| matches!(topic.status.state, State::Absent | State::Restoring));
        let mut offsets = saved(options, manifest, closed.map(|topic| (&*topic.new.name, &topic.saved)))?;
        let present = committed(client, &offsets).await?;

        let begun = topics.iter().filter(|topic| topic.status.state == State::Restoring);
        let begun: BTreeSet<&str> = begun.map(|topic| &*topic.new.name).collect();
        let mut failed = BTreeMap::new();
        for ((group, wanted), present) in offsets.iter_mut().zip(present) {
            // The commit is still tried, because restored ACLs may permit it.
            let present = present.map_err(|error| failed.insert(group.clone(), explained(&error))).unwrap_or_default();
            for (topic, partitions) in present.iter().filter(|(topic, _)| begun.contains(topic.as_str())) {
                if let Some(wanted) = wanted.get_mut(topic) {
                    wanted.retain(|index, _| !partitions.contains_key(index));
                }
            }
            wanted.retain(|_, partitions| !partitions.is_empty());
        }
        offsets.retain(|_, wanted| !wanted.is_empty());

        let mut groups = Self { offsets, failed, ..Self::default() };
        groups.skipped = groups.take_active(client).await?;
        if !groups.skipped.is_empty() && options.new_name.is_none() {
            return Err(Self::refusal(&groups.skipped, options).line("Nothing was changed."));
        }
        Ok(groups)
    }

    /// Removes the groups that have members, and returns them.
    pub(super) async fn take_active(&mut self, client: &mut Client) -> Result<Vec<String>, Error> {
        if self.offsets.is_empty() {
            return Ok(Vec::new());
        }
        let listed = client.operation("listGroups", async |client| groups::list(client, &[], &[]).await).await?;
        let active = listed.iter().filter(|group| !["Empty", "Dead"].contains(&&*group.group_state));
        Ok(active
            .filter_map(|group| self.offsets.remove_entry(&group.group_id.to_string()))
            .map(|(id, _)| id)
            .collect())
    }

    /// Why topics stay closed, or are not created.
    pub(super) fn refusal(active: &[String], options: &Options) -> Error {
        // The output names no command, because the one that skips these groups makes them skip or repeat records.
        let option = if options.groups.is_empty() { "add --exclude-groups" } else { "change --groups" };
        Error::refused(format_args!(
            "These groups have members, so their offsets cannot be restored: {}. Stop their consumers, and repeat the \
             command. A stopped consumer may stay a member until its session expires, by default after 45 seconds. If \
             they may begin at auto.offset.reset instead, {option}.",
            some(active)
        ))
    }

    pub(super) fn show(&self) {
        if !self.offsets.is_empty() {
            say(format_args!(
                "Commit the offsets of {}: {}.",
                counted(self.offsets.len(), "group"),
                some(self.offsets.keys())
            ));
        }
        if !self.skipped.is_empty() {
            say(format_args!(
                "These groups have members, and get no offsets for the new topic: {}.",
                some(&self.skipped)
            ));
        }
        for (reason, groups) in self.by_reason() {
            say(format_args!("Warning: the cluster may refuse the offsets of {}. {reason}.", some(groups)));
        }
    }

    /// Commits the offsets, and returns the groups that have failed because they have members.
    pub(super) async fn commit(&mut self, client: &Client) -> Result<Vec<String>, Error> {
        let all: Vec<(String, Offsets)> = std::mem::take(&mut self.offsets).into_iter().collect();
        let call = async |client: &mut Client, (group, offsets): &(String, Offsets)| {
            commit(client, group, offsets).await.map_err(|error| naming(group, error))
        };
        let outcomes = each(client, "Committed groups", &all, call).await?;

        let mut active = Vec::new();
        for ((group, _), outcome) in all.into_iter().zip(outcomes) {
            self.failed.remove(&group);
            match outcome {
                Ok(Metadata::Kept) => {}
                Ok(Metadata::Dropped) => self.without_metadata.push(group),
                Err(error) if has_members(&error) => {
                    active.push(group.clone());
                    self.failed.insert(group, HAS_MEMBERS.to_owned());
                }
                Err(error) => _ = self.failed.insert(group, explained(&error)),
            }
        }
        Ok(active)
    }

    /// A line for each reason why groups differ from the point.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (reason, groups) in self.by_reason() {
            let count = counted(groups.len(), "group");
            lines.push(format!("The offsets of {count} are not restored: {}. {reason}.", some(groups)));
        }
        if !self.without_metadata.is_empty() {
            lines.push(format!(
                "These groups have their offsets, but not the metadata that exceeds offset.metadata.max.bytes of the \
                 brokers: {}. Their consumers skip no record. If they need the metadata, raise that limit.",
                some(&self.without_metadata)
            ));
        }
        lines
    }

    /// The commands that complete the groups with [problems](Self::problems).
    pub(super) fn advice(&self, options: &Options) -> Vec<String> {
        let groups: Vec<&String> = self.failed.keys().chain(&self.without_metadata).collect();
        if groups.is_empty() {
            return Vec::new();
        }
        let risk = if self.failed.is_empty() {
            "To restore the metadata, keep these consumers stopped."
        } else {
            "Keep these consumers stopped: without their offsets, they skip or repeat records."
        };
        [vec![format!("{risk} When the cause is removed, run:")], commands(options, &groups)].concat()
    }

    fn by_reason(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut groups: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (group, reason) in &self.failed {
            groups.entry(reason).or_default().push(group);
        }
        groups
    }
}

/// The commands that restore only the offsets of these groups.
pub(super) fn commands(options: &Options, groups: &[&String]) -> Vec<String> {
    let command = |groups: &[&String]| {
        let groups = groups.iter().map(|group| selecting(group)).collect();
        Options { groups, exclude_groups: Vec::new(), ..options.with_only(&[Part::Groups]) }.command().to_string()
    };
    groups.chunks(GROUPS_PER_COMMAND).map(command).collect()
}

/// The saved offsets of the selected groups, by group. Each topic comes with its name in the cluster.
pub(super) fn saved<'a>(
    options: &Options,
    manifest: &Manifest,
    topics: impl Iterator<Item = (&'a str, &'a Topic)>,
) -> Result<BTreeMap<String, Offsets>, Error> {
    let selected = select("group", &saved_groups(manifest), &options.groups, &options.exclude_groups)?;
    let mut offsets: BTreeMap<String, Offsets> = BTreeMap::new();
    for (name, topic) in topics {
        for (group, saved) in topic.groups.iter().filter(|(group, _)| selected.contains(group.as_str())) {
            offsets.entry(group.clone()).or_default().insert(name.to_owned(), saved.clone());
        }
    }
    Ok(offsets)
}

/// The present offsets of these groups, in their order.
pub(super) async fn committed(
    client: &Client,
    groups: &BTreeMap<String, Offsets>,
) -> Result<Vec<Outcome<Offsets>>, Error> {
    let ids: Vec<String> = groups.keys().cloned().collect();
    let call =
        async |client: &mut Client, group: &String| fetch(client, group).await.map_err(|error| naming(group, error));
    Box::pin(each(client, "Checked groups", &ids, call)).await
}

async fn fetch(client: &mut Client, group: &str) -> Outcome<Offsets> {
    let attempt = async |client: &mut Client| {
        let coordinator = client.coordinator(Coordinated::Group, group).await?;
        let result = groups::commits_on(client, coordinator, &[group], false).await?.pop();
        result.map_or(Ok(Commits::new()), |(_, commits)| commits)
    };
    let commits = match client.operation("offsetFetch", attempt).await {
        Err(error) if error.is(ResponseError::GroupIdNotFound) => Commits::new(),
        commits => commits?,
    };

    let mut offsets = Offsets::new();
    for (TopicPartition { topic, partition }, (Committed { offset, .. }, metadata)) in commits {
        offsets.entry(topic).or_default().insert(partition, CommittedOffset { offset, metadata });
    }
    Ok(offsets)
}

/// What has become of the metadata of a group's offsets.
#[derive(Debug, Clone, Copy)]
enum Metadata {
    Kept,
    Dropped,
}

/// The offsets have no leader epoch, because restored batches get new epochs.
///
/// An offset whose metadata is too large is committed without it. An offset means that all earlier records are done,
/// so the consumer skips nothing.
async fn commit(client: &mut Client, group: &str, offsets: &Offsets) -> Outcome<Metadata> {
    let mut all = Vec::new();
    for (topic, partitions) in offsets {
        for (index, saved) in partitions {
            all.push((TopicPartition::new(topic, *index), (Committed::at(saved.offset), saved.metadata.clone())));
        }
    }

    let mut metadata = Metadata::Kept;
    for batch in all.chunks(OFFSETS_PER_REQUEST) {
        let commits: Commits = batch.iter().cloned().collect();
        let attempt = async |client: &mut Client| commit_once(client, group, &commits).await;
        if matches!(client.operation("offsetCommit", attempt).await?, Metadata::Dropped) {
            metadata = Metadata::Dropped;
        }
    }
    Ok(metadata)
}

async fn commit_once(client: &mut Client, group: &str, commits: &Commits) -> Outcome<Metadata> {
    let mut too_large = BTreeMap::new();
    for (partition, outcome) in groups::commit_each(client, group, commits).await? {
        match (outcome, commits.get(&partition)) {
            (Err(error), Some((committed, _))) if error.is(ResponseError::OffsetMetadataTooLarge) => {
                too_large.insert(partition, committed.offset);
            }
            (outcome, _) => outcome?,
        }
    }
    if too_large.is_empty() {
        return Ok(Metadata::Kept);
    }
    groups::commit(client, group, &too_large).await.map(|()| Metadata::Dropped)
}

/// An error that ends the command must name its group. Refusals stay equal, so that groups can share a line.
fn naming(group: &str, mut error: milena_client::Error) -> milena_client::Error {
    if !is_refusal(&error) {
        error.message = format!(
            "The offsets of the group {group:.200} cannot be restored: {}. --exclude-groups skips a group.",
            reason(&error)
        );
    }
    error
}

fn has_members(error: &milena_client::Error) -> bool {
    use ResponseError::{IllegalGeneration, RebalanceInProgress, UnknownMemberId};
    matches!(error.code, Some(UnknownMemberId | IllegalGeneration | RebalanceInProgress))
}

pub(super) fn explained(error: &milena_client::Error) -> String {
    match error.code {
        Some(ResponseError::GroupAuthorizationFailed) => "You need the permission Read on the group".to_owned(),
        Some(ResponseError::TopicAuthorizationFailed) => "You need the permission Read on its topics".to_owned(),
        Some(ResponseError::GroupIdNotFound) => "The cluster has a group of another type with this name".to_owned(),
        _ => reason(error),
    }
}
