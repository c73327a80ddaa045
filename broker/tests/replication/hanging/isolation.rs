//! One partition's slow write or sync delays no other partition. No log dir ever counts as hanging here.

use super::*;

/// Two of these records do not fit into one segment.
const LARGE_BYTES: usize = 600_000;

impl Hanging {
    /// Creates a topic of one partition with small segments, and waits for its first record.
    fn create_with(&self, name: &str, replicas: &[i32], (key, value): (&'static str, &'static str)) -> PathBuf {
        let config = |(key, value): (&'static str, &'static str)| {
            CreatableTopicConfig::default().with_name(key.into()).with_value(Some(value.into()))
        };
        let configs = [("segment.bytes", "1048576"), (key, value)].map(config).to_vec();
        self.cluster.until_created(Some(2), placed_topic(name, 1, replicas).with_configs(configs));
        until("the first record is acknowledged", || (self.append(replicas[0], name, -1, 1) == 0).then_some(()));
        self.log_dir_of(name, 0).join(format!("{name}-0"))
    }

    /// Gives node 1 the first records of many new partitions, and waits until twelve block in the sync of their topic id.
    fn block_first_appends(&self, log_dir: &std::path::Path, partitions: i32) {
        self.create("new", partitions, &[2, 1]);
        (0..partitions).for_each(|index| drop(self.log_dir_of("new", index)));
        self.disk.hang(log_dir, Calls::Syncs);
        for index in 0..partitions {
            until("the leader accepts", || (error_of(self.send(2, "new", index, 1)) == 0).then_some(()));
        }
        until("the syncs block", || (self.disk.blocked_threads_max() >= 12).then_some(()));
    }

    /// Appends a record with a key and a value of this size. Returns the error code.
    fn append(&self, id: i32, topic: &str, acks: i16, bytes: usize) -> i16 {
        let mut batch = BatchBuilder::new();
        batch.append(1_700_000_000_000, Some(b"key"), Some(&vec![b'x'; bytes]), []);
        let mut client = Client::connect(self.cluster.address(id));
        client.send(ApiKey::Produce, 9, &produce_to(topic, 0, acks, batch.build().unwrap().freeze()));
        error_of(client)
    }
}

fn segment(log: &std::path::Path, base_offset: i64) -> PathBuf {
    log.join(format!("{base_offset:020}.log"))
}

/// Retention held the append lock during one sync for each segment.
#[test]
fn appends_do_not_wait_for_the_syncs_of_retention() {
    let keys = "log.retention.check.interval.ms=100\nlog.initial.task.delay.ms=0\n";
    let node = Hanging::start_with(&format!("{NEVER_HANGS}{keys}"));
    let log = node.create_with(TOPIC, &[1], ("retention.ms", "-1"));

    node.disk.hang(&log, Calls::Syncs);
    node.cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("1"));
    until("retention waits for its sync", || (segment(&log, 1).exists() && node.disk.has_blocked(&log)).then_some(()));
    assert_eq!(node.append(1, TOPIC, -1, 1), 0);
    assert!(segment(&log, 0).exists());

    node.disk.resume();
    until("the segment is removed", || (!segment(&log, 0).exists()).then_some(()));
}

/// Each roll synced the directory, unless a sync in the background had done so.
#[test]
fn the_rolls_of_a_plain_log_wait_for_no_sync() {
    let node = Hanging::start_with(NEVER_HANGS);
    let log = node.create_with(TOPIC, &[1], ("retention.ms", "-1"));

    node.disk.hang(&log, Calls::Syncs);
    for _ in 0..4 {
        assert_eq!(node.append(1, TOPIC, -1, LARGE_BYTES), 0);
    }
    assert!((2..=4).all(|base_offset| segment(&log, base_offset).exists()));
}

