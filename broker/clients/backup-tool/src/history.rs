//! Reads the manifests and indexes that the history of topics needs. `milena_backup::history` has the decisions.
//!
//! Damage in an earlier point never stops a backup or a restore. That point is left out of the comparison.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::catalog::Point;
use milena_backup::history::{Cause, Changes, Extents, History, Mark, Snapshot, Window, window_length};
use milena_backup::manifest::Manifest;
use milena_backup::object::{Name, ObjectRef};
use milena_client::pattern::Pattern;
use milena_protocol::Timestamp;
use milena_utils::text::counted;

use crate::error::Error;
use crate::output::{Progress, time};
use crate::repository::Repository;

/// Maximum number of manifests that a restore searches among the points that do not record their changes.
const SEARCHED_POINTS_MAX: usize = 100;

/// Listed points, oldest first.
pub(crate) type Points<'a> = [(Name, &'a Point)];

/// The topics whose history is read.
#[derive(Debug, Default)]
pub(crate) struct Wanted {
    /// An empty list includes all topics.
    pub(crate) included: Vec<Pattern>,
    pub(crate) excluded: Vec<Pattern>,
}

/// Compares points, and keeps the few that the next comparison needs again.
#[derive(Debug)]
pub(crate) struct Reader {
    repository: Repository,
    pub(crate) wanted: Wanted,
    /// `None` stands for a manifest that is missing or corrupt.
    snapshots: BTreeMap<Name, Option<Snapshot>>,
    /// The last object that was missing or corrupt.
    pub(crate) damage: Option<Error>,
    /// Whether [`Self::history`] has left out points that may have marks.
    pub(crate) is_cut_short: bool,
}

impl Wanted {
    pub(crate) fn includes(&self, topic: &str) -> bool {
        (self.included.is_empty() || self.included.iter().any(|pattern| pattern.matches(topic)))
            && !self.excluded.iter().any(|pattern| pattern.matches(topic))
    }
}

impl Reader {
    pub(crate) fn new(repository: &Repository, wanted: Wanted) -> Self {
        Self { repository: repository.clone(), wanted, snapshots: BTreeMap::new(), damage: None, is_cut_short: false }
    }

    /// The history that these points record themselves. It needs no request.
    pub(crate) fn recorded(&self, points: &Points<'_>) -> History {
        let mut history = History::default();
        for (name, point) in points {
            if let Some(changes) = &point.changes {
                history.add(*name, changes, |topic| self.wanted.includes(topic));
            }
        }
        history
    }

    /// The history of these points. Those that do not record their changes are searched; `known` are among the first
    /// that are read.
    pub(crate) async fn history(&mut self, points: &Points<'_>, known: &[Name]) -> Result<History, Error> {
        let searched = self.search(points, known).await?;
        let mut history = History::default();
        let mut earlier = Vec::new();
        let mut progress = Progress::new();
        for (index, (name, point)) in points.iter().enumerate() {
            if let Some(changes) = &point.changes {
                history.add(*name, changes, |topic| self.wanted.includes(topic));
            } else if searched.contains(&index)
                && let Some(new) = self.snapshot(*name, point).await?.cloned()
            {
                progress.show(|| format!("Comparing the point of {} with earlier ones.", time(point.time_ms)));
                let changes = self.compare(&history, &earlier, &new).await?;
                history.add(*name, &changes, |_| true);
            }
            if searched.contains(&index) {
                earlier.push((*name, *point));
            }
        }
        Ok(history)
    }

    /// The changes of a point with this time and manifest. `history` is that of the `earlier` points.
    pub(crate) async fn changes(
        &mut self,
        history: &History,
        earlier: &Points<'_>,
        time_ms: Timestamp,
        manifest: &Manifest,
    ) -> Result<Changes, Error> {
        let new = Snapshot::new(time_ms, manifest, |topic| self.wanted.includes(topic));
        self.compare(history, earlier, &new).await
    }

    /// Returns `None` if the manifest is missing or corrupt.
    pub(crate) async fn manifest(&mut self, point: &Point) -> Result<Option<Manifest>, Error> {
        let read = self.repository.manifest(&point.manifest).await;
        unless_damaged(read, &mut self.damage)
    }

