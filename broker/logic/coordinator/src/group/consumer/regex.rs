//! Subscriptions by regular expression: which topics they match.
//!
//! Members share their patterns. All patterns of a group are resolved together, between the heartbeats, so a member
//! learns its topics from a later heartbeat. The work is bounded: matching takes linear time ([`re2`](crate::re2)), and
//! one step compares one pattern with a limited number of topics. Source:
//! `GroupMetadataManager.maybeUpdateRegularExpressions`, `TopicRegexResolver`.

use std::sync::Arc;

use imbl::{OrdMap, Vector};
use milena_metadata::authorizer::Requester;
use milena_metadata::image::MetadataImage;
use milena_protocol::Timestamp;

use crate::group::GroupMoment;
use crate::group::error::GroupError;
use crate::group::record::{ConsumerGroupMemberMetadataValue, RegularExpressionValue};
use crate::re2::Pattern;
use crate::shard::{Client, Millis};
use crate::small_map::SmallMap;
use crate::weight::{Weigh, WeighedSmallMap};

/// The least time between two refreshes.
const REFRESH_MIN_INTERVAL_MS: i64 = 10_000;

/// Patterns with the topics that they match. They are resolved together, so any entry has the time of the last
/// resolution.
pub(super) type ResolvedRegexes = WeighedSmallMap<Arc<RegularExpressionValue>>;

/// Bytes of a subscribed topic without its name.
pub(super) const TOPIC_WEIGHT: usize = 180;

impl Weigh for RegularExpressionValue {
    fn weight(&self) -> usize {
        self.topics.iter().map(|topic| TOPIC_WEIGHT + topic.len()).sum()
    }
}

/// A running resolution of all patterns of a group.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    /// When the next step is due.
    pub(super) due: Millis,
    /// The metadata's version at the beginning.
    version: i64,
    /// When it began.
    timestamp: Timestamp,
    /// The client whose request began it. Topics that it may not describe do not match.
    requester: Option<Requester>,
    /// Patterns to resolve; the first is being resolved.
    pending: Vector<Arc<str>>,
    /// The first pattern, compiled; `None` before its first step.
    pattern: Option<Pattern>,
    /// The topics before this one have been compared with it.
    next_topic: Arc<str>,
    /// The topics that it matches so far.
    topics: Vector<Arc<str>>,
    /// The patterns that are already resolved, with their topics.
    resolved: OrdMap<Arc<str>, Vector<Arc<str>>>,
}

/// The pattern that a member subscribes to.
pub(super) fn subscribed(metadata: &ConsumerGroupMemberMetadataValue) -> Option<&Arc<str>> {
    metadata.subscribed_topic_regex.as_ref().filter(|regex| !regex.is_empty())
}

/// Whether a pattern can be used.
pub(super) fn check(regex: &Arc<str>) -> Result<(), GroupError> {
    match Pattern::compile(regex) {
        Ok(_) => Ok(()),
        Err(error) => Err(GroupError::InvalidRegularExpression { regex: Arc::clone(regex), reason: error.to_string() }),
    }
}

impl Resolution {
    /// Begins a resolution if the last one is not recent, and there is a reason: a new or unresolved pattern, a new
    /// topic, or the end of the refresh interval. `resolved` is from before the current heartbeat, as in Kafka.
    pub(super) fn begin(
        subscribed: &SmallMap<Arc<str>, usize>,
        resolved: &ResolvedRegexes,
        is_new_pattern: bool,
        newest_topics_version: i64,
        client: &Client,
        at: GroupMoment<'_>,
    ) -> Option<Self> {
        let last = resolved.values().next();
        let is_older_than = |interval_ms: i64| {
            last.is_none_or(|last| at.wall.saturating_sub(last.timestamp).saturating_abs() > interval_ms)
        };
        if subscribed.is_empty() || !is_older_than(REFRESH_MIN_INTERVAL_MS) {
            return None;
        }
        // Every resolved pattern has a subscriber, so the counts show whether a pattern is unresolved.
        let is_needed = is_new_pattern
            || subscribed.len() != resolved.len()
            || last.map_or(0, |last| last.version) < newest_topics_version
            || is_older_than(at.settings.group_consumer_regex_refresh_interval_ms.into());
        is_needed.then(|| Self {
            due: at.now,
            version: at.image.offset,
            timestamp: at.wall,
            requester: client.requester.clone(),
            pending: subscribed.keys().cloned().collect(),
            pattern: None,
            next_topic: "".into(),
            topics: Vector::new(),
            resolved: OrdMap::new(),
        })
    }

    /// Compares the first pending pattern with some topics.
    pub(super) fn step(&mut self, image: &MetadataImage) {
        let Some(regex) = self.pending.front() else { return };
        // A heartbeat with an invalid pattern is rejected, but a later release may have accepted and stored this one.
        let pattern = self.pattern.take().or_else(|| Pattern::compile(regex).ok());
        let mut rest = image.topics.iter_from(&self.next_topic);
        if let Some(pattern) = &pattern {
            for topic in rest.by_ref().take(pattern.topics_per_step()) {
                let is_visible = |requester: &Requester| requester.may_describe_topic(image, &topic.name);
                if pattern.matches(&topic.name) && self.requester.as_ref().is_none_or(is_visible) {
                    self.topics.push_back(Arc::clone(&topic.name));
                }
            }
        }
        if let Some(topic) = rest.next().filter(|_| pattern.is_some()) {
            self.next_topic = Arc::clone(&topic.name);
            self.pattern = pattern;
        } else {
            self.resolved.insert(Arc::clone(regex), std::mem::take(&mut self.topics));
            self.pending.pop_front();
            self.next_topic = "".into();
        }
    }

    /// The topics of each pattern; `None` while a pattern is pending.
    pub(super) fn result(&self) -> Option<Vec<(Arc<str>, RegularExpressionValue)>> {
        let Self { version, timestamp, .. } = *self;
        let resolved = self.resolved.iter().map(|(regex, topics)| {
            (Arc::clone(regex), RegularExpressionValue { topics: topics.iter().cloned().collect(), version, timestamp })
        });
        self.pending.is_empty().then(|| resolved.collect())
    }
}
