//! The memory budget for the requests and responses of all connections: the rules, without IO.
//!
//! The budget counts received bytes, not announced sizes. A request larger than [`FREE_BYTES`] reserves memory in
//! steps, each about as large as the bytes that its peer has sent so far, and holds it until it has been served. If no
//! memory is available, the connection waits in a FIFO queue and reads nothing meanwhile. Requests of more than
//! [`LARGE_BYTES`] have their own limits and queue, so that other requests do not wait for them.
//!
//! Partly received requests that wait for each other's memory would deadlock. So the memory has two parts. The pool is
//! reserved in steps. The reserve gives the head of the queue all that its request still needs at once. A request that
//! is larger than the reserve gets the reserve exclusively. A request that holds reserve never waits for memory again:
//! it completes, and the next in the queue gets its turn.
//!
//! Stalled peers could still block the others. So while a connection waits for memory, each peer that holds memory must
//! send fast enough to finish within [`COMPLETION_SECONDS_MAX`], or its connection is closed. The same applies to a
//! peer that reads its responses too slowly while the memory for responses is full. At other times, slow peers are left
//! alone.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::Activity;

/// Bytes of a request that each connection may hold without reserving memory.
pub(crate) const FREE_BYTES: usize = 16 * 1024;
/// Maximum bytes reserved from the pool in one step.
const STEP_BYTES: usize = 1024 * 1024;
/// Larger requests have their own limits. A producer with default settings sends no larger request.
const LARGE_BYTES: usize = 1024 * 1024;
/// Window for measuring a peer's transfer rate.
const RATE_WINDOW: Duration = Duration::from_secs(5);
/// While other connections wait for its memory, a peer must be able to finish within this time at its current rate.
const COMPLETION_SECONDS_MAX: u64 = 10;

/// Identifies the memory account of one connection.
pub(crate) type AccountId = u64;

/// The memory limits for requests and responses, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    /// For requests of up to 1 MiB, which must fit into its reserve.
    pub usual: RequestLimits,
    /// For larger requests. One at a time may exceed its reserve.
    pub large: RequestLimits,
    /// For the buffers that connections keep between two large requests.
    pub kept_buffers: usize,
    /// For responses that their clients have not read yet. A response that is being built may exceed it.
    pub responses: usize,
}

/// The memory limits for one size class of requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// Memory that requests reserve in steps.
    pub pool: usize,
    /// Memory from which a request gets all its remaining bytes at once.
    pub reserve: usize,
}

impl MemoryLimits {
    /// No limit at all.
    pub const UNLIMITED: Self = Self {
        usual: RequestLimits { pool: usize::MAX, reserve: usize::MAX },
        large: RequestLimits { pool: usize::MAX, reserve: usize::MAX },
        kept_buffers: usize::MAX,
        responses: usize::MAX,
    };

    /// Divides `queued_max` bytes of requests, none of which is larger than `request_max`. Where `queued_max` is less
    /// than two such requests, the reserve for large requests is half of it.
    pub fn of(queued_max: usize, request_max: usize) -> Self {
        let half = queued_max.saturating_sub(request_max).max(queued_max / 2) / 2;
        let reserve = (half / 4).max(LARGE_BYTES);
        Self {
            usual: RequestLimits { pool: half.saturating_sub(reserve), reserve },
            large: RequestLimits { pool: half, reserve: queued_max - 2 * half },
            kept_buffers: queued_max / 8,
            responses: queued_max / 2,
        }
    }
}

/// The size class of a request, which selects its limits and its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Lane {
    #[default]
    Usual,
    Large,
}

/// The memory of one size class of requests, and the connections that wait for it.
#[derive(Debug)]
struct Requests {
    limits: RequestLimits,
    pool_used: usize,
    reserve_used: usize,
    queue: VecDeque<AccountId>,
}

impl Requests {
    fn new(limits: RequestLimits) -> Self {
        Self { limits, pool_used: 0, reserve_used: 0, queue: VecDeque::new() }
    }

