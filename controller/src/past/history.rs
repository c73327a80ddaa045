//! Checks that two nodes agree on the committed entries of the metadata log.
//!
//! Raft assumes that committed entries are never lost, and that an id identifies one entry. Controllers that were
//! restored from a backup break both assumptions: they lack entries, and write others under the same ids. So a broker
//! sends the end of its log whenever it connects. A voter compares the ids that its leader sends.
//!
//! A controller that was restored from a backup may have different entries. Such a controller sends the broker no
//! metadata, and handles none of its requests. The controller first asks a majority of voters to confirm that it is
//! still the quorum leader. Only then does it tell the broker about the mismatch. The broker then replaces its metadata
//! with the controller's. If the controller has already deleted those entries after a snapshot, the mismatch goes
//! unnoticed. The broker loads that snapshot without a warning, and does not pause retention.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::sync::watch;

use crate::log::{
    frame::{Entry, LogId, Payload, get_id, get_option, get_vec, put_id, put_option, put_vec},
    segments::View,
};

/// The number of entries that a broker sends. One is not enough: two logs may end with the same decision.
const ENTRIES: usize = 16;
/// Bytes of an entry that its checksum covers.
const CHECKED_BYTES: usize = 4096;

/// Why a leader refuses a broker.
pub(crate) const CONTRADICTED: &str = "its metadata conflicts with that of the active controller, which was probably \
    restored from a backup. When the broker restarts, it replaces its own metadata with the controller's";

/// The end of a metadata log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    committed: Option<LogId>,
    /// The last entries with their checksums.
    entries: Vec<(LogId, u32)>,
}

impl LogEnd {
    pub(crate) fn of(log: &View) -> Self {
        let entries = log.entries.iter().rev().take(ENTRIES).map(|entry| (entry.id, checksum(entry)));
        Self { committed: log.marks.committed.max(log.marks.purged), entries: entries.collect() }
    }

    /// Whether `log` has the committed entry of this log end, and the same content under the same ids. That holds for
    /// every leader that a majority follows. For the entries in a snapshot, only the term can be compared.
    pub(crate) fn fits(&self, log: &View) -> bool {
        let first = log.entries.front().map_or(0, |entry| entry.id.index);
        let find = |id: LogId| log.entries.get(id.index.checked_sub(first)? as usize).filter(|entry| entry.id == id);
        let is_purged = |id: LogId| log.marks.purged.is_some_and(|purged| id.index <= purged.index && id <= purged);

        self.committed.is_none_or(|id| find(id).is_some() || is_purged(id))
            && self.entries.iter().all(|(id, shown)| find(*id).is_none_or(|entry| checksum(entry) == *shown))
    }

    pub(crate) fn put(out: &mut BytesMut, end: &Self) {
        put_option(out, end.committed.as_ref(), put_id);
        put_vec(out, &end.entries, |out, (id, checksum)| {
            put_id(out, id);
            out.put_u32(*checksum);
        });
    }

    pub(crate) fn get(body: &mut Bytes) -> Option<Self> {
        let committed = get_option(body, get_id)?;
        Some(Self { committed, entries: get_vec(body, |body| Some((get_id(body)?, body.try_get_u32().ok()?)))? })
    }
}

/// Whether a leader of `term` that has the entries `ids` lacks committed entries of `log`. Raft would mistake the
/// leader's entries for the committed ones. A leader of an earlier term may lack them: Raft tells it of the later term.
fn lacks_committed(log: &View, term: u64, mut ids: impl Iterator<Item = LogId>) -> bool {
    let is_deposed = log.marks.vote.is_some_and(|vote| term < vote.term);
    let Some(committed) = log.marks.committed.max(log.marks.purged).filter(|_| !is_deposed) else { return false };
    // Terms never fall within one log. An id that breaks this order belongs to another log.
    ids.any(|id| id.cmp(&committed) != id.index.cmp(&committed.index))
}

fn checksum(entry: &Entry) -> u32 {
    match &entry.payload {
        Payload::Records(bytes) => crc32c::crc32c(&bytes[..bytes.len().min(CHECKED_BYTES)]),
        // Each node encodes a membership itself.
        Payload::Blank | Payload::Membership(_) => 0,
    }
}

/// This node's log, as its connections compare it with others.
#[derive(Debug, Default)]
pub(crate) struct History {
    log: OnceLock<Arc<Mutex<View>>>,
    is_contradicted: watch::Sender<bool>,
}

impl History {
    /// Registers the open log. Call it before this node handles a request.
    pub(crate) fn begin(&self, log: Arc<Mutex<View>>) {
        self.log.get_or_init(|| log);
    }

