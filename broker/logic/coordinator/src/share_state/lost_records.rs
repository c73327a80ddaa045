//! Removes the offsets that a partition's log has lost from a share state.
//!
//! After a power cut or an unclean election, new records take the offsets of lost ones. A state that still had these offsets
//! would skip the new records. So a state notes the leader epoch of its last write, and the leader sends the starts of its
//! log's epochs with each read. What lies beyond the end of the state's epoch is not the record that the group has seen.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use milena_protocol::flexible_structs;
use milena_protocol::messages::flexible::{Field, Sink};
use milena_protocol::wire::{Encoding, Reader};

use super::batches::is_finished;
use super::record::ShareSnapshotValue;

/// The tagged field of a partition in ReadShareGroupState.
const TAG: i32 = 10_000;

flexible_structs! {
    /// The first offset of a leader epoch.
    pub struct EpochStart {
        leader_epoch: i32,
        start_offset: i64,
    }
}

/// The leader epochs of a log, oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EpochStarts(pub Vec<EpochStart>);

impl EpochStarts {
    /// Kafka's leaders send none.
    pub fn from_tagged_fields(fields: &BTreeMap<i32, Bytes>) -> Self {
        let read = |bytes: &Bytes| Field::read(&mut Reader::new(bytes, Encoding::Flexible), 0).ok();
        Self(fields.get(&TAG).and_then(read).unwrap_or_default())
    }

    pub fn to_tagged_fields(&self) -> BTreeMap<i32, Bytes> {
        let mut bytes = BytesMut::new();
        self.0.write(&mut Sink::new(&mut bytes, 0));
        BTreeMap::from([(TAG, bytes.freeze())])
    }

    /// The state without the offsets that this log has lost. `None` if it has no such offset.
    pub(super) fn cut(&self, value: &ShareSnapshotValue) -> Option<ShareSnapshotValue> {
        let end = self.0.iter().find(|next| next.leader_epoch > value.log_epoch)?.start_offset;
        let is_beyond = value.start_offset > end || value.state_batches.iter().any(|batch| batch.last_offset >= end);
        if value.log_epoch < 0 || end < 0 || !is_beyond {
            return None;
        }

        let mut value = value.clone();
        value.start_offset = value.start_offset.min(end);
        value.state_batches.retain(|batch| batch.first_offset < end);
        value.state_batches.iter_mut().for_each(|batch| batch.last_offset = batch.last_offset.min(end - 1));
        let finished = value.state_batches.iter().filter(|batch| is_finished(batch));
        let finished: i64 = finished.map(|batch| batch.last_offset - batch.first_offset + 1).sum();
        value.delivery_complete_count = finished.try_into().unwrap_or(i32::MAX);
        Some(value)
    }
}
