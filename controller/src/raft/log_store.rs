//! openraft's log store over the metadata log.
//!
//! Readers see a view in memory, which snapshots keep bounded. The disk follows through the queue, in the same order.
//! An append calls back when its entries are durable. Saving a vote returns when the vote is durable, with one
//! exception: a vote that only becomes *committed* (same term, same node) gets no sync of its own. If a crash loses
//! that flag, the node restarts with the same vote uncommitted. It cannot vote for another node in that term, and an
//! entry written under the committed vote follows it in the stream, so the entry cannot survive without the vote.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use openraft::{
    BasicNode, EntryPayload, LogState, Membership, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
    type_config::alias::{EntryOf, LogIdOf, VoteOf},
};

use crate::{
    log::{
        frame::{Entry, Frame, LogId, Payload, Vote},
        queue::{Durability, LogQueue},
        segments::View,
    },
    membership,
    node::NodeId,
    raft::{MetadataBatch, TypeConfig},
};

/// A message to a follower takes no more entries once they have this size.
const MESSAGE_BYTES: usize = 1 << 20;
const DECODED_MAX: usize = 32;

/// The log store; also its own reader.
#[derive(Clone)]
pub(crate) struct RaftLog {
    pub(super) view: Arc<Mutex<View>>,
    queue: LogQueue,
    /// The newest entries that list the members, by their index. Each is read for every member, and decoding it takes long.
    decoded: Arc<parking_lot::Mutex<BTreeMap<u64, EntryOf<TypeConfig>>>>,
}

impl Debug for RaftLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftLog").finish_non_exhaustive()
    }
}

impl RaftLog {
    pub(crate) fn new(view: View, queue: LogQueue) -> Self {
        Self { view: Arc::new(Mutex::new(view)), queue, decoded: Arc::default() }
    }

    /// Whether the log is using its reserved disk space. Only necessary records may be written then.
    pub(crate) async fn is_low_on_disk_space(&self) -> bool {
        self.queue.is_low_on_disk_space().await
    }

    /// The number of the write in progress.
    pub(crate) fn pending_write(&self) -> Option<u64> {
        self.queue.pending_write()
    }

    /// The index of the last entry, purged ones included.
    pub(crate) fn last_index(&self) -> Option<u64> {
        self.view().last().map(|id| id.index)
    }

    /// The term of the last entry, purged ones included. It is 0 for an empty log.
    pub(crate) fn last_term(&self) -> u64 {
        self.view().last().map_or(0, |id| id.term)
    }

    /// The size of the entries in `range` together.
    pub(crate) fn bytes(&self, range: Range<u64>) -> u64 {
        within(&self.view().entries, &range).map(|entry| entry.payload.len() as u64).sum()
    }

    /// The last entry before `end` with more than `bytes` after it, up to `end`.
    pub(crate) fn last_beyond(&self, bytes: u64, end: u64) -> Option<u64> {
        let view = self.view();
        let mut bytes_after = 0;
        let before_end = view.entries.iter().rev().skip_while(|entry| entry.id.index >= end);
        let beyond = before_end.skip_while(|entry| {
            bytes_after += entry.payload.len() as u64;
            bytes_after <= bytes
        });
        beyond.map(|entry| entry.id.index).next()
    }

    /// Records a clean shutdown, and waits until everything is durable.
    pub(crate) async fn close(&self) -> io::Result<()> {
        // Sync the earlier frames first. The closing frame then proves that they are durable, and the next startup need
        // not sync.
        self.queue.push_and_wait(Vec::new(), Durability::Synced).await?;
        self.queue.push_and_wait(vec![Frame::Closed], Durability::Synced).await
    }

    pub(crate) fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn decode(&self, entry: Entry) -> io::Result<EntryOf<TypeConfig>> {
        let (id, Payload::Membership(_)) = (entry.id, &entry.payload) else { return to_raft_entry(entry) };
        let mut decoded = self.decoded.lock();
        if let Some(known) = decoded.get(&id.index).filter(|known| from_raft_id(known.log_id) == id) {
            return Ok(known.clone());
        }
        let entry = to_raft_entry(entry)?;
        decoded.insert(id.index, entry.clone());
        if decoded.len() > DECODED_MAX {
            decoded.pop_first();
        }
        Ok(entry)
    }

