//! The pending fetches of one connection, and how partition responses are matched to them.
//!
//! A follower repeats a fetch to report a change, so the leader may respond twice for one position. The second response
//! can arrive after the follower has requested its next position, and must not count as the response to that request.
//!
//! A fetch that opens a stream stays pending after each response that names a next position, and moves to that
//! position.
//!
//! Kafka reads each partition of a session for every request, at the position that was requested last. So a partition
//! without a pending fetch must leave the session. With one request in flight, each response then belongs to the
//! pending fetch of its partition.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use milena_partition_core::FetchPosition;
use milena_protocol::TopicIdPartition;
use milena_protocol::fetch_request::Stream;
use milena_protocol::fetch_response::Continuation;

use super::messages::{PartitionRequest, PartitionResponse};
use crate::replica::partition::Partition;

/// The newest pending fetch of each partition.
#[derive(Default)]
pub(super) struct InFlightFetches {
    open: BTreeMap<TopicIdPartition, InFlightFetch>,
    last_stream: i32,
    /// The partitions that have no pending fetch, and are still in the session of a Kafka leader. `None` for a Milena
    /// leader.
    closed: Option<BTreeSet<TopicIdPartition>>,
}

struct InFlightFetch {
    sent: PartitionRequest,
    /// A weak reference, because the partition may be deleted before the response arrives.
    partition: Weak<Partition>,
    /// The position of the response that the leader sends ahead.
    ahead: Option<FetchPosition>,
}

impl InFlightFetches {
    /// For a connection to a Kafka broker.
    pub(super) fn to_kafka() -> Self {
        Self { closed: Some(BTreeSet::new()), ..Self::default() }
    }

    /// The partitions that the next request must remove from the leader's session.
    pub(super) fn take_forgotten(&mut self) -> Vec<TopicIdPartition> {
        let closed = self.closed.iter_mut().flat_map(std::mem::take);
        closed.filter(|key| !self.open.contains_key(key)).collect()
    }

