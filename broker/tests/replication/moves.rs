//! Reassignments, with and without a throttle.

use super::*;

#[test]
fn a_partition_moves_to_another_broker_with_its_records() {
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    let offsets: Vec<i64> = ["a", "b", "c"].iter().map(|value| cluster.produce(value)).collect();
    cluster.reassign(&[3, 2]);

    let moved = cluster.until_in_sync(&[2, 3]);
    assert_eq!(moved.replica_nodes, [3, 2].map(BrokerId));
    until("broker 1 removes its log", || (!cluster.log_of(1, 0).exists()).then_some(()));
    assert!(cluster.log_of(3, 0).exists());
    let found = cluster.read_all();
    let values: Vec<_> = offsets.iter().filter_map(|offset| found.get(offset)).collect();
    assert_eq!(values, ["a", "b", "c"]);

    let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(offsets[1]);
    let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
    let low_watermark = until("the new leader knows that it leads", || {
        let answer: DeleteRecordsResponse = cluster.call(moved.leader_id.0, ApiKey::DeleteRecords, 2, &request)?;
        let row = &answer.topics[0].partitions[0];
        (row.error_code != ResponseError::NotLeaderOrFollower.code()).then_some(row.low_watermark)
    });
    assert_eq!(low_watermark, offsets[1], "the follower has deleted them as well");
}

/// The first log waits a minute for its deletion, and a broker that stops meanwhile leaves it. The next start took it for the old
/// copy of a log that had moved to a lost disk, and the partition stayed offline.
#[test]
fn a_partition_that_moved_away_and_back_while_its_broker_was_down_is_replicated_again() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    let offset = cluster.produce("a");
    cluster.reassign(&[3, 2]);
    cluster.until_in_sync(&[2, 3]);
    until("broker 1 gives up its log", || (!cluster.log_of(1, 0).exists()).then_some(()));
    cluster.kill(1);
    cluster.reassign(&[1, 2]);
    cluster.launch(1);
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(cluster.read_all().get(&offset).map(String::as_str), Some("a"));
}

/// The leader held back the replica's old fetch and its new one, and then kept the old one. The follower ignored that answer.
#[test]
fn a_replica_that_leaves_and_returns_under_a_throttle_is_served_afterwards() {
    let cluster = Cluster::start_with("replica.fetch.wait.max.ms=1000\nreplication.quota.window.size.seconds=3600\n");
    cluster.create_topic(&[1, 2]);
    // It keeps the follower's session open.
    cluster.run("topics --create --topic other --replica-assignment 1:2");
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.alter_config(ConfigResourceType::Broker, "leader.replication.throttled.rate", Some("0"));
    // The old fetch is held back only if the leader sees the new ISR in time.
    for _ in 0..5 {
        cluster.alter_config(ConfigResourceType::Topic, "leader.replication.throttled.replicas", Some("*"));
        cluster.produce("a");
        cluster.reassign(&[1]);
        until("broker 2 gives up its log", || (!cluster.log_of(2, 0).exists()).then_some(()));
        cluster.reassign(&[1, 2]);
        until("broker 2 has a new log", || cluster.log_of(2, 0).exists().then_some(()));
        // The new fetch reaches the leader meanwhile.
        for _ in 0..30 {
            cluster.produce("b");
        }

        cluster.alter_config(ConfigResourceType::Topic, "leader.replication.throttled.replicas", None);
        cluster.until_in_sync(&[1, 2]);
    }
}

/// A window that lasts longer than the test: after its first batch, a throttled replica gets nothing more.
#[test]
fn a_throttled_replica_waits_and_those_in_sync_do_not() {
    for (rate, replicas) in [
        ("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
        ("follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
    ] {
        let cluster = Cluster::start_with("replica.fetch.max.bytes=1\nreplication.quota.window.size.seconds=3600\n");
        cluster.create_topic(&[1, 2]);
        cluster.alter_config(ConfigResourceType::Topic, replicas, Some("*"));
        cluster.alter_config(ConfigResourceType::Broker, rate, Some("0"));
        for value in ["a", "b", "c"] {
            cluster.produce(value);
        }
        cluster.reassign(&[3, 2]);
        let first_segment = cluster.log_of(3, 0).join("00000000000000000000.log");
        until("broker 3 begins", || first_segment.exists().then_some(()));
        let offset = cluster.produce("d");
        let isr = cluster.partition().unwrap().isr_nodes;
        assert!(!isr.contains(&BrokerId(3)), "{rate}");
        cluster.alter_config(ConfigResourceType::Broker, rate, None);
        cluster.until_in_sync(&[2, 3]);
        assert_eq!(cluster.read_all().get(&offset).map(String::as_str), Some("d"));
    }
}

/// The leader held the high watermark for a new replica that had nearly caught up, and both sides still throttled it.
#[test]
fn a_throttled_replica_that_producers_wait_for_catches_up_at_once() {
    for (rate, replicas) in [
        ("leader.replication.throttled.rate", "leader.replication.throttled.replicas"),
        ("follower.replication.throttled.rate", "follower.replication.throttled.replicas"),
    ] {
        let cluster = Cluster::start_with(
            "replica.fetch.max.bytes=1\nreplication.quota.window.size.seconds=3600\nreplica.lag.time.max.ms=3600000\n",
        );
        cluster.create_partitions(TOPIC, 1, &[1]);
        cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
        cluster.alter_config(ConfigResourceType::Topic, replicas, Some("*"));
        cluster.alter_config(ConfigResourceType::Broker, rate, Some("0"));
        let write = |count| (0..count).for_each(|_| _ = cluster.produce(&"x".repeat(1_000)));
        let segment = cluster.log_of(2, 0).join("00000000000000000000.log");
        let copied = || segment.metadata().map_or(0, |file| file.len() / 1_000);

        // The new replica counts as caught up when it has these three batches. The throttle stops it after the first.
        write(3);
        cluster.reassign(&[1, 2]);
        until("the copy begins", || (copied() > 0).then_some(()));
        write(8);
        assert_eq!(copied(), 1, "{rate}");

        // This rate allows four batches in the first hour.
        cluster.alter_config(ConfigResourceType::Broker, rate, Some("1"));
        until("the leader waits for the new replica", || (copied() >= 4).then_some(()));
        let request = produce_request(BatchBuilder::new(), -1, "last").with_timeout_ms(30_000);
        let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request).unwrap();
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0, "{rate}");
        cluster.until_in_sync(&[1, 2]);
    }
}

#[test]
fn a_broker_logs_that_it_begins_or_ceases_to_lead() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.reassign(&[2, 3]);
    cluster.until_printed(1, "Broker 1 is no longer the leader of t-0");
    cluster.until_printed(2, "Broker 2 is now the leader of t-0");
}
