//! Where all clients write down what they do and see, in the order in which it happens.

use std::sync::{
    Arc, Mutex, MutexGuard,
    atomic::{AtomicUsize, Ordering},
};

use super::{event::Event, trace::Lines};

/// The history of one run, shared by all its clients.
#[derive(Clone, Default)]
pub(crate) struct History {
    events: Arc<Mutex<Vec<Event>>>,
    names: Arc<AtomicUsize>,
    timeouts: Arc<Mutex<Vec<Lines>>>,
}

impl History {
    /// A name for a record, a transaction, a producer or a member that nothing else has.
    pub(crate) fn new_name(&self) -> usize {
        self.names.fetch_add(1, Ordering::Relaxed)
    }

    /// Adds what was just done or seen.
    pub(crate) fn record(&self, event: Event) {
        self.events().push(event);
    }

    /// Adds what was done or seen at once.
    pub(crate) fn record_all(&self, events: impl Iterator<Item = Event>) {
        self.events().extend(events);
    }

    /// How many events there are by now.
    pub(crate) fn len(&self) -> usize {
        self.events().len()
    }

    /// The events from this one on.
    pub(crate) fn since(&self, first: usize) -> Vec<Event> {
        self.events()[first..].to_vec()
    }

    /// The producers' logs of the transactions that have timed out.
    pub(crate) fn timeouts(&self) -> MutexGuard<'_, Vec<Lines>> {
        self.timeouts.lock().expect("no thread panics with this lock")
    }

    fn events(&self) -> MutexGuard<'_, Vec<Event>> {
        self.events.lock().expect("nobody panics with this lock")
    }
}
