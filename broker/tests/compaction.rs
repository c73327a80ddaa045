//! A broker that compacts while it is written to and read, on a simulated disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use kafka_protocol::messages::CreateTopicsRequest;
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use milena::Broker;
use milena::config::ServerConfig;
use milena::node::Node;
use milena::replica::partition::{Acks, Partition};
use milena_metadata::decide::Operation;
use milena_protocol::record_batch::batches;
use milena_protocol::records::{BatchBuilder, records};
use milena_storage::{AppendOrigin, SimDisk};
use milena_test_nodes::until;

use crate::client::{PATIENCE, text};
use crate::harness::alone;
use crate::support::{InProcess, lone_config, runtime};

fn config() -> ServerConfig {
    lone_config(
        "log.dirs=/data
         log.cleaner.backoff.ms=1
         log.cleaner.threads=2
         log.cleaner.dedupe.buffer.size=4194304
         log.segment.delete.delay.ms=0",
    )
}

async fn create_topic(node: &Node, name: &str, configs: &[(&str, &str)]) -> Arc<Partition> {
    let config = |(key, value): &(&str, &str)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    let topic = CreatableTopic::default()
        .with_name(TopicName(text(name)))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(configs.iter().map(config).collect());
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    node.submit(Operation::CreateTopics { version: 7, request }, PATIENCE).await.unwrap();
    node.replicas.get(node.image().topics.by_name(name).unwrap().id, 0).unwrap()
}

async fn produce(node: &Node, partition: &Arc<Partition>, key: &str, value: &str) {
    let mut builder = BatchBuilder::new();
    builder.append(node.now(), Some(key.as_bytes()), Some(value.as_bytes()), []);
    let batch = builder.build().unwrap();
    partition.append(batch, AppendOrigin::Client, Acks::Leader, node.now()).await.unwrap();
}

/// Key, offset and value of every record, in order.
fn read(partition: &Partition) -> Vec<(String, i64, String)> {
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
    let mut found = Vec::new();
    let mut next = 0;
    while let Some(range) = partition.reader().read(next, 1 << 20, i64::MAX, true).unwrap().range {
        let mut bytes = vec![0; range.len];
        range.source.read_exact_at(&mut bytes, range.position).unwrap();
        for batch in batches(&bytes).flatten() {
            for record in records(batch.record_bytes(), batch.header().records_count).flatten() {
                let offset = batch.header().base_offset + i64::from(record.offset_delta);
                found.push((text(record.key), offset, text(record.value)));
            }
            next = batch.header().next_offset();
        }
    }
    found
}

#[test]
fn a_compacted_topic_keeps_the_last_value_of_each_key_while_it_is_used() {
    let (_alone, disk) = (alone(), SimDisk::new(3));
    runtime(2).block_on(async {
        let broker = Broker::start_on(config(), Arc::new(disk.clone())).await.unwrap();
        let node = Arc::clone(broker.node());
        let configs =
            [("cleanup.policy", "compact"), ("segment.bytes", "1048576"), ("min.cleanable.dirty.ratio", "0.1")];
        let partition = create_topic(&node, "table", &configs).await;
        let padding = "x".repeat(10_000);
        let mut latest = BTreeMap::new();
        let started = Instant::now();
        let is_compacted =
            |partition: &Partition| partition.reader().first_dirty_offset().is_some_and(|dirty| dirty > 500);
        let mut count = 0;
        while !is_compacted(&partition) {
            assert!(started.elapsed() < PATIENCE, "nothing is compacted");
            let (key, value) = (format!("key-{}", count % 7), format!("{count}{padding}"));
            produce(&node, &partition, &key, &value).await;
            latest.insert(key, (count, value));
            count += 1;
        }
        let found = read(&partition);
        assert!(found.len() < count as usize, "{} of {count} records are left", found.len());
        assert!(found.is_sorted_by(|one, other| one.1 < other.1));
        let last: BTreeMap<_, _> = found.into_iter().map(|(key, offset, value)| (key, (offset, value))).collect();
        assert_eq!(last, latest);
        broker.shutdown().await;
    });
    let checkpoint = disk.bytes(Path::new("/data/cleaner-offset-checkpoint")).unwrap();
    assert!(String::from_utf8(checkpoint).unwrap().starts_with("0\n1\ntable 0 "));
}

/// The nice value in `/proc/<…>/stat`; the name before it may hold spaces. None for a thread that has ended.
fn niceness(stat: &Path) -> Option<i32> {
    let stat = std::fs::read_to_string(stat).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(16)?.parse().ok()
}

#[test]
fn cleaner_threads_let_those_that_serve_clients_go_first() {
    let _alone = alone();
    let broker = InProcess::start(config(), SimDisk::new(1), 2);
    let expected = (niceness(Path::new("/proc/thread-self/stat")).unwrap() + 10).min(19);
    until(&format!("both cleaners have the nice value {expected}"), || {
        let tasks = std::fs::read_dir("/proc/self/task").unwrap().map(|task| task.unwrap().path());
        let is_cleaner = |task: &std::path::PathBuf| {
            std::fs::read_to_string(task.join("comm")).is_ok_and(|name| name.starts_with("kafka-log-clea"))
        };
        let cleaners: Vec<i32> = tasks.filter(is_cleaner).filter_map(|task| niceness(&task.join("stat"))).collect();
        // A thread lowers its priority just after its start.
        (cleaners.len() >= 2 && cleaners.iter().all(|niceness| *niceness == expected)).then_some(())
    });
    broker.stop();
}
