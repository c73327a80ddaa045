//! The shards of one internal topic: one for each partition that this broker leads. Routes a request to the shard of
//! its key.

use std::collections::BTreeMap;
use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use milena_config::{BrokerSettings, LiveConfig};
use milena_controller::Changes;
use milena_coordinator::share_state::ShareStateShard;
use milena_coordinator::{Millis, Moment, ProducerIdAndEpoch, Shard};
use milena_metadata::image::{MetadataImage, TopicImage};
use milena_metadata::record::NO_LEADER;
use milena_protocol::control_record::EndTransactionMarker;
use milena_protocol::coordinator_key::partition_for;
use milena_protocol::{Codec, LeaderEpoch, Timestamp, TopicIdPartition, TopicPartition};
use milena_replica::replica::Replicas;
use milena_replica::replica::partition::{AccessError, AckWait, AppendFailure};
use milena_storage::AppendOrigin;
use milena_storage::env::Clock;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use uuid::Uuid;

use super::deferred::Deferred;
use super::led::LedShard;
use super::memory::Memory;
use crate::successors::Successors;

/// How often [`Runtime::until_all`] reads the shards that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The parts of the broker that shards use.
pub struct ShardContext<S: Shard> {
    /// This broker's partitions.
    pub replicas: Arc<Replicas>,
    /// Tells whether this broker still leads a partition.
    pub successors: Arc<Successors>,
    /// The configuration as it is now.
    pub live: Arc<LiveConfig>,
    /// The coordinator's part of it.
    pub settings: fn(&BrokerSettings) -> &S::Settings,
    /// How its records are compressed.
    pub compression: fn(&BrokerSettings) -> Codec,
    /// How long a response waits for the replicas.
    pub write_timeout_ms: fn(&BrokerSettings) -> i32,
    pub clock: Arc<dyn Clock>,
    /// The seed for all random values of the shards.
    pub seed: u64,
    /// The memory limit that all shards of the broker count against.
    pub memory: Arc<Memory>,
    /// The queue of the task that executes the shards' effects.
    pub effects: mpsc::UnboundedSender<S::Effect>,
}

impl<S: Shard> ShardContext<S> {
    pub(super) fn now(&self) -> Millis {
        self.clock.monotonic().as_millis() as Millis
    }

    pub(super) fn wall(&self) -> Timestamp {
        self.clock.now()
    }

