//! Lists, describes and deletes groups, and reads and commits their offsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, Bytes};
use kafka_protocol::{
    messages::{
        ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, ConsumerProtocolSubscription, DeleteGroupsRequest,
        DescribeGroupsRequest, LeaveGroupRequest, ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse,
        OffsetDeleteRequest, OffsetFetchRequest,
        consumer_group_describe_response::Assignment,
        describe_groups_response::DescribedGroup,
        leave_group_request::MemberIdentity,
        list_groups_response::ListedGroup,
        offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
        offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
        offset_fetch_request::OffsetFetchRequestGroup,
    },
    protocol::{Decodable, StrBytes},
};
use milena_protocol::guard;

use crate::client::{
    Client, Coordinated, Error, Outcome, ResponseError, To, TopicPartition, by_topic, check, indexes_by_topic, text,
    topic_name,
};

/// Types of groups, as tools show them.
pub const GROUP_TYPES: [&str; 4] = ["Classic", "Consumer", "Share", "Streams"];
/// The first version of OffsetFetch with several groups in a request.
const BATCHING_VERSION: i16 = 8;
const GROUPS_PER_REQUEST: usize = 500;

/// Lists the groups of all brokers, sorted by id. `states` and `types` filter them, unless they are empty.
pub async fn list(client: &mut Client, states: &[&str], types: &[&str]) -> Result<Vec<ListedGroup>, Error> {
    let brokers: Vec<i32> = client.cluster().await?.nodes.keys().copied().collect();
    let mut groups = Vec::new();
    for broker in brokers {
        groups.extend(list_on(client, broker, states, types).await?);
    }
    merge_listings(&mut groups);
    Ok(groups)
}

/// Like [`list`], for the groups that one broker coordinates.
pub async fn list_on(
    client: &mut Client,
    broker: i32,
    states: &[&str],
    types: &[&str],
) -> Result<Vec<ListedGroup>, Error> {
    let texts = |list: &[&str]| list.iter().map(|word| text(word)).collect::<Vec<StrBytes>>();
    let mut used_version = 0;
    let request = |version| {
        used_version = version;
        let request = ListGroupsRequest::default();
        let request = if version < 4 { request } else { request.with_states_filter(texts(states)) };
        if version < 5 { request } else { request.with_types_filter(texts(types)) }
    };
    let response = client.call(To::Node(broker), request).await?;
    check(response.error_code, None)?;
    check_filters(used_version, states, types).map(|()| response.groups)
}

/// Sorts the groups of several brokers by id, and keeps each once. While a coordinator moves, two brokers may list a
/// group.
pub fn merge_listings(groups: &mut Vec<ListedGroup>) {
    groups.sort_by(|one, other| one.group_id.cmp(&other.group_id));
    groups.dedup_by(|one, other| one.group_id == other.group_id);
}

/// Refuses filters that this version of ListGroups lacks. Brokers without a filter for types have only classic groups.
fn check_filters(version: i16, states: &[&str], types: &[&str]) -> Result<(), Error> {
    let need = if version < 4 && !states.is_empty() {
        "v4 or newer to request groups by states.".to_owned()
    } else if version < 5 && !types.is_empty() && !types.iter().any(|kind| kind.eq_ignore_ascii_case("classic")) {
        format!("v5 or newer to request groups by type. Requested group types: [{}].", types.join(", "))
    } else {
        return Ok(());
    };
    let message = format!("The broker only supports ListGroups v{version}, but we need {need}");
    Err(Error::local("UnsupportedVersionException", message))
}

/// A group of any kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Group {
    /// `group.id`
    pub id: String,
    /// The coordinator's node id.
    pub coordinator: i32,
    /// Such as `Stable` or `Empty`.
    pub state: String,
    /// Empty if the group has none.
    pub assignor: String,
    /// `None` with the classic protocol.
    pub epochs: Option<Epochs>,
    /// The current members.
    pub members: Vec<Member>,
}

/// The epochs of a group that does not use the classic protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Epochs {
    /// The group epoch.
    pub group: i32,
    /// The epoch of the target assignment.
    pub target_assignment: i32,
}

/// A member of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// The member id.
    pub id: String,
    /// `group.instance.id`
    pub instance_id: Option<String>,
    /// `client.id`
    pub client_id: String,
    /// The member's address as the coordinator sees it.
    pub host: String,
    /// The topics that a member of a consumer group has subscribed to by name.
    pub topics: Vec<String>,
    /// The partitions that the member owns now.
    pub partitions: Vec<TopicPartition>,
    /// The member epoch and the target assignment; `None` with the classic protocol.
    pub target: Option<(i32, Vec<TopicPartition>)>,
    /// Whether the member uses the new protocol, in a group of the new protocol.
    pub is_upgraded: Option<bool>,
    /// The tasks that a member of a streams group runs, such as `0_1`.
    pub active_tasks: Vec<String>,
    /// The tasks whose state the member replicates.
    pub standby_tasks: Vec<String>,
}

