//! The partitions that this broker follows, by leader, and which of them are *due*: they must be in the next Fetch
//! request.
//!
//! A partition becomes due when its leader or leader epoch changes, and after each response for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, Weak};

use milena_protocol::TopicIdPartition;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::partition::Partition;

/// The partitions of one leader, divided among its fetchers. There is at least one fetcher.
#[derive(Debug)]
struct Lanes(Vec<Arc<Followed>>);

impl Lanes {
    fn new(count: u8) -> Self {
        Self((0..count.max(1)).map(|_| Arc::default()).collect())
    }

    /// A leader has every third partition of a topic, or every n-th. A hash spreads these over any number of lanes.
    fn of(&self, id: &TopicIdPartition) -> &Followed {
        let sum = (id.topic_id.as_u128() as u64).wrapping_add(id.partition as u64);
        let hash = sum.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        &self.0[((hash * self.0.len() as u64) >> 32) as usize]
    }
}

#[derive(Debug, Default)]
struct Leaders {
    all: BTreeMap<i32, Lanes>,
    /// The leader of each partition.
    of: BTreeMap<TopicIdPartition, i32>,
    /// Leaders that have no fetcher yet.
    new: Vec<i32>,
}

/// All partitions that this broker follows.
#[derive(Debug, Default)]
pub struct Following {
    leaders: Mutex<Leaders>,
    has_new: Notify,
}

impl Following {
    /// Records a new leader or leader epoch; `None` if this broker no longer follows the partition. The caller must
    /// call [`Following::wake`] later.
    pub fn set_leader(&self, partition: &Partition, leader: Option<i32>) {
        let key = partition.id();
        let leaders = &mut *self.leaders.lock();
        let before = match leader {
            Some(leader) => leaders.of.insert(key, leader),
            None => leaders.of.remove(&key),
        };
        if before != leader
            && let Some(lanes) = before.and_then(|before| leaders.all.get(&before))
        {
            lanes.of(&key).forget(&key);
        }
        let Some(leader) = leader else { return };
        let lanes = leaders.all.entry(leader).or_insert_with(|| {
            leaders.new.push(leader);
            Lanes::new(1)
        });
        lanes.of(&key).add(key, partition.weak());
    }

    /// Marks a partition as due, because it has something new to report to its leader.
    pub fn mark_due(&self, partition: &Partition) {
        let key = partition.id();
        let leaders = self.leaders.lock();
        if let Some(lanes) = leaders.of.get(&key).and_then(|leader| leaders.all.get(leader)) {
            lanes.of(&key).mark_due([key]);
        }
    }

    /// Wakes all fetchers that have due partitions, and the task that starts fetchers for new leaders.
    pub fn wake(&self) {
        let leaders = self.leaders.lock();
        leaders.all.values().flat_map(|lanes| &lanes.0).for_each(|followed| followed.wake());
        if !leaders.new.is_empty() {
            self.has_new.notify_one();
        }
    }

    /// Waits for the next leader that has no fetcher yet. Only one task may call this. Cancel-safe.
    pub async fn next_leader(&self) -> i32 {
        loop {
            let next = self.leaders.lock().new.pop();
            match next {
                Some(leader) => return leader,
                None => self.has_new.notified().await,
            }
        }
    }

    /// Divides the partitions of a leader among `count` new fetchers. Its earlier fetchers have no partitions any more.
    pub fn divide(&self, leader: i32, count: u8) -> Vec<Arc<Followed>> {
        let (mut leaders, lanes) = (self.leaders.lock(), Lanes::new(count));
        for before in leaders.all.remove(&leader).into_iter().flat_map(|before| before.0) {
            for (key, partition) in std::mem::take(&mut *before.partitions.lock()).all {
                lanes.of(&key).add(key, partition);
            }
        }
        leaders.all.entry(leader).or_insert(lanes).0.clone()
    }
}

#[derive(Debug, Default)]
struct LanePartitions {
    all: BTreeMap<TopicIdPartition, Weak<Partition>>,
    due: BTreeSet<TopicIdPartition>,
    /// The last partition that was taken from `due`.
    turn: TopicIdPartition,
    /// Partitions that were removed since the fetcher last checked. The leader may never respond for them.
    forgotten: BTreeSet<TopicIdPartition>,
}

