//! The last numbered marker of each producer that this log has written as the leader. Pure: no files, no clock.
//!
//! A producer may keep its epoch from one transaction to the next, so only the coordinator's number tells their markers apart.
//! A numbered marker is valid in one leader epoch only. The numbers therefore need not survive a restart or an election.
//!
//! Tagged fields carry the topic id, the leader epoch, and a number that grows with each transaction of a coordinator
//! epoch. The leader rejects a marker whose topic id or leader epoch differs from its own. It skips a marker whose
//! number is not higher than that of the producer's last marker, and responds once that last marker is committed. It
//! remembers the number until the producer id expires, and for at least a day.

use std::collections::BTreeMap;

use milena_protocol::record_batch::BatchHeader;
use milena_protocol::types::{LeaderEpoch, ProducerId, Timestamp};

use crate::producer_state::{BatchMetadata, Checked, EndTxn, ProducerState};

/// A marker is remembered for at least a day, even if its producer expires sooner.
const REMEMBERED_MS_MIN: i64 = 86_400_000;

#[derive(Debug, Default)]
pub(crate) struct LastMarkers(BTreeMap<ProducerId, LastMarker>);

#[derive(Debug)]
struct LastMarker {
    leader_epoch: LeaderEpoch,
    /// The coordinator epoch, and the transaction's number in it.
    transaction: (i32, i64),
    batch: BatchMetadata,
}

impl LastMarkers {
    /// A marker is a duplicate if its transaction, or a later one, has a marker in this leader epoch.
    pub(crate) fn check(&self, header: &BatchHeader, marker: &EndTxn, number: i64) -> Checked {
        let last = self.0.get(&header.producer_id).filter(|last| last.leader_epoch == header.leader_epoch);
        last.filter(|last| (marker.coordinator_epoch, number) <= last.transaction)
            .map_or(Checked::New, |last| Checked::Duplicate(last.batch))
    }

    /// Notes a marker that has been written.
    pub(crate) fn apply(&mut self, header: &BatchHeader, marker: &EndTxn, number: i64) {
        let transaction = (marker.coordinator_epoch, number);
        let batch = BatchMetadata::of(header);
        self.0.insert(header.producer_id, LastMarker { leader_epoch: header.leader_epoch, transaction, batch });
    }

    /// Forgets the old markers of expired producers.
    pub(crate) fn expire(&mut self, now: Timestamp, producers: &ProducerState) {
        self.0.retain(|producer_id, last| {
            producers.producer(*producer_id).is_some() || now.saturating_sub(last.batch.timestamp) < REMEMBERED_MS_MIN
        });
    }
}