    fn grant(&self, held: usize, remaining: usize) -> Option<Grant> {
        let ample = remaining.min(STEP_BYTES);
        let step = if self.pool_used.saturating_add(ample) <= self.limits.pool / 2 {
            ample
        } else {
            ample.min(held.max(FREE_BYTES))
        };
        if self.pool_used.saturating_add(step) <= self.limits.pool {
            return Some(Grant::Pool(step));
        }
        (self.reserve_used == 0 || self.reserve_used.saturating_add(remaining) <= self.limits.reserve)
            .then_some(Grant::Reserve(remaining))
    }
}

/// The memory that one connection holds and waits for.
#[derive(Debug, Default)]
struct MemoryAccount {
    activity: Activity,
    lane: Lane,
    pool_held: usize,
    reserve_held: usize,
    responses_held: usize,
    kept_buffer_bytes: usize,
    /// Bytes that its request still needs, while the connection waits in the queue.
    wanted: Option<usize>,
    /// Bytes that were granted while the connection waited in the queue.
    granted: usize,
    /// The remaining bytes of its request at the last reservation, and the connection's transferred bytes at that time.
    needed: (usize, u64),
    /// The request is being processed, so its duration does not depend on the peer.
    is_processing: bool,
    /// The transferred bytes and the time at the start of the current [`RATE_WINDOW`].
    window_start: Option<(u64, Duration)>,
}

/// The memory in use, and the account of each connection.
#[derive(Debug)]
pub(crate) struct Budget {
    limits: MemoryLimits,
    usual: Requests,
    large: Requests,
    responses_used: usize,
    buffers_kept: usize,
    accounts: BTreeMap<AccountId, MemoryAccount>,
    next_account: AccountId,
    /// The number of connections that wait for response memory.
    response_waiters: usize,
}

enum Grant {
    Pool(usize),
    Reserve(usize),
}

impl Budget {
    pub(crate) fn new(limits: MemoryLimits) -> Self {
        Self {
            limits,
            usual: Requests::new(limits.usual),
            large: Requests::new(limits.large),
            responses_used: 0,
            buffers_kept: 0,
            accounts: BTreeMap::new(),
            next_account: 0,
            response_waiters: 0,
        }
    }

    pub(crate) fn enter(&mut self, activity: Activity) -> AccountId {
        let id = self.next_account;
        self.next_account += 1;
        self.accounts.insert(id, MemoryAccount { activity, ..MemoryAccount::default() });
        id
    }

    /// Releases all memory of a connection. Returns the waiting connections that were granted memory as a result.
    pub(crate) fn leave(&mut self, id: AccountId) -> Vec<AccountId> {
        let served = self.release(id);
        if let Some(account) = self.accounts.remove(&id) {
            self.buffers_kept -= account.kept_buffer_bytes;
            self.responses_used -= account.responses_held;
        }
        served
    }

    fn requests(&mut self, lane: Lane) -> &mut Requests {
        match lane {
            Lane::Usual => &mut self.usual,
            Lane::Large => &mut self.large,
        }
    }

    /// Reserves memory for a request that still needs `remaining` bytes. Returns how many of them may be received now,
    /// or `None` if the request must wait. A repeated call returns the memory that was granted meanwhile.
    pub(crate) fn take(&mut self, id: AccountId, remaining: usize) -> Option<usize> {
        let account = self.accounts.get_mut(&id)?;
        if account.granted > 0 {
            return Some(std::mem::take(&mut account.granted));
        }
        if account.wanted.is_some() {
            return None;
        }
        if account.pool_held + account.reserve_held == 0 {
            account.lane = if remaining > LARGE_BYTES { Lane::Large } else { Lane::Usual };
        }
        account.needed = (remaining, account.activity.moved_bytes());
        let (lane, held) = (account.lane, account.pool_held);
        let requests = self.requests(lane);
        if requests.queue.is_empty()
            && let Some(grant) = requests.grant(held, remaining)
        {
            return Some(self.hold(id, &grant));
        }
        requests.queue.push_back(id);
        self.accounts.get_mut(&id)?.wanted = Some(remaining);
        None
    }

    fn hold(&mut self, id: AccountId, grant: &Grant) -> usize {
        let account = self.accounts.get_mut(&id).expect("only who has a seat is granted room");
        let requests = if account.lane == Lane::Usual { &mut self.usual } else { &mut self.large };
        match grant {
            Grant::Pool(bytes) => {
                account.pool_held += bytes;
                requests.pool_used += bytes;
                *bytes
            }
            Grant::Reserve(bytes) => {
                account.reserve_held += bytes;
                requests.reserve_used += bytes;
                *bytes
            }
        }
    }

