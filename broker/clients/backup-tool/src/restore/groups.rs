//! The group offsets of a restore.
//!
//! They are committed before the records arrive. A consumer that starts too early therefore waits at its saved offset.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::manifest::GroupOffsets;
use milena_client::restore::State;
use milena_client::{
    Client, Coordinated, TopicPartition,
    groups::{self, Commits, Committed},
};
use milena_utils::text::counted;

use super::Options;
use super::plan::PlannedTopic;
use crate::error::Error;
use crate::output::{Progress, say, some};
use crate::run::fetch_offsets;

/// One group's offsets, by topic.
type Offsets = BTreeMap<String, GroupOffsets>;

#[derive(Debug, Default)]
pub(super) struct Groups {
    /// The offsets to commit, by group.
    offsets: BTreeMap<String, Offsets>,
    /// The groups that have members, and get no offsets for a topic with a new name.
    skipped: Vec<String>,
}

impl Groups {
    pub(super) async fn plan(options: &Options, topics: &[PlannedTopic], client: &mut Client) -> Result<Self, Error> {
        let mut offsets: BTreeMap<String, Offsets> = BTreeMap::new();
        for topic in topics.iter().filter(|topic| matches!(topic.status.state, State::Absent | State::Restoring)) {
            for (group, saved) in &topic.saved.groups {
                offsets.entry(group.clone()).or_default().insert(topic.new.name.clone(), saved.clone());
            }
        }

        let begun = topics.iter().filter(|topic| topic.status.state == State::Restoring);
        let begun: BTreeSet<&str> = begun.map(|topic| &*topic.new.name).collect();
        let mut progress = Progress::new();
        let count = offsets.len();
        for (done, (group, wanted)) in offsets.iter_mut().enumerate() {
            progress.show(|| format!("Checked {done} of {count} groups."));
            for TopicPartition { topic, partition: index } in
                committed(client, group).await.map_err(|error| about(group, &error))?
            {
                if let Some(partitions) = wanted.get_mut(&topic).filter(|_| begun.contains(&*topic)) {
                    partitions.remove(&index);
                }
            }
            wanted.retain(|_, partitions| !partitions.is_empty());
        }
        offsets.retain(|_, wanted| !wanted.is_empty());
        if offsets.is_empty() {
            return Ok(Self::default());
        }

        let listed = client.operation("listGroups", async |client| groups::list(client, &[], &[]).await).await?;
        let active = listed.iter().filter(|group| !["Empty", "Dead"].contains(&&*group.group_state));
        let active: Vec<String> =
            active.map(|it| it.group_id.to_string()).filter(|it| offsets.contains_key(it)).collect();
        if !active.is_empty() && options.new_name.is_none() {
            return Err(Error::refused(format_args!(
                "These groups have members, so their offsets cannot be restored: {}. Stop their consumers, or add \
                 --no-groups. Nothing was changed.",
                some(&active)
            )));
        }
        offsets.retain(|group, _| !active.contains(group));
        Ok(Self { offsets, skipped: active })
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
    }

    pub(super) async fn commit(&self, client: &mut Client) -> Result<(), Error> {
        let mut progress = Progress::new();
        for (done, (group, offsets)) in self.offsets.iter().enumerate() {
            progress.show(|| format!("Committed the offsets of {done} of {} groups.", self.offsets.len()));
            let commits = commits(offsets);
            let attempt = async |client: &mut Client| groups::commit_with_metadata(client, group, &commits).await;
            client.operation("offsetCommit", attempt).await.map_err(|error| about(group, &error))?;
        }
        Ok(())
    }
}

/// The partitions for which a group has an offset.
async fn committed(client: &mut Client, group: &str) -> Result<Vec<TopicPartition>, milena_client::Error> {
    let attempt = async |client: &mut Client| {
        let coordinator = client.coordinator(Coordinated::Group, group).await?;
        fetch_offsets(client, coordinator, &[group]).await?.pop().map_or(Ok(Commits::new()), |(_, offsets)| offsets)
    };
    Ok(client.operation("offsetFetch", attempt).await?.into_keys().collect())
}

/// The offsets have no leader epoch, because the restored batches get new epochs.
fn commits(offsets: &Offsets) -> Commits {
    let commits = offsets.iter().flat_map(|(topic, partitions)| {
        partitions
            .iter()
            .map(|(index, it)| (TopicPartition::new(topic, *index), (Committed::at(it.offset), it.metadata.clone())))
    });
    commits.collect()
}

fn about(group: &str, error: &milena_client::Error) -> Error {
    Error::refused(format_args!("The offsets of the group {group:.200} cannot be restored: {error}"))
        .and("The group must have no members, and you need Read on it and its topics. --no-groups skips all groups.")
}
