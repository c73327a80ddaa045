//! Two partitions that take seconds to copy: a compacted table with many distinct keys, and a plain topic.
//!
//! Each gets its past as fast as possible, and then grows slowly. An administrator keeps moving it, and a consumer reads it at any replica.
//! They are large for their links: a copy needs dozens of fetches, as a partition of gigabytes needs hundreds.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::BrokerId;
use milena_protocol::records::BatchBuilder;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::checks::replicas::committed_records;
use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::consume::{Isolation, Source, try_fetch};
use crate::produce::{self, Acks};
use crate::world::{Kind, World, up_to};
use crate::{administrator, process};

pub(crate) const TOPICS: [&str; 2] = [TABLE, "events"];
const TABLE: &str = "table";
const CONFIGS: [(&str, &str); 3] =
    [("segment.ms", "4000"), ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.03")];
const VALUE_BYTES: usize = 1_000;
const BATCH_RECORDS: i32 = 4;
/// The batches of the past, whose timestamps are a second apart.
const PAST_BATCHES: std::ops::Range<i64> = 50..100;
/// The administrator waits no longer for the past.
const PAST_MAX: Duration = Duration::from_secs(12);
const WRITE_PAUSE_MAX: Duration = Duration::from_secs(4);
const READ_PAUSE_MAX: Duration = Duration::from_secs(2);
const MOVE_PAUSE_MAX: Duration = Duration::from_secs(3);
/// The administrator may replace a reassignment that takes longer than a random part of this.
const MOVE_MAX: Duration = Duration::from_mins(1);

/// The brokers' keys: small fetches, and a busy cleaner. The kind `compaction` has a cleaner of its own.
pub(crate) fn properties(world: &World) -> &'static str {
    match (world.has(Kind::LargePartitions), world.has(Kind::Compaction)) {
        (false, _) => "",
        (true, true) => "replica.fetch.max.bytes=8500\n",
        (true, false) => {
            "replica.fetch.max.bytes=8500\nlog.cleaner.backoff.ms=700\nlog.cleaner.dedupe.buffer.size=2000000\n"
        }
    }
}

/// Writes, moves and reads one of the topics until the trouble is over.
pub(crate) async fn run(cluster: Arc<Cluster>, topic: &'static str) {
    let mut client = Client::new(cluster.world.brokers, topic);
    let configs = if topic == TABLE { &CONFIGS[..] } else { &CONFIGS[..1] };
    client.create_topic_on(1, &any_replicas(&cluster), configs).await;
    let id = produce::init(&mut client).await;
    let mut producer = Producer { client, topic, id, sequence: 0, updates: topic == TABLE && rand::random_ratio(1, 3) };

    let has_past = Notify::new();
    let write = async {
        for age in (0..rand::random_range(PAST_BATCHES)).rev().take_while(|_| !cluster.trouble_left().is_zero()) {
            producer.write(&cluster, process::wall_clock_ms() - age * 1_000).await;
        }
        has_past.notify_one();
        while !cluster.trouble_left().is_zero() {
            producer.write(&cluster, process::wall_clock_ms()).await;
            sleep(up_to(WRITE_PAUSE_MAX)).await;
        }
    };
    let administer = async {
        _ = timeout(PAST_MAX, has_past.notified()).await;
        keep_moving(&cluster, topic).await;
    };
    tokio::join!(write, administer, read(&cluster, topic));
}

/// An idempotent producer, so that no late duplicate replaces an acknowledged record.
struct Producer {
    client: Client,
    topic: &'static str,
    /// Its producer id and epoch.
    id: (i64, i16),
    sequence: i32,
    /// It writes some keys again, so compaction leaves gaps.
    updates: bool,
}

impl Producer {
    async fn write(&mut self, cluster: &Cluster, timestamp: i64) {
        let keys: Vec<Vec<u8>> = (0..BATCH_RECORDS).map(|index| self.key(cluster, self.sequence + index)).collect();
        let mut batch = BatchBuilder::new().producer(self.id.0, self.id.1, self.sequence);
        for key in &keys {
            batch.append(timestamp, Some(key), Some(&[rand::random(); VALUE_BYTES]), []);
        }
        let batch = batch.build().expect("nothing is compressed").freeze();
        let offset = produce::append(&mut self.client, 0, Acks::All, None, batch).await;
        let offset = offset.unwrap_or_else(|error| panic!("a producer that did nothing wrong is refused: {error}"));
        self.sequence += BATCH_RECORDS;
        if let Some(offset) = offset {
            cluster.history.lock().large.entry(self.topic).or_default().extend((offset..).zip(keys));
        }
    }

    /// A new key, or at times an old one. Compaction may then remove the old record.
    fn key(&self, cluster: &Cluster, number: i32) -> Vec<u8> {
        let mut history = cluster.history.lock();
        let lasting = history.large.entry(self.topic).or_default();
        let is_update = self.updates && rand::random_ratio(1, 10);
        let old = is_update.then(|| lasting.keys().copied().choose(&mut rand::rng())).flatten();
        old.and_then(|offset| lasting.remove(&offset)).unwrap_or_else(|| number.to_string().into_bytes())
    }
}

/// Two brokers, or at times three. `min.insync.replicas` is 2.
fn any_replicas(cluster: &Cluster) -> Vec<i32> {
    let mut replicas: Vec<i32> = (1..=cluster.world.brokers).collect();
    replicas.shuffle(&mut rand::rng());
    replicas.truncate(if rand::random_ratio(1, 4) { 3 } else { 2 });
    replicas
}

async fn keep_moving(cluster: &Cluster, topic: &'static str) {
    let mut client = Client::new(cluster.world.brokers, topic);
    let is_moving =
        || cluster.image().is_none_or(|image| image.topics.partition(topic, 0).is_none_or(|it| it.is_reassigning()));
    while !cluster.trouble_left().is_zero() {
        let replicas: Vec<BrokerId> = any_replicas(cluster).into_iter().map(BrokerId).collect();
        administrator::assign(&mut client, (topic, 0), &replicas).await;
        let give_up = process::now() + up_to(MOVE_MAX).min(cluster.trouble_left());
        while is_moving() && process::now() < give_up {
            sleep(LOOK_AGAIN).await;
        }
        sleep(up_to(MOVE_PAUSE_MAX)).await;
    }
}

/// Reads from any offset at any replica. An answer must skip no acknowledged record.
async fn read(cluster: &Cluster, topic: &'static str) {
    let mut client = Client::new(cluster.world.brokers, topic);
    let any_place = || {
        let broker = *cluster.image()?.topics.partition(topic, 0)?.replicas.choose(&mut rand::rng())?;
        let end = cluster.replica(broker, topic, 0)?.high_watermark();
        Some((broker, rand::random_range(0..=end)))
    };
    while !cluster.trouble_left().is_zero() {
        sleep(up_to(READ_PAUSE_MAX)).await;
        let Some((broker, offset)) = any_place() else { continue };
        let source = Source { partition: 0, replica: Some(broker), isolation: Isolation::ReadUncommitted };
        let Some(bytes) = try_fetch(&mut client, source, offset).await.and_then(|row| row.records) else { continue };

        let (found, mut history) = (committed_records(&bytes), cluster.history.lock());
        let end = found.keys().next_back().map_or(offset, |last| offset.max(last + 1));
        for (at, key) in history.large.entry(topic).or_default().range(offset..end) {
            let is_found = found.get(at).is_some_and(|record| record.key == *key);
            assert!(is_found, "a consumer of {topic}-0 at broker {broker} misses the acknowledged record at {at}");
        }
    }
}