    /// Derives a different seed for each partition and leader epoch.
    pub(super) fn seed(&self, partition: &TopicPartition, leader_epoch: LeaderEpoch) -> u64 {
        let mut hasher = std::hash::DefaultHasher::new();
        (self.seed, partition, leader_epoch).hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn codec(&self) -> Codec {
        (self.compression)(&self.live.settings())
    }

    pub(super) fn commit_timeout(&self) -> Duration {
        Duration::from_millis((self.write_timeout_ms)(&self.live.settings()).max(0).unsigned_abs().into())
    }

    /// Calls `decide` with the current time, metadata, settings and free memory.
    pub(super) fn with_moment<T>(&self, decide: impl FnOnce(Moment<'_, S::Settings>) -> T) -> T {
        let (image, settings) = (self.replicas.image(), self.live.settings());
        let settings = (self.settings)(&settings);
        decide(Moment {
            now: self.now(),
            wall: self.wall(),
            expiry_time: self.clock.bounds().earliest,
            image: &image,
            settings,
            memory_available: self.memory.free_bytes(),
        })
    }

    pub(super) fn send_effect(&self, effect: S::Effect) {
        // Sending fails only while the broker stops. The next coordinator then does the work.
        let _ = self.effects.send(effect);
    }
}

/// All shards of one internal topic that this broker leads.
pub struct Runtime<S: Shard> {
    topic: &'static str,
    context: Arc<ShardContext<S>>,
    led: Mutex<BTreeMap<i32, Arc<LedShard<S>>>>,
    /// The broker is stopping, so no new shard is started.
    has_stopped: AtomicBool,
    /// The topic's id, and its partition count when it was first seen. Partitions that are added later must not move
    /// any key.
    partitions: Mutex<(Uuid, i32)>,
}

impl<S: Shard> std::fmt::Debug for Runtime<S> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Runtime").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl<S: Shard> Runtime<S> {
    /// No shards yet: [`Runtime::follow`] finds them.
    pub fn new(topic: &'static str, context: ShardContext<S>) -> Arc<Self> {
        Arc::new(Self {
            topic,
            context: Arc::new(context),
            led: Mutex::default(),
            has_stopped: AtomicBool::new(false),
            partitions: Mutex::default(),
        })
    }

    /// The partition that a key hashes to; `None` while the topic does not exist.
    pub fn partition_of(&self, image: &MetadataImage, key: &str) -> Option<i32> {
        let topic = image.topics.by_name(self.topic).filter(|topic| topic.partition_count() > 0)?;
        let mut partitions = self.partitions.lock();
        if partitions.0 != topic.id {
            *partitions = (topic.id, topic.partition_count());
        }
        Some(partition_for(key, partitions.1))
    }

    /// The topic's id, and the partition that a key hashes to.
    pub(crate) fn topic_partition_of(&self, image: &MetadataImage, key: &str) -> Option<TopicIdPartition> {
        Some(TopicIdPartition::new(image.topics.by_name(self.topic)?.id, self.partition_of(image, key)?))
    }

    /// The leader of a key's partition; `None` while it has no leader.
    pub fn coordinator_of(&self, key: &str) -> Option<i32> {
        let image = self.context.replicas.image();
        let partition = image.topics.partition(self.topic, self.partition_of(&image, key)?)?;
        (partition.leader != NO_LEADER).then_some(partition.leader)
    }

    /// How long a response waits for the replicas.
    pub(super) fn commit_timeout(&self) -> Duration {
        self.context.commit_timeout()
    }

    /// The leader epoch of this broker's shard for a key; `None` if this broker is not the key's coordinator.
    pub(super) fn epoch_of(&self, key: &str) -> Option<LeaderEpoch> {
        let partition = self.partition_of(&self.context.replicas.image(), key)?;
        self.find(partition).map(|led| led.leader_epoch)
    }

    /// Sends a request to the shard of a key. NOT_COORDINATOR if this broker does not lead that partition.
    pub async fn call(&self, key: &str, request: S::Request) -> Deferred<Result<S::Reply, ResponseError>> {
        self.call_as(key, request, AppendOrigin::Coordinator).await
    }

    /// Like [`Runtime::call`], for records of a transaction. `origin` has the result of its verification.
    pub async fn call_as(
        &self,
        key: &str,
        request: S::Request,
        origin: AppendOrigin,
    ) -> Deferred<Result<S::Reply, ResponseError>> {
        let partition = self.partition_of(&self.context.replicas.image(), key);
        match partition.and_then(|partition| self.find(partition)) {
            Some(led) => led.call(request, origin).await,
            None => Deferred::Now(Err(ResponseError::NotCoordinator)),
        }
    }

    /// Sends a request to every shard of this broker.
    pub async fn call_all(&self, request: impl Fn() -> S::Request) -> Vec<Result<S::Reply, ResponseError>> {
        self.call_each(request).await.into_iter().map(|(_, reply)| reply).collect()
    }

    /// As [`Runtime::call_all`], with the partition of each shard.
    pub(crate) async fn call_each(
        &self,
        request: impl Fn() -> S::Request,
    ) -> Vec<(i32, Result<S::Reply, ResponseError>)> {
        let led = self.led.lock().clone();
        let requests: Vec<_> = led.into_iter().map(|(index, led)| (index, led, request())).collect();
        let call = |(index, led, request): (i32, Arc<LedShard<S>>, _)| async move {
            (index, led.call(request, AppendOrigin::Coordinator).await.wait().await)
        };
        join_all(requests.into_iter().map(call)).await
    }

    /// Reads the state of each loaded shard, for the metrics. A shard that stays busy for `timeout` is left out.
    pub async fn read_all<T>(&self, timeout: Duration, read: fn(&S) -> T) -> Vec<T> {
        let led: Vec<_> = self.led.lock().values().map(Arc::clone).collect();
        let reads = led.iter().map(|led| tokio::time::timeout(timeout, led.read_state(read)));
        join_all(reads).await.into_iter().flatten().flatten().collect()
    }

    /// Reads the state of one shard. `None` unless it is loaded, and has this leader epoch.
    pub(super) async fn read_shard<T>(
        &self,
        partition: i32,
        leader_epoch: LeaderEpoch,
        read: impl FnOnce(&S) -> T,
    ) -> Option<T> {
        let led = self.find(partition).filter(|led| led.leader_epoch == leader_epoch)?;
        led.read_state(read).await
    }

    /// The leader epoch of each partition that this broker leads.
    pub(crate) fn epochs(&self) -> BTreeMap<i32, LeaderEpoch> {
        self.sync_shards();
        self.led.lock().iter().map(|(index, led)| (*index, led.leader_epoch)).collect()
    }

    /// Waits until each shard has been loaded and has met `condition`, and returns the leader epochs of their
    /// partitions. A shard that ends first is left out. The caller sets the timeout.
    pub(super) async fn until_all(&self, condition: fn(&S) -> bool) -> BTreeMap<i32, LeaderEpoch> {
        self.sync_shards();
        let shards = self.led.lock().clone();
        let mut epochs = BTreeMap::new();
        for (index, led) in shards {
            while !led.has_ended() {
                if led.read_state(condition).await == Some(true) {
                    epochs.insert(index, led.leader_epoch);
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        epochs
    }

    /// Writes a marker into a partition of this topic, and applies it to the shard. A given `leader_epoch` must be the
    /// current one.
    pub async fn end_transaction(
        &self,
        partition: i32,
        leader_epoch: Option<LeaderEpoch>,
        producer: ProducerIdAndEpoch,
        marker: EndTransactionMarker,
        origin: AppendOrigin,
    ) -> Result<Option<AckWait>, AppendFailure> {
        match self.find(partition).filter(|led| leader_epoch.is_none_or(|epoch| epoch == led.leader_epoch)) {
            Some(led) => led.end_transaction(producer, marker, origin).await,
            None => Err(AccessError::NotLeader.into()),
        }
    }

    /// Handles each metadata change after the replicas have applied it, until `stop` turns true. Owned by `Broker`.
    pub async fn follow(self: Arc<Self>, mut changes: Changes, mut stop: watch::Receiver<bool>) {
        let mut caught_up = self.context.replicas.host().caught_up.subscribe();
        self.sync_shards();
        loop {
            let change = tokio::select! {
                _ = stop.wait_for(|stop| *stop) => break,
                change = changes.next() => change,
                _ = caught_up.changed() => {
                    self.sync_shards();
                    continue;
                }
            };
            let Some(change) = change else { break };
            self.context.replicas.applied(change.image.offset).await;
            self.sync_shards();
            if !change.delta.is_empty() {
                self.led.lock().values().for_each(|led| led.on_change(change.clone()));
            }
        }
        self.has_stopped.store(true, Ordering::Release);
        let ended = std::mem::take(&mut *self.led.lock());
        for led in ended.values() {
            led.end();
        }
    }

    /// The shard of a partition. Starts the shard if this broker has just become the leader.
    fn find(&self, partition: i32) -> Option<Arc<LedShard<S>>> {
        let mut led = self.led.lock();
        let image = self.context.replicas.image();
        self.sync_shard(&mut led, image.topics.by_name(self.topic)?, partition)
    }

    /// Starts the shards of partitions that this broker leads, and ends the others.
    fn sync_shards(&self) {
        let mut led = self.led.lock();
        // Read under the lock, so that no caller acts on older metadata than the previous one. A shard that is ended by
        // mistake would run beside its successor in the same leader epoch, and each would miss the other's records.
        let image = self.context.replicas.image();
        let Some(topic) = image.topics.by_name(self.topic) else {
            for led in std::mem::take(&mut *led).values() {
                led.end();
            }
            return;
        };
        for partition in topic.partitions.keys() {
            self.sync_shard(&mut led, topic, *partition);
        }
    }

    fn sync_shard(
        &self,
        led: &mut BTreeMap<i32, Arc<LedShard<S>>>,
        topic: &TopicImage,
        index: i32,
    ) -> Option<Arc<LedShard<S>>> {
        let partition = self.context.replicas.get(topic.id, index).ok();
        let leader_epoch = partition.as_ref().and_then(|partition| partition.leader_epoch());
        let known =
            led.get(&index).filter(|known| Some(known.leader_epoch) == leader_epoch && known.is_of_topic(topic.id));
        if let Some(known) = known {
            return Some(Arc::clone(known));
        }
        if let Some(ended) = led.remove(&index) {
            ended.end();
        }
        if self.has_stopped.load(Ordering::Acquire) {
            return None;
        }
        let started = LedShard::new(partition?, leader_epoch?, Arc::clone(&self.context));
        tokio::spawn(Arc::clone(&started).run());
        led.insert(index, Arc::clone(&started));
        Some(started)
    }
}

impl Runtime<ShareStateShard> {
    /// Deletes the records that no replay needs, at intervals, until `stop` turns true. Owned by `Broker`.
    pub(super) async fn prune(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        let interval_ms = self.context.live.settings().share_coordinator_state_topic_prune_interval_ms;
        let interval = Duration::from_millis(interval_ms.unsigned_abs().into());
        while tokio::time::timeout(interval, stop.wait_for(|stop| *stop)).await.is_err() {
            let led: Vec<_> = self.led.lock().values().map(Arc::clone).collect();
            join_all(led.iter().map(|led| led.prune(ShareStateShard::first_needed_offset))).await;
        }
    }
}