    /// The positions of the points to compare. Among many, it halves the periods in which a topic has changed much,
    /// newest first.
    async fn search(&mut self, points: &Points<'_>, known: &[Name]) -> Result<BTreeSet<usize>, Error> {
        let is_open = |index: usize| index > 0 && points.get(index).is_some_and(|(_, point)| point.changes.is_none());
        let are_few = (0..points.len()).filter(|index| is_open(*index)).count() <= SEARCHED_POINTS_MAX;
        let is_first_choice = |index: &usize| match (is_open(*index), is_open(*index + 1)) {
            (true, true) => are_few || known.contains(&points[*index].0),
            (own, next) => own || next,
        };
        let mut searched: BTreeSet<usize> = (0..points.len()).filter(is_first_choice).collect();

        let periods = searched.iter().copied().zip(searched.iter().copied().skip(1));
        let mut periods: Vec<(usize, usize)> = periods.filter(|(_, last)| is_open(*last)).collect();
        let mut progress = Progress::new();
        while let Some((first, last)) = periods.pop() {
            if last - first < 2 || !self.may_have_marks(points[first], points[last]).await? {
                continue;
            }
            if searched.len() >= SEARCHED_POINTS_MAX {
                self.is_cut_short = true;
                break;
            }
            progress.show(|| format!("Searching the points before {}.", time(points[last].1.time_ms)));
            let middle = first.midpoint(last);
            searched.insert(middle);
            periods.extend([(first, middle), (middle, last)]);
        }
        Ok(searched)
    }

    async fn may_have_marks(&mut self, first: (Name, &Point), last: (Name, &Point)) -> Result<bool, Error> {
        self.snapshot(first.0, first.1).await?;
        self.snapshot(last.0, last.1).await?;
        let both = self.snapshots[&first.0].as_ref().zip(self.snapshots[&last.0].as_ref());
        Ok(both.is_none_or(|(first, last)| first.may_have_marks_until(last)))
    }

    async fn compare(&mut self, history: &History, earlier: &Points<'_>, new: &Snapshot) -> Result<Changes, Error> {
        let length = window_length(new.time_ms, earlier.iter().rev().map(|(_, point)| point.time_ms));
        let points = &earlier[earlier.len() - length..];
        self.snapshots.retain(|name, _| points.first().is_none_or(|(first, _)| name >= first));
        for (name, point) in points {
            self.snapshot(*name, point).await?;
        }

        let window = points.iter().rev().filter_map(|(name, _)| Some((*name, self.snapshots[name].as_ref()?)));
        let window: Vec<(Name, &Snapshot)> = window.collect();
        let read = extents(&self.repository, &history.suspects(&window, new), &window, new).await;
        let extents = unless_damaged(read, &mut self.damage)?;
        Ok(history.compare(&window, new, extents.as_ref()))
    }

    async fn snapshot(&mut self, name: Name, point: &Point) -> Result<Option<&Snapshot>, Error> {
        let snapshot = match self.snapshots.remove(&name) {
            Some(known) => known,
            None => {
                self.manifest(point).await?.map(|it| Snapshot::new(point.time_ms, &it, |it| self.wanted.includes(it)))
            }
        };
        Ok(self.snapshots.entry(name).or_insert(snapshot).as_ref())
    }
}

/// What has happened to a topic, as the rest of a sentence that begins with its name.
pub(crate) fn describe(mark: &Mark) -> String {
    let offsets = counted(mark.count() as usize, "offset");
    match mark.cause {
        Cause::Replaced => format!("had {offsets}, and was replaced by a new topic"),
        Cause::Deleted => format!("had {offsets}, and was deleted, hidden or not selected"),
        Cause::Lost(lost) => format!("had {offsets}, and lost {lost} of them at once"),
    }
}

/// Returns `None` if an object was missing or corrupt, and puts that error into `damage`.
pub(crate) fn unless_damaged<T>(read: Result<T, Error>, damage: &mut Option<Error>) -> Result<Option<T>, Error> {
    match read {
        Ok(value) => Ok(Some(value)),
        Err(error @ Error::Object { .. }) => {
            *damage = Some(error);
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The extents of these topics in the window and in the new point.
async fn extents(
    repository: &Repository,
    topics: &BTreeSet<&str>,
    window: &Window<'_>,
    new: &Snapshot,
) -> Result<Extents, Error> {
    let mut extents = Extents::default();
    if topics.is_empty() {
        return Ok(extents);
    }
    let indexes = window.iter().flat_map(|(_, snapshot)| &snapshot.indexes).chain(&new.indexes);
    let indexes: BTreeMap<Name, &ObjectRef> = indexes.map(|index| (index.object.name, &index.object)).collect();
    for object in indexes.into_values() {
        let chunks = repository.index(object).await?.into_iter();
        chunks.filter(|chunk| topics.contains(&*chunk.topic)).for_each(|chunk| extents.add(chunk));
    }
    Ok(extents)
}
