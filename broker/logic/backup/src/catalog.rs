//! The points of a backup: which are listed, which one a restore takes, and which a prune keeps.
//!
//! A backup and a prune share no lock. A prune writes its [`Prune`] record before it removes anything, and every reader
//! decides from that record whether a point is intact. So a point that a paused backup writes later is never listed
//! with missing chunks.
//!
//! Only the record with the highest name counts. Two prunes agree on it as proposers do in Paxos:
//!
//! 1. A prune writes a claim with a name above all others, and stops if the records have changed since it has planned.
//! 2. It writes its record under the same name, and stops if a higher name has appeared.
//!
//! So a prune removes objects only if every later prune plans with its record.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Timestamp;
use serde::{Deserialize, Serialize};

use crate::copy_request::CopyRequest;
use crate::history::Changes;
use crate::object::{Kind, Name, ObjectError, ObjectRef};

/// The longest time from a point's moment to its writing that is not blamed on a clock.
const WRITING_MS_MAX: i64 = 10 * 60_000;

/// A moment that can be restored, or a checkpoint on the way to one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The source's `cluster.id`.
    pub cluster_id: String,
    /// A checkpoint only lets an interrupted backup continue. It is not listed.
    pub is_checkpoint: bool,
    /// A time before the end offsets were read.
    pub started_ms: Timestamp,
    /// A time after the end offsets were read.
    pub time_ms: Timestamp,
    /// Why the point may split transactions. `None` for an atomic point.
    pub not_atomic: Option<String>,
    pub topics: usize,
    pub partitions: usize,
    /// The partitions that repeat the range of an earlier point.
    pub stale_partitions: usize,
    /// Those among them that have no earlier range, and are restored empty.
    pub missing_partitions: usize,
    /// The partitions that may lack tombstones.
    pub late_partitions: usize,
    /// The offsets that the source deleted before they were saved, since the previous point.
    pub lost_offsets: i64,
    pub manifest: ObjectRef,
    /// The point that this one continues. This one needs only objects that its parent needs, and new ones.
    pub parent: Option<Name>,
    /// The time in the oldest name among the new objects.
    pub oldest_object_ms: Timestamp,
    /// The newest prune that the writer has seen to leave the parent intact.
    pub checked_prune: Option<Name>,
    /// What has happened to the topics since the previous listed point. With `None`, only the manifests show that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
    /// Set if `run --copy-again` has written the point.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_request: Option<CopyRequest>,
}

/// What a prune removes: the points that it does not keep, and the objects from before `cutoff_ms` that they do not
/// need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prune {
    pub kept: BTreeSet<Name>,
    pub cutoff_ms: Timestamp,
}

/// The points and prune records in a store.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub points: BTreeMap<Name, Point>,
    pub prunes: BTreeMap<Name, Prune>,
    /// The points and prune records that are corrupt.
    pub unreadable: BTreeMap<(Kind, Name), ObjectError>,
}

/// Why no point was chosen, or nothing may be pruned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    NoPoint,
    /// This point is corrupt or missing, and may be the one that counts.
    Unreadable(Name),
}

impl Catalog {
    /// The points and checkpoints whose objects no prune removes, oldest first.
    pub fn intact(&self) -> impl DoubleEndedIterator<Item = (Name, &Point)> {
        self.points.iter().filter(|(name, _)| self.is_intact(**name)).map(|(name, point)| (*name, point))
    }

    /// The points that can be restored, oldest first.
    pub fn listed(&self) -> impl DoubleEndedIterator<Item = (Name, &Point)> {
        self.intact().filter(|(_, point)| !point.is_checkpoint)
    }

    pub fn is_intact(&self, name: Name) -> bool {
        self.prune().is_none_or(|(prune_name, prune)| self.survives(name, prune_name, prune))
    }

