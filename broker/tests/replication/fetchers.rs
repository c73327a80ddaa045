//! A follower copies the partitions of one leader with several fetchers.

use super::*;

const PARTITIONS: i32 = 32;

#[test]
fn the_number_of_fetchers_changes_while_records_are_acknowledged() {
    let cluster = Cluster::start_with("num.replica.fetchers=4\nmin.insync.replicas=2\n");
    cluster.until_created(Some(1), placed_topic(TOPIC, PARTITIONS, &[1, 2]));

    // As in Kafka, a change at most doubles or halves the number.
    for (value, fetchers) in [(None, 4), (Some("2"), 2), (Some("1"), 1), (Some("2"), 2), (None, 4)] {
        std::thread::scope(|scope| {
            scope.spawn(|| (0..5).for_each(|_| produce_to_all(&cluster)));
            cluster.alter_config(ConfigResourceType::Broker, "num.replica.fetchers", value);
        });
        until("each fetcher has a connection", || (connections_to(cluster.port(1)) == fetchers).then_some(()));
        produce_to_all(&cluster);
    }

    for partition in 0..PARTITIONS {
        let log = |id| std::fs::read(cluster.log_of(id, partition).join("00000000000000000000.log")).unwrap();
        assert!(batches(&log(2)).count() >= 30);
        assert_eq!(log(1), log(2));
    }
}

/// Sends a record to each partition, until the leader says that its follower has them.
fn produce_to_all(cluster: &Cluster) {
    let mut request = produce_request(BatchBuilder::new(), -1, "a");
    let data = request.topic_data[0].partition_data.remove(0);
    request.topic_data[0].partition_data = (0..PARTITIONS).map(|index| data.clone().with_index(index)).collect();
    until("the records are acknowledged", || {
        let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
        answer.responses[0].partition_responses.iter().all(|row| row.error_code == 0).then_some(())
    });
}

/// The established connections to a port of this machine.
fn connections_to(port: u16) -> usize {
    let is_to_port = |line: &&str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        fields[2] == format!("0100007F:{port:04X}") && fields[3] == "01"
    };
    std::fs::read_to_string("/proc/net/tcp").unwrap().lines().filter(is_to_port).count()
}