/// Describes a consumer group of either protocol.
pub async fn describe(client: &mut Client, id: &str) -> Result<Group, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    match describe_new(client, coordinator, id).await {
        Err(error)
            if error.is(ResponseError::GroupIdNotFound) || error.class.ends_with("UnsupportedVersionException") =>
        {
            describe_classic(client, coordinator, id).await
        }
        group => group,
    }
}

async fn describe_new(client: &mut Client, coordinator: i32, id: &str) -> Result<Group, Error> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(id).into()]);
    let response = client.call(To::Node(coordinator), |_| request).await?;
    let entry = response.groups.into_iter().next().ok_or_else(|| Error::new(ResponseError::GroupIdNotFound, None))?;
    check(entry.error_code, entry.error_message.as_ref())?;
    let partitions = |assignment: &Assignment| {
        let topics = assignment.topic_partitions.iter();
        let partitions =
            topics.flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.topic_name, *it)));
        partitions.collect::<Vec<_>>()
    };
    let member = |member: &kafka_protocol::messages::consumer_group_describe_response::Member| Member {
        id: member.member_id.to_string(),
        instance_id: member.instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        topics: member.subscribed_topic_names.iter().map(|name| name.to_string()).collect(),
        partitions: partitions(&member.assignment),
        target: Some((member.member_epoch, partitions(&member.target_assignment))),
        is_upgraded: (member.member_type >= 0).then_some(member.member_type == 1),
        ..Member::default()
    };
    Ok(Group {
        id: id.to_owned(),
        coordinator,
        state: entry.group_state.to_string(),
        assignor: entry.assignor_name.to_string(),
        epochs: Some(Epochs { group: entry.group_epoch, target_assignment: entry.assignment_epoch }),
        members: entry.members.iter().map(member).collect(),
    })
}

async fn describe_classic(client: &mut Client, coordinator: i32, id: &str) -> Result<Group, Error> {
    let request = DescribeGroupsRequest::default().with_groups(vec![text(id).into()]);
    let response = client.call(To::Node(coordinator), |_| request).await?;
    let entry = response.groups.into_iter().next().ok_or_else(|| Error::new(ResponseError::GroupIdNotFound, None))?;
    check(entry.error_code, entry.error_message.as_ref())?;
    let protocol = &*entry.protocol_type;
    if !["", "consumer"].contains(&protocol) {
        let message = format!("GroupId {id} is not a consumer group ({protocol}).");
        return Err(Error::of_class("java.lang.IllegalArgumentException", message));
    }
    let member = |member: &kafka_protocol::messages::describe_groups_response::DescribedGroupMember| Member {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        topics: subscribed(member.member_metadata.clone()).unwrap_or_default(),
        partitions: assigned(member.member_assignment.clone()).unwrap_or_default(),
        ..Member::default()
    };
    Ok(Group {
        id: id.to_owned(),
        coordinator,
        state: entry.group_state.to_string(),
        assignor: entry.protocol_data.to_string(),
        epochs: None,
        members: entry.members.iter().map(member).collect(),
    })
}

/// Sends DescribeGroups. Up to version 5, the response has the client's authorized operations for a group of any type.
pub async fn describe_with_operations(client: &mut Client, id: &str) -> Result<Option<DescribedGroup>, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let request = |version| {
        DescribeGroupsRequest::default()
            .with_groups(vec![text(id).into()])
            .with_include_authorized_operations(version >= 3)
    };
    let entry = client.call_up_to(To::Node(coordinator), 5, request).await?.groups.pop();
    entry.map(|entry| check(entry.error_code, None).map(|()| entry)).transpose()
}

/// Removes the members of a group. A member that has left in the meantime is no error.
pub async fn remove_members(client: &mut Client, group: &Group) -> Result<(), Error> {
    let members = group.members.iter().map(|member| match &member.instance_id {
        Some(instance_id) => MemberIdentity::default().with_group_instance_id(Some(text(instance_id))),
        None => MemberIdentity::default().with_member_id(text(&member.id)),
    });
    let request = LeaveGroupRequest::default().with_group_id(text(&group.id).into()).with_members(members.collect());

    let response = client.call(To::Node(group.coordinator), |_| request).await?;
    check(response.error_code, None)?;
    let codes = response.members.iter().map(|member| member.error_code);
    codes.filter(|code| *code != ResponseError::UnknownMemberId.code()).try_for_each(|code| check(code, None))
}

