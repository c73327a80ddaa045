//! The positions that a Kafka follower has sent in its fetch session (KIP-227). Pure.
//!
//! Kafka sends a partition again only after its position has changed, but a partition response ends the leader's wait.
//! So at the follower's next request, the leader itself repeats the fetch of each partition that got a response.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::fetch_request::{FetchPartition, FetchRequest};
use milena_protocol::{Offset, TopicIdPartition};

/// The last fetch of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Named {
    /// As the follower sent it.
    pub requested: FetchPartition,
    /// The last high watermark that was sent to the follower. The follower does not report which one it knows.
    pub high_watermark: Offset,
}

/// The partitions of one session.
#[derive(Debug, Default)]
pub struct NamedPositions {
    named: BTreeMap<TopicIdPartition, Named>,
    /// The partitions that have no waiting fetch.
    due: BTreeSet<TopicIdPartition>,
}

impl NamedPositions {
    /// Returns the fetches to handle now. Every earlier wait for these partitions and for the forgotten ones must end first.
    pub fn on_request(&mut self, request: &FetchRequest) -> Vec<(TopicIdPartition, Named)> {
        for topic in &request.topics {
            for &requested in &topic.partitions {
                let key = TopicIdPartition::new(topic.id, requested.index);
                self.named.entry(key).or_insert(Named { requested, high_watermark: -1 }).requested = requested;
                self.due.insert(key);
            }
        }
        for key in forgotten(request) {
            self.named.remove(&key);
        }
        std::mem::take(&mut self.due).into_iter().filter_map(|key| Some((key, *self.named.get(&key)?))).collect()
    }

    /// Records that the response includes this partition.
    pub fn on_partition_response(&mut self, key: TopicIdPartition, high_watermark: Offset) {
        if let Some(named) = self.named.get_mut(&key) {
            named.high_watermark = high_watermark;
            self.due.insert(key);
        }
    }
}

/// The partitions that a request removes from its session.
pub fn forgotten(request: &FetchRequest) -> impl Iterator<Item = TopicIdPartition> {
    request
        .forgotten
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| TopicIdPartition::new(topic.id, *index)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use milena_protocol::fetch_request::{FetchTopic, Replica, Stream};
    use uuid::Uuid;

    use super::*;

    /// The index, the fetch offset and the known high watermark of each fetch that a request leads to.
    fn fetches(positions: &mut NamedPositions, named: &[(i32, Offset)], forgotten: &[i32]) -> Vec<(i32, i64, i64)> {
        let partition = |&(index, fetch_offset): &(i32, Offset)| FetchPartition {
            index,
            current_leader_epoch: 0,
            fetch_offset,
            last_fetched_epoch: 0,
            log_start_offset: 0,
            max_bytes: 1,
            high_watermark: Offset::MAX,
            cleaned: 0,
            has_readers: false,
            stream: Stream::None,
        };
        let (name, id) = (Arc::<str>::default, Uuid::from_u128(7));
        let request = FetchRequest {
            replica: Replica::NONE,
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: 1,
            isolation_level: 0,
            session_id: 1,
            session_epoch: 1,
            topics: vec![FetchTopic { name: name(), id, partitions: named.iter().map(partition).collect() }],
            forgotten: vec![FetchTopic { name: name(), id, partitions: forgotten.to_vec() }],
            rack_id: name(),
        };
        let due = positions.on_request(&request).into_iter();
        due.map(|(key, named)| (key.partition, named.requested.fetch_offset, named.high_watermark)).collect()
    }

    #[test]
    fn an_answered_partition_is_fetched_again_once_at_its_newest_position() {
        let positions = &mut NamedPositions::default();
        assert_eq!(fetches(positions, &[(0, 5), (1, 6), (2, 7)], &[]), [(0, 5, -1), (1, 6, -1), (2, 7, -1)]);
        assert_eq!(fetches(positions, &[], &[]), []);

        (0..3).for_each(|index| positions.on_partition_response(TopicIdPartition::new(Uuid::from_u128(7), index), 4));
        assert_eq!(fetches(positions, &[(1, 9)], &[2]), [(0, 5, 4), (1, 9, 4)]);
        assert_eq!(fetches(positions, &[(2, 0)], &[]), [(2, 0, -1)]);
    }
}
