//! The partitions of one consumer, kept from one Fetch to the next, so that a Fetch plans only those that have changed.
//!
//! A slot is *quiet* if its last plan found the consumer at the end. It becomes *due* again when the consumer fetches
//! another offset or the partition reports a change. All slots become due when the metadata changes, which includes
//! ACLs, and every few seconds. This module does no IO, and time is an argument.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use milena_protocol::fetch_request::FetchPartition;
use milena_protocol::principal::{Groups, Principal};
use milena_protocol::types::NO_LEADER_EPOCH;
use milena_protocol::{LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

use crate::replica::partition::Isolation;
use crate::replica::waiters::FetchWaiter;

/// Maximum length of a topic name.
const TOPIC_NAME_BYTES_MAX: usize = 249;
/// The memory of a slot.
const SLOT_BYTES: usize = 256;
/// How often quiet slots are planned. A follower then learns that it still has readers, and a leader may name a nearer replica.
const PLAN_ALL_EVERY_MS: u64 = 5_000;
/// Maximum excess of unlisted slots over listed ones. Consumers leave partitions out while they process their records.
const SPARE_SLOTS: usize = 64;

/// A topic as the client named it: by name below v13, by id from then on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TopicKey {
    /// The topic's name, shared by its partitions: a client may name thousands of them under one name of 32 KiB.
    Name(Arc<str>),
    /// The topic's id.
    Id(Uuid),
}

impl Hash for TopicKey {
    /// Hashes only as many bytes as a topic's name can have, so that an overlong name stays cheap.
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self {
            TopicKey::Name(name) => {
                let start = name.as_bytes();
                start.get(..TOPIC_NAME_BYTES_MAX).unwrap_or(start).hash(state);
            }
            TopicKey::Id(id) => id.hash(state),
        }
    }
}

/// One partition of a fetch request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    pub topic: TopicKey,
    /// The partition's index.
    pub partition: i32,
    /// Where to read.
    pub position: Position,
}

/// Where a consumer reads in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The client's view of the leader epoch, -1 to skip the check.
    pub current_leader_epoch: LeaderEpoch,
    /// First offset wanted.
    pub fetch_offset: Offset,
    /// Epoch of the last record the client has, -1 unknown.
    pub last_fetched_epoch: LeaderEpoch,
    /// `partition_max_bytes`
    pub max_bytes: i32,
}

/// The offsets in a partition response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Offsets {
    pub high_watermark: Offset,
    pub last_stable: Offset,
    pub log_start: Offset,
}

impl Offsets {
    /// The offsets whose change puts a partition into an incremental response. As in Kafka, the last stable offset is
    /// not among them.
    fn tracked(self) -> (Offset, Offset) {
        (self.high_watermark, self.log_start)
    }
}

/// Summary of a partition response.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// `None` with an error.
    pub offsets: Option<Offsets>,
    /// Whether the response has records.
    pub has_records: bool,
    /// Whether the response has an error, a diverging epoch or a preferred read replica.
    pub has_news: bool,
}

/// The client and the options of a fetch. Any connection may continue a session, but a plan is valid only for the same
/// viewer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Viewer {
    pub principal: Principal,
    pub groups: Groups,
    /// The client's address.
    pub host: IpAddr,
    /// The replica id of the request; negative for a consumer.
    pub replica_id: i32,
    pub isolation: Isolation,
    /// The version of the request. Another version may name topics differently, so all partitions are planned again.
    pub version: i16,
    /// The client's rack.
    pub rack: Arc<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The slot's index is in `Slots::due`.
    Due,
    /// The consumer is at the end, and the partition will report its next change.
    Quiet(Offsets),
    /// The slot has no plan, and is not listed.
    Unplanned,
}

#[derive(Debug)]
struct Slot {
    wanted: Wanted,
    /// Slots are read in ascending order of rank.
    rank: u64,
    state: State,
    /// The high watermark and log start offset that were last sent to the client; `None` after an error.
    last_sent: Option<(Offset, Offset)>,
    /// Whether its last plan found the partition in the metadata.
    is_known: bool,
    /// `Slots::fetches - counted` reads are not in the metrics yet.
    counted: i64,
}

/// The partitions that a consumer reads, and the plans that are still valid.
#[derive(Debug)]
pub struct Slots {
    all: Vec<Slot>,
    indexes: HashMap<(TopicKey, i32), usize>,
    /// The slots to plan.
    due: Vec<usize>,
    /// The slots of a full fetch, in its order. `None` in an incremental fetch.
    order: Option<Vec<usize>>,
    /// A slot is *listed*, which means that the fetch reads it, if its rank is at least this.
    first_rank: u64,
    next_rank: u64,
    listed: usize,
    weight: usize,
    /// The number of incremental fetches.
    fetches: i64,
    viewer: Option<Viewer>,
    /// The metadata offset and the time at which all slots were last due.
    planned_at: Option<(i64, Timestamp)>,
    pub(super) waiter: Arc<FetchWaiter>,
}

