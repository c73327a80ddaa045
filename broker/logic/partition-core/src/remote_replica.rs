//! The leader's state for one follower: its log end offset, and when it was last caught up.
//!
//! A follower counts as caught up in two cases: it fetches at the leader's log end, or it has reached the log end that
//! the leader had at its previous fetch. Without the second rule, a follower that is always one batch behind under
//! constant load would leave the ISR. Source: `kafka.cluster.Replica.updateFetchStateOrThrow`.
//!
//! In a stream, a follower reports many times in a round trip, and is always several reports behind. So the leader also keeps an
//! earlier log end until the follower has reached it.

use std::ops::Range;

use milena_protocol::{Offset, Timestamp};

use crate::follower::FollowerFetch;

/// The offsets that a follower has reported in this leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerLog {
    /// The follower's broker id.
    pub id: i32,
    pub is_in_sync: bool,
    /// From its log start to its log end; `None` before its first fetch.
    pub offsets: Option<Range<Offset>>,
}

impl FollowerLog {
    /// Whether the follower may have any of these offsets.
    pub fn may_have(&self, wanted: &Range<Offset>) -> bool {
        self.offsets.as_ref().is_none_or(|own| own.start.max(wanted.start) < own.end.min(wanted.end))
    }
}

/// One follower, as of its last fetch in this leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RemoteReplica {
    /// The broker's epoch at that fetch; -1 before the first.
    pub(crate) broker_epoch: i64,
    pub(crate) log_start_offset: Offset,
    /// -1 before the first fetch.
    pub(crate) log_end_offset: Offset,
    /// The follower has compacted its log below this offset.
    pub(crate) cleaned: Offset,
    /// The log start and end offsets in the follower's last fetch, even if that fetch failed.
    pub(crate) offsets: Option<(Offset, Offset)>,
    pub(crate) last_caught_up_ms: Timestamp,
    /// The leader's log end at that fetch.
    last: CatchUpTarget,
    /// An earlier log end of the leader. It is replaced only when the follower has reached it.
    earlier: CatchUpTarget,
}

/// A follower that reaches this offset has all that the leader had at this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CatchUpTarget {
    offset: Offset,
    time_ms: Timestamp,
}

impl CatchUpTarget {
    const NONE: Self = Self { offset: -1, time_ms: Timestamp::MIN };
}

impl RemoteReplica {
    /// A follower that has not fetched yet. An in-sync follower counts as caught up now, so it has time for its first
    /// fetch. Any other follower must not hold back the high watermark.
    pub(crate) fn new(is_in_sync: bool, now: Timestamp) -> RemoteReplica {
        RemoteReplica {
            broker_epoch: -1,
            log_start_offset: -1,
            log_end_offset: -1,
            cleaned: 0,
            offsets: None,
            last_caught_up_ms: if is_in_sync { now } else { Timestamp::MIN },
            last: CatchUpTarget::NONE,
            earlier: CatchUpTarget::NONE,
        }
    }

    pub(crate) fn on_fetch(&mut self, fetch: &FollowerFetch, leader_end_offset: Offset, now: Timestamp) {
        if self.broker_epoch != fetch.broker_epoch {
            self.last = CatchUpTarget::NONE;
            self.earlier = CatchUpTarget::NONE;
        }

        let current = CatchUpTarget { offset: leader_end_offset, time_ms: now };
        for target in [current, self.last, self.earlier] {
            if fetch.fetch_offset >= target.offset {
                self.last_caught_up_ms = self.last_caught_up_ms.max(target.time_ms);
            }
        }
        self.last = current;
        if fetch.fetch_offset >= self.earlier.offset {
            self.earlier = current;
        }

        self.broker_epoch = fetch.broker_epoch;
        self.log_start_offset = fetch.log_start_offset;
        self.log_end_offset = fetch.fetch_offset;
        self.cleaned = fetch.cleaned;
    }

