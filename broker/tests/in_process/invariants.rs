//! What a user's build does with a partition whose invariant is broken.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use milena::Broker;
use milena::config::ServerConfig;
use milena::replica::partition::{Acks, Partition};
use milena_metadata::decide::Operation;
use milena_protocol::records::BatchBuilder;
use milena_storage::disk::Crash;
use milena_storage::{AppendOrigin, Disk, SimDisk};

async fn start(disk: &SimDisk) -> (Broker, [Arc<Partition>; 2]) {
    let config = ServerConfig::from_properties([("listeners", "PLAINTEXT://127.0.0.1:0"), ("log.dirs", "/data")]);
    let broker = Broker::start_on(config.unwrap(), Arc::new(disk.clone())).await.unwrap();
    let node = broker.node();
    let topic = CreatableTopic::default().with_name(TopicName("t".into()));
    let topics = vec![topic.with_num_partitions(2).with_replication_factor(1)];
    let request = CreateTopicsRequest::default().with_topics(topics);
    node.submit(Operation::CreateTopics { version: 7, request }, Duration::from_mins(2)).await.unwrap();

    let topic_id = node.image().topics.by_name("t").unwrap().id;
    let partitions = [0, 1].map(|index| node.replicas.get(topic_id, index).unwrap());
    (broker, partitions)
}

async fn takes_a_record(partition: &Partition) -> bool {
    let mut batch = BatchBuilder::new();
    batch.append(1, None, Some(b"value"), []);
    partition.append(batch.build().unwrap(), AppendOrigin::Client, Acks::Leader, 1).await.is_ok()
}

fn files_of(disk: &SimDisk, dir: &Path) -> Vec<(String, Vec<u8>)> {
    let names = disk.read_dir(dir).unwrap().into_iter().map(|entry| entry.name);
    names.map(|name| (name.clone(), disk.read(&dir.join(name)).unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broken_invariant_stops_one_partition_and_changes_none_of_its_files() {
    milena_protocol::invariant::return_errors_on_this_thread();
    let (disk, dir) = (SimDisk::new(1), Path::new("/data/t-0"));
    let (broker, [broken, other]) = start(&disk).await;
    assert!(takes_a_record(&broken).await);
    let files = files_of(&disk, dir);

    // The bug: a log start above the log end. Retention would remove every segment.
    broken.with_log(|log| log.increment_log_start_offset(100, milena_storage::Reason::Replication)).await.unwrap_err();
    assert!(broken.has_failed_alone() && !takes_a_record(&broken).await);
    broken.with_log(|log| log.run_retention(1, 100)).await.unwrap_err();
    assert!(takes_a_record(&other).await);
    broker.shutdown().await;
    assert_eq!(files_of(&disk, dir), files);

    disk.crash(Crash::Process);
    let (broker, [repaired, _]) = start(&disk).await;
    assert_eq!((repaired.log_start_offset(), repaired.reader().log_end_offset()), (0, 1));
    assert!(!repaired.is_offline());
    broker.shutdown().await;
}
