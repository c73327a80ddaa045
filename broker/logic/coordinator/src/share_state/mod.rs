//! The share coordinator (KIP-932): the shard of one partition of `__share_group_state`.
//!
//! It stores which records of a share-partition are finished, and how often the others were delivered. The group coordinator
//! initializes and deletes that state. The leader of the partition reads and writes it.
//!
//! The topic is not compacted. A state needs its last snapshot and the updates after it, so the log is cut before the oldest such
//! snapshot. A periodic sweep gives idle states a new one.
//!
//! Source: `ShareCoordinatorShard`, `ShareCoordinatorOffsetsManager`.

mod batches;
mod decide;
mod key;
mod lost_records;
pub mod record;
mod request;
mod resets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use milena_metadata::image::MetadataDelta;
use milena_protocol::control_record::TransactionResult;
use milena_protocol::messages::share_state::StateBatch;
use milena_protocol::{BrokenInvariant, Offset, invariant};

use crate::shard::{Millis, Moment, Outcome, ProducerIdAndEpoch, RecordContext, Shard, Ticket};
use record::{ShareSnapshotValue, ShareStateRecord, ShareUpdateValue};
use resets::Resets;

pub use key::SharePartitionKey;
pub use lost_records::{EpochStart, EpochStarts};
pub use request::{StateError, StateReply, StateRequest, StateSummary, StateWrite, StoredState};

/// Maximum snapshots in one step of a sweep. Requests have their turn between the steps.
const SNAPSHOTS_AT_ONCE: usize = 50;
/// Memory of a state without its group's id and its batches.
const STATE_BYTES: usize = 400;

type ShareStateMoment<'a> = Moment<'a, ShareStateSettings>;

/// The keys `share.coordinator.*` that decisions read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareStateSettings {
    /// `share.coordinator.snapshot.update.records.per.snapshot`
    pub updates_per_snapshot: i32,
    /// `share.coordinator.cold.partition.snapshot.interval.ms`
    pub cold_snapshot_interval_ms: i32,
}

/// The share-partitions of one partition of `__share_group_state`.
#[derive(Debug, Default)]
pub struct ShareStateShard {
    states: BTreeMap<SharePartitionKey, State>,
    /// The offset of each state's last snapshot.
    snapshots: BTreeMap<Offset, SharePartitionKey>,
    /// The offset after the last record.
    end: Offset,
    /// The offset after the last record that is not a snapshot of a sweep.
    changes_end: Offset,
    sweep: Option<Sweep>,
    resets: Resets,
    weight: usize,
}

/// A change that is not in the log.
#[derive(Clone, Debug)]
pub enum ShareStateSoft {
    /// The shard was loaded at this time.
    Loaded(Millis),
    /// A share-partition was initialized or deleted at this time.
    Reset(SharePartitionKey, Millis),
    /// The next sweep is planned.
    Sweep(Sweep),
}

/// The next sweep.
#[derive(Clone, Copy, Debug)]
pub struct Sweep {
    due: Millis,
    /// Snapshots below this offset are written again. The offset advances only when a state changes, so an idle shard
    /// writes nothing.
    below: Offset,
}

#[derive(Debug)]
struct State {
    /// The last snapshot, with all updates since then.
    value: ShareSnapshotValue,
    snapshot_offset: Offset,
    updates: i32,
    /// The highest leader epoch so far. An initialization resets the one in the value, but not this one.
    leader_fence: i32,
}

impl ShareStateShard {
    /// A replay needs no record below this offset, once all records of the shard are committed.
    pub fn first_needed_offset(&self) -> Offset {
        self.snapshots.first_key_value().map_or(self.end, |(offset, _)| *offset)
    }

    fn insert(&mut self, key: SharePartitionKey, state: State) {
        self.weight += weight(&key, &state.value);
        self.snapshots.insert(state.snapshot_offset, key.clone());
        self.states.insert(key, state);
    }

    fn remove(&mut self, key: &SharePartitionKey) -> Option<State> {
        let state = self.states.remove(key)?;
        self.weight -= weight(key, &state.value);
        self.snapshots.remove(&state.snapshot_offset);
        Some(state)
    }

    fn tombstones(&self, is_gone: impl Fn(&SharePartitionKey) -> bool) -> Outcome<Self> {
        let records = self.states.keys().filter(|key| is_gone(key)).cloned().map(ShareStateRecord::Tombstone);
        Outcome { records: records.collect(), is_divisible: true, ..Outcome::default() }
    }

    fn next_sweep(&self, at: ShareStateMoment<'_>) -> Outcome<Self> {
        let due = at.now + Millis::from(at.settings.cold_snapshot_interval_ms);
        Outcome { soft: vec![ShareStateSoft::Sweep(Sweep { due, below: self.changes_end })], ..Outcome::default() }
    }
}

impl Shard for ShareStateShard {
    /// A request from another broker comes with the earliest time at which it can have been sent.
    type Request = (SharePartitionKey, StateRequest, Option<Millis>);
    type Reply = Result<StateReply, StateError>;
    type Record = ShareStateRecord;
    type Soft = ShareStateSoft;
    type Effect = std::convert::Infallible;
    type Settings = ShareStateSettings;

    fn new(_leader_epoch: i32) -> Self {
        Self::default()
    }