impl Default for Slots {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            indexes: HashMap::new(),
            due: Vec::new(),
            order: Some(Vec::new()),
            first_rank: 1,
            next_rank: 1,
            listed: 0,
            weight: 0,
            fetches: 0,
            viewer: None,
            planned_at: None,
            waiter: FetchWaiter::new(),
        }
    }
}

impl Slots {
    /// Begins a full fetch: the request lists all partitions, and so does the response.
    pub fn begin_full(&mut self) {
        (self.first_rank, self.listed) = (self.next_rank, 0);
        self.order.get_or_insert_default().clear();
    }

    /// Begins an incremental fetch: request and response list only the partitions that have changed.
    pub fn begin_incremental(&mut self) {
        self.order = None;
        self.fetches += 1;
    }

    /// Adds the requested partitions of a topic. A partition that is listed twice keeps its first rank, and gets its
    /// last position.
    pub fn name(&mut self, topic: &TopicKey, partitions: &[FetchPartition]) {
        // Consumers without a session keep their order, and only start at another partition.
        let mut guess = self.order.as_ref().and_then(|order| order.last()).map_or(0, |last| last + 1);
        for requested in partitions {
            let position = Position {
                current_leader_epoch: requested.current_leader_epoch,
                fetch_offset: requested.fetch_offset,
                last_fetched_epoch: requested.last_fetched_epoch.max(NO_LEADER_EPOCH),
                max_bytes: requested.max_bytes,
            };
            let is_requested = |slot: &Slot| slot.wanted.partition == requested.index && slot.wanted.topic == *topic;
            let index = if self.all.get(guess).is_some_and(is_requested) {
                guess
            } else {
                self.find_or_add(Wanted { topic: topic.clone(), partition: requested.index, position })
            };
            self.list(index, position);
            guess = index + 1;
        }
    }

    fn find_or_add(&mut self, wanted: Wanted) -> usize {
        *self.indexes.entry((wanted.topic.clone(), wanted.partition)).or_insert_with(|| {
            self.weight += 1 + if let TopicKey::Name(name) = &wanted.topic { name.len() / SLOT_BYTES } else { 0 };
            let state = State::Unplanned;
            self.all.push(Slot { wanted, rank: 0, state, last_sent: None, is_known: false, counted: 0 });
            self.all.len() - 1
        })
    }

    fn list(&mut self, index: usize, position: Position) {
        let slot = &mut self.all[index];
        if slot.rank < self.first_rank {
            slot.rank = self.next_rank;
            self.next_rank += 1;
            self.listed += 1;
            if let Some(order) = &mut self.order {
                order.push(index);
                slot.counted -= 1;
            } else {
                slot.counted = self.fetches - 1;
            }
        }
        let has_moved = std::mem::replace(&mut slot.wanted.position, position) != position;
        // If the consumer adds a partition to its session again, the next response includes it.
        if has_moved || slot.state == State::Unplanned || slot.last_sent.is_none() {
            self.mark(index);
        }
    }

    /// Removes partitions from the session.
    pub fn forget(&mut self, topic: &TopicKey, partitions: &[i32]) {
        for partition in partitions {
            let Some(&index) = self.indexes.get(&(topic.clone(), *partition)) else { continue };
            let slot = &mut self.all[index];
            self.listed -= usize::from(slot.rank >= self.first_rank);
            (slot.rank, slot.last_sent) = (0, None);
        }
    }

    /// Sets the viewer. A different one makes all slots due.
    pub fn set_viewer(&mut self, viewer: Viewer) {
        if self.viewer.as_ref() != Some(&viewer) {
            self.planned_at = None;
        }
        // The next comparison of the groups then only needs their address.
        self.viewer = Some(viewer);
    }

    /// The number of partitions that the fetch reads.
    pub fn len(&self) -> usize {
        self.listed
    }

    /// Whether the fetch reads no partition.
    pub fn is_empty(&self) -> bool {
        self.listed == 0
    }

    /// The memory of all slots, in units of 256 bytes.
    pub(super) fn weight(&self) -> usize {
        self.weight
    }

    fn mark(&mut self, index: usize) {
        if std::mem::replace(&mut self.all[index].state, State::Due) != State::Due {
            self.due.push(index);
        }
    }