/// Deletes a group of any kind that has no members.
pub async fn delete(client: &mut Client, id: &str) -> Result<(), Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![text(id).into()]);
    let response = client.call(To::Node(coordinator), |_| request).await?;
    response.results.iter().try_for_each(|entry| check(entry.error_code, None))
}

/// The partitions in an assignment as consumers of the classic protocol exchange it.
pub(crate) fn assigned(bytes: Bytes) -> Option<Vec<TopicPartition>> {
    let assignment: ConsumerProtocolAssignment = embedded("ConsumerProtocolAssignment", bytes)?;
    let topics = assignment.assigned_partitions.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.topic, *it)));
    Some(partitions.collect())
}

fn subscribed(bytes: Bytes) -> Option<Vec<String>> {
    let subscription: ConsumerProtocolSubscription = embedded("ConsumerProtocolSubscription", bytes)?;
    Some(subscription.topics.iter().map(ToString::to_string).collect())
}

/// Reads a subscription or an assignment of the classic protocol: a version, then the message of this name.
pub fn embedded<M: Decodable>(name: &str, mut bytes: Bytes) -> Option<M> {
    let version = bytes.try_get_i16().ok()?.clamp(0, 3);
    guard::check_named(name, version, &bytes).ok()?;
    M::decode(&mut bytes, version).ok()
}

/// A committed offset and the leader epoch that was committed with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Committed {
    /// The next offset to read.
    pub offset: i64,
    /// The leader epoch of the last record that was read.
    pub leader_epoch: Option<i32>,
}

impl Committed {
    /// An offset whose leader epoch is unknown.
    pub fn at(offset: i64) -> Self {
        Self { offset, leader_epoch: None }
    }
}

/// The next offset to read in each partition.
pub type Positions = BTreeMap<TopicPartition, Committed>;

/// Each committed offset with the metadata that its consumer has added.
pub type Commits = BTreeMap<TopicPartition, (Committed, String)>;

/// The committed offsets of a group.
pub async fn committed(client: &mut Client, id: &str) -> Result<Positions, Error> {
    fetch_offsets(client, id, false).await
}

/// As [`committed`], but fails with a retriable error while a transaction is about to change an offset.
pub(crate) async fn stable_offsets(client: &mut Client, id: &str) -> Result<Positions, Error> {
    fetch_offsets(client, id, true).await
}

async fn fetch_offsets(client: &mut Client, id: &str, require_stable: bool) -> Result<Positions, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let commits = commits_on(client, coordinator, &[id], require_stable).await?.pop();
    let commits = commits.map_or(Ok(Commits::new()), |(_, commits)| commits)?;
    Ok(commits.into_iter().map(|(partition, (committed, _))| (partition, committed)).collect())
}

/// Requests all offsets of these groups from their coordinator. Without `require_stable`, an open transaction causes no
/// error, and its offsets are not among them.
pub async fn commits_on(
    client: &mut Client,
    coordinator: i32,
    mut groups: &[&str],
    require_stable: bool,
) -> Result<Vec<(String, Outcome<Commits>)>, Error> {
    // The responses for one group and for several have the same fields in different types.
    macro_rules! commits_in {
        ($response:expr) => {
            check($response.error_code, None).and_then(|()| {
                let mut commits = Commits::new();
                for topic in &$response.topics {
                    for entry in &topic.partitions {
                        check(entry.error_code, None)?;
                        if entry.committed_offset >= 0 {
                            let leader_epoch = Some(entry.committed_leader_epoch).filter(|epoch| *epoch >= 0);
                            let committed = Committed { offset: entry.committed_offset, leader_epoch };
                            let metadata = entry.metadata.as_deref().unwrap_or_default().to_owned();
                            commits
                                .insert(TopicPartition::new(&topic.name, entry.partition_index), (committed, metadata));
                        }
                    }
                }
                Ok(commits)
            })
        };
    }

    let mut results = Vec::new();
    while let Some(first) = groups.first() {
        let mut count = 1;
        let request = |version| {
            let request = OffsetFetchRequest::default().with_require_stable(require_stable && version >= 7);
            if version < BATCHING_VERSION {
                return request.with_group_id(text(first).into()).with_topics(None);
            }
            count = groups.len().min(GROUPS_PER_REQUEST);
            let entry = |id: &&str| OffsetFetchRequestGroup::default().with_group_id(text(id).into()).with_topics(None);
            request.with_groups(groups[..count].iter().map(entry).collect())
        };
        let response = client.call(To::Node(coordinator), request).await?;
        if response.groups.is_empty() {
            results.push(((*first).to_owned(), commits_in!(response)));
        }
        results.extend(response.groups.iter().map(|group| (group.group_id.to_string(), commits_in!(group))));
        groups = &groups[count..];
    }
    Ok(results)
}