    /// Call this when the leader has no session. Returns the partitions whose fetches the leader has forgotten.
    pub(super) fn end_session(&mut self) -> Vec<TopicIdPartition> {
        self.closed.iter_mut().for_each(BTreeSet::clear);
        std::mem::take(&mut self.open).into_keys().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether the same fetch is already in flight.
    pub(super) fn has(&self, request: &PartitionRequest) -> bool {
        self.open.get(&request.key).is_some_and(|InFlightFetch { sent, ahead, .. }| {
            let is_awaited = ahead.is_none_or(|ahead| ahead == request.fetch.position());
            sent.fetch == request.fetch && sent.has_readers >= request.has_readers && is_awaited
        })
    }

    /// Records a fetch, and returns it as it must be sent. If a stream continues the log, the fetch reports progress on
    /// that stream. Otherwise it opens a stream if `may_open` is true.
    pub(super) fn add(
        &mut self,
        request: PartitionRequest,
        partition: Weak<Partition>,
        may_open: bool,
    ) -> PartitionRequest {
        let position = request.fetch.position();
        let open = self.open.get(&request.key).filter(|open| open.ahead == Some(position));
        let running = open.filter(|open| open.sent.has_readers >= request.has_readers);
        let stream = match running.and_then(|open| open.sent.stream.id()) {
            Some(id) => Stream::Reports(id),
            None if may_open => {
                self.last_stream = self.last_stream.wrapping_add(1);
                Stream::Opens(self.last_stream)
            }
            None => Stream::None,
        };

        let sent = PartitionRequest { stream, ..request };
        let ahead = matches!(stream, Stream::Reports(_)).then_some(position);
        self.open.insert(request.key, InFlightFetch { sent, partition, ahead });
        sent
    }

    pub(super) fn remove(&mut self, key: &TopicIdPartition) {
        if let (Some(_), Some(closed)) = (self.open.remove(key), &mut self.closed) {
            closed.insert(*key);
        }
    }

    /// Whether the leader sends ahead for this partition.
    pub(super) fn has_stream(&self, key: &TopicIdPartition) -> bool {
        self.open.get(key).is_some_and(|open| open.ahead.is_some())
    }

    /// Returns the partition of a response, and the position that the response was read for. Returns `None` if the
    /// response belongs to an earlier fetch: the response to the newest fetch is still to come.
    pub(super) fn match_response(&mut self, response: &PartitionResponse) -> Option<(Weak<Partition>, FetchPosition)> {
        let Entry::Occupied(mut entry) = self.open.entry(response.key) else { return None };
        let open = entry.get_mut();
        let awaited = open.ahead.unwrap_or(open.sent.fetch.position());
        if let Some(closed) = &mut self.closed {
            closed.insert(response.key);
            return Some((entry.remove().partition, awaited));
        }

        let read_for = response.read_for?;
        // If the leader has replaced this response's stream, the next response that it announces may never come.
        if read_for != awaited || response.next.is_some_and(|next| Some(next.stream) != open.sent.stream.id()) {
            return None;
        }

        if let Some(Continuation { last_fetched_epoch, fetch_offset, .. }) = response.next {
            open.ahead = Some(FetchPosition { fetch_offset, last_fetched_epoch, ..awaited });
        }
        let stays_in_flight = response.keeps_waiting || response.next.is_some();
        let partition = if stays_in_flight { Weak::clone(&open.partition) } else { entry.remove().partition };
        Some((partition, read_for))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
    use milena_partition_core::FollowerFetch;

    use super::super::messages::PartitionResult;
    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition::new(uuid::Uuid::from_u128(7), 3);
    const NEWEST: FetchPosition = FetchPosition { leader_epoch: 2, fetch_offset: 30, last_fetched_epoch: 1 };

    fn at(fetch_offset: i64) -> PartitionRequest {
        let fetch = FollowerFetch {
            replica_id: 1,
            broker_epoch: 1,
            leader_epoch: 2,
            fetch_offset,
            last_fetched_epoch: 1,
            log_start_offset: 0,
            cleaned: 0,
        };
        PartitionRequest { key: KEY, fetch, high_watermark: 0, has_readers: false, stream: Stream::None }
    }

    fn with_one_fetch() -> InFlightFetches {
        let mut in_flight = InFlightFetches::default();
        in_flight.add(at(30), Weak::new(), false);
        in_flight
    }

    fn response(read_for: FetchPosition) -> PartitionResponse {
        let result = PartitionResult::Refused(ResponseError::NotLeaderOrFollower);
        PartitionResponse { key: KEY, read_for: Some(read_for), keeps_waiting: false, next: None, result }
    }

    fn match_response(in_flight: &mut InFlightFetches, response: &PartitionResponse) -> Option<FetchPosition> {
        in_flight.match_response(response).map(|(_, read_for)| read_for)
    }

    /// A response for a high offset was matched to the fetch of offset 0, and a new replica joined without the
    /// beginning of its log.
    #[test]
    fn a_row_for_another_position_leaves_the_newest_fetch_open() {
        let mut in_flight = with_one_fetch();
        for earlier in [
            FetchPosition { fetch_offset: 500, ..NEWEST },
            FetchPosition { last_fetched_epoch: 0, ..NEWEST },
            FetchPosition { leader_epoch: 1, ..NEWEST },
        ] {
            assert_eq!(match_response(&mut in_flight, &response(earlier)), None);
        }
        assert_eq!(
            match_response(&mut in_flight, &PartitionResponse { keeps_waiting: true, ..response(NEWEST) }),
            Some(NEWEST)
        );
        assert_eq!(match_response(&mut in_flight, &response(NEWEST)), Some(NEWEST));
        assert_eq!(match_response(&mut in_flight, &response(NEWEST)), None);
    }

    /// Whether this stream's response from one offset to the next is accepted.
    fn takes(in_flight: &mut InFlightFetches, stream: i32, from: i64, fetch_offset: i64) -> bool {
        let next = Some(Continuation { stream, last_fetched_epoch: 1, fetch_offset });
        match_response(in_flight, &PartitionResponse { next, ..response(at(from).fetch.position()) }).is_some()
    }

    fn send(in_flight: &mut InFlightFetches, request: PartitionRequest, may_open: bool) -> Stream {
        in_flight.add(request, Weak::new(), may_open).stream
    }

    #[test]
    fn a_stream_goes_on_from_row_to_row_until_one_names_no_next() {
        let in_flight = &mut InFlightFetches::default();
        assert_eq!(send(in_flight, at(30), false), Stream::None);
        assert_eq!(send(in_flight, at(30), true), Stream::Opens(1));
        assert!(takes(in_flight, 1, 30, 40) && !takes(in_flight, 1, 30, 40) && takes(in_flight, 1, 40, 50));
        assert_eq!(send(in_flight, at(50), false), Stream::Reports(1));
        assert!(in_flight.has(&at(50)));
        assert!(match_response(in_flight, &response(at(50).fetch.position())).is_some() && in_flight.is_empty());
    }

    #[test]
    fn a_log_that_does_not_end_where_the_stream_goes_on_is_asked_for_again() {
        let in_flight = &mut InFlightFetches::default();
        send(in_flight, at(30), true);
        assert!(takes(in_flight, 1, 30, 40) && !in_flight.has(&at(30)));
        assert_eq!(send(in_flight, at(30), true), Stream::Opens(2));
        assert!(!takes(in_flight, 1, 40, 50) && takes(in_flight, 2, 30, 45));
    }

    /// The leader has dropped the first stream, so the follower would wait for its next response for ever.
    #[test]
    fn a_row_of_a_replaced_stream_is_dropped_although_its_position_fits() {
        let with_readers = PartitionRequest { has_readers: true, ..at(40) };
        for (request, may_open, expected) in
            [(with_readers, true, Stream::Opens(2)), (with_readers, false, Stream::None)]
        {
            let in_flight = &mut InFlightFetches::default();
            send(in_flight, at(30), true);
            assert!(takes(in_flight, 1, 30, 40));
            assert_eq!(send(in_flight, request, may_open), expected);
            assert!(!takes(in_flight, 1, 40, 50));
        }
    }

    /// Kafka would otherwise send the same records with every response.
    #[test]
    fn after_a_row_of_kafka_the_partition_is_named_again_or_forgotten() {
        let (in_flight, of_kafka) =
            (&mut InFlightFetches::to_kafka(), PartitionResponse { read_for: None, ..response(NEWEST) });
        send(in_flight, at(30), false);
        assert_eq!(match_response(in_flight, &of_kafka), Some(NEWEST));
        send(in_flight, at(40), false);
        assert_eq!(in_flight.take_forgotten(), []);

        assert_eq!(match_response(in_flight, &of_kafka), Some(at(40).fetch.position()));
        assert_eq!((in_flight.take_forgotten(), in_flight.take_forgotten()), (vec![KEY], vec![]));
        assert_eq!(match_response(in_flight, &of_kafka), None);

        send(in_flight, at(50), false);
        in_flight.remove(&KEY);
        assert_eq!(in_flight.take_forgotten(), [KEY]);
    }
}
