//! Collects the metrics of this broker's replicas, their traffic, and their log dirs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use milena_metadata::PartitionRegistration;
use milena_metadata::image::MetadataImage;
use milena_metrics::Value;
use milena_metrics::table::{self, Metric};
use milena_replica::metrics::traffic::Counted;
use milena_replica::replica::partition::Partition;
use milena_server::node::Node;

use super::Out;
use super::cluster::is_under_replicated;
use crate::monitoring::ports::{Detail, Partitions};
use crate::monitoring::sampler::Sampled;

/// One replica at the time of the scrape.
struct Replica<'a> {
    partition: Arc<Partition>,
    index: String,
    /// The partition's metadata, if this broker leads it.
    led: Option<&'a PartitionRegistration>,
    min_in_sync: usize,
}

impl Replica<'_> {
    fn labels(&self) -> [&str; 2] {
        [&self.partition.topic_partition.topic, &self.index]
    }

    fn is_under_min_isr(&self) -> bool {
        self.led.is_some_and(|led| led.isr.len() < self.min_in_sync.min(led.replicas.len()))
    }

    fn is_at_min_isr(&self) -> bool {
        self.led.is_some_and(|led| led.isr.len() == self.min_in_sync.min(led.replicas.len()))
    }
}

/// A per-replica metric, with the lowest level of `metrics.partitions` that includes it.
type OfReplica = (Partitions, &'static Metric, fn(&Replica<'_>) -> i64);

static OF_REPLICAS: [OfReplica; 9] = [
    (Partitions::Dashboard, &table::REPLICAS, |replica| replica.led.map_or(0, |led| led.replicas.len() as i64)),
    (Partitions::Dashboard, &table::AT_MIN_ISR, |replica| replica.is_at_min_isr().into()),
    (Partitions::Dashboard, &table::UNDER_MIN_ISR, |replica| replica.is_under_min_isr().into()),
    (Partitions::Dashboard, &table::LOG_SIZE, |replica| replica.partition.reader().size_in_bytes() as i64),
    (Partitions::All, &table::UNDER_REPLICATED, |replica| replica.led.is_some_and(is_under_replicated).into()),
    (Partitions::All, &table::IN_SYNC_REPLICAS, |replica| replica.led.map_or(0, |led| led.isr.len() as i64)),
    (Partitions::All, &table::STABLE_OFFSET_LAG, |replica| {
        (replica.partition.high_watermark() - replica.partition.last_stable_offset()).max(0)
    }),
    (Partitions::All, &table::LOG_START, |replica| replica.partition.log_start_offset()),
    (Partitions::All, &table::LOG_END, |replica| replica.partition.reader().log_end_offset()),
];

static OF_TOPICS: [(Counted, &Metric); 7] = [
    (Counted::MessagesIn, &table::MESSAGES_IN),
    (Counted::BytesIn, &table::BYTES_IN),
    (Counted::BytesOut, &table::BYTES_OUT),
    (Counted::ProduceRequests, &table::PRODUCE_REQUESTS),
    (Counted::FailedProduceRequests, &table::FAILED_PRODUCE_REQUESTS),
    (Counted::FetchRequests, &table::FETCH_REQUESTS),
    (Counted::FailedFetchRequests, &table::FAILED_FETCH_REQUESTS),
];

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, image: &MetadataImage, detail: Detail) {
    let replicas = online_replicas(node, image);
    write_sums(out, node, image, &replicas);
    write_traffic(out, node, image);
    for (_, metric, value) in OF_REPLICAS.iter().filter(|(from, ..)| *from <= detail.partitions) {
        for replica in &replicas {
            out.put(metric, &replica.labels(), value(replica));
        }
    }

    if detail.has_exporter && detail.partitions > Partitions::None {
        for replica in replicas.iter().filter(|replica| replica.led.is_some()) {
            out.put(&table::PARTITION_CURRENT_OFFSET, &replica.labels(), replica.partition.high_watermark());
        }
        for replica in replicas.iter().filter(|replica| replica.led.is_some()) {
            out.put(&table::PARTITION_OLDEST_OFFSET, &replica.labels(), replica.partition.log_start_offset());
        }
    }
}

/// Returns the replicas that have not failed.
fn online_replicas<'a>(node: &Node, image: &'a MetadataImage) -> Vec<Replica<'a>> {
    let mut min_in_sync = BTreeMap::new();
    let replicas =
        node.replicas.all().into_iter().filter(|partition| !partition.is_offline()).filter_map(|partition| {
            let (topic, index) = (image.topics.by_id(partition.topic_id)?, partition.topic_partition.partition);
            let led = topic.partitions.get(&index).map(Arc::as_ref).filter(|_| partition.leader_epoch().is_some());
            let min_in_sync = *min_in_sync.entry(topic.id).or_insert_with(|| node.min_in_sync(image, &topic.name));
            Some(Replica { partition, index: index.to_string(), led, min_in_sync })
        });
    replicas.collect()
}

