//! Which partitions this broker follows, by their leader, and which of them have to be asked for.
//!
//! A partition has to be asked for when it gets another leader or leader epoch, and after each answer about it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use super::partition::Partition;

/// A partition by its topic's id and its index.
pub type Key = (Uuid, i32);

fn key_of(partition: &Partition) -> Key {
    (partition.topic_id, partition.topic_partition.partition)
}

#[derive(Debug, Default)]
struct Leaders {
    all: BTreeMap<i32, Arc<Followed>>,
    /// Who leads each partition.
    of: BTreeMap<Key, i32>,
    /// Leaders that nobody asks yet.
    new: Vec<i32>,
}

/// All partitions that this broker follows.
#[derive(Debug, Default)]
pub struct Following {
    leaders: Mutex<Leaders>,
    has_new: Notify,
}

impl Following {
    /// The partition has another leader or leader epoch; `None` if this broker does not follow it. [`Following::wake`] comes later.
    pub fn set_leader(&self, partition: &Partition, leader: Option<i32>) {
        let key = key_of(partition);
        let leaders = &mut *self.leaders.lock();
        let before = match leader {
            Some(leader) => leaders.of.insert(key, leader),
            None => leaders.of.remove(&key),
        };
        if before != leader
            && let Some(followed) = before.and_then(|before| leaders.all.get(&before))
        {
            followed.forget(&key);
        }
        let Some(leader) = leader else { return };
        let followed = leaders.all.entry(leader).or_insert_with(|| {
            leaders.new.push(leader);
            Arc::default()
        });
        followed.add(key, partition.weak());
    }

    /// The partition has something new to say to its leader.
    pub fn ask(&self, partition: &Partition) {
        let key = key_of(partition);
        let leaders = self.leaders.lock();
        if let Some(followed) = leaders.of.get(&key).and_then(|leader| leaders.all.get(leader)) {
            followed.ask([key]);
        }
    }

    /// Leaders of partitions that have to be asked for hear of it, all at once.
    pub fn wake(&self) {
        let leaders = self.leaders.lock();
        leaders.all.values().for_each(|followed| followed.wake());
        if !leaders.new.is_empty() {
            self.has_new.notify_one();
        }
    }

    /// The next broker that leads something here for the first time. There is one listener. Cancel-safe.
    pub async fn next_leader(&self) -> (i32, Arc<Followed>) {
        loop {
            {
                let leaders = &mut *self.leaders.lock();
                let next = leaders.new.pop();
                if let Some((leader, followed)) = next.and_then(|id| Some((id, leaders.all.get(&id)?))) {
                    return (leader, Arc::clone(followed));
                }
            }
            self.has_new.notified().await;
        }
    }
}

#[derive(Debug, Default)]
struct OfLeader {
    all: BTreeMap<Key, Weak<Partition>>,
    due: BTreeSet<Key>,
    /// Left since the fetcher has last looked. The leader may never answer for them.
    forgotten: BTreeSet<Key>,
}

/// The partitions that this broker follows and one other leads.
#[derive(Debug, Default)]
pub struct Followed {
    partitions: Mutex<OfLeader>,
    has_due: Notify,
}

impl Followed {
    fn add(&self, key: Key, partition: Weak<Partition>) {
        let mut partitions = self.partitions.lock();
        partitions.all.insert(key, partition);
        partitions.due.insert(key);
    }

    fn forget(&self, key: &Key) {
        let mut partitions = self.partitions.lock();
        partitions.all.remove(key);
        partitions.due.remove(key);
        partitions.forgotten.insert(*key);
    }

    /// The partitions that have left since the last call. Call it before [`Followed::take_due`]: they may be back.
    pub fn take_forgotten(&self) -> BTreeSet<Key> {
        std::mem::take(&mut self.partitions.lock().forgotten)
    }

    fn wake(&self) {
        if !self.partitions.lock().due.is_empty() {
            self.has_due.notify_one();
        }
    }

    /// These have to be asked for, as far as the leader still leads them.
    pub fn ask(&self, keys: impl IntoIterator<Item = Key>) {
        let partitions = &mut *self.partitions.lock();
        partitions.due.extend(keys.into_iter().filter(|key| partitions.all.contains_key(key)));
        self.has_due.notify_one();
    }

    /// All have to be asked for: the leader has forgotten this broker.
    pub fn ask_all(&self) {
        let partitions = &mut *self.partitions.lock();
        partitions.due = partitions.all.keys().copied().collect();
        self.has_due.notify_one();
    }

    /// Whether the broker leads nothing here.
    pub fn is_empty(&self) -> bool {
        self.partitions.lock().all.is_empty()
    }

    /// What has to be asked for now, as far as it fits into one request.
    pub fn take_due(&self, most: usize) -> Vec<Arc<Partition>> {
        let partitions = &mut *self.partitions.lock();
        let mut due = std::mem::take(&mut partitions.due);
        if let Some(next) = due.iter().nth(most).copied() {
            partitions.due = due.split_off(&next);
            self.has_due.notify_one();
        }
        due.iter().filter_map(|key| partitions.all.get(key)?.upgrade()).collect()
    }

    /// Waits until something has to be asked for. There is one listener. Cancel-safe.
    pub async fn due(&self) {
        self.has_due.notified().await;
    }
}
