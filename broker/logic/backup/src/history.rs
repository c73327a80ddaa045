//! The history of each topic: where it was replaced, was deleted, or lost most of its records at once.
//!
//! A [`Mark`] comes from comparing a point with the few before it. The writer stores the result in the point, so a
//! restore finds the marks without reading manifests. A reader makes the same comparison for points that lack it.
//!
//! * A mark names the point that gives back the most of what was lost, even if the loss took several points.
//! * Unchanged retention, compaction and the repartition topics of Kafka Streams cause no mark.
//! * Only [`History::advice`] leaves marks out: those that a restore has undone, and those that lost nothing.

mod loss;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use milena_protocol::streams_topic::StreamsTopic;
use milena_protocol::{Offset, Timestamp, kafka_uuid};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::index::IndexRef;
use crate::manifest::Manifest;
use crate::object::Name;
use loss::State;
pub use loss::{Extents, Retention};

/// A point is compared with at least this many earlier ones, because each broker applies retention at its own time.
const WINDOW_POINTS_MIN: usize = 2;
/// It is compared with up to this many, if they are within `WINDOW_MS` of it.
pub const WINDOW_POINTS_MAX: usize = 16;
const WINDOW_MS: u64 = 15 * 60_000;
/// An older mark is probably not the accident that a restore is meant to undo.
const RECENT_MS: i64 = 7 * 86_400_000;

/// What has happened since the previous point, by topic.
pub type Changes = BTreeMap<String, Change>;

/// What has happened to one topic since the previous point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mark: Option<Mark>,
    /// The topic is new, and looks like a restore of this point: it has all its offsets, and records from before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<Name>,
    /// The retention was lowered from this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lowered_from: Option<Retention>,
}

/// Records of a topic that an earlier point has, and later points lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    pub cause: Cause,
    /// The last point before the loss.
    pub before: Name,
    /// The topic's id in that point.
    pub id: String,
    /// Its offsets in that point, by partition.
    pub offsets: Vec<Range<Offset>>,
    /// The earlier retention, if that point already has the lowered one that then deleted the records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
}

/// Why later points lack the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Another topic has the name.
    Replaced,
    /// The point lacks the topic. It may also be hidden from the backup, or not selected.
    Deleted,
    /// The topic has lost this many of the offsets, which is more than half.
    Lost(i64),
}

/// The part of a point that a comparison needs.
#[derive(Debug, Clone)]
pub struct Snapshot {
    pub time_ms: Timestamp,
    pub indexes: Vec<IndexRef>,
    topics: BTreeMap<String, State>,
}

/// The earlier points with which a point is compared, newest first.
pub type Window<'a> = [(Name, &'a Snapshot)];

/// The changes of each topic, by point.
#[derive(Debug, Default)]
pub struct History(BTreeMap<String, BTreeMap<Name, Change>>);

/// A mark at or before the point that a restore has chosen.
#[derive(Debug, Clone, Copy)]
pub struct Advice<'a> {
    pub topic: &'a str,
    /// The first point after the mark.
    pub after: Name,
    pub mark: &'a Mark,
    /// The point to restore instead. `None` if a prune has removed all points before the mark.
    pub point: Option<Name>,
    pub is_recent: bool,
}

/// How many of the earlier points form the window of a point. `earlier_ms` has their times, newest first.
pub fn window_length(time_ms: Timestamp, earlier_ms: impl Iterator<Item = Timestamp>) -> usize {
    let earlier = earlier_ms.take(WINDOW_POINTS_MAX).enumerate();
    earlier.take_while(|(index, it)| *index < WINDOW_POINTS_MIN || it.abs_diff(time_ms) <= WINDOW_MS).count()
}

impl Mark {
    /// The number of offsets that the topic has in the point before the mark.
    pub fn count(&self) -> i64 {
        loss::count(self.offsets.iter().cloned())
    }

    fn new(cause: Cause, before: Name, state: &State) -> Self {
        Self { cause, before, id: state.id.clone(), offsets: state.offsets().collect(), retention: None }
    }

    /// Whether the topic was only hidden or not selected, because it has this id later.
    fn is_refuted_by(&self, id: &str) -> bool {
        self.cause == Cause::Deleted && self.id == id && id != kafka_uuid::encode(Uuid::nil())
    }
}

impl Snapshot {
    pub fn new(time_ms: Timestamp, manifest: &Manifest, is_wanted: impl Fn(&str) -> bool) -> Self {
        let topics = manifest.topics.iter().filter(|(name, _)| is_wanted(name));
        let topics = topics.map(|(name, topic)| (name.clone(), State::of(topic))).collect();
        Self { time_ms, indexes: manifest.indexes.clone(), topics }
    }