    /// The point with the latest time at or before this one. For `Timestamp::MAX` it is the point that was made last,
    /// whatever its clock said.
    pub fn at(&self, time_ms: Timestamp) -> Result<(Name, &Point), Refusal> {
        let chosen = if time_ms == Timestamp::MAX {
            self.listed().next_back()
        } else {
            self.listed().filter(|(_, point)| point.time_ms <= time_ms).max_by_key(|(_, point)| point.time_ms)
        };

        // The time of an unreadable point is unknown. It is only known to be before that of the next point.
        let later = self.points.iter().filter(|(name, _)| chosen.is_none_or(|(it, _)| it < **name));
        let next = later.filter(|(_, point)| point.time_ms > time_ms).map(|(name, _)| *name).next();
        let is_between = |name: &Name| chosen.is_none_or(|(it, _)| it < *name) && next.is_none_or(|it| *name < it);
        match self.unreadable_points().chain(self.missing_points()).find(is_between) {
            Some(name) => Err(Refusal::Unreadable(name)),
            None => chosen.ok_or(Refusal::NoPoint),
        }
    }

    /// The first point that was made before `chosen`, and has a time after `time_ms`. One of the two clocks was wrong,
    /// so `chosen` may be from after `time_ms`. A time after `now` is known to be the wrong one, and does not count.
    pub fn contradiction(&self, chosen: Name, time_ms: Timestamp, now: Timestamp) -> Option<Name> {
        let mut earlier = self.listed().take_while(|(name, _)| *name < chosen);
        let contradicts = |(name, point): &(Name, &Point)| {
            time_ms < point.time_ms && point.time_ms <= now && !self.overlap(*name, chosen)
        };
        earlier.find(contradicts).map(|(name, _)| name)
    }

    /// The points that a wrong clock has put before the previous point, each with that previous time.
    pub fn clock_steps(&self) -> BTreeMap<Name, Timestamp> {
        let pairs = self.listed().zip(self.listed().skip(1));
        let steps = pairs.filter(|((_, previous), (_, point))| point.time_ms < previous.time_ms);
        let steps = steps.filter(|((previous, _), (name, _))| !self.overlap(*previous, *name));
        steps.map(|((_, previous), (name, _))| (name, previous.time_ms)).collect()
    }

    /// The points that a prune has kept or a newer point continues, and that the store lacks.
    pub fn missing_points(&self) -> BTreeSet<Name> {
        let kept: BTreeSet<Name> = self.prune().map(|(_, prune)| prune.kept.clone()).unwrap_or_default();
        let newer = self.intact().filter(|(name, _)| !kept.contains(name));
        let expected = newer.filter_map(|(_, point)| point.parent).chain(kept.iter().copied());
        let exists =
            |name: &Name| self.points.contains_key(name) || self.unreadable.contains_key(&(Kind::Point, *name));
        expected.filter(|name| !exists(name)).collect()
    }

    /// Plans a prune that keeps the points from `keep_from_ms` on, and spares all objects from `spare_from_ms` on. It
    /// always keeps the newest point, and the checkpoint that a backup would continue.
    ///
    /// A point is removed only if its own time is old. So one from a clock that was ahead stays until that time is old.
    pub fn plan_prune(
        &self,
        keep_from_ms: Timestamp,
        spare_from_ms: Timestamp,
        now: Timestamp,
    ) -> Result<Prune, Refusal> {
        let newest = self.intact().next_back().map(|(name, _)| name);
        let newest_listed = self.listed().next_back().map(|(name, _)| name);
        let may_be_kept = |name: &Name| name.time_ms >= keep_from_ms || Some(*name) > newest_listed;
        if let Some(name) = self.unreadable_points().find(may_be_kept) {
            return Err(Refusal::Unreadable(name));
        }
        let newest = newest.ok_or(Refusal::NoPoint)?;

        let continued: BTreeSet<Name> = self.points.values().filter_map(|point| point.parent).collect();
        let old = self.older_than(keep_from_ms, now);
        let recent = self.intact().filter(|(name, _)| !old.contains(name));
        let recent = recent.filter(|(name, point)| !(point.is_checkpoint && continued.contains(name)));
        // A revoked ACL or a lost broker gives points that lack topics or partitions. They must not replace all others.
        let with_topics = || self.listed().filter(|(_, point)| point.topics > 0);
        let whole = with_topics().rfind(|(_, point)| point.missing_partitions == 0);
        let with_topics = with_topics().next_back().into_iter().chain(whole).map(|(name, _)| name);
        let kept = recent.map(|(name, _)| name).chain([newest]).chain(newest_listed).chain(with_topics).collect();

        // The cutoff is not above the newest name, because a backup that continues that point uses higher names. Names
        // may be ahead of the clock, so the points' own times also show which names are old.
        let old_point = self.older_than(spare_from_ms, now).last().map(|name| name.time_ms);
        let cutoffs = self.prunes.values().map(|prune| prune.cutoff_ms).chain(old_point);
        let cutoff_ms = cutoffs.fold(spare_from_ms.min(newest.time_ms), i64::max);
        let prune = Prune { kept, cutoff_ms };
        self.check_prune(&prune, keep_from_ms);
        Ok(prune)
    }