    /// An entry that Raft has read from this log, without encoding it again.
    pub(super) fn encode(&self, entry: EntryOf<TypeConfig>) -> io::Result<Entry> {
        let id = from_raft_id(entry.log_id);
        let stored = within(&self.view().entries, &(id.index..=id.index)).find(|stored| stored.id == id).cloned();
        stored.map_or_else(|| from_raft_entry(entry), Ok)
    }

    /// Makes frames visible to readers. The caller queues them for the disk.
    fn apply_to_view(&self, frames: &[Frame]) -> io::Result<()> {
        let mut view = self.view();
        let applied = frames.iter().try_for_each(|frame| view.apply(frame.clone()));
        applied.and_then(|()| view.check()).map_err(io::Error::other)
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let entries: Vec<Entry> = within(&self.view().entries, &range).cloned().collect();
        entries.into_iter().map(to_raft_entry).collect()
    }

    /// Returns the entries for one message: at least one, and more until they reach [`MESSAGE_BYTES`].
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<EntryOf<TypeConfig>>> {
        let mut bytes = 0;
        let entries: Vec<Entry> = within(&self.view().entries, &(start..end))
            .take_while(|entry| {
                let fits = bytes < MESSAGE_BYTES;
                bytes += entry.payload.len();
                fits
            })
            .cloned()
            .collect();
        entries.into_iter().map(|entry| self.decode(entry)).collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<TypeConfig>>> {
        Ok(self.view().marks.vote.map(to_raft_vote))
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let view = self.view();
        Ok(LogState { last_purged_log_id: view.marks.purged.map(to_raft_id), last_log_id: view.last().map(to_raft_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<TypeConfig>) -> io::Result<()> {
        let vote = from_raft_vote(vote);
        let commits_the_same = self.view().marks.vote.is_some_and(|old| Vote { committed: true, ..old } == vote);
        let frames = vec![Frame::Vote(vote)];
        if commits_the_same {
            self.apply_to_view(&frames)?;
            self.queue.push(frames, Durability::Written, Box::new(|_| {})).await;
            return Ok(());
        }
        self.queue.push_and_wait(frames.clone(), Durability::Synced).await?;
        self.apply_to_view(&frames)
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let frames = vec![Frame::Committed(committed.map(from_raft_id))];
        self.apply_to_view(&frames)?;
        // An error is kept by the log and fails the next append.
        self.queue.push(frames, Durability::Written, Box::new(|_| {})).await;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<TypeConfig>>> {
        Ok(self.view().committed().map(to_raft_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<TypeConfig>> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let frames = entries
            .into_iter()
            .map(|entry| Ok(Frame::Entry(from_raft_entry(entry)?)))
            .collect::<io::Result<Vec<_>>>()?;
        self.apply_to_view(&frames)?;
        self.queue.push(frames, Durability::Synced, Box::new(|result| callback.io_completed(result))).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<TypeConfig>>) -> io::Result<()> {
        let frames = vec![Frame::Truncate(last.map(from_raft_id))];
        self.apply_to_view(&frames)?;
        self.queue.push_and_wait(frames, Durability::Synced).await
    }

    async fn purge(&mut self, up_to: LogIdOf<TypeConfig>) -> io::Result<()> {
        let frames = vec![Frame::Purge(from_raft_id(up_to))];
        self.apply_to_view(&frames)?;
        // There is no need to wait: entries that reappear after a crash are also in the snapshot.
        self.queue.push(frames, Durability::Synced, Box::new(|_| {})).await;
        Ok(())
    }
}

fn within<'a>(entries: &'a VecDeque<Entry>, range: &impl RangeBounds<u64>) -> impl Iterator<Item = &'a Entry> {
    let first = entries.front().map_or(0, |entry| entry.id.index);
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    let skipped = usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX);
    entries.iter().skip(skipped).take_while(move |entry| entry.id.index < end)
}

pub(crate) fn to_raft_id(id: LogId) -> LogIdOf<TypeConfig> {
    LogIdOf::<TypeConfig>::new_term_index(id.term, id.index)
}

pub(crate) fn from_raft_id(id: LogIdOf<TypeConfig>) -> LogId {
    LogId { term: id.leader_id.term, index: id.index }
}

pub(crate) fn to_raft_vote(vote: Vote) -> VoteOf<TypeConfig> {
    if vote.committed {
        VoteOf::<TypeConfig>::new_committed(vote.term, vote.node)
    } else {
        VoteOf::<TypeConfig>::new(vote.term, vote.node)
    }
}

pub(crate) fn from_raft_vote(vote: &VoteOf<TypeConfig>) -> Vote {
    Vote { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
}

pub(crate) fn to_raft_entry(entry: Entry) -> io::Result<EntryOf<TypeConfig>> {
    let payload = match entry.payload {
        Payload::Blank => EntryPayload::Blank,
        Payload::Records(bytes) => EntryPayload::Normal(MetadataBatch(bytes)),
        Payload::Membership(bytes) => EntryPayload::Membership(decode_membership(&bytes)?),
    };
    Ok(EntryOf::<TypeConfig> { log_id: to_raft_id(entry.id), payload })
}

pub(crate) fn from_raft_entry(entry: EntryOf<TypeConfig>) -> io::Result<Entry> {
    let payload = match entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(MetadataBatch(bytes)) => Payload::Records(bytes),
        EntryPayload::Membership(membership) => Payload::Membership(encode_membership(&membership)?),
    };
    Ok(Entry { id: from_raft_id(entry.log_id), payload })
}

pub(crate) fn encode_membership(membership: &Membership<NodeId, BasicNode>) -> io::Result<bytes::Bytes> {
    let nodes = membership.nodes().map(|(id, node)| (*id, membership::Member { note: node.addr.clone() })).collect();
    membership::Membership { voters: membership.get_joint_config().clone(), nodes }.encode()
}

pub(crate) fn decode_membership(bytes: &[u8]) -> io::Result<Membership<NodeId, BasicNode>> {
    let membership::Membership { voters, nodes } = membership::Membership::decode(bytes)?;
    let nodes: BTreeMap<_, _> = nodes.into_iter().map(|(id, member)| (id, BasicNode::new(member.note))).collect();
    Membership::new(voters, nodes).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use milena_metadata::MetadataImage;
    use milena_storage::{disk::SimDisk, env::InlineThreads};
    use openraft::{
        StorageError,
        testing::log::{StoreBuilder, Suite},
    };

    use super::*;
    use crate::{
        changes::Published,
        log::segments::Segments,
        raft::state_machine::{SnapshotStore, StateMachine},
    };

    struct OnDisk;

    impl StoreBuilder<TypeConfig, RaftLog, StateMachine> for OnDisk {
        async fn build(&self) -> Result<((), RaftLog, StateMachine), StorageError<TypeConfig>> {
            let (log, state_machine) = store(Path::new("/log"));
            Ok(((), log, state_machine))
        }
    }

    fn store(dir: &Path) -> (RaftLog, StateMachine) {
        let disk = Arc::new(SimDisk::new(0));
        let (segments, view) = Segments::open(Arc::clone(&disk) as _, dir, 512).unwrap();
        let log = RaftLog::new(view, LogQueue::new(segments, Arc::new(InlineThreads), 0));
        let published = Arc::new(Published::new(Arc::new(MetadataImage::empty())));
        let store = SnapshotStore::open(disk, dir.to_owned(), Arc::new(InlineThreads), 0).unwrap();
        (log, StateMachine::new(published, store))
    }

    #[tokio::test]
    async fn a_message_to_a_follower_has_a_bounded_size_and_at_least_one_entry() {
        let (mut log, _) = store(Path::new("/log"));
        let sizes = [2 * MESSAGE_BYTES, MESSAGE_BYTES / 2, MESSAGE_BYTES / 2, 1, 1];
        let entries = (0..).zip(sizes).map(|(index, size)| {
            let payload = EntryPayload::Normal(MetadataBatch(vec![0; size].into()));
            EntryOf::<TypeConfig> { log_id: to_raft_id(LogId { term: 1, index }), payload }
        });
        log.append(entries.collect::<Vec<_>>(), IOFlushed::noop()).await.unwrap();
        let mut lengths = Vec::new();
        for start in 0..5 {
            lengths.push(log.limited_get_log_entries(start, 5).await.unwrap().len());
        }
        assert_eq!(lengths, [1, 2, 3, 2, 1]);

        assert_eq!(log.bytes(1..4), MESSAGE_BYTES as u64 + 1);
        assert_eq!(log.last_beyond(2, 5), Some(2));
        assert_eq!(log.last_beyond(1, 4), Some(2));
        assert_eq!(log.last_beyond(10 * MESSAGE_BYTES as u64, 5), None);
    }

    // The suite sleeps; here time is advanced instead.
    #[tokio::test(start_paused = true)]
    async fn the_store_passes_the_suite_of_openraft() {
        Suite::test_all(OnDisk).await.unwrap();
    }
}