/// Commits offsets for a group without members.
pub async fn commit(client: &mut Client, id: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<(), Error> {
    let commits =
        offsets.iter().map(|(partition, offset)| (partition.clone(), (Committed::at(*offset), String::new())));
    commit_with_metadata(client, id, &commits.collect()).await
}

/// Like [`commit`], with the metadata of each offset.
pub async fn commit_with_metadata(client: &mut Client, id: &str, commits: &Commits) -> Result<(), Error> {
    commit_each(client, id, commits).await?.into_iter().try_for_each(|(_, outcome)| outcome)
}

/// Like [`commit_with_metadata`], with the outcome of each partition. A coordinator may accept some and refuse others.
pub async fn commit_each(
    client: &mut Client,
    id: &str,
    commits: &Commits,
) -> Result<Vec<(TopicPartition, Outcome)>, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let commits = commits.iter().map(|(partition, (committed, metadata))| (partition, (*committed, metadata.as_str())));
    let response = client.call(To::Node(coordinator), |_| commit_request(id, commits)).await?;
    let outcomes = response.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|it| (TopicPartition::new(&topic.name, it.partition_index), check(it.error_code, None)))
    });
    Ok(outcomes.collect())
}

/// Deletes committed offsets.
pub async fn delete_offsets(
    client: &mut Client,
    id: &str,
    partitions: &BTreeSet<TopicPartition>,
) -> Result<BTreeMap<TopicPartition, Outcome>, Error> {
    let coordinator = client.coordinator(Coordinated::Group, id).await?;
    let topics = indexes_by_topic(partitions).map(|(name, indexes)| {
        let partitions =
            indexes.into_iter().map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index));
        OffsetDeleteRequestTopic::default().with_name(name).with_partitions(partitions.collect())
    });
    let request = OffsetDeleteRequest::default().with_group_id(text(id).into()).with_topics(topics.collect());

    let response = client.call(To::Node(coordinator), |_| request).await?;
    check(response.error_code, None)?;
    let outcomes = response.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (TopicPartition::new(&topic.name, it.partition_index), check(it.error_code, None)))
    });
    Ok(outcomes.collect())
}

/// An OffsetCommit request that names no member.
pub(crate) fn commit_request<'a>(
    id: &str,
    commits: impl Iterator<Item = (&'a TopicPartition, (Committed, &'a str))>,
) -> OffsetCommitRequest {
    let topics = by_topic(commits).into_iter().map(|(name, commits)| {
        let partitions = commits.into_iter().map(|(index, (committed, metadata))| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(committed.offset)
                .with_committed_leader_epoch(committed.leader_epoch.unwrap_or(-1))
                .with_committed_metadata(Some(text(metadata)))
        });
        OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect())
    });
    OffsetCommitRequest::default()
        .with_group_id(text(id).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(topics.collect())
}

/// Returns the first error in an OffsetCommit response.
pub(crate) fn check_commit(response: &OffsetCommitResponse) -> Result<(), Error> {
    response.topics.iter().flat_map(|topic| &topic.partitions).try_for_each(|entry| check(entry.error_code, None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_two_brokers_list_is_kept_once() {
        let group = |id| ListedGroup::default().with_group_id(text(id).into());
        let mut groups = vec![group("b"), group("a"), group("b")];
        merge_listings(&mut groups);
        assert_eq!(groups, [group("a"), group("b")]);
    }

    #[test]
    fn a_filter_that_the_broker_lacks_is_refused() {
        assert!(check_filters(3, &["Stable"], &[]).is_err() && check_filters(4, &[], &["Consumer"]).is_err());
        assert!(check_filters(3, &[], &[]).is_ok() && check_filters(4, &["Stable"], &["Classic"]).is_ok());
    }

    #[test]
    fn an_assignment_of_a_classic_consumer_is_read() {
        let mut bytes = vec![0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2];
        bytes.extend([0, 0, 0, 0, 0, 0, 0, 3, 0xff, 0xff, 0xff, 0xff]);
        assert_eq!(assigned(bytes.into()), Some(vec![TopicPartition::new("t", 0), TopicPartition::new("t", 3)]));
        assert_eq!(assigned(Bytes::from_static(b"what Connect sends")), None);
        assert_eq!(assigned(Bytes::new()), None);
    }
}
