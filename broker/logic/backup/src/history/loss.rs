//! The offsets that a topic has lost between two points, and whether its retention explains that.
//!
//! Retention deletes whole segments, so a quiet topic often loses most of its records at once. The size of a loss
//! therefore proves nothing. It is an accident only if the retention would have kept some of the lost records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use milena_protocol::{Offset, Timestamp};
use serde::{Deserialize, Serialize};

use crate::chunk::{Chunk, Extent};
use crate::manifest::Topic;
use crate::object::Name;
use crate::partition::Saved;
use crate::restore::NO_LIMIT;

/// The limits of a topic's retention. `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<i64>,
}

/// The extents of some topics, which show the age and the size of their records.
#[derive(Debug, Default)]
pub struct Extents {
    chunks: BTreeSet<Name>,
    topics: BTreeMap<String, Chains>,
}

/// A topic's extents, by partition and chain.
type Chains = BTreeMap<(i32, u64), Vec<Extent>>;

/// One topic in one point.
#[derive(Debug, Clone)]
pub(super) struct State {
    pub(super) id: String,
    pub(super) retention: Retention,
    /// Whether `cleanup.policy` has `delete`.
    deletes: bool,
    partitions: Vec<Option<Saved>>,
}

impl Retention {
    /// Raises the topic's limits to these. Returns the configs that have changed.
    pub fn raise(self, topic: &mut Topic) -> Vec<String> {
        let own = Self::of(topic);
        let raised = own.longest(self);
        let mut changed = Vec::new();
        for (key, own, raised) in [("retention.ms", own.ms, raised.ms), ("retention.bytes", own.bytes, raised.bytes)] {
            if own != raised {
                let value = raised.map_or_else(|| NO_LIMIT.to_owned(), |limit| limit.to_string());
                changed.push(format!("{key}={value}"));
                topic.configs.insert(key.to_owned(), value);
            }
        }
        changed
    }

    pub(super) fn longest(self, other: Self) -> Self {
        let higher = |own: Option<i64>, other: Option<i64>| Some(own?.max(other?));
        Self { ms: higher(self.ms, other.ms), bytes: higher(self.bytes, other.bytes) }
    }

    fn of(topic: &Topic) -> Self {
        let limit = |key| topic.config(key).and_then(|value| value.parse::<i64>().ok()).filter(|limit| *limit >= 0);
        if deletes(topic) {
            Self { ms: limit("retention.ms"), bytes: limit("retention.bytes") }
        } else {
            Self::default()
        }
    }
}

impl Extents {
    /// Adds a chunk, unless another index has listed it already.
    pub fn add(&mut self, chunk: Chunk) {
        if self.chunks.insert(chunk.object.name) {
            let chains = self.topics.entry(chunk.topic).or_default();
            for extent in chunk.extents {
                chains.entry((extent.partition, extent.chain)).or_default().push(extent);
            }
        }
    }

    pub(super) fn of(&self, topic: &str) -> &Chains {
        static NONE: Chains = Chains::new();
        self.topics.get(topic).unwrap_or(&NONE)
    }

    /// Whether the topic has a record from before this time.
    pub(super) fn begin_before(&self, topic: &str, state: &State, time_ms: Timestamp) -> bool {
        let saved = (0..).zip(&state.partitions).filter_map(|(index, saved)| Some((index, (*saved)?)));
        let mut extents = saved.flat_map(|(index, saved)| within(self.of(topic), index, saved));
        extents.any(|extent| extent.oldest_ms.is_some_and(|oldest_ms| oldest_ms < time_ms))
    }
}

impl State {
    pub(super) fn of(topic: &Topic) -> Self {
        let partitions = topic.partitions.iter().map(|partition| partition.saved).collect();
        Self { id: topic.id.clone(), retention: Retention::of(topic), deletes: deletes(topic), partitions }
    }

    /// By partition.
    pub(super) fn offsets(&self) -> impl Iterator<Item = Range<Offset>> {
        self.partitions.iter().map(|saved| saved.map_or(0..0, |saved| saved.start..saved.end))
    }

    /// Whether this is the same topic. If the source has no topic ids, only fewer partitions show a new one.
    pub(super) fn is_continued_by(&self, later: &Self) -> bool {
        self.id == later.id && self.partitions.len() <= later.partitions.len()
    }

