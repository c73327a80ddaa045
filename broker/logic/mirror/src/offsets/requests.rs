//! Builds the requests for the offsets of the source's groups, and parses their responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId, MetadataResponse, OffsetFetchRequest,
    OffsetFetchResponse, describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
};
use kafka_protocol::protocol::StrBytes;
use milena_protocol::TopicIdPartition;
use milena_protocol::types::NO_LEADER_EPOCH;
use uuid::Uuid;

use super::{Offsets, SourceOffset};

/// The first version of OffsetFetch with many groups (KIP-709).
pub const MANY_GROUPS: i16 = 8;
/// The last version of OffsetFetch that names topics.
pub const TOPIC_NAMES: i16 = 9;

/// Maximum topics in [`Committed::topics_not_copied`].
const NAMED_MAX: usize = 5;

/// The source's result for one group.
pub type GroupResult = Result<Committed, ResponseError>;
/// Gives the id of a topic here, if this partition of it is mirrored.
pub type Find<'a> = &'a dyn Fn(&str, i32) -> Option<Uuid>;

/// The offsets of one group at the source.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// The offsets in mirrored partitions.
    pub offsets: Offsets,
    /// The number of offsets in other partitions.
    pub partitions_not_copied: usize,
    /// The first topics of those partitions.
    pub topics_not_copied: Vec<String>,
}

/// The group coordinators of the source. ListGroups omits a group that has no coordinator.
#[derive(Debug, PartialEq, Eq)]
pub enum Coordinators {
    /// The leader and its epoch for each partition of `__consumer_offsets`. There is none before the first group.
    All(BTreeMap<i32, (i32, i32)>),
    /// This partition has no leader.
    Lacking(i32),
    /// The source does not describe the topic to this user.
    Hidden,
}

impl Coordinators {
    /// Explains why the list of groups may be incomplete with `Hidden`.
    pub const HIDDEN: &str = "the mirror's user has no Describe permission on __consumer_offsets at the source, so \
        the mirror cannot check that all group coordinators are up. If a coordinator is down, its groups may be \
        missing";

    /// Parses the response to a Metadata request for `__consumer_offsets` alone.
    pub fn of(response: &MetadataResponse) -> Self {
        let Some(topic) = response.topics.first() else { return Self::Hidden };
        match ResponseError::try_from_code(topic.error_code) {
            None | Some(ResponseError::UnknownTopicOrPartition) => {}
            Some(ResponseError::LeaderNotAvailable) => return Self::Lacking(0),
            Some(_) => return Self::Hidden,
        }
        let mut leaders = BTreeMap::new();
        for partition in &topic.partitions {
            if !response.brokers.iter().any(|broker| broker.node_id == partition.leader_id) {
                return Self::Lacking(partition.partition_index);
            }
            leaders.insert(partition.partition_index, (partition.leader_id.0, partition.leader_epoch));
        }
        Self::All(leaders)
    }
}

/// Topic, partition, error code, offset, leader epoch and metadata.
type OffsetEntry<'a> = (&'a str, i32, i16, i64, i32, Option<&'a str>);

/// Requests all offsets of the groups, or only of the first group in an old version. Offsets of open transactions are
/// not returned, and do not delay the response.
pub fn committed_request(groups: &[Arc<str>], version: i16) -> OffsetFetchRequest {
    let mut ids = groups.iter().map(|name| GroupId(StrBytes::from_string(name.to_string())));
    if version < MANY_GROUPS {
        return OffsetFetchRequest::default().with_group_id(ids.next().unwrap_or_default()).with_topics(None);
    }
    let groups = ids.map(|id| OffsetFetchRequestGroup::default().with_group_id(id).with_topics(None));
    OffsetFetchRequest::default().with_groups(groups.collect())
}

/// Returns the result for each group that [`committed_request`] has named.
pub fn committed(
    groups: &[Arc<str>],
    version: i16,
    response: &OffsetFetchResponse,
    find: Find<'_>,
) -> Vec<GroupResult> {
    // The two forms of the response have the same fields in different types.
    macro_rules! entries {
        ($topics:expr) => {
            $topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(move |partition| {
                    let (offset, leader_epoch) = (partition.committed_offset, partition.committed_leader_epoch);
                    (
                        topic.name.as_str(),
                        partition.partition_index,
                        partition.error_code,
                        offset,
                        leader_epoch,
                        partition.metadata.as_deref(),
                    )
                })
            })
        };
    }

    if version < MANY_GROUPS {
        return vec![offsets(response.error_code, entries!(response.topics), find)];
    }
    let by_group: BTreeMap<&str, _> = response.groups.iter().map(|group| (group.group_id.as_str(), group)).collect();
    let result_of = |name: &Arc<str>| -> GroupResult {
        let group = by_group.get(&**name).ok_or(ResponseError::UnknownServerError)?;
        offsets(group.error_code, entries!(group.topics), find)
    };
    groups.iter().map(result_of).collect()
}

