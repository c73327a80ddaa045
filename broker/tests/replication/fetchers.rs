//! A follower copies the partitions of one leader with several fetchers.

use milena_storage::disk::OsDisk;

use super::*;
use crate::support::InProcess;

const PARTITIONS: i32 = 32;

#[test]
fn the_number_of_fetchers_changes_while_records_are_acknowledged() {
    let cluster = Cluster::start_with("num.replica.fetchers=4\nmin.insync.replicas=2\n");
    cluster.until_created(Some(1), placed_topic(TOPIC, PARTITIONS, &[1, 2]));

    // As in Kafka, a change at most doubles or halves the number.
    for (value, fetchers) in [(None, 4), (Some("2"), 2), (Some("1"), 1), (Some("2"), 2), (None, 4)] {
        std::thread::scope(|scope| {
            scope.spawn(|| (0..5).for_each(|_| produce_to_all(&cluster, -1)));
            cluster.alter_config(ConfigResourceType::Broker, "num.replica.fetchers", value);
        });
        until("each fetcher has a connection", || (connections_to(cluster.port(1)) == fetchers).then_some(()));
        produce_to_all(&cluster, -1);
    }
    assert_copied(&cluster, 30);
}

/// With 32 cores, eight fetchers split each keyed Produce among them, which doubled its cost.
#[test]
fn one_fetcher_copies_a_light_load_on_any_machine() {
    for cores in [2, 32] {
        // With small responses, the memory does not limit the fetchers.
        let mut cluster = Cluster::start_with("min.insync.replicas=2\nreplica.fetch.response.max.bytes=100000\n");
        cluster.stop(2);
        let _follower = start_follower(&cluster, cores);
        cluster.until_created(Some(1), placed_topic(TOPIC, PARTITIONS, &[1, 2]));
        for _ in 0..10 {
            produce_to_all(&cluster, -1);
            until("there is one fetcher", || (connections_to(cluster.port(1)) == 1).then_some(()));
        }
    }
}

#[test]
fn a_large_machine_adds_fetchers_for_a_backlog_on_a_long_link() {
    let (mut cluster, _link) = long_link::start_without_topic(
        "min.insync.replicas=2\nlog.retention.ms=-1\nreplica.fetch.max.bytes=1\nreplica.fetch.response.max.bytes=4\n",
    );
    cluster.until_created(Some(1), placed_topic(TOPIC, PARTITIONS, &[1, 2]));
    cluster.stop(2);
    (0..30).for_each(|_| produce_to_all(&cluster, 1));

    let _follower = start_follower(&cluster, 32);
    until("there are eight fetchers", || (connections_to(cluster.port(1)) == 8).then_some(()));
    produce_to_all(&cluster, -1);
    assert_copied(&cluster, 31);
}

/// Runs node 2 in this process, with the threads of a machine that has this many cores.
fn start_follower(cluster: &Cluster, cores: usize) -> InProcess {
    InProcess::start(support::config(cluster, 2), OsDisk, cores + 1)
}

/// Checks that the follower has the leader's logs, each with at least this many batches.
fn assert_copied(cluster: &Cluster, batches_min: usize) {
    for partition in 0..PARTITIONS {
        let log = |id| std::fs::read(cluster.log_of(id, partition).join("00000000000000000000.log")).unwrap();
        assert!(batches(&log(2)).count() >= batches_min);
        assert_eq!(log(1), log(2));
    }
}

/// Sends a record to each partition, until the leader acknowledges all of them.
fn produce_to_all(cluster: &Cluster, acks: i16) {
    let mut request = produce_request(BatchBuilder::new(), acks, "a");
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
