//! The network: TCP connections that delay, break and stand still.
//!
//! One connection keeps the order of its messages and loses none without breaking. A sender that has waited too long opens
//! another one; what it sent before may still arrive, after newer messages. While a link is cut, messages on it wait.

use std::collections::{BTreeMap, BTreeSet};

use milena_protocol::Timestamp;
use rand::Rng;
use rand::rngs::SmallRng;

use crate::messages::{Address, Envelope};
use crate::profile::Profile;

type Link = (Address, Address);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connection {
    /// Its last message arrives then.
    Open(Timestamp),
    /// Nothing more can be sent. What is under way arrives.
    Broken,
    /// Its receiver has died: nothing arrives any more.
    Reset,
}

#[derive(Debug, Default)]
pub(crate) struct Network {
    connections: BTreeMap<(Link, u64), Connection>,
    cut: BTreeSet<Link>,
    waiting: BTreeMap<Link, Vec<Envelope>>,
}

impl Network {
    /// When a message arrives; `None` if it is lost.
    pub(crate) fn send(
        &mut self,
        envelope: &Envelope,
        now: Timestamp,
        profile: &Profile,
        random: &mut SmallRng,
    ) -> Option<Timestamp> {
        let one_in = |random: &mut SmallRng, count: u32| count > 0 && random.random_range(0..count) == 0;
        let key = ((envelope.from, envelope.to), envelope.connection);
        let connection = self.connections.entry(key).or_insert(Connection::Open(now));
        if one_in(random, profile.lost_one_in) {
            *connection = Connection::Broken;
        }
        let Connection::Open(last) = connection else { return None };
        let mut delay = random.random_range(0..=profile.delay_ms_max);
        if one_in(random, profile.slow_one_in) {
            delay += random.random_range(0..=profile.delay_ms_max * 30);
        }
        *last = (*last).max(now + delay);
        Some(*last)
    }

    /// A message arrives, unless its link is cut: then it waits.
    pub(crate) fn arrive(&mut self, envelope: Envelope) -> Option<Envelope> {
        let link = (envelope.from, envelope.to);
        if self.connections.get(&(link, envelope.connection)) == Some(&Connection::Reset) {
            return None;
        }
        if !self.cut.contains(&link) {
            return Some(envelope);
        }
        self.waiting.entry(link).or_default().push(envelope);
        None
    }

    /// A process has died: what is under way to it reaches nobody. What it has sent still arrives.
    pub(crate) fn reset(&mut self, receiver: Address) {
        for (((_, to), _), connection) in &mut self.connections {
            if *to == receiver {
                *connection = Connection::Reset;
            }
        }
    }

    /// There is no process at the other end: nothing arrives on this connection, also once a process has started.
    pub(crate) fn refuse(&mut self, envelope: &Envelope) {
        self.connections.insert(((envelope.from, envelope.to), envelope.connection), Connection::Reset);
    }

    /// From now on messages from one to the other wait.
    pub(crate) fn cut(&mut self, from: Address, to: Address) {
        self.cut.insert((from, to));
    }

    /// All links work again. Returns what has waited, in order.
    pub(crate) fn heal(&mut self) -> Vec<Envelope> {
        self.cut.clear();
        std::mem::take(&mut self.waiting).into_values().flatten().collect()
    }
}