/// Asks for all start offsets of the share groups.
pub fn start_offsets_request(groups: &[Arc<str>]) -> DescribeShareGroupOffsetsRequest {
    let groups = groups
        .iter()
        .map(|name| RequestedGroup::default().with_group_id(GroupId(name.to_string().into())).with_topics(None));
    DescribeShareGroupOffsetsRequest::default().with_groups(groups.collect())
}

/// Returns the result for each share group.
pub fn start_offsets(
    groups: &[Arc<str>],
    response: &DescribeShareGroupOffsetsResponse,
    find: Find<'_>,
) -> Vec<GroupResult> {
    let by_group: BTreeMap<&str, _> = response.groups.iter().map(|group| (group.group_id.as_str(), group)).collect();
    let result_of = |name: &Arc<str>| -> GroupResult {
        let group = by_group.get(&**name).ok_or(ResponseError::UnknownServerError)?;
        let entries = group.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| {
                (
                    topic.topic_name.as_str(),
                    partition.partition_index,
                    partition.error_code,
                    partition.start_offset,
                    NO_LEADER_EPOCH,
                    None,
                )
            })
        });
        offsets(group.error_code, entries, find)
    };
    groups.iter().map(result_of).collect()
}

fn offsets<'a>(error_code: i16, entries: impl Iterator<Item = OffsetEntry<'a>>, find: Find<'_>) -> GroupResult {
    let mut found = Committed::default();
    match ResponseError::try_from_code(error_code) {
        None => {}
        // The group was deleted after it was listed.
        Some(ResponseError::GroupIdNotFound) => return Ok(found),
        Some(error) => return Err(error),
    }

    for (topic, index, error_code, offset, leader_epoch, metadata) in entries {
        let Some(topic_id) = find(topic, index) else {
            if offset >= 0 {
                let topics = &mut found.topics_not_copied;
                found.partitions_not_copied += 1;
                if topics.len() < NAMED_MAX && topics.iter().all(|named| named != topic) {
                    topics.push(format!("{topic:.249}"));
                }
            }
            continue;
        };
        if let Some(error) = ResponseError::try_from_code(error_code) {
            return Err(error);
        }
        if offset >= 0 {
            let metadata = Arc::from(metadata.unwrap_or_default());
            found
                .offsets
                .insert(TopicIdPartition::new(topic_id, index), SourceOffset { offset, leader_epoch, metadata });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::messages::offset_fetch_response::{
        OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
    };
    use kafka_protocol::protocol::Encodable as _;

    use super::*;

    fn groups() -> [Arc<str>; 3] {
        ["a", "b", "c"].map(Arc::from)
    }

    fn find(topic: &str, _: i32) -> Option<Uuid> {
        (topic == "mirrored").then_some(Uuid::max())
    }

    #[test]
    fn every_version_asks_for_all_topics_and_does_not_wait_for_transactions() {
        for version in 2..=TOPIC_NAMES {
            let request = committed_request(&groups(), version);
            request.encode(&mut bytes::BytesMut::new(), version).unwrap();
            let all = request.groups.iter().filter(|group| group.topics.is_none()).count();
            let expected = if version < MANY_GROUPS { (true, 0) } else { (false, 3) };
            assert_eq!((request.topics.is_none(), all), expected);
            assert!(!request.require_stable);
        }
    }

    #[test]
    fn only_committed_offsets_of_mirrored_partitions_count() {
        let topic = |name: &'static str| {
            let entries = [(0, 7), (1, -1)].map(|(index, offset)| {
                OffsetFetchResponsePartition::default().with_partition_index(index).with_committed_offset(offset)
            });
            let name = TopicName(StrBytes::from_static_str(name));
            OffsetFetchResponseTopic::default().with_name(name).with_partitions(entries.into())
        };
        let response = OffsetFetchResponse::default().with_topics(vec![topic("other"), topic("mirrored")]);
        let [Ok(found)] = &committed(&groups(), 7, &response, &find)[..] else { panic!("one answer") };
        let offsets: Vec<_> = found.offsets.iter().map(|(partition, it)| (*partition, it.offset)).collect();
        assert_eq!(offsets, [(TopicIdPartition::new(Uuid::max(), 0), 7)]);
        assert_eq!((found.partitions_not_copied, &found.topics_not_copied[..]), (1, &["other".to_owned()][..]));
    }

    #[test]
    fn each_group_gets_its_own_error_and_a_missing_one_is_no_empty_one() {
        let group = |name: &'static str, error: ResponseError| {
            let id = GroupId(StrBytes::from_static_str(name));
            OffsetFetchResponseGroup::default().with_group_id(id).with_error_code(error.code())
        };
        let by_group = vec![group("b", ResponseError::GroupIdNotFound), group("a", ResponseError::NotCoordinator)];
        assert_eq!(
            committed(&groups(), 9, &OffsetFetchResponse::default().with_groups(by_group), &find),
            [Err(ResponseError::NotCoordinator), Ok(Committed::default()), Err(ResponseError::UnknownServerError)]
        );
    }
}
