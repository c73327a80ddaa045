//! The store of tiered storage. At times it fails or stalls, and a failed request may take effect much later.

use std::collections::BTreeMap;

use milena_metadata::record::Tier;
use milena_tier::{Catalog, Kind, Manifest, Object, ObjectId};
use rand::Rng;

use crate::messages::Bytes;
use crate::world::{Event, World};

const LATENESS_MS_MAX: i64 = 500;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Works,
    /// Half of the requests fail.
    Fails,
    /// No request ends.
    Stalls,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    pub(crate) objects: BTreeMap<Object, Vec<u8>>,
    phase: Phase,
    /// An object has gone since the last check.
    pub(crate) has_removed: bool,
}

impl Store {
    /// Writes an object, or removes it.
    pub(crate) fn apply(&mut self, object: Object, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => _ = self.objects.insert(object, bytes.0),
            None => self.has_removed |= self.objects.remove(&object).is_some(),
        }
    }

    pub(crate) fn stalls(&self) -> bool {
        self.phase == Phase::Stalls
    }

    pub(crate) fn heal(&mut self) {
        self.phase = Phase::Works;
    }

    /// `None` if the manifest is gone. No run is long enough for a page.
    pub(crate) fn catalog(&self, tier: &Tier) -> Option<Catalog> {
        let Some(id) = ObjectId::of_manifest(tier) else { return Some(Catalog::default()) };
        let manifest = Manifest::decode(id, self.objects.get(&id.object(Kind::Manifest))?);
        Some(manifest.and_then(|manifest| manifest.with_pages(&[])).expect("the store damages nothing"))
    }
}

impl World {
    pub(crate) fn trouble_the_store(&mut self) {
        if self.profile.is_tiered && self.random.random_ratio(1, 3) {
            let phase = [Phase::Works, Phase::Works, Phase::Fails, Phase::Stalls][self.random.random_range(0..4)];
            self.note(format_args!("the store: {phase:?}"));
            self.store.phase = phase;
        }
    }

    /// The store, if it answers a request now.
    pub(crate) fn ask_store(&mut self) -> Option<&Store> {
        let answers = self.store.phase == Phase::Works || (self.store.phase == Phase::Fails && self.random.random());
        answers.then_some(&self.store)
    }

    /// Writes or removes an object. Returns whether the store has confirmed that.
    pub(crate) fn change_store(&mut self, object: Object, bytes: Option<Bytes>) -> bool {
        let is_confirmed = self.ask_store().is_some();
        if is_confirmed {
            self.store.apply(object, bytes);
        } else if self.random.random() {
            self.soon(LATENESS_MS_MAX, Event::StoreCompletes(object, bytes));
        }
        is_confirmed
    }
}
