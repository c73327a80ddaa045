//! The damage that reads, starts and scrubs have found in this broker's replicas, and what was repaired. `scrubbing` heals it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::path::Path;

use milena_metrics::Meter;
use milena_metrics::verification::Repair;
use milena_protocol::Offset;
use milena_storage::error::{CorruptFile, segment_of};
use milena_storage::scrub;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::store_access::Place;

const REPAIRS_MAX: usize = 100;

/// The damage of all replicas.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    replicas: Mutex<BTreeMap<Place, Damaged>>,
    /// There is something new to heal.
    pub(crate) added: Notify,
    /// The last repairs, the oldest first.
    pub(crate) repairs: Mutex<VecDeque<Repair>>,
    pub(crate) repair_count: Meter,
}

/// What is known of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Damaged {
    /// What is wrong, by the base offset of the segment.
    pub(crate) segments: BTreeMap<Offset, String>,
    /// Segments that must be read to tell whether they, or the ones before them, are damaged.
    pub(crate) suspects: BTreeSet<Offset>,
    /// Whether its oldest segments may be lost. That is damage only if another replica still has their records.
    pub(crate) lacks_head: bool,
    /// Whether the damage has taken the replica offline.
    pub(crate) is_offline: bool,
    /// The log dir of a log that could not be opened, and the reason.
    pub(crate) refusal: Option<(usize, String)>,
    /// Why the last attempt to heal it has failed.
    pub(crate) obstacle: Option<String>,
}

impl Damaged {
    /// What is wrong; `None` if there is only a suspicion.
    pub(crate) fn reason(&self) -> Option<&str> {
        self.segments.values().chain(self.refusal.iter().map(|(_, reason)| reason)).next().map(String::as_str)
    }
}

impl Damage {
    pub(crate) fn get(&self, place: Place) -> Option<Damaged> {
        self.replicas.lock().get(&place).cloned()
    }

    pub(crate) fn all(&self) -> BTreeMap<Place, Damaged> {
        self.replicas.lock().clone()
    }

    /// Changes what is known of a replica. It is forgotten when nothing is left to do.
    pub(crate) fn change(&self, place: Place, change: impl FnOnce(&mut Damaged)) {
        let mut replicas = self.replicas.lock();
        let damaged = replicas.entry(place).or_default();
        change(damaged);
        if damaged.reason().is_none() && damaged.suspects.is_empty() && !damaged.lacks_head && !damaged.is_offline {
            replicas.remove(&place);
        }
    }

    pub(crate) fn forget(&self, place: Place) {
        self.replicas.lock().remove(&place);
    }

    /// A read has met damage. `goes_offline` is false if the replica was offline already.
    pub(super) fn on_read(&self, place: Place, damage: &CorruptFile, goes_offline: bool) {
        let Some(base_offset) = segment_of(&damage.path) else { return };
        self.change(place, |damaged| {
            damaged.segments.insert(base_offset, damage.to_string());
            damaged.is_offline |= goes_offline;
        });
        self.added.notify_one();
    }

    /// A read has not found a segment's file. The usual cause is retention, so the segment is only suspected.
    pub(super) fn on_missing(&self, place: Place, path: &Path) {
        self.change(place, |damaged| damaged.suspects.extend(segment_of(path)));
        self.added.notify_one();
    }

    /// A start has found that the oldest segments of a log are missing.
    pub(super) fn on_lost_head(&self, place: Place) {
        self.change(place, |damaged| damaged.lacks_head = true);
        self.added.notify_one();
    }

    /// A start has refused a log in this log dir.
    pub(super) fn on_refusal(&self, place: Place, log_dir: usize, damage: &CorruptFile) {
        self.change(place, |damaged| {
            damaged.refusal = Some((log_dir, damage.to_string()));
            damaged.suspects.extend(segment_of(&damage.path));
        });
        self.added.notify_one();
    }

    /// A scrub has read the segments that begin in `offsets`. Returns the damage that is new.
    pub(crate) fn on_scrub(&self, place: Place, offsets: &Range<Offset>, found: &[scrub::Damage]) -> Vec<String> {
        let mut new = Vec::new();
        self.change(place, |damaged| {
            let is_known = |it: &&scrub::Damage| damaged.segments.contains_key(&it.base_offset);
            new.extend(found.iter().filter(|it| !is_known(it)).map(|it| it.reason.clone()));
            // A read takes its bytes from the page cache, which may be damaged while the device is sound.
            damaged.segments.retain(|base_offset, _| damaged.is_offline || !offsets.contains(base_offset));
            damaged.segments.extend(found.iter().map(|it| (it.base_offset, it.reason.clone())));
        });
        new
    }

    pub(crate) fn note_repair(&self, repair: Repair) {
        let mut repairs = self.repairs.lock();
        if repairs.len() >= REPAIRS_MAX {
            repairs.pop_front();
        }
        repairs.push_back(repair);
        self.repair_count.add(1);
    }
}
