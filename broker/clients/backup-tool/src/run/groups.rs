//! The committed offsets of the source's groups.
//!
//! ListGroups omits a group whose coordinator is moving, without an error. So a group of the previous point is always
//! asked for by its name.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use milena_backup::manifest::{CommittedOffset, Manifest};
use milena_client::{
    Client, Coordinated, Error, GroupKind, Outcome, TopicPartition,
    groups::{Commits, Committed, commits_on, list_on},
};

use super::brokers::Brokers;

/// The groups to read, with their coordinators.
#[derive(Debug, Default)]
pub(super) struct Groups {
    coordinators: BTreeMap<String, i32>,
    /// The offsets of each group that has been read.
    offsets: BTreeMap<String, Commits>,
    /// The first reason why some offsets may be missing or old.
    pub(super) error: Option<Error>,
}

impl Groups {
    /// Finds the coordinators. This comes before the hold, because it may need a request for each group.
    pub(super) async fn find(brokers: &mut Brokers, manifest: &mut Manifest) -> Self {
        let mut groups = Self::default();
        groups.list(brokers).await;

        let known: BTreeSet<String> = manifest.topics.values().flat_map(|topic| topic.groups.keys()).cloned().collect();
        for group in &known {
            if groups.coordinators.contains_key(group) {
                continue;
            }
            match brokers.client.coordinator(Coordinated::Group, group).await {
                Ok(id) => _ = groups.coordinators.insert(group.clone(), id),
                Err(error) if is_denied(&error) => {
                    manifest.topics.values_mut().for_each(|topic| _ = topic.groups.remove(group));
                }
                Err(error) => {
                    let is_unreachable = error.code.is_none();
                    groups.error.get_or_insert(about(group, error));
                    if is_unreachable {
                        break;
                    }
                }
            }
        }
        groups
    }

    /// Reads the offsets of all groups.
    pub(super) async fn read_all(&mut self, brokers: &mut Brokers) {
        self.list(brokers).await;
        let mut by_coordinator: BTreeMap<i32, Vec<String>> = BTreeMap::new();
        self.coordinators.iter().for_each(|(group, id)| by_coordinator.entry(*id).or_default().push(group.clone()));
        self.read(brokers, by_coordinator).await;
    }

    /// Reads the offsets of these groups. Its work does not depend on the other groups.
    pub(super) async fn read(&mut self, brokers: &mut Brokers, by_coordinator: BTreeMap<i32, Vec<String>>) {
        let call = async |client: &mut Client, id, groups: &Vec<String>| fetch_offsets(client, id, groups).await;
        for (_, results) in brokers.call_each(by_coordinator, call).await {
            for (group, offsets) in results.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default() {
                match offsets {
                    Ok(offsets) => _ = self.offsets.insert(group, offsets),
                    // ListGroups shows all groups to a user with Describe on the cluster.
                    Err(error) if is_denied(&error) => _ = self.offsets.insert(group, Commits::new()),
                    Err(error) => _ = self.error.get_or_insert(about(&group, error)),
                }
            }
        }
    }

    /// Moves the offsets into the manifest. A group that could not be read keeps those that it had.
    pub(super) fn store(&mut self, manifest: &mut Manifest) {
        let read = std::mem::take(&mut self.offsets);
        manifest.topics.values_mut().for_each(|topic| topic.groups.retain(|group, _| !read.contains_key(group)));
        for (group, offsets) in read {
            for (TopicPartition { topic, partition: index }, (Committed { offset, .. }, metadata)) in offsets {
                let topic = manifest.topics.get_mut(&topic).filter(|it| (index as usize) < it.partitions.len());
                if let Some(topic) = topic {
                    topic.groups.entry(group.clone()).or_default().insert(index, CommittedOffset { offset, metadata });
                }
            }
        }
    }

    async fn list(&mut self, brokers: &mut Brokers) {
        let all = brokers.ids().await.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default();
        let call = async |client: &mut Client, id, _: &i32| list_on(client, id, &[], &[]).await;
        for (id, listed) in brokers.call_each(all.into_iter().map(|id| (id, id)), call).await {
            let listed = listed.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default();
            let with_offsets = listed.iter().filter(|group| GroupKind::of(group) != GroupKind::Share);
            self.coordinators.extend(with_offsets.map(|group| (group.group_id.to_string(), id)));
        }
    }
}

/// Requests all offsets of these groups from their coordinator. A group that does not exist has none.
async fn fetch_offsets(
    client: &mut Client,
    coordinator: i32,
    groups: &[String],
) -> Result<Vec<(String, Outcome<Commits>)>, Error> {
    let groups: Vec<&str> = groups.iter().map(String::as_str).collect();
    let mut results = commits_on(client, coordinator, &groups, false).await?;
    for (_, commits) in &mut results {
        if commits.as_ref().is_err_and(|error| error.is(ResponseError::GroupIdNotFound)) {
            *commits = Ok(Commits::new());
        }
    }
    Ok(results)
}

fn is_denied(error: &Error) -> bool {
    error.is(ResponseError::GroupAuthorizationFailed)
}

fn about(group: &str, error: Error) -> Error {
    // FindCoordinator may return an empty message.
    let error = error.with_default_message();
    Error { message: format!("group {group:.200}: {error}"), ..error }
}