    /// Releases the memory of a request that was served, or whose connection ends. Returns the connections that were
    /// granted memory as a result.
    pub(crate) fn release(&mut self, id: AccountId) -> Vec<AccountId> {
        let Some(account) = self.accounts.get_mut(&id) else { return Vec::new() };
        let lane = account.lane;
        let requests = if lane == Lane::Usual { &mut self.usual } else { &mut self.large };
        requests.pool_used -= std::mem::take(&mut account.pool_held);
        requests.reserve_used -= std::mem::take(&mut account.reserve_held);
        if account.wanted.take().is_some() {
            requests.queue.retain(|waiting| *waiting != id);
        }
        account.granted = 0;
        account.is_processing = false;
        account.window_start = None;
        self.serve_queue(lane)
    }

    fn serve_queue(&mut self, lane: Lane) -> Vec<AccountId> {
        let mut served = Vec::new();
        while let Some(&id) = self.requests(lane).queue.front() {
            let account = self.accounts.get(&id);
            let (held, wanted) =
                account.map_or((0, 0), |account| (account.pool_held, account.wanted.unwrap_or_default()));
            let Some(grant) = self.requests(lane).grant(held, wanted) else { break };
            let bytes = self.hold(id, &grant);
            self.requests(lane).queue.pop_front();
            if let Some(account) = self.accounts.get_mut(&id) {
                account.wanted = None;
                account.granted = bytes;
                account.window_start = None;
            }
            served.push(id);
        }
        served
    }

    /// Marks the connection's request as being processed. From now on, delays are not caused by the peer.
    pub(crate) fn mark_processing(&mut self, id: AccountId) {
        if let Some(account) = self.accounts.get_mut(&id) {
            account.is_processing = true;
        }
    }

    /// Whether a connection may keep a buffer of `bytes` for its next request.
    pub(crate) fn keep_buffer(&mut self, id: AccountId, bytes: usize) -> bool {
        let Some(account) = self.accounts.get_mut(&id) else { return false };
        let others = self.buffers_kept - account.kept_buffer_bytes;
        let keeps = others.saturating_add(bytes) <= self.limits.kept_buffers;
        account.kept_buffer_bytes = if keeps { bytes } else { 0 };
        self.buffers_kept = others + account.kept_buffer_bytes;
        keeps
    }

    pub(crate) fn used(&self) -> usize {
        let requests = [&self.usual, &self.large].map(|lane| lane.pool_used + lane.reserve_used);
        requests.iter().sum::<usize>() + self.responses_used
    }

    pub(crate) fn is_response_memory_full(&self) -> bool {
        self.responses_used >= self.limits.responses
    }

    /// From half of the limit on, consumers take less memory. So they cannot fill it by themselves, and delay others.
    pub(crate) fn is_response_memory_scarce(&self) -> bool {
        self.responses_used >= self.limits.responses / 2
    }

    /// Counts a response of this connection, until [`release_response`](Self::release_response) is called.
    pub(crate) fn reserve_response(&mut self, id: AccountId, bytes: usize) {
        if let Some(account) = self.accounts.get_mut(&id) {
            account.responses_held += bytes;
            self.responses_used += bytes;
        }
    }

    pub(crate) fn release_response(&mut self, id: AccountId, bytes: usize) {
        if let Some(account) = self.accounts.get_mut(&id) {
            account.responses_held -= bytes;
            self.responses_used -= bytes;
            account.window_start = None;
        }
    }

    pub(crate) fn add_response_waiter(&mut self) {
        self.response_waiters += 1;
    }

    pub(crate) fn remove_response_waiter(&mut self) {
        self.response_waiters -= 1;
    }

    /// Whether any connection waits for memory, or the memory for responses is full.
    pub(crate) fn is_short(&self) -> bool {
        !self.usual.queue.is_empty() || !self.large.queue.is_empty() || self.is_response_memory_short()
    }

    /// Each waiter that proceeds may fill the memory again, so it is short until the last of them has proceeded.
    fn is_response_memory_short(&self) -> bool {
        self.response_waiters > 0 || self.is_response_memory_full()
    }

