//! The other replicas of a partition, as they describe themselves.

use std::ops::Range;

use milena_protocol::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// A replica on another broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The broker id.
    pub id: i32,
    /// Whether it is in the ISR.
    pub is_in_sync: bool,
    /// Whether a reassignment is removing it.
    pub is_leaving: bool,
    /// `None` if it has not responded.
    pub log: Option<PeerLog>,
}

/// A replica's description of its own log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerLog {
    /// From the first record to the log end offset.
    pub offsets: Range<Offset>,
    /// Its last leader epochs.
    pub epochs: Epochs,
    /// The records below this offset were deleted or declared lost. It is below the first record if the oldest segments
    /// are lost.
    pub deleted_end: Offset,
    /// The offsets that its broker knows to be lost.
    pub lost: Range<Offset>,
    /// The offsets of the segments that its compacted log has lost.
    pub vanished: Vec<Range<Offset>>,
    /// Whether it is compacted, or was at some time.
    pub is_compacted: bool,
    /// See [`Integrity::may_give_range`](crate::Integrity::may_give_range).
    pub may_give_range: bool,
    /// See [`Integrity::may_give_log`](crate::Integrity::may_give_log).
    pub may_give_log: bool,
}

/// The last leader epochs of a log with their start offsets, newest first. Older ones are unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Epochs(pub Vec<(LeaderEpoch, Offset)>);

impl Epochs {
    /// The leader epoch of the record just below `offset`, and its start offset.
    pub(crate) fn before(&self, offset: Offset) -> Option<(LeaderEpoch, Offset)> {
        self.0.iter().copied().find(|(_, start_offset)| *start_offset < offset)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn sound(id: i32, is_compacted: bool) -> Peer {
        let log = PeerLog {
            offsets: 10..50,
            epochs: Epochs::default(),
            deleted_end: 10,
            lost: 0..0,
            vanished: Vec::new(),
            is_compacted,
            may_give_range: true,
            may_give_log: true,
        };
        Peer { id, is_in_sync: true, is_leaving: false, log: Some(log) }
    }

    /// Every kind of peer for a replica with the offsets 10 to 49.
    pub(crate) fn all(id: i32) -> Vec<Peer> {
        let mut logs = vec![None];
        for (offsets, deleted_end) in [(10..50, 10), (10..15, 10), (15..50, 15), (15..50, 10), (20..50, 10), (0..0, 0)]
        {
            for is_compacted in [false, true] {
                for (may_give_range, may_give_log) in [(true, true), (true, false), (false, false)] {
                    let (offsets, may_give_log) = (offsets.clone(), may_give_log && deleted_end == offsets.start);
                    logs.push(Some(PeerLog {
                        offsets,
                        epochs: Epochs::default(),
                        deleted_end,
                        lost: 0..0,
                        vanished: Vec::new(),
                        is_compacted,
                        may_give_range,
                        may_give_log,
                    }));
                }
            }
        }
        let roles = [(true, false), (false, false), (false, true)];
        let peer = |log: Option<PeerLog>| {
            roles.map(|(is_in_sync, is_leaving)| Peer { id, is_in_sync, is_leaving, log: log.clone() })
        };
        logs.into_iter().flat_map(peer).collect()
    }
}
