//! Decides which log a free worker of the committer takes next. Pure.

use std::collections::{BTreeMap, VecDeque};

/// Maximum concurrent syncs. A cloud volume needs milliseconds for each, and serves many in parallel.
pub(super) const WORKERS_MAX: usize = 16;

/// The work that a log has requested. Each variant includes the work of the earlier variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// One piece of [`milena_storage::Log::write_back_handle`].
    WriteBack,
    /// A full sync that no request waits for.
    Sync,
    /// A sync for which an acknowledgement or a fetch waits.
    Awaited,
}

impl Need {
    /// Maximum concurrent jobs of this kind. Background jobs never take all workers, and each write-back fills the
    /// device's queue.
    const fn running_max(self) -> usize {
        match self {
            Self::WriteBack => 4,
            Self::Sync => 10,
            Self::Awaited => WORKERS_MAX,
        }
    }
}

#[derive(Debug)]
struct Entry<T> {
    log: T,
    /// The work that the log has requested since its last job began.
    wanted: Option<Need>,
    running: Option<Need>,
    /// Identifies the log's entry in a lane, and later its job. A lane entry with another ticket is outdated.
    ticket: u64,
}

/// The logs that wait or are being synced. One log has at most one job at a time in a log dir.
#[derive(Debug)]
pub(super) struct Queue<T> {
    entries: BTreeMap<usize, Entry<T>>,
    /// Keys and tickets for each [`Need`], oldest first.
    lanes: [VecDeque<(usize, u64)>; 3],
    /// The keys of the running jobs, oldest first.
    running: Vec<usize>,
    last_ticket: u64,
    /// The oldest awaited job at the last call of [`Queue::has_progressed`].
    oldest_seen: Option<u64>,
}

impl<T: Clone> Queue<T> {
    pub(super) fn new() -> Self {
        Self {
            entries: BTreeMap::new(),
            lanes: Default::default(),
            running: Vec::new(),
            last_ticket: 0,
            oldest_seen: None,
        }
    }

    /// Returns whether the log has entered a lane, so that a worker may be needed.
    pub(super) fn request(&mut self, key: usize, log: &T, need: Need) -> bool {
        let new = || Entry { log: log.clone(), wanted: None, running: None, ticket: 0 };
        let entry = self.entries.entry(key).or_insert_with(new);
        let enters = entry.wanted < Some(need) && entry.running.is_none();
        entry.wanted = entry.wanted.max(Some(need));
        if enters {
            self.enter_lane(key);
        }
        enters
    }

    fn enter_lane(&mut self, key: usize) {
        let Some(entry) = self.entries.get_mut(&key) else { return };
        self.last_ticket += 1;
        entry.ticket = self.last_ticket;
        if let Some(need) = entry.wanted {
            self.lanes[need as usize].push_back((key, entry.ticket));
        }
    }

    /// Whether [`Queue::take`] has a job.
    pub(super) fn has_job(&mut self) -> bool {
        self.next_lane().is_some()
    }

    /// A kind that has no running job goes first, so that none starves. After that, awaited syncs go first.
    fn next_lane(&mut self) -> Option<&mut VecDeque<(usize, u64)>> {
        let is_outdated = |(key, ticket): &(usize, u64)| self.entries.get(key).is_none_or(|it| it.ticket != *ticket);
        for lane in &mut self.lanes {
            while lane.front().is_some_and(is_outdated) {
                lane.pop_front();
            }
        }

        let running = |need| self.running.iter().filter(|key| self.entries[key].running == Some(need)).count();
        let is_ready = |need: &Need| !self.lanes[*need as usize].is_empty() && running(*need) < need.running_max();
        let ready = [Need::Awaited, Need::Sync, Need::WriteBack].into_iter().filter(is_ready);
        let need = ready.min_by_key(|need| running(*need) > 0).filter(|_| self.running.len() < WORKERS_MAX)?;
        Some(&mut self.lanes[need as usize])
    }

    /// Begins the next job. [`Queue::finish`] must end it.
    pub(super) fn take(&mut self) -> Option<(usize, T, Need)> {
        let (key, _) = self.next_lane()?.pop_front()?;
        let entry = self.entries.get_mut(&key)?;
        entry.running = entry.wanted.take();
        self.running.push(key);
        Some((key, entry.log.clone(), entry.running?))
    }

