//! The committed offsets of the source's groups.
//!
//! ListGroups omits a group whose coordinator is moving, without an error. So a group of the previous point is always
//! asked for by its name.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest, offset_fetch_request::OffsetFetchRequestGroup};
use kafka_protocol::protocol::StrBytes;
use milena_backup::manifest::{CommittedOffset, Manifest};
use milena_client::{Client, Coordinated, Error, GroupKind, To, check, text};

use super::brokers::Brokers;

/// The first version with several groups in a request.
const BATCHING_VERSION: i16 = 8;
/// The last version with names of topics.
const VERSION_MAX: i16 = 9;
const GROUPS_PER_REQUEST: usize = 500;

/// The offsets of one group: topic, partition and offset.
pub(crate) type Offsets = Vec<(String, i32, CommittedOffset)>;

/// The groups to read, with their coordinators.
#[derive(Debug, Default)]
pub(super) struct Groups {
    coordinators: BTreeMap<String, i32>,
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

    /// Reads the offsets into the manifest. A group that cannot be read keeps those that it had.
    pub(super) async fn read(&mut self, brokers: &mut Brokers, manifest: &mut Manifest) {
        self.list(brokers).await;
        let mut by_coordinator: BTreeMap<i32, Vec<&str>> = BTreeMap::new();
        self.coordinators.iter().for_each(|(group, id)| by_coordinator.entry(*id).or_default().push(group));

        let mut read = BTreeMap::new();
        let call = async |client: &mut Client, id, groups: &Vec<&str>| fetch_offsets(client, id, groups).await;
        for (_, results) in brokers.call_each(by_coordinator, call).await {
            for (group, offsets) in results.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default() {
                match offsets {
                    Ok(offsets) => _ = read.insert(group, offsets),
                    // ListGroups shows all groups to a user with Describe on the cluster.
                    Err(error) if is_denied(&error) => _ = read.insert(group, Vec::new()),
                    Err(error) => _ = self.error.get_or_insert(about(&group, error)),
                }
            }
        }

        manifest.topics.values_mut().for_each(|topic| topic.groups.retain(|group, _| !read.contains_key(group)));
        for (group, offsets) in read {
            for (topic, index, committed) in offsets {
                let topic = manifest.topics.get_mut(&topic).filter(|it| (index as usize) < it.partitions.len());
                if let Some(topic) = topic {
                    topic.groups.entry(group.clone()).or_default().insert(index, committed);
                }
            }
        }
    }

    async fn list(&mut self, brokers: &mut Brokers) {
        let all = brokers.ids().await.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default();
        let call = async |client: &mut Client, id, _: &i32| {
            let response = client.call(To::Node(id), |_| ListGroupsRequest::default()).await?;
            check(response.error_code, None).map(|()| response.groups)
        };
        for (id, listed) in brokers.call_each(all.into_iter().map(|id| (id, id)), call).await {
            let listed = listed.map_err(|error| self.error.get_or_insert(error)).unwrap_or_default();
            let with_offsets = listed.iter().filter(|group| GroupKind::of(group) != GroupKind::Share);
            self.coordinators.extend(with_offsets.map(|group| (group.group_id.to_string(), id)));
        }
    }
}

/// Requests all offsets of these groups from their coordinator. Offsets of open transactions are not among them.
pub(crate) async fn fetch_offsets(
    client: &mut Client,
    coordinator: i32,
    mut groups: &[&str],
) -> Result<Vec<(String, Result<Offsets, Error>)>, Error> {
    // The responses for one group and for several have the same fields in different types.
    macro_rules! offsets_in {
        ($response:expr) => {{
            let partitions = $response.topics.iter().flat_map(|it| it.partitions.iter().map(|one| (&it.name, one)));
            let entries = partitions.map(|(topic, it)| {
                (&***topic, it.partition_index, it.committed_offset, it.metadata.as_ref(), it.error_code)
            });
            offsets($response.error_code, entries)
        }};
    }

    let mut results = Vec::new();
    while let Some(first) = groups.first() {
        let mut count = 1;
        let request = |version| {
            if version < BATCHING_VERSION {
                return OffsetFetchRequest::default().with_group_id(text(first).into()).with_topics(None);
            }
            count = groups.len().min(GROUPS_PER_REQUEST);
            let entry = |id: &&str| OffsetFetchRequestGroup::default().with_group_id(text(id).into()).with_topics(None);
            OffsetFetchRequest::default().with_groups(groups[..count].iter().map(entry).collect())
        };
        let response = client.call_up_to(To::Node(coordinator), VERSION_MAX, request).await?;
        if response.groups.is_empty() {
            results.push(((*first).to_owned(), offsets_in!(response)));
        }
        results.extend(response.groups.iter().map(|group| (group.group_id.to_string(), offsets_in!(group))));
        groups = &groups[count..];
    }
    Ok(results)
}

fn offsets<'a>(
    error_code: i16,
    entries: impl Iterator<Item = (&'a str, i32, i64, Option<&'a StrBytes>, i16)>,
) -> Result<Offsets, Error> {
    if error_code != ResponseError::GroupIdNotFound.code() {
        check(error_code, None)?;
    }
    let mut offsets = Vec::new();
    for (topic, index, offset, metadata, error_code) in entries {
        check(error_code, None)?;
        if offset >= 0 {
            let metadata = metadata.map(ToString::to_string).unwrap_or_default();
            offsets.push((topic.to_owned(), index, CommittedOffset { offset, metadata }));
        }
    }
    Ok(offsets)
}

fn is_denied(error: &Error) -> bool {
    error.is(ResponseError::GroupAuthorizationFailed)
}

fn about(group: &str, error: Error) -> Error {
    // FindCoordinator may return an empty message.
    let reason = error.code.map_or(error.message, |code| Error::new(code, None).message);
    Error { message: format!("group {group:.200}: {reason}"), ..error }
}