/// The fetcher itself waited for that sync.
#[test]
fn a_follower_serves_its_other_partitions_while_a_compacted_log_rolls() {
    let node = Hanging::start_with(&format!("{NEVER_HANGS}log.dirs=DIR\n"));
    let compacted = node.create_with("compacted", &[2, 1], ("cleanup.policy", "compact"));
    node.create_with(TOPIC, &[2, 1], ("min.insync.replicas", "2"));
    assert_eq!(node.append(2, "compacted", -1, LARGE_BYTES), 0);

    node.disk.hang(&compacted, Calls::Syncs);
    assert_eq!(node.append(2, "compacted", 1, LARGE_BYTES), 0);
    until("the roll waits for its sync", || node.disk.has_blocked(&compacted).then_some(()));
    node.until_served(2, TOPIC, 0);

    node.disk.resume();
    assert_eq!(node.append(2, "compacted", -1, 1), 0);
}

/// The fetcher itself wrote to each log dir.
#[test]
fn a_follower_serves_its_other_log_dir_from_the_first_blocked_write_on() {
    let node = Hanging::start_with(NEVER_HANGS);
    let slow = node.create_with("slow", &[2, 1], ("retention.ms", "-1"));
    node.create_with(TOPIC, &[2, 1], ("min.insync.replicas", "2"));

    node.disk.hang(&slow, Calls::All);
    let waiting = node.send(2, "slow", 0, -1);
    until("the write blocks", || node.disk.has_blocked(&slow).then_some(()));
    node.until_served(2, TOPIC, 0);

    node.disk.resume();
    assert_eq!(error_of(waiting), 0);
}

/// The fetcher waited for each slow write.
#[test]
fn after_one_slow_write_a_follower_with_one_log_dir_waits_for_no_further_write() {
    let node = Hanging::start_with(&format!("{NEVER_HANGS}log.dirs=DIR\n"));
    let slow = node.create_with("slow", &[2, 1], ("retention.ms", "-1"));
    node.create_with(TOPIC, &[2, 1], ("min.insync.replicas", "2"));

    node.disk.hang(&segment(&slow, 0), Calls::All);
    let first = node.send(2, "slow", 0, -1);
    until("the write blocks", || node.disk.has_blocked(&slow).then_some(()));
    // This is the duration of the slow write.
    std::thread::sleep(Duration::from_millis(100));
    node.disk.resume();
    assert_eq!(error_of(first), 0);

    node.disk.hang(&segment(&slow, 0), Calls::All);
    assert_eq!(node.append(2, "slow", 1, 1), 0);
    // The follower may apply the first of these before the blocked write.
    (0..2).for_each(|_| node.until_served(2, TOPIC, 0));

    node.disk.resume();
    node.until_served(2, "slow", 0);
}

/// The rows that waited for syncs took all turns, and each fetcher had turns of its own.
#[test]
fn many_blocked_syncs_of_a_follower_take_few_threads_and_delay_no_append() {
    let node = Hanging::start_with(&format!("{NEVER_HANGS}num.replica.fetchers=4\n"));
    node.create_with(TOPIC, &[2, 1], ("min.insync.replicas", "2"));
    node.block_first_appends(&node.log_dir_of(TOPIC, 0), 200);

    (0..2).for_each(|_| node.until_served(2, TOPIC, 0));
    assert!(node.disk.blocked_threads_max() <= 16, "{} threads", node.disk.blocked_threads_max());
}

/// After the old replica's row, the fetcher asked for the old replica again, and never for the new one.
#[test]
fn a_replica_that_is_replaced_while_its_row_waits_is_fetched_again() {
    let node = Hanging::start_with(&format!("{NEVER_HANGS}log.dirs=DIR\n"));
    node.create_with("served", &[2, 1], ("min.insync.replicas", "2"));
    node.create(TOPIC, 1, &[2, 1]);
    let log_dir = node.log_dir_of(TOPIC, 0);
    let log = log_dir.join(format!("{TOPIC}-0"));
    node.block_first_appends(&log_dir, 20);
    // Only the syncs that have begun stay blocked.
    node.disk.let_new_calls_pass();
    until("the leader accepts", || (error_of(node.send(2, TOPIC, 0, 1)) == 0).then_some(()));
    (0..2).for_each(|_| node.until_served(2, "served", 0));

    node.cluster.reassign(&[2]);
    until("the log is removed", || (!log.exists()).then_some(()));
    node.cluster.reassign(&[2, 1]);
    until("the log is created", || log.exists().then_some(()));
    (0..2).for_each(|_| node.until_served(2, "served", 0));

    node.disk.resume();
    node.cluster.until_in_sync(&[1, 2]);
}