    /// Ends a job. A log with a new request goes to the end of its lane.
    pub(super) fn finish(&mut self, key: usize) {
        self.running.retain(|other| *other != key);
        match self.entries.get_mut(&key) {
            Some(entry) if entry.wanted.is_some() => {
                entry.running = None;
                self.enter_lane(key);
            }
            _ => drop(self.entries.remove(&key)),
        }
    }

    /// False if the oldest awaited job is the same as at the last call. A long lane alone does not show that the disk
    /// hangs.
    pub(super) fn has_progressed(&mut self) -> bool {
        let mut running = self.running.iter().map(|key| &self.entries[key]);
        let oldest = running.find(|entry| entry.running.max(entry.wanted) == Some(Need::Awaited)).map(|it| it.ticket);
        std::mem::replace(&mut self.oldest_seen, oldest) != oldest || oldest.is_none()
    }

    /// Empties the queue, and returns the logs that have requested a sync.
    pub(super) fn drain(&mut self) -> Vec<T> {
        let mut entries: Vec<_> = std::mem::replace(self, Self::new()).entries.into_values().collect();
        entries.retain(|entry| entry.running.max(entry.wanted) > Some(Need::WriteBack));
        // Keys are addresses, which would make a simulation differ from run to run.
        entries.sort_by_key(|entry| entry.ticket);
        entries.into_iter().map(|entry| entry.log).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(queue: &mut Queue<()>, keys: impl IntoIterator<Item = usize>, need: Need) {
        for key in keys {
            queue.request(key, &(), need);
        }
    }

    fn take_all(queue: &mut Queue<()>) -> Vec<usize> {
        std::iter::from_fn(|| Some(queue.take()?.0)).collect()
    }

    /// A round of syncs ended only with its slowest one, which could be that of a whole segment.
    #[test]
    fn background_jobs_leave_workers_for_awaited_syncs() {
        let mut queue = Queue::new();
        request(&mut queue, 0..100, Need::Sync);
        request(&mut queue, 100..200, Need::WriteBack);
        assert_eq!(take_all(&mut queue).len(), WORKERS_MAX - 2);
        request(&mut queue, [200, 50], Need::Awaited);
        assert_eq!(take_all(&mut queue), [200, 50]);
    }

    #[test]
    fn awaited_syncs_leave_one_worker_for_the_background() {
        let mut queue = Queue::new();
        request(&mut queue, 0..100, Need::Awaited);
        assert_eq!(take_all(&mut queue).len(), WORKERS_MAX);
        request(&mut queue, [200, 201], Need::WriteBack);
        (0..3).for_each(|key| queue.finish(key));
        assert_eq!(take_all(&mut queue), [200, 16, 17]);
    }

    #[test]
    fn a_log_has_one_job_at_a_time_and_requests_during_it_share_the_next() {
        let mut queue = Queue::new();
        request(&mut queue, [1], Need::WriteBack);
        request(&mut queue, [1], Need::Awaited);
        assert_eq!(take_all(&mut queue), [1]);

        request(&mut queue, [1, 1], Need::Awaited);
        request(&mut queue, [1], Need::WriteBack);
        assert_eq!(queue.take(), None);
        queue.finish(1);
        assert_eq!(queue.take(), Some((1, (), Need::Awaited)));
        queue.finish(1);
        assert!(queue.take().is_none() && queue.entries.is_empty());
    }

    /// The end of any sync counted as progress.
    #[test]
    fn only_the_end_of_the_oldest_awaited_sync_is_progress() {
        let mut queue = Queue::new();
        request(&mut queue, [1], Need::Sync);
        take_all(&mut queue);
        assert!(queue.has_progressed() && queue.has_progressed());

        request(&mut queue, [1], Need::Awaited);
        assert!(queue.has_progressed());
        request(&mut queue, [2], Need::Awaited);
        take_all(&mut queue);
        queue.finish(2);
        assert!(!queue.has_progressed());

        queue.finish(1);
        take_all(&mut queue);
        assert!(queue.has_progressed());
    }
}
