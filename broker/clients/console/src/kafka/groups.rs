//! Groups and their lag.
//!
//! The console looks up a coordinator only for a group that a broker has listed. Otherwise the lookup could create
//! `__consumer_offsets`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use kafka_protocol::messages::{describe_groups_response::DescribedGroup, list_groups_response::ListedGroup};
use milena_client::{
    Client, Error, GroupKind, TopicPartition, by_topic,
    groups::{Group, Member, describe_with_operations, list_on, merge_listings},
    lag::Standing,
    timestamp,
};

use super::{
    cluster::{Layout, Offsets},
    log::{Flow, Reader},
};
use crate::{pool::Pool, unread::Unread, visit::missing};

/// The groups of the brokers that respond.
pub(crate) struct Listing {
    /// The groups, sorted by id.
    pub(crate) groups: Vec<ListedGroup>,
    /// The brokers that failed to list their groups.
    pub(crate) failures: Vec<(i32, Error)>,
}

pub(crate) async fn list(pool: &Pool) -> Result<Listing, Error> {
    let send_request = async |client: &mut Client, broker| list_on(client, broker, &[], &[]).await;
    let brokers = Layout::read(pool, Some(&[])).await?.brokers;

    let mut listing = Listing { groups: Vec::new(), failures: Vec::new() };
    for (broker, outcome) in pool.read_each(brokers.into_keys(), send_request).await {
        match outcome {
            Ok(groups) => listing.groups.extend(groups),
            Err(error) => listing.failures.push((broker, error)),
        }
    }
    merge_listings(&mut listing.groups);
    Ok(listing)
}

/// Returns the group with this id. Fails if it does not exist.
pub(crate) async fn find(pool: &Pool, id: &str) -> Result<ListedGroup, Error> {
    let Listing { groups, mut failures } = list(pool).await?;
    let doubt = if pool.absent().is_empty() { "" } else { " Its coordinator may also be on an absent node." };
    let absent = || missing(format!("This group does not exist, or you are not authorized to describe it.{doubt}"));
    let found = groups.into_iter().find(|group| **group.group_id == *id);
    found.ok_or_else(|| failures.pop().map_or_else(absent, |(_, error)| error))
}

/// Sends a request about a group, unless it was denied before. A user with Describe on the cluster can list all groups,
/// but may lack the right to describe some of them.
async fn read<T>(
    pool: &Pool,
    group: &ListedGroup,
    send_request: impl AsyncFn(&mut Client) -> Result<T, Error>,
) -> Result<T, Error> {
    pool.unless_denied(&format!("group {}", &**group.group_id), pool.read(send_request)).await
}

pub(crate) async fn standing(pool: &Pool, group: &ListedGroup) -> Result<Standing, Error> {
    read(pool, group, async |client| Box::pin(Standing::read(client, GroupKind::of(group), &group.group_id)).await)
        .await
}

pub(crate) async fn describe(pool: &Pool, group: &ListedGroup) -> Result<Group, Error> {
    read(pool, group, async |client| Box::pin(GroupKind::of(group).describe(client, &group.group_id)).await).await
}

/// Describes a group of any type, with the user's authorized operations.
pub(crate) async fn describe_classic(pool: &Pool, group: &ListedGroup) -> Result<DescribedGroup, Error> {
    let entry = read(pool, group, async |client| describe_with_operations(client, &group.group_id).await).await?;
    entry.ok_or_else(|| missing("The group no longer exists."))
}

/// The columns of a group in the list of groups.
pub(crate) struct Summary {
    pub(crate) members: Option<usize>,
    pub(crate) topics: Vec<String>,
    /// The total lag. `None` if the group has no committed offsets or an end offset is unknown.
    pub(crate) lag: Option<i64>,
    /// The offsets from the group's position to the end, for each partition with a lag.
    pub(super) behind: Vec<(TopicPartition, Range<i64>)>,
}

/// Returns a summary of each group whose coordinator responds in time. With a `topic`, only that topic's lag counts.
pub(crate) async fn summaries(pool: &Pool, groups: &[&ListedGroup], topic: Option<&str>) -> BTreeMap<String, Summary> {
    let one = async |group: &&ListedGroup| {
        let standing = standing(pool, group).await.ok()?;
        let members = describe(pool, group).await.ok().map(|group| group.members);
        Some((group.group_id.to_string(), members, standing))
    };
    let time_is_over = tokio::time::sleep(Duration::from_secs(6));
    let found: Vec<_> = stream::iter(groups).map(one).buffer_unordered(4).take_until(time_is_over).collect().await;

    let partitions: BTreeSet<_> =
        found.iter().flatten().flat_map(|(.., standing)| standing.positions.keys().cloned()).collect();
    let ends = match Layout::around(pool, &partitions).await {
        Ok(layout) => layout.offsets(pool, &partitions, timestamp::LATEST).await,
        Err(_) => Offsets::new(),
    };
    let summary = |(id, members, standing): (String, Option<Vec<Member>>, Standing)| {
        let assigned = members.iter().flatten().flat_map(|member| &member.partitions);
        let topics: BTreeSet<_> = standing.positions.keys().chain(assigned).map(|it| it.topic.clone()).collect();
        let lag = match topic {
            Some(topic) => {
                let mut lags =
                    standing.positions.keys().filter(|it| it.topic == topic).map(|it| standing.lag(it, &ends));
                lags.try_fold(None, |sum: Option<i64>, lag| Some(Some(sum.unwrap_or(0).saturating_add(lag?)))).flatten()
            }
            None => standing.total_lag(&ends),
        };
        let behind = standing.positions.iter().filter(|(it, _)| topic.is_none_or(|topic| it.topic == topic));
        let behind = behind.filter(|(it, _)| standing.lag(it, &ends).is_some_and(|lag| lag > 0));
        let behind = behind.filter_map(|(it, position)| Some((it.clone(), position.offset..*ends.get(it)?))).collect();
        let (members, topics) = (members.map(|members| members.len()), topics.into_iter().collect());
        (id, Summary { members, topics, lag, behind })
    };
    found.into_iter().flatten().map(summary).collect()
}

/// Reads the first record of each range. Omits partitions that cannot be read in time.
pub(crate) async fn unread(
    pool: &Pool,
    layout: &Layout,
    ranges: &BTreeMap<TopicPartition, Range<i64>>,
) -> BTreeMap<TopicPartition, Unread> {
    let mut found = BTreeMap::new();
    let read = async {
        for (name, ranges) in by_topic(ranges) {
            let read = format!("records of {name}");
            let Some(topic) = layout.topics.get(name).filter(|_| pool.check_denial(&read).is_ok()) else { continue };
            let mut reader = Reader::new(topic, ranges.iter().map(|(index, it)| (*index, (*it).clone())).collect());
            reader.partition_bytes = 4096;
            while !reader.is_done() {
                reader
                    .step(pool, |entry| {
                        if entry.marker.is_some() && !entry.is_unreadable() {
                            return Flow::Continue;
                        }
                        found.insert(TopicPartition::new(name, entry.partition), Unread::Since(entry.record.timestamp));
                        Flow::NextPartition
                    })
                    .await;
            }
            reader.failures.values().for_each(|(_, error)| pool.note_denial(&read, error));
            for (index, _) in ranges.iter().filter(|(index, _)| !reader.failures.contains_key(index)) {
                found.entry(TopicPartition::new(name, *index)).or_insert(Unread::Markers);
            }
        }
    };
    _ = tokio::time::timeout(Duration::from_secs(3), read).await;
    found
}