impl LanePartitions {
    /// Takes due partitions in turn, so that busy ones do not keep the others out of every request.
    fn next_turn(&mut self, most: usize) -> Vec<TopicIdPartition> {
        let in_turn = self.due.range((Excluded(self.turn), Unbounded)).chain(self.due.range(..=self.turn));
        let keys: Vec<TopicIdPartition> = in_turn.take(most).copied().collect();
        for key in &keys {
            self.due.remove(key);
            self.turn = *key;
        }
        keys
    }
}

/// The partitions of one fetcher.
#[derive(Debug, Default)]
pub struct Followed {
    partitions: Mutex<LanePartitions>,
    has_due: Notify,
}

impl Followed {
    fn add(&self, key: TopicIdPartition, partition: Weak<Partition>) {
        let mut partitions = self.partitions.lock();
        partitions.all.insert(key, partition);
        partitions.due.insert(key);
    }

    fn forget(&self, key: &TopicIdPartition) {
        let mut partitions = self.partitions.lock();
        partitions.all.remove(key);
        partitions.due.remove(key);
        partitions.forgotten.insert(*key);
    }

    /// Takes the partitions that were removed since the last call. Call it before [`Followed::take_due`], because they
    /// may have been added again.
    pub fn take_forgotten(&self) -> BTreeSet<TopicIdPartition> {
        std::mem::take(&mut self.partitions.lock().forgotten)
    }

    fn wake(&self) {
        if !self.partitions.lock().due.is_empty() {
            self.has_due.notify_one();
        }
    }

    /// Marks these partitions as due, except those that this fetcher no longer has.
    pub fn mark_due(&self, keys: impl IntoIterator<Item = TopicIdPartition>) {
        let partitions = &mut *self.partitions.lock();
        partitions.due.extend(keys.into_iter().filter(|key| partitions.all.contains_key(key)));
        self.has_due.notify_one();
    }

    /// Marks all partitions as due, because the leader has no session for them.
    pub fn mark_all_due(&self) {
        let partitions = &mut *self.partitions.lock();
        partitions.due = partitions.all.keys().copied().collect();
        self.has_due.notify_one();
    }

    /// Whether this fetcher has no partitions.
    pub fn is_empty(&self) -> bool {
        self.partitions.lock().all.is_empty()
    }

    /// Takes at most `most` partitions for the next request. Those of the last response, `again`, wait for their turn
    /// if others are due. They are looked up by id, because a new replica may have replaced the one that got the
    /// response.
    pub fn take_due(&self, again: Vec<TopicIdPartition>, most: usize) -> Vec<Arc<Partition>> {
        let partitions = &mut *self.partitions.lock();
        let keys = if partitions.due.is_empty() && again.len() <= most {
            again
        } else {
            partitions.due.extend(again.into_iter().filter(|key| partitions.all.contains_key(key)));
            partitions.next_turn(most)
        };
        if !partitions.due.is_empty() {
            self.has_due.notify_one();
        }
        keys.iter().filter_map(|key| partitions.all.get(key)?.upgrade()).collect()
    }

    /// Waits until a partition is due. Only one task may call this. Cancel-safe.
    pub async fn due(&self) {
        self.has_due.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two requests of 1,000 busy partitions were always in flight, and all other partitions fell out of sync.
    #[test]
    fn partitions_that_are_always_due_take_turns() {
        let (mut partitions, mut requested) = (LanePartitions::default(), BTreeMap::<TopicIdPartition, u32>::new());
        for _ in 0..10 {
            partitions.due.extend((0..25).map(|index| TopicIdPartition::new(uuid::Uuid::from_u128(7), index)));
            for key in partitions.next_turn(10) {
                *requested.entry(key).or_default() += 1;
            }
        }
        assert_eq!(requested.into_values().collect::<Vec<_>>(), [4; 25]);
    }

    #[test]
    fn every_lane_gets_its_share_of_every_nth_partition() {
        for (count, brokers) in (2..=8).flat_map(|count| (2..=6).map(move |brokers| (count, brokers))) {
            let lanes = Lanes::new(count);
            for key in
                (0..20 * i32::from(count)).map(|nth| TopicIdPartition::new(uuid::Uuid::from_u128(7), nth * brokers))
            {
                lanes.of(&key).add(key, Weak::new());
            }
            let shares: Vec<usize> = lanes.0.iter().map(|lane| lane.partitions.lock().all.len()).collect();
            assert!(shares.iter().all(|share| (15..=25).contains(share)), "{brokers} brokers: {shares:?}");
        }
    }
}
