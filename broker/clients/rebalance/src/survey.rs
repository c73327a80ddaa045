//! Reads the layout of a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use kafka_protocol::messages::{ApiKey, MetadataResponse, describe_log_dirs_response::DescribeLogDirsResult};
use milena_client::{
    Client, Error, ResponseError, To, TopicPartition, brokers,
    configs::{self, Config, Detail, Resource},
    reassignments,
};

use crate::{
    layout::{Broker, Layout, Partition, State},
    refusal,
};

pub(crate) const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// The state of the cluster as the brokers report it.
pub(crate) struct Survey {
    pub(crate) layout: Layout,
    /// Whether a log dir holds a topic that this user may not describe. The layout lacks such topics.
    pub(crate) has_hidden_topics: bool,
}

/// Reads all brokers and partitions, with sizes, free disk space and running reassignments.
pub(crate) async fn survey(client: &mut Client, keep_free_percent: u8) -> Result<Survey, Error> {
    let ongoing = reassignments::ongoing(client).await?;
    client.operation("describeLogDirs", async |client| attempt(client, &ongoing, keep_free_percent).await).await
}

async fn attempt(
    client: &mut Client,
    ongoing: &reassignments::Ongoing,
    keep_free_percent: u8,
) -> Result<Survey, Error> {
    refresh_brokers(client).await?;
    let metadata = client.metadata(None).await?;
    if let Some(id) = brokers::without_listener(&metadata).first() {
        return Err(refusal(format!(
            "Broker {id} is running, but does not have the listener that this command connects to. Use a listener that \
             all brokers have."
        )));
    }
    let mut layout = layout_of(&metadata);

    let mut sizes = BTreeMap::<TopicPartition, u64>::new();
    for broker in &mut layout.brokers {
        let dirs = brokers::log_dirs(client, broker.id).await?;
        for (name, bytes) in replica_sizes(&dirs) {
            let largest = sizes.entry(name).or_default();
            *largest = bytes.max(*largest);
        }
        match available_space(&dirs, &cordoned(client, broker.id).await?, keep_free_percent) {
            Some(bytes) => broker.available_bytes = bytes,
            None => broker.state = State::Cordoned,
        }
    }
    add_absent_brokers(client, &mut layout).await?;

    for partition in &mut layout.partitions {
        partition.bytes = sizes.remove(&partition.name).unwrap_or_default();
        if let Some(reassignment) = ongoing.get(&partition.name) {
            partition.is_moving = true;
            partition.adding.clone_from(&reassignment.adding);
            partition.removing.clone_from(&reassignment.removing);
            partition.replicas =
                reassignment.replicas.iter().copied().filter(|id| !reassignment.removing.contains(id)).collect();
            for broker in layout.brokers.iter_mut().filter(|broker| reassignment.adding.contains(&broker.id)) {
                broker.available_bytes = broker.available_bytes.saturating_sub(partition.bytes);
            }
        }
    }

    // The remaining logs belong to topics that are new, deleted or hidden by ACLs.
    let unlisted: BTreeSet<&str> = sizes.keys().map(|name| &*name.topic).collect();
    let entries = client.metadata(Some(&Vec::from_iter(unlisted))).await?.topics;
    Ok(Survey {
        layout,
        has_hidden_topics: entries
            .iter()
            .any(|entry| entry.error_code == ResponseError::TopicAuthorizationFailed.code()),
    })
}

/// Marks the brokers that accept no new replicas. Skips a broker whose log dirs or configs this user cannot read.
pub(crate) async fn note_cordons(client: &mut Client, layout: &mut Layout) {
    for broker in &mut layout.brokers {
        if let (Ok(dirs), Ok(cordoned)) =
            (brokers::log_dirs(client, broker.id).await, cordoned(client, broker.id).await)
            && available_space(&dirs, &cordoned, 0).is_none()
        {
            broker.state = State::Cordoned;
        }
    }
}

/// Refreshes the client's list of running brokers, and returns their ids.
pub(crate) async fn refresh_brokers(client: &mut Client) -> Result<Vec<i32>, Error> {
    client.topics(Some(&[]), false).await?;
    Ok(client.cluster().await?.nodes.keys().copied().collect())
}

/// Builds a layout from Metadata alone: the running brokers have unlimited disk space, and the partitions have size 0.
pub(crate) fn layout_of(metadata: &MetadataResponse) -> Layout {
    let mut layout = Layout::default();
    for entry in &metadata.brokers {
        let rack = entry.rack.as_ref().map(ToString::to_string);
        layout.brokers.push(Broker { id: entry.node_id.0, rack, state: State::Open, available_bytes: u64::MAX });
    }
    for topic in &metadata.topics {
        let name = topic.name.clone().unwrap_or_default();
        layout.partitions.extend(topic.partitions.iter().map(|entry| Partition {
            name: TopicPartition::new(&name, entry.partition_index),
            replicas: entry.replica_nodes.iter().map(|id| id.0).collect(),
            leader: Some(entry.leader_id.0).filter(|id| *id >= 0),
            bytes: 0,
            is_moving: false,
            adding: Vec::new(),
            removing: Vec::new(),
        }));
    }

    layout.brokers.sort_by_key(|broker| broker.id);
    layout.partitions.sort_by(|one, other| one.name.cmp(&other.name));
    layout
}