fn write_sums<'a>(out: &mut Out<'_, '_>, node: &Node, image: &MetadataImage, replicas: &[Replica<'a>]) {
    let count = |counts: fn(&Replica<'a>) -> bool| replicas.iter().filter(|replica| counts(replica)).count();
    let assigned = image.topics.iter().flat_map(|topic| topic.partitions.values());
    let assigned = assigned.filter(|partition| partition.replicas.contains(&node.id)).count();
    out.put(&table::PARTITION_COUNT, &[], assigned);
    out.put(&table::OFFLINE_REPLICA_COUNT, &[], assigned.saturating_sub(replicas.len()));
    out.put(&table::LEADER_COUNT, &[], count(|replica| replica.led.is_some()));
    out.put(&table::UNDER_REPLICATED_COUNT, &[], count(|replica| replica.led.is_some_and(is_under_replicated)));
    out.put(&table::UNDER_MIN_ISR_COUNT, &[], count(Replica::is_under_min_isr));
    out.put(&table::AT_MIN_ISR_COUNT, &[], count(Replica::is_at_min_isr));
    out.put(
        &table::REASSIGNING_COUNT,
        &[],
        count(|replica| replica.led.is_some_and(PartitionRegistration::is_reassigning)),
    );
    out.put(&table::ISR_SHRINKS, &[], node.counters.isr_shrinks.rates());
    out.put(&table::ISR_EXPANDS, &[], node.counters.isr_expands.rates());
    out.put(
        &table::FOLLOWER_LAG,
        &["Replica"],
        replicas.iter().map(|replica| replica.partition.lag()).max().unwrap_or(0),
    );

    for of_topic in replicas.chunk_by(|one, next| one.partition.topic_id == next.partition.topic_id) {
        let bytes: u64 = of_topic.iter().map(|replica| replica.partition.reader().size_in_bytes()).sum();
        out.put(&table::TOPIC_SIZE, &of_topic[0].labels()[..1], bytes);
    }
}

/// Writes the traffic metrics. As in Kafka, a topic gets a series at its first event.
fn write_traffic(out: &mut Out<'_, '_>, node: &Node, image: &MetadataImage) {
    let traffic = &node.replicas.host().traffic;
    let topics = traffic.topics();
    for (counted, metric) in OF_TOPICS {
        out.put(metric, &[], traffic.total.of(counted).rates());
        for (id, meters) in topics.iter().filter(|(_, meters)| meters.of(counted).count() > 0) {
            if let Some(topic) = image.topics.by_id(*id) {
                out.put(metric, &[&topic.name], meters.of(counted).rates());
            }
        }
    }
    out.put(&table::REPLICATION_BYTES_IN, &[], traffic.replication_bytes_in.rates());
    out.put(&table::REPLICATION_BYTES_OUT, &[], traffic.replication_bytes_out.rates());
}

pub(super) fn write_log_dirs(out: &mut Out<'_, '_>, node: &Node, sampled: &Sampled) {
    let (directories, cleaner) = (node.replicas.directories(), &node.log_cleaner_metrics);
    let path = |log_dir: usize| directories.path(log_dir).to_string_lossy();
    let (space, uncleanable) = (sampled.space.lock().clone(), cleaner.uncleanable_partitions_count.lock().clone());

    out.put(&table::OFFLINE_LOG_DIRS, &[], directories.iter().filter(|it| it.health.is_offline()).count());
    for (log_dir, space) in &space {
        out.put(&table::DISK_FREE, &[&path(*log_dir)], space.usable_bytes);
    }
    for (log_dir, space) in &space {
        out.put(&table::DISK_SIZE, &[&path(*log_dir)], space.total_bytes);
    }
    for (log_dir, directory) in directories.iter().enumerate() {
        out.put(&table::QUARANTINED_BYTES, &[&path(log_dir)], directory.quarantined().1);
    }
    let paused = node.replicas.all().into_iter().filter(|partition| partition.config().is_retention_paused);
    out.put(&table::RETENTION_PAUSED, &[], paused.count());
    for (log_dir, directory) in directories.iter().enumerate() {
        let all = directory.committer.durations.total();
        out.put(&table::SYNC_DURATION, &[&path(log_dir)], Value::Durations(&all, &all));
    }

    for log_dir in 0..directories.len() {
        // JMX quotes a value that contains a path, and the exporter keeps the quotes.
        out.put(
            &table::UNCLEANABLE,
            &[&format!("\"{}\"", path(log_dir))],
            uncleanable.get(&log_dir).copied().unwrap_or(0),
        );
    }
    out.put(&table::CLEANER_PAUSE, &[], node.now() - cleaner.time_of_last_run.load(Relaxed).max(node.counters.started));
    for (metric, value) in [
        (&table::CLEANER_BUFFER, &cleaner.max_buffer_utilization_percent),
        (&table::CLEANER_RECOPY, &cleaner.cleaner_recopy_percent),
        (&table::CLEANER_TIME, &cleaner.max_clean_time_secs),
        (&table::CLEANER_DELAY, &cleaner.max_compaction_delay_secs),
        (&table::CLEANER_DEAD_THREADS, &cleaner.dead_thread_count),
        (&table::CLEANER_DIRTY, &cleaner.max_dirty_percent),
        (&table::CLEANER_READ, &cleaner.bytes_read_total),
        (&table::CLEANER_WRITTEN, &cleaner.bytes_written_total),
    ] {
        out.put(metric, &[], value.load(Relaxed));
    }
}
