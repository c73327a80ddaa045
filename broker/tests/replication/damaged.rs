//! The procedures of `docs/recovery.md` for a damaged segment.

use std::os::unix::fs::FileExt as _;
use std::process::Output;

use super::*;

impl Cluster {
    /// A single node.
    pub(super) fn alone() -> Self {
        let mut cluster = Self(support::lone_node(""));
        cluster.launch(1);
        cluster
    }

    /// Changes a byte of this value in the first segment of a broker.
    pub(super) fn damage(&self, id: i32, value: &str) {
        let path = self.log_of(id, 0).join("00000000000000000000.log");
        let bytes = std::fs::read(&path).unwrap();
        let position = bytes.windows(value.len()).position(|found| found == value.as_bytes()).unwrap();
        let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
        file.write_all_at(&[bytes[position] ^ 1], position as u64).unwrap();
    }

    /// Reads from this broker until it notices the damage and the metadata says so.
    fn until_offline(&self, id: i32) {
        let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_topics(vec![topic]);
        until("the replica is offline", || {
            let answer: FetchResponse = self.call(id, ApiKey::Fetch, 11, &request)?;
            let is_refused = answer.responses[0].partitions[0].error_code == ResponseError::KafkaStorageError.code();
            (is_refused && self.partition()?.offline_replicas.contains(&BrokerId(id))).then_some(())
        });
    }

    pub(super) fn repair(&self, id: i32, options: &[&str]) -> (bool, String) {
        let mut command = support::milena();
        let Output { status, stdout, stderr } =
            command.arg("repair").arg(self.log_of(id, 0)).args(options).output().unwrap();
        (status.success(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    pub(super) fn until_no_partition_waits(&self) {
        until("no partition waits", || {
            self.try_run("recover-partitions").stdout.contains("No partition is waiting").then_some(())
        });
    }

    pub(super) fn values(&self) -> Vec<String> {
        self.read_all().into_iter().map(|(offset, value)| format!("{offset} {value}")).collect()
    }
}

/// Three records, of which broker 1 finds the second one damaged.
fn with_damage(mut cluster: Cluster, replicas: &[i32], before_the_damage: impl FnOnce(&mut Cluster)) -> Cluster {
    cluster.create_topic(replicas);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(replicas);
    cluster.produce("first");
    before_the_damage(&mut cluster);
    cluster.produce("second");
    cluster.produce("third");
    cluster.stop(1);
    cluster.damage(1, "second");
    cluster.launch(1);
    cluster.until_offline(1);
    cluster
}

/// The portable side checks every read.
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[test]
fn a_consumer_gets_a_damaged_batch_only_while_reads_are_unverified() {
    const KEY: &str = "unverified.device.reads.enable";
    let mut cluster = Cluster::alone();
    cluster.create_topic(&[1]);
    cluster.alter_config(ConfigResourceType::Broker, KEY, Some("true"));
    cluster.produce("second");
    cluster.produce("third");
    cluster.stop(1);
    cluster.damage(1, "second");
    cluster.launch(1);

    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
    until("the batch is served", || {
        let request = FetchRequest::default().with_topics(vec![topic.clone()]);
        let answer: FetchResponse = cluster.call(1, ApiKey::Fetch, 11, &request)?;
        answer.responses[0].partitions[0].records.as_ref()?.windows(6).any(|it| it == b"recond").then_some(())
    });
    cluster.alter_config(ConfigResourceType::Broker, KEY, None);
    cluster.until_offline(1);
}

#[test]
fn a_single_node_loses_only_the_damaged_batch() {
    let mut cluster = with_damage(Cluster::alone(), &[1], |_| ());
    cluster.stop(1);
    assert!(cluster.repair(1, &["--yes"]).0);
    cluster.launch(1);
    cluster.until_printed(1, "The offsets 1 of t-0 stay lost");
    cluster.until_no_partition_waits();
    cluster.produce("fourth");
    assert_eq!(cluster.values(), ["0 first", "2 third", "3 fourth"]);
}

#[test]
fn the_last_replica_in_sync_is_repaired_and_the_others_follow_it() {
    let mut cluster = with_damage(Cluster::start(), &[1, 2], |cluster| {
        cluster.stop(2);
        cluster.until_in_sync(&[1]);
    });
    let (succeeded, said) = cluster.repair(1, &["--yes"]);
    assert!(!succeeded && said.contains("stop the broker first"), "{said}");
    cluster.launch(2);
    cluster.stop(1);

    for options in [&[][..], &["--yes"]] {
        let (succeeded, said) = cluster.repair(1, options);
        assert!(succeeded && said.contains("are corrupt; offset 1 is lost."), "{said}");
    }
    assert_eq!(cluster.repair(1, &[]), (true, "t-0 has no corrupt batches.\n".to_owned()));
    cluster.launch(1);
    cluster.until_printed(1, "The offsets 1 of t-0 stay lost");
    cluster.until_no_partition_waits();
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("fourth");
    assert_eq!(cluster.values(), ["0 first", "2 third", "3 fourth"]);

    cluster.stop(1);
    cluster.until_in_sync(&[2]);
    assert_eq!(cluster.values(), ["0 first", "2 third", "3 fourth"]);
}