    /// The leader's log grows beyond `end_before`. A follower at that offset was caught up until now, even if its
    /// last fetch is old: it does not fetch an idle partition again.
    pub(crate) fn on_append(&mut self, end_before: Offset, now: Timestamp) {
        if self.log_end_offset == end_before {
            self.last_caught_up_ms = self.last_caught_up_ms.max(now);
        }
    }

    /// Whether the follower is at the leader's log end, or was caught up within `replica.lag.time.max.ms`.
    pub(crate) fn is_caught_up(&self, leader_end_offset: Offset, now: Timestamp, lag_time_max_ms: i64) -> bool {
        self.log_end_offset == leader_end_offset || now.saturating_sub(self.last_caught_up_ms) <= lag_time_max_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fetch(fetch_offset: Offset) -> FollowerFetch {
        FollowerFetch {
            replica_id: 2,
            broker_epoch: 7,
            leader_epoch: 1,
            fetch_offset,
            last_fetched_epoch: -1,
            log_start_offset: 0,
            cleaned: 0,
        }
    }

    #[test]
    fn a_follower_that_is_always_one_batch_behind_keeps_pace() {
        let mut replica = RemoteReplica::new(true, 0);
        let mut end = 0;
        for now in (0..100_000).step_by(500) {
            end += 10;
            replica.on_fetch(&fetch(end - 10), end, now);
            assert!(replica.is_caught_up(end, now, 1_000), "at {now}");
        }
    }

    /// Under a steady load such a follower left the ISR, and a new one never joined it.
    #[test]
    fn a_follower_whose_reports_are_a_round_trip_old_keeps_pace_and_a_slower_one_does_not() {
        for (records_per_ms, keeps_pace) in [(2, true), (1, false)] {
            let mut replica = RemoteReplica::new(true, 0);
            for now in (100..=10_000).step_by(10) {
                replica.on_fetch(&fetch((now - 100) * records_per_ms), now * 2, now);
            }
            assert_eq!(replica.is_caught_up(20_000, 10_000, 250), keeps_pace);
        }
    }

    #[test]
    fn only_a_follower_that_reaches_the_previous_end_in_the_same_incarnation_keeps_pace() {
        for (fetch_offset, broker_epoch, keeps_pace) in [(10, 7, true), (9, 7, false), (10, 8, false)] {
            let mut replica = RemoteReplica::new(false, 0);
            replica.on_fetch(&fetch(5), 10, 100);
            replica.on_fetch(&FollowerFetch { broker_epoch, ..fetch(fetch_offset) }, 20, 200);
            assert_eq!(replica.is_caught_up(20, 200, 1_000), keeps_pace);
        }
    }

    /// The clock may have begun a moment ago.
    #[test]
    fn one_that_is_not_in_sync_is_behind_until_it_has_fetched() {
        assert!(!RemoteReplica::new(false, 0).is_caught_up(10, 0, 1_000));
        assert!(RemoteReplica::new(true, 0).is_caught_up(10, 1_000, 1_000));
    }

    #[test]
    fn an_idle_partition_leaves_its_followers_in_sync() {
        let mut replica = RemoteReplica::new(true, 0);
        replica.on_fetch(&fetch(10), 10, 100);
        replica.on_append(10, 90_000);
        assert!(replica.is_caught_up(11, 91_000, 1_000), "it had everything until then");
        replica.on_append(11, 91_500);
        assert!(!replica.is_caught_up(12, 91_500, 1_000), "and has not come for the rest");
    }

    #[test]
    fn one_that_stands_still_falls_behind() {
        let mut replica = RemoteReplica::new(true, 0);
        replica.on_fetch(&fetch(5), 10, 100);
        assert!(replica.is_caught_up(10, 1_000, 1_000));
        replica.on_fetch(&fetch(5), 10, 1_100);
        assert!(!replica.is_caught_up(10, 1_101, 1_000));
        replica.on_fetch(&fetch(10), 10, 1_200);
        assert!(replica.is_caught_up(10, 9_000, 1_000), "it has everything, however long ago it said so");
    }
}