    /// The end of the log, once it is open.
    pub(crate) fn end(&self) -> Option<LogEnd> {
        self.view().map(|log| LogEnd::of(&log))
    }

    /// The last entry of the log, once it is open.
    pub(crate) fn last_entry(&self) -> Option<LogId> {
        self.view()?.last()
    }

    /// Whether a broker has sent a log end that does not fit this log. On a follower that proves no conflict, because
    /// the follower may lag behind the broker.
    pub(crate) fn differs(&self, shown: Option<&LogEnd>) -> bool {
        shown.is_some_and(|shown| self.view().is_some_and(|log| !shown.fits(&log)))
    }

    /// Whether the leader of `term`, which has sent `ids`, lacks entries that this node has committed.
    pub(crate) fn is_lacked_by(&self, term: u64, ids: impl Iterator<Item = LogId>) -> bool {
        self.view().is_some_and(|log| lacks_committed(&log, term, ids))
    }

    fn view(&self) -> Option<MutexGuard<'_, View>> {
        Some(self.log.get()?.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The active controller has refused this log.
    pub(crate) fn contradict(&self) {
        self.is_contradicted.send_replace(true);
    }

    /// Waits until the active controller has refused this log. Cancel-safe.
    pub(crate) async fn contradicted(&self) {
        // The sender lives as long as this borrow.
        let _ = self.is_contradicted.subscribe().wait_for(|is_contradicted| *is_contradicted).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{log::frame::Vote, node::NodeId};

    /// Entries as term and content, of which so many are committed and so many purged.
    fn log(entries: &[(u64, &'static str)], committed: usize, purged: usize) -> View {
        let entry = |(index, (term, text)): (u64, &(u64, &'static str))| Entry {
            id: LogId { term: *term, index },
            payload: Payload::Records(Bytes::from_static(text.as_bytes())),
        };
        let entries: Vec<Entry> = (0..).zip(entries).map(entry).collect();
        let mut view = View { entries: entries[purged..].iter().cloned().collect(), ..View::default() };
        view.marks.committed = entries[..committed].last().map(|entry| entry.id);
        view.marks.purged = entries[..purged].last().map(|entry| entry.id);
        view
    }

    #[test]
    fn a_log_fits_every_leader_that_has_its_committed_entries() {
        let end = LogEnd::of(&log(&[(1, "a"), (2, "b"), (2, "c")], 2, 0));
        assert!(end.fits(&log(&[(1, "a"), (2, "b"), (2, "c"), (2, "d")], 4, 0)));
        assert!(end.fits(&log(&[(1, "a"), (2, "b"), (3, "x")], 1, 0)), "the last entry was not committed");
        assert!(end.fits(&log(&[(1, "a"), (2, "b"), (3, "x")], 3, 3)), "a snapshot has replaced them");
        assert!(LogEnd::default().fits(&View::default()));
    }

    #[test]
    fn a_voter_notices_a_leader_without_its_committed_entries() {
        let mut own = log(&[(1, "a"), (3, "b"), (3, "c"), (3, "d")], 3, 0);
        own.marks.vote = Some(Vote { term: 5, node: NodeId::default(), committed: true });
        let lacks = |leader, term, index| lacks_committed(&own, leader, [LogId { term, index }].into_iter());
        assert!(lacks(5, 5, 1) && lacks(5, 5, 2) && lacks(5, 1, 2));
        assert!(!lacks(5, 1, 0) && !lacks(5, 3, 1) && !lacks(5, 3, 2));
        assert!(lacks(5, 2, 9), "a snapshot that ends in an earlier term");
        assert!(!lacks(5, 5, 3), "that entry was not committed");
        assert!(!lacks(4, 4, 1), "a deposed leader");
    }

    #[test]
    fn a_log_does_not_fit_a_restored_leader() {
        let entries = [(1, "a"), (2, "b"), (2, "c")];
        let end = LogEnd::of(&log(&entries, 3, 0));
        assert!(!end.fits(&log(&[(1, "a")], 1, 0)), "it is shorter");
        assert!(!end.fits(&log(&[(1, "a"), (3, "b"), (3, "c"), (3, "d")], 4, 0)), "it went on in another term");
        assert!(!end.fits(&log(&[(1, "a"), (2, "x"), (2, "c"), (2, "d")], 4, 0)), "it went on in the same term");
        assert!(!end.fits(&log(&[(1, "a"), (1, "x"), (1, "y"), (1, "z")], 4, 4)), "its snapshot is of an earlier term");
        assert!(!LogEnd::of(&log(&entries, 0, 3)).fits(&log(&[(1, "a")], 1, 0)), "the broker has only a snapshot");
    }
}
