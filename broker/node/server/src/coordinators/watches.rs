//! Tells a backup in which groups transactions have committed offsets since it began to read all groups.
//!
//! A watch is the last stable offset of each partition of `__consumer_offsets` that this broker leads. OffsetFetch shows
//! every transaction below it, and the shards know the groups of those above it. The offsets stay on the broker, because
//! the backup may lack the permission to see them.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;

use milena_coordinator::group::GroupShard;
use milena_coordinator::transaction::hold::Changes;
use milena_metadata::image::MetadataImage;
use milena_protocol::{LeaderEpoch, Offset};
use milena_replica::replica::Replicas;
use milena_storage::env::{Clock, Env};
use parking_lot::Mutex;
use uuid::Uuid;

use super::OFFSETS_TOPIC;
use super::runtime::Runtime;

/// A new watch replaces the oldest of this many.
const WATCHES_MAX: usize = 32;

/// The latest watches of one broker.
pub(crate) struct Watches {
    groups: Arc<Runtime<GroupShard>>,
    replicas: Arc<Replicas>,
    clock: Arc<dyn Clock>,
    seed: u64,
    latest: Mutex<VecDeque<Arc<Watch>>>,
}

struct Watch {
    token: u64,
    leaders: Leaders,
    /// The leader epoch and the last stable offset of each partition that this broker leads.
    starts: BTreeMap<i32, (LeaderEpoch, Offset)>,
}

/// The id of `__consumer_offsets`, and the leader and its epoch for each partition. Empty without the topic.
#[derive(Default, PartialEq, Eq)]
struct Leaders {
    topic_id: Uuid,
    partitions: BTreeMap<i32, (i32, LeaderEpoch)>,
}

impl Watches {
    pub(super) fn new(groups: Arc<Runtime<GroupShard>>, replicas: Arc<Replicas>, env: &Env) -> Self {
        Self { groups, replicas, clock: Arc::clone(&env.clock), seed: env.seed, latest: Mutex::default() }
    }

    /// Begins a watch, and returns its token. `None` while a coordinator is missing or moving.
    pub(crate) fn begin(&self) -> Option<u64> {
        let leaders = Leaders::of(&self.replicas.image())?;
        // This starts the missing shards, so that ListGroups omits none.
        let epochs = self.groups.epochs();
        let mut starts = BTreeMap::new();
        for (index, (leader, epoch)) in &leaders.partitions {
            if *leader != self.replicas.host().id {
                continue;
            }
            if epochs.get(index) != Some(epoch) {
                return None;
            }
            starts.insert(*index, (*epoch, self.replicas.get(leaders.topic_id, *index).ok()?.last_stable_offset()));
        }

        // The seed differs after a restart.
        let mut hasher = std::hash::DefaultHasher::new();
        (self.seed, self.clock.monotonic()).hash(&mut hasher);
        let token = hasher.finish();
        let mut watches = self.latest.lock();
        if watches.len() == WATCHES_MAX {
            watches.pop_front();
        }
        watches.push_back(Arc::new(Watch { token, leaders, starts }));
        Some(token)
    }

    /// The changes since a watch began, without regard to ACLs. `None` if they are unknown: the watch is gone, a
    /// coordinator of any broker has changed, or a changed group has been deleted.
    pub(crate) async fn changes(&self, token: u64) -> Option<Changes> {
        let watch = Arc::clone(self.latest.lock().iter().find(|watch| watch.token == token)?);
        let mut groups = Vec::new();
        for (index, (epoch, start)) in watch.starts.clone() {
            let names = self.groups.read_shard(index, epoch, move |shard| shard.transacted_since(start)).await??;
            groups.extend(names.iter().map(ToString::to_string));
        }

        let image = self.replicas.image();
        let brokers = image.brokers.alive().map(|broker| broker.id).collect();
        (Leaders::of(&image)? == watch.leaders).then_some(Changes { brokers, groups })
    }
}

impl Leaders {
    /// `None` if a partition has no running leader.
    fn of(image: &MetadataImage) -> Option<Self> {
        let Some(topic) = image.topics.by_name(OFFSETS_TOPIC) else { return Some(Self::default()) };
        let partitions = topic.partitions.iter().map(|(index, partition)| {
            image.brokers.is_unfenced(partition.leader).then_some((*index, (partition.leader, partition.leader_epoch)))
        });
        Some(Self { topic_id: topic.id, partitions: partitions.collect::<Option<_>>()? })
    }
}