    /// Whether the points between this one and a much later one are worth reading.
    pub fn may_have_marks_until(&self, later: &Self) -> bool {
        let mut names = self.topics.keys().chain(later.topics.keys()).filter(|name| !is_repartition(name));
        names.any(|name| self.topics.get(name).zip(later.topics.get(name)).is_none_or(|(old, new)| old.differs(new)))
    }
}

impl History {
    /// Adds the changes of a point for the wanted topics.
    pub fn add(&mut self, point: Name, changes: &Changes, is_wanted: impl Fn(&str) -> bool) {
        for (topic, change) in changes.iter().filter(|(topic, _)| !is_repartition(topic) && is_wanted(topic)) {
            self.0.entry(topic.clone()).or_default().insert(point, change.clone());
        }
    }

    pub fn change(&self, topic: &str, point: Name) -> Option<&Change> {
        self.0.get(topic)?.get(&point)
    }

    pub fn topics_changed_in(&self, point: Name) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(_, changes)| changes.contains_key(&point)).map(|(topic, _)| topic.as_str())
    }

    /// The topics whose extents [`Self::compare`] needs. Most points have none.
    pub fn suspects<'a>(&self, window: &Window<'_>, new: &'a Snapshot) -> BTreeSet<&'a str> {
        let is_suspect = |topic: &&str| {
            let mark = self.mark(topic, window, new, None);
            mark.as_ref().is_some_and(|mark| matches!(mark.cause, Cause::Lost(_)))
                || self.covered(topic, mark.as_ref(), window, new).is_some()
        };
        new.topics.keys().map(String::as_str).filter(is_suspect).collect()
    }

    /// The changes of a new point. This history must have those of the earlier points, and of no later one.
    ///
    /// `extents` are those of [`Self::suspects`] in all these points. Without them, a loss counts as an accident.
    pub fn compare(&self, window: &Window<'_>, new: &Snapshot, extents: Option<&Extents>) -> Changes {
        let Some((_, previous)) = window.first() else { return Changes::new() };
        let mut changes = Changes::new();
        for topic in previous.topics.keys().chain(new.topics.keys()).collect::<BTreeSet<_>>() {
            let mark = self.mark(topic, window, new, extents);
            let covered = self.covered(topic, mark.as_ref(), window, new);
            let is_older = |before: &Name| {
                extents.is_some_and(|extents| extents.begin_before(topic, &new.topics[topic], before.time_ms))
            };
            let restored_from = covered.filter(is_older);

            let states = previous.topics.get(topic).zip(new.topics.get(topic));
            let lowered = states.filter(|(old, new)| old.is_lowered_in(new) && mark.is_none());
            let change = Change { mark, restored_from, lowered_from: lowered.map(|(old, _)| old.retention) };
            if change != Change::default() {
                changes.insert(topic.clone(), change);
            }
        }
        changes
    }

    /// The marks that the chosen point lies after. `listed` has the points that can be restored.
    ///
    /// The first one names the point that most probably has the right records. For one topic, that is the point before
    /// the recent mark with the most offsets, because a producer may create a deleted topic again several times. For
    /// several topics, it is the earliest of these points.
    pub fn advice(&self, listed: &BTreeSet<Name>, chosen: Name, manifest: &Manifest) -> Vec<Advice<'_>> {
        let mut ranked: Vec<(usize, Advice<'_>)> = Vec::new();
        for topic in self.0.keys() {
            let mut advice = Vec::new();
            for (after, mark) in self.standing(topic, Some(chosen), manifest.topics.get(topic).map(|it| &*it.id)) {
                let point = listed.range(mark.before..).next().copied().filter(|point| *point < after);
                // The times in names do not go back with the clock.
                let is_recent = chosen.time_ms.saturating_sub(after.time_ms) <= RECENT_MS;
                advice.push(Advice { topic, after, mark, point, is_recent });
            }
            advice.sort_by_key(|it| (it.point.is_none(), !it.is_recent, Reverse((it.mark.count(), it.after))));
            ranked.extend(advice.into_iter().enumerate());
        }
        ranked.sort_by_key(|(rank, it)| (it.point.is_none(), !it.is_recent, *rank, it.point));
        ranked.into_iter().map(|(_, advice)| advice).collect()
    }

    /// The topics that have the lowered retention in this point, which deleted their records next. Each comes with its
    /// earlier retention.
    pub fn wrong_retentions(&self, point: Name) -> impl Iterator<Item = (&str, Retention)> {
        self.0.iter().filter_map(move |(topic, changes)| {
            let mut later = changes.range(point..).filter(|(name, _)| **name > point);
            let mark = later.find_map(|(_, change)| change.mark.as_ref())?;
            let is_lowered = changes.range(..=point).next_back().is_some_and(|(_, it)| it.lowered_from.is_some());
            (is_lowered || mark.before <= point).then_some((topic.as_str(), mark.retention?))
        })
    }

    /// The newest point at or before `chosen` in which each topic looks restored, with the point that it came from.
    pub fn restores(&self, chosen: Name) -> impl Iterator<Item = (&str, Name, Name)> {
        self.0.iter().filter_map(move |(topic, changes)| {
            changes.range(..=chosen).rev().find_map(|(point, it)| Some((topic.as_str(), *point, it.restored_from?)))
        })
    }

    fn changes(&self, topic: &str) -> impl DoubleEndedIterator<Item = (&Name, &Change)> + use<'_> {
        self.0.get(topic).into_iter().flatten()
    }

    /// The marks up to a point that lost records, and that no restore has undone. `id` is the topic's id there.
    fn standing(&self, topic: &str, until: Option<Name>, id: Option<&str>) -> Vec<(Name, &Mark)> {
        let mut marks: Vec<(Name, &Mark)> = Vec::new();
        for (point, change) in self.changes(topic).take_while(|(point, _)| until.is_none_or(|it| **point <= it)) {
            if let Some(mark) = &change.mark {
                marks.retain(|(_, earlier)| !earlier.is_refuted_by(&mark.id));
                marks.push((*point, mark));
            }
            // The restore has also replaced the smaller topics that producers had created since the accident.
            let restored = marks.iter().map(|(_, mark)| *mark).find(|mark| Some(mark.before) == change.restored_from);
            if let Some(restored) = restored {
                marks.retain(|(_, mark)| mark.before < restored.before || mark.count() > restored.count());
            }
        }
        marks.retain(|(_, mark)| mark.count() > 0 && !id.is_some_and(|id| mark.is_refuted_by(id)));
        marks
    }

    fn mark(&self, topic: &str, window: &Window<'_>, new: &Snapshot, extents: Option<&Extents>) -> Option<Mark> {
        let (before, previous) = window.first()?;
        let old = previous.topics.get(topic)?;
        // This also records a repartition topic, so that a reader can find the last point that has it.
        let Some(state) = new.topics.get(topic) else { return Some(Mark::new(Cause::Deleted, *before, old)) };
        if is_repartition(topic) {
            return None;
        }
        if !old.is_continued_by(state) {
            return Some(Mark::new(Cause::Replaced, *before, old));
        }
        if old.lost_in(state) == 0 {
            return None;
        }

        let last_mark = self.changes(topic).rfind(|(_, change)| change.mark.is_some()).map(|(point, _)| *point);
        let higher = self.higher_retentions(topic, last_mark, new.time_ms);
        let mut best: Option<(i64, Mark)> = None;
        for (before, earlier) in window.iter().take_while(|(point, _)| Some(*point) >= last_mark) {
            let Some(old) = earlier.topics.get(topic).filter(|old| old.is_continued_by(state)) else { break };
            let lost = old.lost_in(state);
            let retention = higher.iter().copied().fold(old.retention, Retention::longest);
            let early = old.lost_early(state, retention, earlier.time_ms..new.time_ms, extents.map(|it| it.of(topic)));
            if lost > loss::count(old.offsets()) / 2 && early > best.as_ref().map_or(0, |(early, _)| *early) {
                let retention = (retention != old.retention).then_some(retention);
                best = Some((early, Mark { retention, ..Mark::new(Cause::Lost(lost), *before, old) }));
            }
        }
        best.map(|(_, mark)| mark)
    }

    /// The retentions that the topic had since its last mark, and that would still keep records from their time. A
    /// lowered retention acts only when a segment is old enough, which may be many points later.
    fn higher_retentions(&self, topic: &str, last_mark: Option<Name>, now: Timestamp) -> Vec<Retention> {
        let since = self.changes(topic).filter(|(point, _)| Some(**point) > last_mark);
        let lowered = since.filter_map(|(point, it)| Some((now.saturating_sub(point.time_ms), it.lowered_from?)));
        lowered.filter(|(age_ms, it)| it.ms.is_none_or(|ms| *age_ms < ms)).map(|(_, retention)| retention).collect()
    }

    /// The point before the largest mark whose offsets a newly created topic has.
    fn covered(&self, topic: &str, mark: Option<&Mark>, window: &Window<'_>, new: &Snapshot) -> Option<Name> {
        let state = new.topics.get(topic)?;
        let (_, previous) = window.first()?;
        if previous.topics.get(topic).is_some_and(|old| old.is_continued_by(state)) {
            return None;
        }
        let marks = self.standing(topic, None, Some(&state.id)).into_iter().map(|(_, mark)| mark).chain(mark);
        let covered = marks.filter(|mark| mark.count() > 0 && state.covers(&mark.offsets));
        covered.max_by_key(|mark| mark.count()).map(|mark| mark.before)
    }
}

fn is_repartition(topic: &str) -> bool {
    StreamsTopic::of(topic) == Some(StreamsTopic::Repartition)
}
