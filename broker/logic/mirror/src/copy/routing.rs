//! Tracks the leader of a partition at the source, and whether the source's topic is still the mirrored one.
//!
//! One broker's Metadata may be stale, or empty after a start.
//! So a listing fails the copy only if it persists and all brokers agree.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::MetadataResponse;
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, errors, kafka_uuid};
use uuid::Uuid;

/// How long a listing must persist before it fails the copy.
const DOUBT_MS: i64 = 5_000;

/// The topic id, leader and leader epoch of a partition at the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Route {
    /// Nil if the source has no topic ids.
    pub topic_id: Uuid,
    /// The broker, or -1.
    pub leader: i32,
    /// Its leader epoch, or -1.
    pub leader_epoch: LeaderEpoch,
}

/// A partition's entry in the Metadata of one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    /// The partition exists.
    Found(Route),
    /// The partition does not exist. A user without Describe gets `Refused` instead, whether the topic exists or not.
    Missing,
    /// Another error code.
    Refused(i16),
}

/// From which brokers of the source a copy needs Metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MetadataNeed {
    /// The copy has a route, and needs no Metadata.
    Nothing,
    /// The Metadata of one broker.
    AnyBroker,
    /// The Metadata of every broker that responds.
    AllBrokers,
}

/// One broker's Metadata, for looking up partitions.
#[derive(Debug)]
pub struct Listings<'a> {
    errors: BTreeMap<&'a str, i16>,
    routes: BTreeMap<(&'a str, i32), Route>,
}

impl<'a> Listings<'a> {
    /// `response` must belong to a request that names its topics.
    pub fn new(response: &'a MetadataResponse) -> Self {
        let (mut errors, mut routes) = (BTreeMap::new(), BTreeMap::new());
        for topic in &response.topics {
            let Some(name) = topic.name.as_ref().map(|name| name.0.as_str()) else { continue };
            errors.insert(name, topic.error_code);
            for partition in &topic.partitions {
                let (leader, leader_epoch) = (partition.leader_id.0, partition.leader_epoch);
                routes.insert(
                    (name, partition.partition_index),
                    Route { topic_id: topic.topic_id, leader, leader_epoch },
                );
            }
        }
        Self { errors, routes }
    }

    /// Looks up one partition.
    pub fn of(&self, topic: &str, index: i32) -> Listing {
        match self.errors.get(topic).copied() {
            Some(0) => self.routes.get(&(topic, index)).map_or(Listing::Missing, |route| Listing::Found(*route)),
            Some(code) if code == ResponseError::UnknownTopicOrPartition.code() => Listing::Missing,
            code => Listing::Refused(code.unwrap_or(ResponseError::UnknownServerError.code())),
        }
    }
}

/// The effect of new listings on a copy.
pub(super) enum Verdict {
    Unchanged,
    /// There is a new route.
    Routed,
    /// There is no route for now.
    Unclear(String),
    /// The source no longer has the partition.
    Lost(String),
}

#[derive(Debug)]
pub(super) struct Routing {
    /// Nil until the source names an id.
    topic_id: Uuid,
    /// The last route, also after it has failed.
    last: Option<Route>,
    is_usable: bool,
    doubt: Option<Doubt>,
}

/// A listing that would fail the copy, or whose leader lacks our records.
#[derive(Debug, Clone, Copy)]
struct Doubt {
    listing: Listing,
    since_ms: i64,
    is_confirmed: bool,
}

impl Routing {
    pub(super) fn new(topic_id: Uuid) -> Self {
        Self { topic_id, last: None, is_usable: false, doubt: None }
    }

    pub(super) fn route(&self) -> Option<Route> {
        self.last.filter(|_| self.is_usable)
    }

    pub(super) fn last_leader(&self) -> Option<i32> {
        self.last.map(|route| route.leader)
    }

    pub(super) fn forget_route(&mut self) {
        self.is_usable = false;
    }

    pub(super) fn has_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// Whether all brokers have confirmed the doubted listing.
    pub(super) fn is_certain(&self) -> bool {
        self.doubt.is_some_and(|doubt| doubt.is_confirmed)
    }

    /// The leader's log is too short. It may be a former leader.
    pub(super) fn doubt_leader(&mut self, now_ms: i64) {
        if let Some(route) = self.last {
            self.raise_doubt(Listing::Found(route), now_ms);
        }
    }

    pub(super) fn trust(&mut self) {
        self.doubt = None;
    }

    pub(super) fn on_listings(&mut self, listings: &[Listing], are_all: bool, now_ms: i64) -> Verdict {
        let rank = |listing: &Listing| match *listing {
            Listing::Found(route) if self.is_ours(route) => (2, route.leader_epoch),
            Listing::Refused(_) => (1, 0),
            Listing::Found(_) | Listing::Missing => (0, 0),
        };
        let Some(best) = listings.iter().copied().max_by_key(rank) else { return Verdict::Unchanged };
        let is_agreed = are_all && listings.iter().all(|listing| *listing == best);
        self.doubt = self.doubt.filter(|doubt| doubt.listing == best);
        if let Some(doubt) = &mut self.doubt {
            doubt.is_confirmed = is_agreed && now_ms - doubt.since_ms >= DOUBT_MS;
        }

        let bad_news = match best {
            Listing::Found(route) if self.is_ours(route) => return self.on_route(route, now_ms),
            Listing::Refused(_) if self.is_usable => return Verdict::Unchanged,
            Listing::Refused(code) => return Verdict::Unclear(describe_error(code)),
            Listing::Missing => {
                "the source has deleted the topic, or has created it again without this partition".to_owned()
            }
            Listing::Found(route) => format!(
                "the source has deleted the topic and created it again: its id is now {}, and was {} before",
                kafka_uuid::encode(route.topic_id),
                kafka_uuid::encode(self.topic_id)
            ),
        };
        self.raise_doubt(best, now_ms);
        if self.is_certain() { Verdict::Lost(bad_news) } else { Verdict::Unclear(format!("it seems that {bad_news}")) }
    }

    fn on_route(&mut self, route: Route, now_ms: i64) -> Verdict {
        let newest = self.last.map_or(NO_LEADER_EPOCH, |last| last.leader_epoch);
        let is_older = route.leader_epoch < newest;
        if self.is_usable && (is_older || self.last == Some(route)) {
            return Verdict::Unchanged;
        }
        if route.leader < 0 {
            return Verdict::Unclear("the partition has no leader at the source".to_owned());
        }
        if is_older && !self.is_certain() {
            self.raise_doubt(Listing::Found(route), now_ms);
            let epoch = route.leader_epoch;
            return Verdict::Unclear(format!(
                "the source reports leader epoch {epoch}, but reported the higher epoch {newest} earlier"
            ));
        }

        if self.topic_id.is_nil() {
            self.topic_id = route.topic_id;
        }
        (self.last, self.is_usable) = (Some(route), true);
        Verdict::Routed
    }

    fn is_ours(&self, route: Route) -> bool {
        self.topic_id.is_nil() || route.topic_id.is_nil() || route.topic_id == self.topic_id
    }

    fn raise_doubt(&mut self, listing: Listing, now_ms: i64) {
        if self.doubt.is_none_or(|doubt| doubt.listing != listing) {
            self.doubt = Some(Doubt { listing, since_ms: now_ms, is_confirmed: false });
        }
    }
}

/// Explains an error code of the source.
pub(super) fn describe_error(code: i16) -> String {
    let is_denied = code == ResponseError::TopicAuthorizationFailed.code();
    let cure = if is_denied { ": the mirror's user needs Read and Describe on the topic" } else { "" };
    format!("the source returned {}{cure}", errors::name(code))
}