    /// Whether two backups may have made these points at once, as with `--copy-again`. The one that was written second
    /// may then have the earlier time, although the clock is right.
    fn overlap(&self, first: Name, second: Name) -> bool {
        self.points.get(&first).zip(self.points.get(&second)).is_some_and(|(earlier, point)| {
            point.parent < Some(first) && earlier.time_ms.saturating_sub(point.time_ms) <= WRITING_MS_MAX
        })
    }

    /// The intact points from before this time. A point that follows a younger one is not among them, whatever its
    /// clock said, unless the time of that one is after `now` and so is wrong.
    fn older_than(&self, time_ms: Timestamp, now: Timestamp) -> BTreeSet<Name> {
        let earlier = self.intact().take_while(|(_, point)| !(time_ms..=now).contains(&point.time_ms));
        earlier.filter(|(_, point)| point.time_ms < time_ms).map(|(name, _)| name).collect()
    }

    /// Panics if the plan has a bug. The command then ends before it removes anything.
    fn check_prune(&self, prune: &Prune, keep_from_ms: Timestamp) {
        let Prune { kept, cutoff_ms } = prune;
        let mut newest = self.intact().next_back().into_iter().chain(self.listed().next_back());
        assert!(newest.all(|(name, _)| kept.contains(&name)), "{prune:?} removes the newest point");
        let mut young = self.listed().filter(|(_, point)| point.time_ms >= keep_from_ms);
        assert!(young.all(|(name, _)| kept.contains(&name)), "{prune:?} removes a point that is not old");

        // An earlier prune may still be removing objects.
        let is_whole = |name: &Name| self.points.contains_key(name) && self.is_intact(*name);
        assert!(kept.iter().all(is_whole), "{prune:?} keeps a point that may lack objects");
        assert!(self.prunes.values().all(|earlier| earlier.cutoff_ms <= *cutoff_ms), "{prune:?} lowers the cutoff");
    }

    /// The names of all prune records, readable or not.
    pub fn prune_names(&self) -> BTreeSet<Name> {
        let unreadable = self.unreadable.keys().filter(|(kind, _)| *kind == Kind::Prune).map(|(_, name)| name);
        self.prunes.keys().chain(unreadable).copied().collect()
    }

    pub fn unreadable_points(&self) -> impl Iterator<Item = Name> {
        self.unreadable.keys().filter(|(kind, _)| *kind == Kind::Point).map(|(_, name)| *name)
    }

    /// The record that counts. A point that is intact under it is intact under every earlier prune that has removed anything.
    pub fn prune(&self) -> Option<(Name, &Prune)> {
        self.prunes.last_key_value().map(|(name, prune)| (*name, prune))
    }

    /// Whether the prune keeps this point, or an ancestor and everything that was written after it.
    fn survives(&self, mut name: Name, prune_name: Name, prune: &Prune) -> bool {
        while !prune.kept.contains(&name) {
            let is_later =
                |point: &&Point| Some(&name) > prune.kept.last() && point.oldest_object_ms >= prune.cutoff_ms;
            let Some(point) = self.points.get(&name).filter(is_later) else {
                return false;
            };
            match point.parent {
                Some(parent) if parent >= name => return false,
                Some(parent) if point.checked_prune != Some(prune_name) => name = parent,
                _ => break,
            }
        }
        true
    }
}
