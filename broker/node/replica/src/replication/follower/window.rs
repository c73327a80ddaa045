//! How many requests a fetcher keeps in flight. Pure.
//!
//! Usually one request waits at the leader, and a second one reports changes. With high latency, that leaves the link
//! empty for most of a round trip. So the fetcher opens streams when a large response arrives quickly, and adds a
//! request for each such response that continues a stream. A slow response removes one: the link or a disk is
//! saturated, and more requests would only queue up in front of other partitions.
//!
//! All requests in flight together have the byte and partition limits of two requests.
//!
//! A Kafka leader gets one request at a time, because its partition responses do not name the position that they were
//! read for.
//!
//! With one Fetch response per round trip, a round trip of 50 ms would limit a partition to 20 MB/s. In a stream, the
//! high watermark still advances only when the follower reports that it has written the records.
//!
//! * The leader stops sending ahead when it has no more records, or when it rejects the log end offset that the
//!   follower reports. It also stops if the follower has reported no progress for 40 responses.
//! * A follower asks for no stream while `follower.replication.throttled.rate` applies to its replica.
//!   `leader.replication.throttled.rate` also limits the records that are sent ahead.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The requests in flight without streams.
const SIZE_DEFAULT: usize = 2;
/// The leader reads no further request while 64 wait for their responses.
const REQUESTS_MAX: usize = 32;
/// A response is quick if it arrives within this many round trips.
const QUICK_ROUND_TRIPS: u32 = 3;

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct Window {
    /// `replica.fetch.response.max.bytes`
    response_bytes: usize,
    /// `replica.fetch.max.bytes`
    partition_bytes: usize,
    /// When each request in flight was sent, and its byte limit.
    sent: VecDeque<(Instant, usize)>,
    /// The shortest time that a response has taken.
    round_trip: Duration,
    /// Maximum requests in flight. The last one is reserved for reporting changes.
    size: usize,
    /// Whether the last response was large and quick.
    is_latency_bound: bool,
    /// Whether the leader gets one request at a time.
    is_single: bool,
}

impl Window {
    pub(super) fn new(response_bytes: usize, partition_bytes: usize) -> Self {
        Self {
            response_bytes,
            partition_bytes,
            sent: VecDeque::new(),
            round_trip: Duration::MAX,
            size: SIZE_DEFAULT,
            is_latency_bound: false,
            is_single: false,
        }
    }

    /// A window for one request at a time.
    pub(super) fn single(response_bytes: usize) -> Self {
        Self { is_single: true, ..Self::new(response_bytes, response_bytes) }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.sent.len()
    }

    /// The next request's share of a `limit` that would apply to each of two requests.
    pub(super) fn share(&self, limit: usize) -> usize {
        (limit * SIZE_DEFAULT / self.size).max(1)
    }

    /// The byte limit of the next response.
    pub(super) fn next_response_bytes(&self) -> usize {
        self.share(self.response_bytes)
    }

    /// The byte limit of all responses in flight together.
    pub(super) fn bytes_max(&self) -> usize {
        SIZE_DEFAULT * self.response_bytes
    }

    /// Whether another request may be sent.
    pub(super) fn has_capacity(&self) -> bool {
        if self.is_single {
            return self.sent.is_empty();
        }
        let bytes = || self.sent.iter().map(|(_, bytes)| bytes).sum::<usize>() + self.next_response_bytes();
        self.sent.len() < SIZE_DEFAULT || (self.sent.len() < self.size && bytes() <= self.bytes_max())
    }

    /// Whether a request should be sent even without a partition, so that the leader can send ahead.
    pub(super) fn needs_empty_request(&self) -> bool {
        self.is_latency_bound && self.sent.len() + 1 < self.size && self.has_capacity()
    }

    /// Whether the round trip limits the rate.
    pub(super) fn wants_streams(&self) -> bool {
        self.is_latency_bound || self.size > SIZE_DEFAULT
    }

    pub(super) fn on_request(&mut self, now: Instant) {
        self.sent.push_back((now, self.next_response_bytes()));
    }

    /// Records that the oldest request has got a response with `bytes` of records.
    pub(super) fn on_response(&mut self, bytes: usize, continues_stream: bool, now: Instant) {
        let Some((sent, limit)) = self.sent.pop_front() else { return };
        let took = now.saturating_duration_since(sent);
        self.round_trip = self.round_trip.min(took);
        let is_large = bytes > limit.min(self.partition_bytes) / 2;
        self.is_latency_bound = is_large && !self.is_single && took < self.round_trip * QUICK_ROUND_TRIPS;

        // The limit of each response must allow a whole partition response.
        let size_max =
            (SIZE_DEFAULT * self.response_bytes / self.partition_bytes.max(1)).clamp(SIZE_DEFAULT, REQUESTS_MAX);
        let size = if self.is_latency_bound && continues_stream { self.size + 1 } else { self.size - 1 };
        self.size = size.clamp(SIZE_DEFAULT, size_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSE_BYTES: usize = 1 << 20;

    /// Copies 1,000 responses over a link. Returns the responses per second, the most requests in flight, and the
    /// longest time of a response.
    fn copy(round_trip_ms: f64, response_ms: f64, has_streams: bool) -> (f64, usize, Duration) {
        let [round_trip, transfer] = [round_trip_ms, response_ms].map(|ms| Duration::from_secs_f64(ms / 1e3));
        let (mut window, start) = (Window::new(10 * RESPONSE_BYTES, RESPONSE_BYTES), Instant::now());
        window.on_request(start - round_trip);
        window.on_response(0, false, start);

        let (mut now, mut most, mut longest) = (start, 0, Duration::ZERO);
        for _ in 0..1_000 {
            let is_stream = has_streams && window.wants_streams();
            if window.has_capacity() {
                window.on_request(now);
            }
            while window.needs_empty_request() {
                window.on_request(now);
            }
            assert!(window.sent.iter().map(|(_, bytes)| bytes).sum::<usize>() <= 20 * RESPONSE_BYTES);
            most = most.max(window.in_flight());

            let sent = window.sent[0].0;
            now = now.max(sent + round_trip) + transfer;
            longest = longest.max(now - sent);
            window.on_response(RESPONSE_BYTES, is_stream, now);
        }
        (1_000.0 / (now - start).as_secs_f64(), most, longest)
    }

    #[test]
    fn a_long_link_is_kept_full() {
        let (responses_a_second, ..) = copy(50.0, 5.0, true);
        assert!(responses_a_second > 180.0, "{responses_a_second} of 200");
    }

    #[test]
    fn a_short_link_a_narrow_one_and_an_earlier_release_get_one_request_at_a_time() {
        for (round_trip_ms, response_ms, has_streams) in [(0.2, 1.0, true), (50.0, 1_000.0, true), (50.0, 5.0, false)] {
            assert_eq!(
                copy(round_trip_ms, response_ms, has_streams).1,
                1,
                "{round_trip_ms} ms, {response_ms} ms for a row"
            );
        }
    }

    #[test]
    fn a_full_link_delays_other_partitions_by_few_round_trips() {
        let (responses_a_second, _, longest) = copy(50.0, 20.0, true);
        assert!(
            responses_a_second > 3.0 * copy(50.0, 20.0, false).0 && longest < Duration::from_millis(300),
            "{responses_a_second} of 50, {longest:?}"
        );
    }
}