/// The follower's whole request waited for the append lock of one partition.
#[test]
fn a_leader_serves_a_followers_other_partitions_while_one_write_blocks() {
    let node = Hanging::start_with(NEVER_HANGS);
    let slow = node.create_with("slow", &[1, 2], ("retention.ms", "-1"));
    node.create_with(TOPIC, &[1, 2], ("min.insync.replicas", "2"));
    let bytes_of = |id| {
        let logs = ["", "-second"].map(|suffix| node.cluster.dir().join(format!("node-{id}{suffix}/slow-0")));
        logs.iter().find_map(|log| segment(log, 0).metadata().ok()).unwrap().len()
    };

    // The follower gets a record, and reports its position only when the next write has the lock.
    node.cluster.signal(2, "STOP");
    let before = bytes_of(1);
    let first = node.send(1, "slow", 0, -1);
    until("the leader has the record", || (bytes_of(1) > before).then_some(()));
    node.disk.hang(&segment(&slow, 0), Calls::All);
    let second = node.send(1, "slow", 0, -1);
    until("the write blocks", || node.disk.has_blocked(&slow).then_some(()));
    node.cluster.signal(2, "CONT");
    until("the follower has the record", || (bytes_of(2) > before).then_some(()));
    (0..2).for_each(|_| node.until_served(1, TOPIC, 0));

    node.disk.resume();
    assert_eq!([error_of(first), error_of(second)], [0, 0]);
}

/// Each truncation wrote the recovery points of all partitions.
#[test]
fn a_returning_leader_truncates_all_its_partitions_with_few_checkpoints() {
    for partitions in [10, 100] {
        let keys = "log.flush.offset.checkpoint.interval.ms=1\nlog.retention.ms=-1\n";
        let mut cluster = Cluster::start_with(&format!("{NEVER_HANGS}{keys}"));
        cluster.until_created(Some(2), synced(placed_topic(TOPIC, partitions, &[1, 2])));
        let append_to_all = |cluster: &Cluster, acks| {
            for index in 0..partitions {
                let mut request = produce_request(BatchBuilder::new(), acks, "record");
                request.topic_data[0].partition_data[0].index = index;
                until("the record is acknowledged", || {
                    let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
                    (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
                });
            }
        };
        append_to_all(&cluster, -1);

        // The follower has requests in flight, so it may still get a record of the first round.
        cluster.signal(2, "STOP");
        (0..2).for_each(|_| append_to_all(&cluster, 1));
        let checkpoint = cluster.log_dir(1).join("recovery-point-offset-checkpoint");
        let lists_below_3 = |line: &str| [" 0", " 1", " 2"].iter().any(|offset| line.ends_with(offset));
        until("the checkpoint has all records", || {
            let text = std::fs::read_to_string(&checkpoint).ok()?;
            (text.lines().count() == 2 + partitions as usize && !text.lines().any(lists_below_3)).then_some(())
        });
        let bytes_of = |cluster: &Cluster, index| segment(&cluster.log_of(1, index), 0).metadata().unwrap().len();
        let before: Vec<u64> = (0..partitions).map(|index| bytes_of(&cluster, index)).collect();
        cluster.kill(1);
        cluster.signal(2, "CONT");
        until("the follower leads", || {
            // The session of the killed broker would last too long.
            let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(1));
            let _: UnregisterBrokerResponse = cluster.call(3, ApiKey::UnregisterBroker, 0, &request)?;
            cluster.partition().filter(|partition| partition.leader_id == 2)
        });

        cluster.set(1, "log.flush.offset.checkpoint.interval.ms=600000\n");
        let disk = HangingDisk::default();
        let _node = InProcess::start(support::config(&cluster, 1), disk.clone(), 2);
        until("all logs are truncated", || {
            (0..partitions).all(|index| bytes_of(&cluster, index) < before[index as usize]).then_some(())
        });
        let writes = disk.replacements_of(&checkpoint);
        assert!((1..=4).contains(&writes), "{writes} checkpoints for {partitions} partitions");
    }
}
