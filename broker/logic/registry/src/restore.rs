//! Compares the schemas of a backup with those of a cluster, and adds them to a topic that has no schemas.
//!
//! A restore adds records as an ordinary producer, while a registry may run. So it first makes the registry read-only
//! with [`Contents::lock`], and reads the topic again. A registry appends only at the end that it has read, so it
//! gives out no id after that record. The restore then appends [`Contents::additions`] and [`Contents::unlock`]. It
//! replaces no record of the cluster.

use std::collections::BTreeMap;

use milena_schema::Json;

use crate::image::{Image, Reservation, SKIPPED_IDS};
use crate::members::{member, object};
use crate::record::{Key, Kind, Record, Version};
use crate::subject::GLOBAL;

/// The memory budget of the image.
const MEMORY_BYTES: usize = 2 << 30;
/// Marks the mode that a restore has set. Its value is the mode that was set before, or `false`.
const BEFORE_RESTORE: &str = "beforeRestore";

/// The records of a schemas topic.
#[derive(Debug)]
pub struct Contents {
    image: Image,
    /// The last record of each key, with its position. Deleted keys are left out.
    records: BTreeMap<Key, (u64, Record)>,
    position: u64,
}

/// The saved ids that do not name their schema in a cluster. Each has the prefix of its context.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// These name another schema.
    pub different: Vec<String>,
    /// The registry may still give these to another schema.
    pub free: Vec<String>,
    /// These name no schema, and the registry never gives them out.
    pub missing: Vec<String>,
}

impl Default for Contents {
    fn default() -> Self {
        Self { image: Image::new(MEMORY_BYTES), records: BTreeMap::new(), position: 0 }
    }
}

impl Contents {
    /// Applies the next committed record of the topic.
    pub fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.image.apply(key, value);
        self.position += 1;
        match (Key::read(key), value.filter(|value| !value.is_empty())) {
            (None | Some(Key::Noop | Key::Unknown), _) => {}
            (Some(read), None) => drop(self.records.remove(&read)),
            (Some(read), Some(value)) => {
                self.records.insert(read, (self.position, (key.to_vec(), Some(value.to_vec()))));
            }
        }
    }

    /// Compares the ids of these saved schemas with those of a cluster.
    pub fn compare(&self, cluster: &Self) -> Comparison {
        let ids: BTreeMap<_, _> = self.image.all().map(|it| ((it.context(), it.id), it)).collect();
        let mut comparison = Comparison::default();
        for ((context, id), version) in ids {
            let saved = self.image.named(context, id).unwrap_or(version);
            let list = match cluster.image.named(context, id) {
                Some(present) if self.is_same(saved, cluster, present) => continue,
                Some(_) => &mut comparison.different,
                None if id > cluster.image.highest_id(context) => &mut comparison.free,
                None => &mut comparison.missing,
            };
            list.push(format!("{context}{id}"));
        }
        comparison
    }

    /// Whether a cluster can take these saved schemas: it has never had a schema, or only those of an interrupted restore.
    pub fn fit_into(&self, cluster: &Self) -> bool {
        let value = |contents: &Self, key: &Key| contents.records.get(key).and_then(|(_, record)| record.1.clone());
        let is_locked = cluster.mode_before_restore().is_some();
        if !is_locked && cluster.image.has_reservations() {
            return false;
        }
        let mut versions = cluster.records.keys().filter(|key| matches!(key, Key::Schema(_)));
        versions.all(|key| is_locked && value(self, key) == value(cluster, key))
    }

    /// The record that makes the registry of this topic read-only.
    pub fn lock(&self) -> Vec<Record> {
        let before = self.mode_before_restore().or_else(|| self.image.setting(Kind::Mode, GLOBAL));
        let value = object([
            ("subject", GLOBAL.into()),
            ("mode", "READONLY_OVERRIDE".into()),
            (BEFORE_RESTORE, before.cloned().unwrap_or(Json::Bool(false))),
        ]);
        self.image.records(&global_mode(), Some(&value))
    }

    /// The record that ends [`Self::lock`]. A topic without a mode of its own gets that of the `restored` schemas.
    pub fn unlock(&self, restored: Option<&Self>) -> Vec<Record> {
        let own = self.mode_before_restore().filter(|mode| mode.as_object().is_some());
        let mode = own.or_else(|| restored?.image.setting(Kind::Mode, GLOBAL));
        self.image.records(&global_mode(), mode)
    }

    /// These saved records, without the keys that a cluster has. New ids then begin far above the saved ones, because
    /// clients may know ids that were given out after the backup.
    pub fn additions(&self, cluster: &Self, now_ms: i64) -> Vec<Record> {
        let lacking = self.records.iter().filter(|(key, _)| !cluster.records.contains_key(*key));
        let lacking: BTreeMap<u64, Record> = lacking.map(|(_, entry)| entry.clone()).collect();

        let mut records: Vec<Record> = lacking.into_values().collect();
        for context in self.image.contexts() {
            if let Some(last) = self.image.highest_id(context).checked_add(SKIPPED_IDS) {
                let id = (context.to_owned(), last);
                records.extend(self.image.reservation_records(id, Reservation::default(), now_ms));
            }
        }
        records
    }

    fn mode_before_restore(&self) -> Option<&Json> {
        member(self.image.setting(Kind::Mode, GLOBAL)?, BEFORE_RESTORE)
    }

    /// Whether two versions have one schema. A registry that has imported it may spell it differently.
    fn is_same(&self, saved: &Version, cluster: &Self, present: &Version) -> bool {
        let (one, other) = (&saved.definition, &present.definition);
        if self.image.fingerprint(saved.subject(), one) == cluster.image.fingerprint(present.subject(), other) {
            return true;
        }
        let normalized = |image: &Image, version: &Version| image.digests(version).map(|digests| digests.normalized);
        one.text != other.text
            && one.has_same_type_and_references(other, saved.subject())
            && one.contract.canonical() == other.contract.canonical()
            && normalized(&self.image, saved).is_some_and(|it| normalized(&cluster.image, present) == Some(it))
    }
}

fn global_mode() -> Key {
    Key::Setting(Kind::Mode, GLOBAL.to_owned())
}
