//! What all parts of a run share: time, randomness, the queue of events, the network and the history.

use std::collections::BTreeMap;
use std::fmt;

use milena_protocol::Timestamp;
use milena_storage::CleanupPolicy;
use milena_tier::Object;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use crate::history::History;
use crate::messages::{Address, Bytes, Envelope, Message};
use crate::network::Network;
use crate::planted::Planted;
use crate::profile::Profile;
use crate::store::Store;
use crate::trace::Trace;

/// How many brokers there are. The partition has a replica on three of them.
pub(crate) const BROKERS: usize = 4;

/// Something that happens at a time. Events of a broker belong to one incarnation of it and end with that.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Arrives(Envelope),
    BrokerStarts(i32),
    BrokerTicks {
        broker: i32,
        incarnation: u128,
    },
    SyncEnds {
        broker: i32,
        incarnation: u128,
    },
    /// The request that has appended goes on, on whatever thread gets to it.
    Acknowledges {
        broker: i32,
        incarnation: u128,
        append: u64,
    },
    ControllerTicks,
    ProducerTicks(usize),
    ConsumerTicks,
    Fault,
    /// All links work again.
    Heals,
    DeletesRecords,
    Killed(i32),
    Reassigns(Vec<i32>),
    /// The store writes or removes an object, although the request has failed.
    StoreCompletes(Object, Option<Bytes>),
}

pub(crate) struct World {
    pub(crate) now: Timestamp,
    pub(crate) random: SmallRng,
    pub(crate) profile: Profile,
    pub(crate) planted: Option<Planted>,
    /// As the operator has set it. Each broker takes it over at its own time.
    pub(crate) cleanup_policy: CleanupPolicy,
    pub(crate) network: Network,
    pub(crate) store: Store,
    pub(crate) history: History,
    pub(crate) trace: Trace,
    /// The broker, counted from 0, that had the last fault.
    pub(crate) victim: usize,
    /// By time, then in the order in which they were made.
    queue: BTreeMap<(Timestamp, u64), Event>,
    next_event: u64,
    connections: u64,
}

impl World {
    pub(crate) fn new(seed: u64, planted: Option<Planted>, trace: Trace) -> World {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut profile = Profile::draw(&mut random);
        // This takes no random number, so all other runs are the same as without tiered storage.
        if planted.map_or(seed % 5 == 3, Planted::needs_tier) {
            (profile.is_tiered, profile.ages) = (true, false);
        }
        profile.scrubs = planted.is_none() && seed % 4 == 1;
        World {
            now: 0,
            random,
            profile,
            planted,
            cleanup_policy: CleanupPolicy { delete: false, compact: profile.ages },
            network: Network::default(),
            store: Store::default(),
            history: History::default(),
            trace,
            victim: 0,
            queue: BTreeMap::new(),
            next_event: 0,
            connections: 0,
        }
    }

    pub(crate) fn has(&self, planted: Planted) -> bool {
        self.planted == Some(planted)
    }

    pub(crate) fn after(&mut self, delay_ms: i64, event: Event) {
        self.queue.insert((self.now + delay_ms, self.next_event), event);
        self.next_event += 1;
    }

    /// After a time between 0 and `delay_ms_max`.
    pub(crate) fn soon(&mut self, delay_ms_max: i64, event: Event) {
        let delay = self.random.random_range(0..=delay_ms_max);
        self.after(delay, event);
    }

    /// The next event and its number.
    pub(crate) fn next(&mut self) -> Option<(u64, Event)> {
        let ((at, number), event) = self.queue.pop_first()?;
        self.now = self.now.max(at);
        Some((number, event))
    }

    /// An event waits; those that wait together keep their order.
    pub(crate) fn postpone(&mut self, until: Timestamp, number: u64, event: Event) {
        self.queue.insert((until, number), event);
    }

    pub(crate) fn send(&mut self, from: Address, to: Address, connection: u64, message: Message) {
        let envelope = Envelope { from, to, connection, message };
        if let Some(at) = self.network.send(&envelope, self.now, &self.profile, &mut self.random) {
            self.after(at - self.now, Event::Arrives(envelope));
        }
    }

    /// The number of a new connection: larger than all before.
    pub(crate) fn next_connection(&mut self) -> u64 {
        self.connections += 1;
        self.connections
    }

    pub(crate) fn note(&mut self, line: fmt::Arguments<'_>) {
        self.trace.line(self.now, line);
    }
}
