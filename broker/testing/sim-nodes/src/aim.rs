//! Faults that wait for work in progress, and hit it. Random faults seldom do, because most work takes only a moment.
//!
//! Each kind of work has one such fault at a time, beside the random ones. Most are short, so that the work is soon taken up again.
//!
//! Few operations run while random faults keep several nodes broken. So aimed faults continue for at least 30 s after
//! the random ones end, except with `--mirror`. Each one logs `AIMED`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::messages::BrokerId;
use milena_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use milena_metadata::mirror::MirrorState;
use milena_protocol::kafka_uuid;
use parking_lot::Mutex;
use rand::seq::{IndexedRandom, IteratorRandom};
use tokio::time::{sleep, timeout};

use crate::cluster::Cluster;
use crate::trap::{Trap, Trigger};
use crate::world::{Kind, World, up_to};
use crate::{administrator, faults, host, produce, store};

/// A kind that stands here twice is twice as frequent.
const KINDS: [Kind; 6] = [Kind::Stop, Kind::Stop, Kind::Kill, Kind::PowerCut, Kind::PausedProcess, Kind::Cut];
const LOOK_AGAIN: Duration = Duration::from_millis(50);
const SHORT_LENGTH_MAX: Duration = Duration::from_secs(1);
/// Longer than `broker.session.timeout.ms`.
const LENGTH_MAX: Duration = Duration::from_secs(12);
/// A leader asks again after four seconds, so the next request overtakes one that is so late.
const STALL_MIN: Duration = Duration::from_secs(5);
const ELECTION_MAX: Duration = Duration::from_secs(5);
/// Maximum files that a compaction or a move creates or renames before the kill.
const PASSES_MAX: u32 = 12;

static HITS: Mutex<BTreeMap<Work, usize>> = Mutex::new(BTreeMap::new());

/// What a fault aims at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// A replica that is not in sync has a part of its leader's log.
    Copy,
    Compaction,
    /// A leader writes an object to the store.
    Upload,
    /// A replica moves to another log dir.
    Move,
    /// A mirrored topic is being stopped.
    CutOver,
    /// A leader asks the controller to change the in-sync replicas.
    InSyncChange,
}

/// Work in progress on one partition.
#[derive(Clone, Debug)]
struct Target {
    topic: Arc<str>,
    index: i32,
    /// The broker that does the work.
    worker: i32,
    /// The other node that takes part: the leader of a copy, otherwise the active controller.
    partner: i32,
    /// Much work is hit more often than a little.
    weight: i64,
}

/// Hits work until the trouble is over. Returns the number of hits when all faults are repaired.
pub(crate) async fn run(cluster: &Cluster) -> usize {
    let world = &cluster.world;
    let works = [
        (Work::Copy, true),
        (Work::Compaction, world.has(Kind::Compaction) || world.has(Kind::LargePartitions)),
        (Work::Upload, world.has(Kind::Tiering)),
        (Work::Move, world.has(Kind::LogDirMoves)),
        (Work::CutOver, host::site() == host::COPY),
        (Work::InSyncChange, true),
    ];
    let works = works.into_iter().filter(|(_, occurs)| *occurs && world.has(Kind::AimedFaults));
    join_all(works.map(|(work, _)| work.hunt(cluster))).await.into_iter().sum()
}

/// For how long aimed faults go on after the random ones. Little work is in progress while several nodes are broken.
pub(crate) fn time_alone(world: &World) -> Duration {
    if world.has(Kind::AimedFaults) { world.patience() * 3 / 2 } else { Duration::ZERO }
}

/// How often each kind of work was in progress when its fault took effect.
pub(crate) fn hits() -> BTreeMap<Work, usize> {
    HITS.lock().clone()
}

impl Work {
    async fn hunt(self, cluster: &Cluster) -> usize {
        let mut hits = 0;
        loop {
            sleep(up_to(self.pause_max()).min(cluster.trouble_left())).await;
            if cluster.trouble_left().is_zero() {
                return hits;
            }
            let is_hit = match self {
                Self::Compaction => self.kill_at(cluster, &[".cleaned", ".swap"]).await,
                Self::Move => self.kill_at(cluster, &["-future"]).await,
                Self::InSyncChange => self.stall(cluster).await,
                Self::Copy | Self::Upload | Self::CutOver => self.disturb(cluster).await,
            };
            if is_hit.is_some() {
                *HITS.lock().entry(self).or_default() += 1;
                hits += 1;
            }
        }
    }

