//! How many bytes the requests and the answers of all connections may take together: the rules, without IO.
//!
//! What counts is what was received, not what was announced. A request larger than [`FREE_BYTES`] takes room in steps,
//! each about as large as what its peer has sent before, and holds it until it has been served. Who finds no room
//! stands in a queue and reads nothing meanwhile; the queue is served in its order. Requests of more than
//! [`LARGE_BYTES`] have room and a queue of their own, so that others do not wait for them.
//!
//! Half-received requests that wait for each other's room would stop everybody. So there are two kinds of room: the
//! pool, which is taken in steps, and the reserve, from which the head of the queue gets all that it still needs at
//! once. A request that is larger than the reserve gets it alone. Whoever holds reserve never waits for room again:
//! it ends, and the next in the queue gets its turn.
//!
//! That leaves peers that do not go on. While somebody waits, whoever holds room must move so fast that it would be
//! done within [`COMPLETION_SECONDS_MAX`], or lose its connection; so must a peer that does not read its answers while somebody
//! waits to be answered. Time matters only while somebody waits: a slow peer of a broker that has room is left alone.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::Activity;

/// What each connection may hold of a request without asking.
pub(crate) const FREE_BYTES: usize = 16 * 1024;
/// The most that is taken in one step from the pool.
const STEP_BYTES: usize = 1024 * 1024;
/// Larger requests keep to themselves: a producer's, by its defaults, is not larger.
const LARGE_BYTES: usize = 1024 * 1024;
/// For so long the pace of a peer is measured.
const RATE_WINDOW: Duration = Duration::from_secs(5);
/// At its pace, a peer that holds what others wait for must be done by then.
const COMPLETION_SECONDS_MAX: u64 = 10;

/// One connection.
pub(crate) type AccountId = u64;

/// The room there is, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    /// For requests of up to 1 MiB, which must fit into its reserve.
    pub usual: RequestLimits,
    /// For larger requests. One at a time may exceed its reserve.
    pub large: RequestLimits,
    /// For the buffers that connections keep between two large requests.
    pub kept_buffers: usize,
    /// For answers that their clients have not taken yet. One that is being made may exceed it.
    pub responses: usize,
}

/// Room for requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// Taken in steps.
    pub pool: usize,
    /// Taken for all that a request still needs.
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

/// Which room a request takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Lane {
    #[default]
    Usual,
    Large,
}

/// Room for requests and who waits for it.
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

/// What a connection holds and waits for.
#[derive(Debug, Default)]
struct MemoryAccount {
    activity: Activity,
    lane: Lane,
    pool_held: usize,
    reserve_held: usize,
    responses_held: usize,
    kept_buffer_bytes: usize,
    /// Bytes that its request still needs, while it stands in the queue.
    wanted: Option<usize>,
    /// Given to it while it stood in the queue.
    granted: usize,
    /// What its request needed when it last asked, and what had moved by then.
    needed: (usize, u64),
    /// Its request is at work, and time is not in its peer's hands.
    is_processing: bool,
    /// Since when it has not moved, as far as anybody looked.
    window_start: Option<(u64, Duration)>,
}

/// Who has which room.
#[derive(Debug)]
pub(crate) struct Budget {
    limits: MemoryLimits,
    usual: Requests,
    large: Requests,
    responses_used: usize,
    buffers_kept: usize,
    accounts: BTreeMap<AccountId, MemoryAccount>,
    next_account: AccountId,
    /// How many wait until their request may be answered.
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

    /// Gives back all that a connection holds. Returns who got room by it, as do the others.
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

    /// Takes room for a request that still needs `remaining` bytes: how many of them may be received now, or `None` if
    /// it must wait. Asked again, it answers what has become of the first question.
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

    /// The request was served, or its connection ends.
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

    /// Its request is complete, and what it waits for from now on is not its peer.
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

    /// An answer of this connection is in memory; it leaves with [`release_response`](Self::answered).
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

    /// Whether somebody waits for room.
    pub(crate) fn has_waiters(&self) -> bool {
        !self.usual.queue.is_empty() || !self.large.queue.is_empty() || self.response_waiters > 0
    }

    /// Who is too slow while others wait: their connections end.
    pub(crate) fn expire(&mut self, now: Duration) -> Vec<AccountId> {
        let (usual, large) = (!self.usual.queue.is_empty(), !self.large.queue.is_empty());
        let mut slow = Vec::new();
        for (id, account) in &mut self.accounts {
            let others_wait = if account.lane == Lane::Usual { usual } else { large };
            let receives =
                account.pool_held + account.reserve_held > 0 && !account.is_processing && account.wanted.is_none();
            let moved = account.activity.moved_bytes();
            let left = if others_wait && receives {
                let (needed, before) = account.needed;
                (needed as u64).saturating_sub(moved - before)
            } else if self.response_waiters > 0 && account.responses_held > 0 {
                account.responses_held as u64
            } else {
                account.window_start = None;
                continue;
            };
            match account.window_start {
                Some((_, since)) if now.saturating_sub(since) < RATE_WINDOW => {}
                // A request that is complete moves nothing: it waits, and may wait for long.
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

    /// Takes room for all of a request; false if it must wait.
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

    /// Many requests that together are far larger than the room, all half received: each ends, and nobody is closed.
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
        assert!(!budget.has_waiters());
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
        // It is complete, but whoever it waits for now does not come.
        assert!(budget.expire(seconds(11)).is_empty());
        assert_eq!(budget.expire(seconds(16)), [moving_id]);
    }

    #[test]
    fn time_counts_only_while_somebody_waits() {
        let mut budget = Budget::new(small_limits());
        let slow = budget.enter(Activity::default());
        budget.take(slow, MIB).unwrap();
        for second in 0..100 {
            assert!(budget.expire(seconds(second)).is_empty());
        }
        budget.reserve_response(slow, 2 * MIB);
        assert!(budget.is_response_memory_full());
        budget.add_response_waiter();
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