    /// Whether the topic has records, and a lower limit later.
    pub(super) fn is_lowered_in(&self, later: &Self) -> bool {
        later.retention.longest(self.retention) != later.retention && count(self.offsets()) > 0
    }

    /// Whether a mark may lie between the two. A quarter is enough, because a loss may begin before this point.
    pub(super) fn differs(&self, later: &Self) -> bool {
        let pairs = || self.offsets().zip(later.offsets());
        !self.is_continued_by(later)
            || self.retention != later.retention
            || pairs().any(|(old, new)| new.end < old.end)
            || count(pairs().map(|(old, new)| old.start..new.start)) > count(self.offsets()) / 4
    }

    pub(super) fn covers(&self, offsets: &[Range<Offset>]) -> bool {
        let has = |(own, other): (Range<Offset>, &Range<Offset>)| {
            other.is_empty() || own.start <= other.start && other.end <= own.end
        };
        self.partitions.len() >= offsets.len() && self.offsets().zip(offsets).all(has)
    }

    /// The number of offsets that the later point lacks.
    pub(super) fn lost_in(&self, later: &Self) -> i64 {
        count(self.pairs(later).flat_map(|(_, old, new)| self.lost(later, old, new)))
    }

    /// Those among them that this retention would have kept. `times` are those of the two points.
    pub(super) fn lost_early(
        &self,
        later: &Self,
        retention: Retention,
        times: Range<Timestamp>,
        chains: Option<&Chains>,
    ) -> i64 {
        // The margin is for clocks that differ, and for sizes that the broker counts in another way.
        let with_margin = |limit: i64| limit - limit / 10;
        let kept_from_ms = retention.ms.map(|ms| times.end.saturating_sub(with_margin(ms)));
        let is_young = |extent: &&Extent| extent.oldest_ms > kept_from_ms;

        count(self.pairs(later).flat_map(|(index, old, new)| {
            // Retention by size leaves at least its limit. Retention by time stops at the first young record.
            let size =
                chains.map(|chains| within(chains, index, new).map(|it| it.size as i64).fold(0, i64::saturating_add));
            let is_full = retention.bytes.zip(size).is_some_and(|(bytes, size)| size >= with_margin(bytes));
            let kept_from = match (kept_from_ms, chains) {
                _ if is_full => old.end,
                (Some(time_ms), _) if times.start <= time_ms => old.end,
                (Some(_), Some(chains)) => {
                    within(chains, index, old).filter(is_young).map(|extent| extent.start).min().unwrap_or(old.end)
                }
                _ => old.start,
            };
            let [head, tail] = self.lost(later, old, new);
            [head.start.max(kept_from)..head.end, tail]
        }))
    }

    /// The partitions that both points have saved.
    fn pairs(&self, later: &Self) -> impl Iterator<Item = (i32, Saved, Saved)> {
        let pairs = (0..).zip(self.partitions.iter().zip(&later.partitions));
        pairs.filter_map(|(index, (old, new))| Some((index, (*old)?, (*new)?)))
    }

    /// The offsets that one partition has lost at its start, and at its end.
    fn lost(&self, later: &Self, old: Saved, new: Saved) -> [Range<Offset>; 2] {
        let is_compaction = !self.deletes && !later.deletes && new.start < new.end;
        let start = if is_compaction { old.start } else { new.start.min(old.end) };
        [old.start..start, new.end.max(old.start)..old.end]
    }
}

/// The number of offsets in these ranges.
pub(super) fn count(ranges: impl Iterator<Item = Range<Offset>>) -> i64 {
    ranges.map(|range| range.end.saturating_sub(range.start).max(0)).fold(0, i64::saturating_add)
}

fn deletes(topic: &Topic) -> bool {
    topic.config("cleanup.policy").is_none_or(|policy| policy.contains("delete"))
}

/// The extents with offsets of this range.
fn within(chains: &Chains, partition: i32, saved: Saved) -> impl Iterator<Item = &Extent> {
    let extents = chains.get(&(partition, saved.chain)).into_iter().flatten();
    extents.filter(move |extent| extent.start.max(saved.start) < extent.end.min(saved.end))
}