    fn decide(&self, at: ShareStateMoment<'_>, _: Ticket, (key, request, sent_after): Self::Request) -> Outcome<Self> {
        let is_reset = matches!(request, StateRequest::Initialize { .. } | StateRequest::Delete);
        let is_change = is_reset || matches!(request, StateRequest::Write(_));
        if is_change && sent_after.is_some_and(|sent_after| sent_after <= self.resets.latest(&key)) {
            return Outcome::reply(Err(ResponseError::CoordinatorNotAvailable.into()));
        }

        let soft = if is_reset { vec![ShareStateSoft::Reset(key.clone(), at.now)] } else { Vec::new() };
        match self.decide_request(at, key, request) {
            Ok((reply, record)) => Outcome { records: record.into_iter().collect(), soft, ..Outcome::reply(Ok(reply)) },
            Err(error) => Outcome::reply(Err(error)),
        }
    }

    /// The state epoch never falls, and only a snapshot lowers the start offset.
    fn check(&self, outcome: &Outcome<Self>) -> Result<(), BrokenInvariant> {
        for record in &outcome.records {
            match record {
                ShareStateRecord::Snapshot(key, value) if let Some(state) = self.states.get(key) => {
                    let (from, to) = (state.value.state_epoch, value.state_epoch);
                    invariant!(to >= from, "the state epoch of {key:?} falls from {from} to {to}");
                }
                ShareStateRecord::Update(key, update) if let Some(state) = self.states.get(key) => {
                    let (from, to) = (state.value.start_offset, update.start_offset);
                    invariant!(to >= from || to == -1, "the start offset of {key:?} falls from {from} to {to}");
                }
                ShareStateRecord::Snapshot(..) | ShareStateRecord::Update(..) | ShareStateRecord::Tombstone(_) => {}
            }
        }
        Ok(())
    }

    fn weight(&self) -> usize {
        self.weight
    }

    fn apply(&mut self, at: RecordContext, record: ShareStateRecord) {
        self.end = at.offset + 1;
        if !matches!(&record, ShareStateRecord::Snapshot(_, value) if value.write_timestamp != value.create_timestamp) {
            self.changes_end = self.end;
        }

        match record {
            ShareStateRecord::Snapshot(key, value) => {
                let before = self.remove(&key).map(|before| before.leader_fence);
                let leader_fence = value.leader_epoch.max(before.unwrap_or(i32::MIN));
                self.insert(key, State { value, snapshot_offset: at.offset, updates: 0, leader_fence });
            }
            ShareStateRecord::Update(key, update) => {
                // Pruning has deleted the snapshot of this update. A later snapshot or a tombstone follows.
                let Some(mut state) = self.remove(&key) else { return };
                state.value = updated(&state.value, &update);
                state.updates = state.updates.saturating_add(1);
                state.leader_fence = state.leader_fence.max(update.leader_epoch);
                self.insert(key, state);
            }
            ShareStateRecord::Tombstone(key) => _ = self.remove(&key),
        }
    }

    fn apply_soft(&mut self, soft: ShareStateSoft) {
        match soft {
            ShareStateSoft::Loaded(now) => self.resets.on_loaded(now),
            ShareStateSoft::Reset(key, now) => self.resets.note(&key, now),
            ShareStateSoft::Sweep(sweep) => {
                self.sweep = Some(sweep);
                self.resets.compact();
            }
        }
    }

    /// This topic has no transactional records.
    fn complete_transaction(&mut self, _: ProducerIdAndEpoch, _: TransactionResult) {}

    fn on_image(&self, _: ShareStateMoment<'_>, delta: &MetadataDelta) -> Outcome<Self> {
        let deleted = &delta.topics.deleted;
        if deleted.is_empty() { Outcome::default() } else { self.tombstones(|key| deleted.contains_key(&key.topic_id)) }
    }

    fn loaded(&self, at: ShareStateMoment<'_>) -> Outcome<Self> {
        let mut outcome = self.next_sweep(at);
        outcome.soft.push(ShareStateSoft::Loaded(at.now));
        outcome
    }

    fn deadline(&self) -> Option<Millis> {
        self.sweep.map(|sweep| sweep.due)
    }

    fn expire(&self, at: ShareStateMoment<'_>) -> Outcome<Self> {
        let Some(sweep) = self.sweep.filter(|sweep| sweep.due <= at.now) else { return Outcome::default() };
        let again = |(_, key): (_, &SharePartitionKey)| {
            let value = &self.states[key].value;
            let snapshot_epoch = value.snapshot_epoch.wrapping_add(1);
            let value = ShareSnapshotValue { snapshot_epoch, write_timestamp: at.wall, ..value.clone() };
            ShareStateRecord::Snapshot(key.clone(), value)
        };
        let records: Vec<_> = self.snapshots.range(..sweep.below).take(SNAPSHOTS_AT_ONCE).map(again).collect();
        if !records.is_empty() {
            return Outcome { records, is_divisible: true, ..Outcome::default() };
        }

        // A topic may have been deleted while this partition had no leader.
        let gone = self.tombstones(|key| at.image.topics.by_id(key.topic_id).is_none());
        Outcome { soft: self.next_sweep(at).soft, ..gone }
    }

    fn postpone(&self, at: ShareStateMoment<'_>) -> Outcome<Self> {
        self.next_sweep(at)
    }
}

fn updated(value: &ShareSnapshotValue, update: &ShareUpdateValue) -> ShareSnapshotValue {
    let start_offset = if update.start_offset == -1 { value.start_offset } else { update.start_offset };
    ShareSnapshotValue {
        leader_epoch: if update.leader_epoch == -1 { value.leader_epoch } else { update.leader_epoch },
        start_offset,
        state_batches: batches::combine(value.state_batches.iter().chain(&update.state_batches), start_offset),
        delivery_complete_count: update.delivery_complete_count,
        log_epoch: update.log_epoch,
        ..*value
    }
}

fn weight(key: &SharePartitionKey, value: &ShareSnapshotValue) -> usize {
    STATE_BYTES + 2 * key.group.len() + size_of::<StateBatch>() * value.state_batches.len()
}