    /// Between two faults. It is short for work that occurs only now and then.
    fn pause_max(self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Copy | Self::CutOver) { 3 } else { 30 })
    }

    /// Kills the next broker that changes such a path, or cuts its power. `None` if the trouble ends first.
    async fn kill_at(self, cluster: &Cluster, words: &'static [&'static str]) -> Option<()> {
        let hosts = (1..=cluster.world.brokers).filter(|id| cluster.world.may_crash(*id)).map(host::of).collect();
        let trap = Trap::set(hosts, Trigger::Path(words), rand::random_range(0..=PASSES_MAX));
        let id = until(cluster, || trap.victim()).await? - host::site();
        let loses_power = cluster.world.may_lose_power(id) && rand::random();
        let kind = if loses_power { Kind::PowerCut } else { Kind::Kill };
        tracing::info!("AIMED {kind:?} hits {self:?} on node {}", host::of(id));
        let _troubles = faults::begin(cluster, kind, id);
        sleep(length(cluster)).await;
        Some(())
    }

    /// Delays the next AlterPartition on its connection.
    async fn stall(self, cluster: &Cluster) -> Option<()> {
        let stall = STALL_MIN + up_to(STALL_MIN);
        let trap = Trap::set((1..=cluster.world.brokers).map(host::of).collect(), Trigger::AlterPartition(stall), 0);
        let host = until(cluster, || trap.victim()).await?;
        tracing::info!("AIMED Stall hits {self:?} on node {host}");
        sleep(stall).await;
        Some(())
    }

    /// Breaks a node that takes part in the next such work, or changes the partition's leader. `None` unless it hits.
    async fn disturb(self, cluster: &Cluster) -> Option<()> {
        let choose = || self.targets(cluster).choose_weighted(&mut rand::rng(), |it| it.weight as f64).ok().cloned();
        let target = until(cluster, choose).await?;
        let Target { topic, index, worker, partner, .. } = &target;
        if rand::random_ratio(1, 3) {
            self.change_leader(cluster, &target).await?;
            tracing::info!("AIMED Election hits {self:?} of {topic}-{index}");
            return Some(());
        }

        let (kind, id) = (*KINDS.choose(&mut rand::rng())?, if rand::random_ratio(3, 4) { *worker } else { *partner });
        tracing::info!("AIMED {kind:?} hits {self:?} of {topic}-{index} on node {}", host::of(id));
        let _troubles = faults::begin(cluster, kind, id);
        sleep(length(cluster)).await;
        Some(())
    }

    /// Makes another in-sync replica the preferred one, and elects it. `None` unless it leads before the work ends.
    async fn change_leader(self, cluster: &Cluster, target: &Target) -> Option<()> {
        let name = (&*target.topic, target.index);
        let registration = || cluster.image()?.topics.partition(name.0, name.1).cloned();
        let before = registration()?;
        let successor = before.isr.iter().copied().filter(|id| *id != before.leader).choose(&mut rand::rng())?;
        let others = before.replicas.iter().filter(|id| **id != successor && !before.removing_replicas.contains(id));
        let replicas: Vec<BrokerId> = [successor].iter().chain(others).copied().map(BrokerId).collect();

        let ask = async {
            let mut client = produce::client(cluster.world.brokers);
            administrator::assign(&mut client, name, &replicas).await;
            administrator::elect_preferred(&mut client, name).await;
        };
        let watch = async {
            loop {
                let is_at_work = self.targets(cluster).iter().any(|it| (&*it.topic, it.index) == name);
                sleep(LOOK_AGAIN).await;
                if registration().is_some_and(|it| it.leader == successor) {
                    return is_at_work.then_some(());
                }
            }
        };
        tokio::join!(ask, timeout(ELECTION_MAX, watch)).1.ok()?
    }

    /// Where this work is in progress on a broker that has no trouble yet.
    fn targets(self, cluster: &Cluster) -> Vec<Target> {
        let (Some(image), mut targets) = (cluster.image(), Vec::new()) else { return Vec::new() };
        for topic in image.topics.iter() {
            for (&index, partition) in
                topic.partitions.iter().filter(|(_, it)| it.replicas.len() > 1 && it.has_leader())
            {
                for &worker in &partition.replicas {
                    let weight = self.amount(cluster, &image, (topic, index, partition), worker).unwrap_or(0);
                    if weight > 0 && cluster.machine(worker).is_well() {
                        let controller = cluster.controller().filter(|_| self != Self::Copy);
                        let (topic, partner) = (Arc::clone(&topic.name), controller.unwrap_or(partition.leader));
                        targets.push(Target { topic, index, worker, partner, weight });
                    }
                }
            }
        }
        targets
    }

    /// How much of this work a broker has in progress on a partition.
    fn amount(
        self,
        cluster: &Cluster,
        image: &MetadataImage,
        (topic, index, partition): (&TopicImage, i32, &PartitionRegistration),
        broker: i32,
    ) -> Option<i64> {
        match self {
            Self::Copy if !partition.isr.contains(&broker) => {
                let replica = cluster.replica(broker, &topic.name, index)?;
                (replica.reader().size_in_bytes() > 0).then(|| replica.lag())
            }
            Self::Upload if partition.leader == broker => {
                let is_of_partition =
                    |name: &&Arc<str>| name.contains(&format!("/{}/{index}/", kafka_uuid::encode(topic.id)));
                Some(store::uploads(host::of(broker)).iter().filter(is_of_partition).count() as i64)
            }
            Self::CutOver if partition.leader == broker => {
                let state = image.mirrors.topic(topic.id)?.state;
                Some(matches!(state, MirrorState::Stopping | MirrorState::Ending | MirrorState::Forced).into())
            }
            _ => None,
        }
    }
}

/// Looks until something is found. `None` if the trouble ends first.
async fn until<T>(cluster: &Cluster, look: impl Fn() -> Option<T>) -> Option<T> {
    while !cluster.trouble_left().is_zero() {
        if let Some(found) = look() {
            return Some(found);
        }
        sleep(LOOK_AGAIN).await;
    }
    None
}

fn length(cluster: &Cluster) -> Duration {
    up_to(if rand::random_ratio(3, 4) { SHORT_LENGTH_MAX } else { LENGTH_MAX }).min(cluster.trouble_left())
}
