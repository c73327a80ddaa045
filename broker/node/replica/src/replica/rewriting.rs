//! Only one thread at a time writes `.cleaned` files in a log: a cleaner, or the healer.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use crate::store_access::Place;

/// The logs that are taken.
#[derive(Debug, Default)]
pub(crate) struct Rewriting(Mutex<BTreeSet<Place>>);

/// A log is taken until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'a>(&'a Rewriting, Place);

impl Rewriting {
    /// `None` if the log is taken.
    pub(crate) fn take(&self, place: Place) -> Option<Turn<'_>> {
        let is_free = self.0.lock().insert(place);
        is_free.then(|| Turn(self, place))
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