    /// Returns the connections that are too slow while memory is short. The caller closes them.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<AccountId> {
        let (usual, large) = (!self.usual.queue.is_empty(), !self.large.queue.is_empty());
        let responses = self.is_response_memory_short();
        let mut slow = Vec::new();
        for (id, account) in &mut self.accounts {
            let others_wait = if account.lane == Lane::Usual { usual } else { large };
            let receives =
                account.pool_held + account.reserve_held > 0 && !account.is_processing && account.wanted.is_none();
            let moved = account.activity.moved_bytes();
            let left = if others_wait && receives {
                let (needed, before) = account.needed;
                (needed as u64).saturating_sub(moved - before)
            } else if responses && account.responses_held > 0 {
                account.responses_held as u64
            } else {
                account.window_start = None;
                continue;
            };
            match account.window_start {
                Some((_, since)) if now.saturating_sub(since) < RATE_WINDOW => {}
                // At the rate of the last window, the peer would not finish in time. This also applies to a complete
                // request that is not being processed: it transfers nothing, and may wait for a long time.
                Some((before, _)) if left >= (moved - before) * COMPLETION_SECONDS_MAX / RATE_WINDOW.as_secs() => {
                    slow.push(*id);
                }
                _ => account.window_start = Some((moved, now)),
            }
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;
    const LARGEST: usize = 100 * MIB;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn small_limits() -> MemoryLimits {
        let requests = RequestLimits { pool: MIB, reserve: MIB };
        MemoryLimits { usual: requests, large: requests, kept_buffers: 2 * MIB, responses: MIB }
    }

    /// Reserves memory for a whole request; false if it must wait.
    fn send(budget: &mut Budget, id: AccountId, mut remaining: usize) -> bool {
        while remaining > 0 {
            let Some(step) = budget.take(id, remaining) else { return false };
            assert!(step > 0 && step <= remaining);
            remaining -= step;
        }
        true
    }

    fn within(requests: &Requests) -> bool {
        requests.pool_used <= requests.limits.pool && requests.reserve_used <= requests.limits.reserve
    }

    #[test]
    fn the_largest_request_fits_whatever_the_limit() {
        for queued_max in [16 * MIB, LARGEST, 128 * MIB, 400 * MIB] {
            let limits @ MemoryLimits { usual, large, .. } = MemoryLimits::of(queued_max, LARGEST);
            let mut budget = Budget::new(limits);
            let id = budget.enter(Activity::default());
            assert!(send(&mut budget, id, LARGEST));
            assert!(usual.reserve >= LARGE_BYTES);
            let all = usual.pool + usual.reserve + large.pool + large.reserve;
            assert!(all <= queued_max, "{queued_max}: {all}");
        }
    }

    /// With `socket.request.max.bytes=1000000000`, sixteen requests of 45 MB filled a container of 512 MiB.
    #[test]
    fn only_one_request_at_a_time_exceeds_the_limit() {
        for size in [45 * MIB, 300 * MIB] {
            let mut budget = Budget::new(MemoryLimits::of(128 * MIB, 1_000_000_000));
            let ids = [(); 16].map(|()| budget.enter(Activity::default()));
            let received = ids.into_iter().filter(|id| send(&mut budget, *id, size)).count();
            assert!((1..=(128 * MIB / size).max(1)).contains(&received), "{received} of {size} bytes");
        }
    }

    #[test]
    fn an_announcement_buys_little() {
        let mut budget = Budget::new(MemoryLimits::of(128 * MIB, LARGEST));
        for _ in 0..200 {
            let id = budget.enter(Activity::default());
            budget.take(id, LARGEST).unwrap();
        }
        assert!(budget.large.pool_used <= 20 * MIB, "{}", budget.large.pool_used);
        let honest = budget.enter(Activity::default());
        assert!(send(&mut budget, honest, MIB));
    }

    /// Many half-received requests are together far larger than the limits. Each completes, and no connection is
    /// closed.
    #[test]
    fn requests_that_wait_for_each_others_room_all_end() {
        let mut budget = Budget::new(MemoryLimits::of(128 * MIB, LARGEST));
        let size = |index: usize| if index.is_multiple_of(10) { 10 * MIB } else { MIB - index * 512 };
        let mut open: BTreeMap<AccountId, usize> =
            (0..1000).map(|index| (budget.enter(Activity::default()), size(index))).collect();
        let mut rounds = 0;
        while !open.is_empty() {
            let mut ended = Vec::new();
            for (id, remaining) in &mut open {
                // One step a round, so that all of them are under way at once.
                if let Some(step) = budget.take(*id, *remaining) {
                    *remaining -= step;
                }
                if *remaining == 0 {
                    ended.push(*id);
                }
            }
            for id in ended {
                budget.release(id);
                open.remove(&id);
            }
            assert!(within(&budget.usual) && within(&budget.large));
            rounds += 1;
            assert!(rounds < 10_000, "{} requests stand still", open.len());
        }
        let used = |requests: &Requests| requests.pool_used + requests.reserve_used;
        assert_eq!((used(&budget.usual), used(&budget.large)), (0, 0));
        assert!(!budget.is_short());
    }

    #[test]
    fn nobody_waits_for_larger_requests() {
        let mut budget = Budget::new(small_limits());
        let holders: Vec<AccountId> = (0..3).map(|_| budget.enter(Activity::default())).collect();
        assert!(send(&mut budget, holders[0], MIB + 1));
        assert!(!send(&mut budget, holders[1], 2 * MIB));
        assert!(send(&mut budget, holders[2], MIB));
    }

    #[test]
    fn who_stands_still_while_others_wait_loses_its_connection() {
        let mut budget = Budget::new(small_limits());
        let stalled: Vec<AccountId> = (0..2).map(|_| budget.enter(Activity::default())).collect();
        let honest = budget.enter(Activity::default());
        assert!(send(&mut budget, stalled[0], MIB));
        assert!(send(&mut budget, stalled[1], MIB));
        assert_eq!(budget.take(honest, MIB), None);
        assert!(budget.expire(seconds(100)).is_empty());
        assert!(budget.expire(seconds(104)).is_empty());
        assert_eq!(budget.expire(seconds(105)), stalled);
        assert_eq!(budget.leave(stalled[0]), [honest]);
        assert!(budget.leave(stalled[1]).is_empty());
        assert!(budget.take(honest, MIB).is_some());
    }

    #[test]
    fn a_peer_that_is_fast_enough_and_a_request_at_work_are_left_alone() {
        let mut budget = Budget::new(small_limits());
        let moving = Activity::default();
        let (moving_id, working_id) = (budget.enter(moving.clone()), budget.enter(Activity::default()));
        let waiting_id = budget.enter(Activity::default());
        assert!(send(&mut budget, moving_id, MIB));
        assert!(send(&mut budget, working_id, MIB));
        budget.mark_processing(working_id);
        assert_eq!(budget.take(waiting_id, MIB), None);
        for second in 0..8 {
            assert!(budget.expire(seconds(second)).is_empty());
            moving.note(MIB / 8);
        }
        // The request is complete, but the event that it waits for does not come.
        assert!(budget.expire(seconds(11)).is_empty());
        assert_eq!(budget.expire(seconds(16)), [moving_id]);
    }

    #[test]
    fn time_counts_only_while_memory_is_short() {
        let mut budget = Budget::new(small_limits());
        let slow = budget.enter(Activity::default());
        budget.take(slow, MIB).unwrap();
        for second in 0..100 {
            assert!(budget.expire(seconds(second)).is_empty());
        }
        budget.reserve_response(slow, 2 * MIB);
        assert!(budget.is_response_memory_full());
        assert!(budget.expire(seconds(100)).is_empty());
        assert_eq!(budget.expire(seconds(105)), [slow]);
        budget.release_response(slow, 2 * MIB);
        assert!(!budget.is_response_memory_full());
    }

    #[test]
    fn buffers_are_kept_while_there_is_room_for_them() {
        let mut budget = Budget::new(small_limits());
        let accounts: Vec<AccountId> = (0..3).map(|_| budget.enter(Activity::default())).collect();
        assert!(budget.keep_buffer(accounts[0], MIB));
        assert!(budget.keep_buffer(accounts[1], MIB));
        assert!(!budget.keep_buffer(accounts[2], MIB));
        assert!(budget.keep_buffer(accounts[1], MIB / 2));
        budget.leave(accounts[0]);
        assert!(budget.keep_buffer(accounts[2], MIB));
    }
}
