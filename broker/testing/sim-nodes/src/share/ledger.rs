//! What the members of one share group were told, and the promises that must hold for it.
//!
//! * No record is lost: a member accepts or rejects it, or it reaches the delivery limit.
//! * Within one leadership, a record has one holder until that acknowledges it, or its lock or its session ends.
//! * After a confirmed accept or reject, only an earlier leader may deliver the record again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::process;

pub(super) const DELIVERY_LIMIT: i16 = 5;

/// A partition and an offset.
pub(super) type Place = (i32, i64);
/// A key and a value.
pub(super) type Content = (String, Option<String>);

/// One request and its answer, for one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exchange {
    /// Each session has a number of its own.
    pub(super) session: u64,
    pub(super) sent: Duration,
    /// The epoch in which the broker led the partition, if it did so from the request to the answer.
    pub(super) leader_epoch: Option<i32>,
}

#[derive(Debug, Default)]
struct Fate {
    /// The highest that a member has seen.
    delivery_count: i16,
    /// The last delivery, until its member acknowledges it.
    held: Option<Exchange>,
    /// A member has sent an accept or a reject, and it was not refused.
    is_decided: bool,
    /// When that was first confirmed, and in which leader epoch.
    confirmed: Option<(Duration, i32)>,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    topic: &'static str,
    lock_duration: Duration,
    fates: BTreeMap<Place, Fate>,
    contents: BTreeSet<Content>,
    /// The sessions whose records were delivered again, and when. A broken connection explains that, unless the session goes on.
    robbed: BTreeMap<u64, (Duration, Place)>,
    start_offsets: BTreeMap<i32, i64>,
    /// For each fetch without an answer, the records that it may have acquired.
    unanswered: Vec<(i32, Range<i64>)>,
}

impl Ledger {
    pub(super) fn new(topic: &'static str, lock_duration: Duration) -> Self {
        // The broker's clock counts whole milliseconds.
        Self { topic, lock_duration: lock_duration.saturating_sub(Duration::from_millis(2)), ..Self::default() }
    }

    pub(super) fn on_delivery(&mut self, place: Place, content: Content, delivery_count: i16, exchange: Exchange) {
        let (topic, now, fate) = (self.topic, process::now(), self.fates.entry(place).or_default());
        assert!((1..=DELIVERY_LIMIT).contains(&delivery_count), "delivery {delivery_count} of {place:?} in {topic}");
        if let Some((confirmed, leader_epoch)) = fate.confirmed {
            assert!(
                exchange.sent < confirmed,
                "{place:?} of {topic} was finished at {confirmed:?} in leader epoch {leader_epoch}, and comes again: {exchange:?}"
            );
        }

        if let Some(held) = fate.held.replace(exchange)
            && held.leader_epoch.is_some()
            && held.leader_epoch == exchange.leader_epoch
            && now < held.sent.min(exchange.sent) + self.lock_duration
        {
            self.robbed.entry(held.session).or_insert((now, place));
        }
        fate.delivery_count = fate.delivery_count.max(delivery_count);
        self.contents.insert(content);
    }

    /// A request that was sent at this time has found its session.
    pub(super) fn on_session_alive(&self, session: u64, sent: Duration) {
        if let Some((at, place)) = self.robbed.get(&session) {
            assert!(sent < *at, "{place:?} of {} had two holders at {at:?}", self.topic);
        }
    }

    /// A member is about to acknowledge a record.
    pub(super) fn on_giving_back(&mut self, place: Place, session: u64) {
        self.fates.entry(place).or_default().held.take_if(|held| held.session == session);
    }

    /// An accept or a reject may have taken effect. `confirmed_in` is the leader epoch if it is known to have.
    pub(super) fn on_decision(&mut self, place: Place, confirmed_in: Option<i32>) {
        let fate = self.fates.entry(place).or_default();
        fate.is_decided = true;
        fate.confirmed = fate.confirmed.or(confirmed_in.map(|leader_epoch| (process::now(), leader_epoch)));
    }

    pub(super) fn on_start_offset(&mut self, partition: i32, offset: i64) {
        self.start_offsets.insert(partition, offset.max(self.start_offset(partition)));
    }

    /// The group's start offset is at least this.
    pub(super) fn start_offset(&self, partition: i32) -> i64 {
        self.start_offsets.get(&partition).copied().unwrap_or(0)
    }

    pub(super) fn on_unanswered_fetch(&mut self, partition: i32, offsets: Range<i64>) {
        self.unanswered.push((partition, offsets));
    }

    /// Whether the broker has a reason not to deliver this record again.
    pub(super) fn may_be_finished(&self, place @ (partition, offset): Place) -> bool {
        let fate = self.fates.get(&place);
        let unseen = || self.unanswered.iter().filter(|lost| lost.0 == partition && lost.1.contains(&offset)).count();
        fate.is_some_and(|fate| fate.is_decided)
            || fate.map_or(0, |fate| fate.delivery_count) as usize + unseen() >= DELIVERY_LIMIT as usize
    }

    /// The groups read only committed records.
    pub(super) fn check_committed(&self, committed: &[Content]) {
        let committed: BTreeSet<_> = committed.iter().collect();
        let aborted = self.contents.iter().find(|content| !committed.contains(content));
        assert_eq!(aborted, None, "the share group was given an aborted record of {}", self.topic);
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let confirmed = self.fates.values().filter(|fate| fate.confirmed.is_some()).count();
        let at_limit = self.fates.values().filter(|fate| fate.delivery_count == DELIVERY_LIMIT).count();
        let (topic, delivered) = (self.topic, self.fates.len());
        write!(formatter, "share group {topic}: {delivered} delivered, {confirmed} confirmed, {at_limit} at the limit")
    }
}