    /// Takes the slots to plan now, in the order of reading. The caller must pass each of them to [`Slots::planned`].
    pub(super) fn take_due(&mut self, metadata_offset: i64, now: Timestamp) -> Vec<usize> {
        for index in self.waiter.take_changed() {
            self.mark(index);
        }
        let holds = |(offset, at): (i64, Timestamp)| offset == metadata_offset && now.abs_diff(at) < PLAN_ALL_EVERY_MS;
        if !self.planned_at.is_some_and(holds) {
            self.planned_at = Some((metadata_offset, now));
            (0..self.all.len()).for_each(|index| self.mark(index));
        }

        let (mut due, slots) = (std::mem::take(&mut self.due), &mut self.all);
        due.retain(|&index| {
            let is_listed = slots[index].rank >= self.first_rank;
            if !is_listed {
                slots[index].state = State::Unplanned;
            }
            is_listed
        });
        due.sort_unstable_by_key(|&index| slots[index].rank);
        due
    }

    /// Makes all slots due at the next [`Slots::take_due`].
    pub(super) fn plan_all_again(&mut self) {
        self.planned_at = None;
    }

    pub(super) fn wanted(&self, index: usize) -> &Wanted {
        &self.all[index].wanted
    }

    /// Whether the last plan of a slot found its partition in the metadata.
    pub(super) fn was_known(&self, index: usize) -> bool {
        self.all[index].is_known
    }

    /// How many fetches have read a slot since the last call.
    pub(super) fn take_reads(&mut self, index: usize) -> u64 {
        (self.fetches - std::mem::replace(&mut self.all[index].counted, self.fetches)) as u64
    }

    /// Takes the result of a plan: `at_end` has the offsets if the consumer is at the end. Returns whether the slot stays due.
    pub(super) fn planned(&mut self, index: usize, is_known: bool, at_end: Option<Offsets>) -> bool {
        let slot = &mut self.all[index];
        slot.is_known = is_known;
        let quiet = at_end.filter(|offsets| self.order.is_some() || slot.last_sent == Some(offsets.tracked()));
        match quiet {
            Some(offsets) => (slot.state, slot.last_sent) = (State::Quiet(offsets), Some(offsets.tracked())),
            None => self.due.push(index),
        }
        quiet.is_none()
    }

    /// The listed slots that are quiet, and the metadata offset of their plans.
    pub(super) fn quiet(&self) -> (Vec<(usize, Offsets)>, Option<i64>) {
        let quiet = self.all.iter().enumerate().filter_map(|(index, slot)| match slot.state {
            State::Quiet(offsets) if slot.rank >= self.first_rank => Some((index, offsets)),
            _ => None,
        });
        (quiet.collect(), self.planned_at.map(|(metadata_offset, _)| metadata_offset))
    }

    /// Returns whether this due slot goes into the response, and remembers its offsets as sent.
    ///
    /// In a session, a partition with records moves to the tail, so that a small `max.bytes` reaches all partitions in turn.
    pub fn send(&mut self, index: usize, sent: Sent) -> bool {
        let (slot, last_sent) = (&mut self.all[index], sent.offsets.map(Offsets::tracked));
        let has_changed = std::mem::replace(&mut slot.last_sent, last_sent) != last_sent;
        if self.order.is_none() && sent.has_records {
            slot.rank = self.next_rank;
            self.next_rank += 1;
        }
        self.order.is_some() || has_changed || sent.has_records || sent.has_news
    }

    /// The partitions of a full fetch in its order, topic by topic. Those that are quiet come with their offsets.
    pub fn of_full_fetch(&self) -> impl Iterator<Item = impl ExactSizeIterator<Item = (&Wanted, Option<Offsets>)>> {
        let order = self.order.as_deref().unwrap_or_default();
        order.chunk_by(|one, next| self.wanted(*one).topic == self.wanted(*next).topic).map(|of_topic| {
            of_topic.iter().map(|&index| {
                let Slot { wanted, state, .. } = &self.all[index];
                (wanted, if let State::Quiet(offsets) = state { Some(*offsets) } else { None })
            })
        })
    }

    /// Frees the slots that are not listed, if they are many or if the weight is above `weight_max`. Call it after a fetch.
    pub(super) fn shrink(&mut self, weight_max: usize) {
        let unlisted = self.all.len() - self.listed;
        if unlisted == 0 || (unlisted <= self.listed + SPARE_SLOTS && self.weight <= weight_max) {
            return;
        }

        let Self { all: mut slots, first_rank, .. } = std::mem::take(self);
        slots.retain(|slot| slot.rank >= first_rank);
        slots.sort_unstable_by_key(|slot| slot.rank);
        for Slot { wanted, last_sent, .. } in slots {
            let (position, index) = (wanted.position, self.find_or_add(wanted));
            self.list(index, position);
            (self.all[index].last_sent, self.all[index].counted) = (last_sent, 0);
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