/// Adds the brokers that do not run: fenced ones, and unregistered ones that partitions still name.
async fn add_absent_brokers(client: &mut Client, layout: &mut Layout) -> Result<(), Error> {
    // Kafka lists fenced brokers since 4.0.
    let lists_fenced = serves(client, ApiKey::DescribeCluster, 2).await?;
    let registered = if lists_fenced { client.describe_cluster(true).await?.brokers } else { Vec::new() };

    let mut racks: BTreeMap<i32, Option<String>> =
        layout.partitions.iter().flat_map(|partition| &partition.replicas).map(|id| (*id, None)).collect();
    racks.extend(registered.iter().map(|entry| (entry.broker_id.0, entry.rack.as_ref().map(ToString::to_string))));
    for (id, rack) in racks {
        if layout.broker(id).is_none() {
            layout.brokers.push(Broker { id, rack, state: State::Down, available_bytes: 0 });
        }
    }
    layout.brokers.sort_by_key(|broker| broker.id);
    Ok(())
}

/// Whether the brokers serve this version of a request.
pub(crate) async fn serves(client: &mut Client, key: ApiKey, version: i16) -> Result<bool, Error> {
    let apis = client.api_versions(To::Any).await?.api_keys;
    Ok(apis.iter().any(|api| api.api_key == key as i16 && api.max_version >= version))
}

/// Returns the sizes of the replicas in the log dirs of one broker.
pub(crate) fn replica_sizes(dirs: &[DescribeLogDirsResult]) -> impl Iterator<Item = (TopicPartition, u64)> {
    dirs.iter().flat_map(|dir| &dir.topics).flat_map(|topic| {
        let entries = topic.partitions.iter().filter(|entry| !entry.is_future_key);
        entries
            .map(|entry| (TopicPartition::new(&topic.name, entry.partition_index), entry.partition_size.max(0) as u64))
    })
}

/// Reads a broker's `cordoned.log.dirs`.
async fn cordoned(client: &mut Client, id: i32) -> Result<String, Error> {
    let entries = configs(client, id, &[CORDONED_LOG_DIRS]).await?;
    Ok(entries.into_iter().find_map(|entry| entry.value).map(|value| value.to_string()).unwrap_or_default())
}

/// Reads some configs of a broker.
pub(crate) async fn configs(client: &mut Client, id: i32, keys: &[&str]) -> Result<Vec<Config>, Error> {
    let mut entries = configs::describe(client, &Resource::broker(id), Detail::Keys(keys)).await??;
    entries.retain(|entry| keys.contains(&&*entry.name));
    Ok(entries)
}

/// Returns how many bytes a broker may receive, or `None` if none of its log dirs accepts new replicas.
fn available_space(dirs: &[DescribeLogDirsResult], cordoned: &str, keep_free_percent: u8) -> Option<u64> {
    let is_cordoned = |dir: &DescribeLogDirsResult| {
        cordoned.split(',').map(str::trim).any(|entry| entry == "*" || Path::new(entry) == Path::new(&*dir.log_dir))
    };
    let open = dirs.iter().filter(|dir| dir.error_code == 0 && !is_cordoned(dir));

    // Log dirs with the same total and usable bytes share a disk. A broker that does not know them reports -1.
    let disks: BTreeSet<(i64, i64)> = open.map(|dir| (dir.total_bytes, dir.usable_bytes)).collect();
    let spare = |&(total, usable): &(i64, i64)| match (u64::try_from(total), u64::try_from(usable)) {
        (Ok(total), Ok(usable)) => usable.saturating_sub((total / 100).saturating_mul(keep_free_percent.into())),
        _ => u64::MAX,
    };

    // The broker chooses the log dir of a new replica without regard to free space, so the fullest disk is the limit.
    disks.iter().map(spare).min().map(|least| least.saturating_mul(disks.len() as u64))
}

#[cfg(test)]
mod tests {
    use milena_client::text;

    use super::*;

    #[test]
    fn the_fullest_open_disk_limits_the_room_of_a_broker() {
        let dir = |path: &str, usable| {
            DescribeLogDirsResult::default().with_log_dir(text(path)).with_total_bytes(1000).with_usable_bytes(usable)
        };
        let dirs = [dir("/a", 300), dir("/b", 900), dir("/c", 900), dir("/failed", 0).with_error_code(56)];

        assert_eq!(available_space(&dirs, "", 10), Some(400));
        assert_eq!(available_space(&dirs, "/x, /a/", 10), Some(800));
        assert_eq!(available_space(&dirs, "", 50), Some(0));
        assert_eq!(available_space(&dirs, "*", 10), None);
        assert_eq!(available_space(&[dir("/a", -1)], "", 10), Some(u64::MAX));
    }
}
