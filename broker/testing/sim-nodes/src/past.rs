//! Gives the topic of the transactions a past. An operator copies old logs to one broker, and the others copy them from there.

use std::time::Duration;

use bytes::BytesMut;
use kafka_protocol::messages::BrokerId;
use milena_protocol::control_record::{EndTransactionMarker, TransactionResult};
use milena_protocol::record_batch::{set_base_offset, set_leader_epoch};
use milena_protocol::records::BatchBuilder;
use milena_storage::Disk;
use rand::seq::IndexedRandom;
use tokio::time::sleep;

use crate::client::Client;
use crate::cluster::{Cluster, LOOK_AGAIN};
use crate::transactions::{CONFIGS, PARTITIONS, TOPIC};
use crate::{administrator, files, process};

const GAPS: [i64; 4] = [1 << 30, 1 << 31, 1 << 32, 3 << 31];
const SEGMENTS_MAX: usize = 4;
const TRANSACTIONS_MAX: i64 = 40;
/// Far above the ids that the cluster hands out.
const FIRST_PRODUCER_ID: i64 = 1 << 40;
/// An hour, and more than a year.
const AGES_MS: [i64; 2] = [3_600_000, 400 * 86_400_000];
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Returns when three replicas have the old logs.
pub(crate) async fn prepare(cluster: &Cluster) {
    let draw = || {
        let (past, mut history) = (Past::draw(), cluster.history.lock());
        history.first_offset = past.segments[0].0;
        history.committed.extend(past.committed);
        past.segments
    };
    install(cluster, (TOPIC, PARTITIONS), &CONFIGS, draw).await;
}

/// Creates a topic, and returns when three replicas of each partition have the segments that `draw` makes.
pub(crate) async fn install(
    cluster: &Cluster,
    (topic, partitions): (&'static str, i32),
    configs: &[(&'static str, &'static str)],
    draw: impl FnOnce() -> Vec<(i64, Vec<u8>)>,
) {
    let mut client = Client::new(cluster.world.brokers, topic);
    client.create_topic_on(partitions, &[1], configs).await;
    while (0..partitions).any(|index| cluster.replica(1, topic, index).is_none()) {
        sleep(LOOK_AGAIN).await;
    }

    let (down, disk, segments) = (cluster.stop(1).await, cluster.machine(1).disk(), draw());
    for index in 0..partitions {
        let dir = files::partition_dirs(&disk, topic, index).pop().expect("the log is there");
        for entry in disk.read_dir(&dir).expect("the log is there").iter().filter(|it| it.name != "partition.metadata")
        {
            disk.remove_file(&dir.join(&entry.name)).expect("the disk works");
        }
        for (base_offset, bytes) in &segments {
            disk.set_bytes(&dir.join(format!("{base_offset:020}.log")), bytes);
        }
        disk.sync_dir(&dir).expect("the disk works");
    }
    drop(down);

    let is_copied =
        |index| cluster.image().is_some_and(|it| it.topics.partition(topic, index).is_some_and(|it| it.isr.len() == 3));
    while !(0..partitions).all(is_copied) {
        for index in 0..partitions {
            administrator::assign(&mut client, (topic, index), &[1, 2, 3].map(BrokerId)).await;
        }
        sleep(ASK_AGAIN).await;
    }
}

/// A log after years of compaction.
#[derive(Default)]
struct Past {
    segments: Vec<(i64, Vec<u8>)>,
    end_offset: i64,
    leader_epoch: i32,
    producers: i64,
    committed: Vec<(String, Option<String>)>,
}

impl Past {
    /// Each segment begins shortly before a multiple of 2^30, so that old or new records pass it.
    fn draw() -> Self {
        let timestamp = process::wall_clock_ms() - AGES_MS.choose(&mut rand::rng()).expect("an age");
        let mut past = Self { leader_epoch: rand::random_range(0..1 << 30), ..Self::default() };
        let mut landmark = if rand::random() { 0 } else { 1 << 31 };
        for _ in 0..rand::random_range(1..=SEGMENTS_MAX) {
            past.end_offset = (landmark - rand::random_range(0..6 * TRANSACTIONS_MAX)).max(0);
            past.segments.push((past.end_offset, Vec::new()));
            for _ in 0..rand::random_range(1..=TRANSACTIONS_MAX) {
                past.add_transaction(timestamp);
            }
            landmark += GAPS.choose(&mut rand::rng()).expect("a gap");
        }
        past
    }

    fn add_transaction(&mut self, timestamp: i64) {
        self.producers += 1;
        self.leader_epoch += i32::from(rand::random_ratio(1, 10));
        let (key, value) = (format!("old {}", rand::random_range(0..50)), self.producers.to_string());
        let value = rand::random_ratio(4, 5).then_some(value);
        let producer_id = FIRST_PRODUCER_ID + self.producers;

        let mut batch = BatchBuilder::new().producer(producer_id, 0, 0).transactional(true);
        batch.append(timestamp, Some(key.as_bytes()), value.as_deref().map(str::as_bytes), []);
        self.add(batch.build().expect("nothing is compressed"));
        self.end_offset += rand::random_range(0..3);

        let result = if rand::random() { TransactionResult::Commit } else { TransactionResult::Abort };
        self.add(EndTransactionMarker { result, coordinator_epoch: 0 }.batch(producer_id, 0, timestamp));
        if result == TransactionResult::Commit {
            self.committed.push((key, value));
        }
    }

    /// Adds a batch of one record.
    fn add(&mut self, mut batch: BytesMut) {
        set_base_offset(&mut batch, self.end_offset);
        set_leader_epoch(&mut batch, self.leader_epoch);
        self.end_offset += 1;
        self.segments.last_mut().expect("a segment is begun").1.extend_from_slice(&batch);
    }
}
