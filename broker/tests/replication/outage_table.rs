//! All nodes go down, and not all return as they were. Each case has both minimums of the ISR, with node 3 as a leader and as a follower.

use std::fs;

use super::*;

const TOPICS: [(&str, [i32; 3], &str, &str); 5] = [
    ("one-leads", [3, 1, 2], "min.insync.replicas", "1"),
    ("one-follows", [1, 2, 3], "min.insync.replicas", "1"),
    ("two-leads", [3, 2, 1], "min.insync.replicas", "2"),
    ("two-follows", [2, 1, 3], "min.insync.replicas", "2"),
    ("synced", [3, 1, 2], "flush.messages", "1"),
];
const ALL: [i32; 3] = [1, 2, 3];

struct Table {
    cluster: Cluster,
    /// The topic, the offset and the value of each record.
    acknowledged: Vec<(&'static str, (i64, String))>,
}

impl Table {
    fn start() -> Self {
        let cluster = Cluster::start_with(
            "broker.session.timeout.ms=4000\nbroker.heartbeat.interval.ms=500\nlog.retention.ms=-1",
        );
        for (name, replicas, key, value) in TOPICS {
            let config = CreatableTopicConfig::default().with_name(key.into()).with_value(Some(value.into()));
            cluster.until_created(None, placed_topic(name, 1, &replicas).with_configs(vec![config]));
        }
        let mut table = Self { cluster, acknowledged: Vec::new() };
        table.write(&ALL, &[]);
        for id in ALL {
            until("the log is marked", || {
                table.cluster.log_dir(id).join("synced-0/milena-synced").exists().then_some(())
            });
        }
        table
    }

    fn partition(&self, id: i32, topic: &str) -> Option<MetadataResponsePartition> {
        let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))];
        partition_of(self.cluster.call(
            id,
            ApiKey::Metadata,
            12,
            &MetadataRequest::default().with_topics(Some(topics)),
        )?)
    }

    /// Waits until these nodes are in sync in all topics but the `waiting` ones, writes to each, and checks that no record is lost.
    fn write(&mut self, nodes: &[i32], waiting: &[&str]) {
        for (topic, ..) in TOPICS.into_iter().filter(|(name, ..)| !waiting.contains(name)) {
            let (value, mut batch) = (self.acknowledged.len().to_string(), BatchBuilder::new());
            batch.append(1_700_000_000_000, None, Some(value.as_bytes()), []);
            let request = produce_to(topic, 0, -1, batch.build().unwrap().freeze()).with_timeout_ms(5_000);
            let (leader, offset) = until(&format!("{topic} takes a record on {nodes:?}"), || {
                let in_sync = |id: &i32| self.partition(*id, topic).filter(|it| it.isr_nodes.len() == nodes.len());
                let leader = nodes.iter().map(in_sync).collect::<Option<Vec<_>>>()?[0].leader_id.0;
                let answer: ProduceResponse = self.cluster.call(leader, ApiKey::Produce, 9, &request)?;
                let row = &answer.responses[0].partition_responses[0];
                (row.error_code == 0).then_some((leader, row.base_offset))
            });
            self.acknowledged.push((topic, (offset, value)));

            let served = until("the leader serves", || self.cluster.served(leader, topic)?.ok());
            for (_, record) in self.acknowledged.iter().filter(|(name, _)| *name == topic) {
                assert!(served.contains(record), "{topic} lacks {record:?}");
            }
        }
    }

    /// Starts nodes 1 and 2. Only these topics may wait for node 3, and must.
    fn return_two(&mut self, waiting: &[&str]) {
        (1..=2).for_each(|id| self.cluster.launch(id));
        self.write(&[1, 2], waiting);
        for topic in waiting {
            // It comes after two sessions, so the election has had its chance.
            let warning = self.cluster.until_printed(1, "are waiting for a leader");
            assert!(warning.contains("on brokers {3}") && warning.contains("milena recover-partitions"), "{warning}");
            assert_eq!(self.partition(1, topic).unwrap().leader_id, -1);
        }
    }

    fn return_all(&mut self) {
        self.cluster.start_all();
        self.write(&ALL, &[]);
    }

    /// No node sees another one die.
    fn kill_all(&mut self) {
        let running = self.cluster.running();
        self.cluster.signal_all("STOP", &running);
        for id in running {
            self.cluster.kill(id);
        }
    }
}

#[test]
fn all_return_after_a_kill_after_sigterm_and_with_one_new_disk() {
    let mut table = Table::start();
    table.kill_all();
    fs::remove_dir_all(table.cluster.log_dir(3)).unwrap();
    table.return_all();

    table.kill_all();
    table.return_all();

    table.cluster.signal_all("TERM", &ALL);
    assert_eq!(ALL.map(|id| table.cluster.until_ended(id)), [Some(143); 3]);
    table.return_all();
}

#[test]
fn after_a_kill_of_all_only_a_synced_topic_goes_on_without_one_of_them() {
    let mut table = Table::start();
    table.kill_all();
    table.return_two(&["one-leads", "one-follows", "two-leads", "two-follows"]);

    let findings = table.cluster.try_run("doctor").stdout;
    for text in ["election-waiting", "two-leads-0 waits for broker 3", "milena recover-partitions"] {
        assert!(findings.contains(text), "{text} is missing in {findings}");
    }
    table.return_all();
}

#[test]
fn two_killed_nodes_do_not_wait_for_one_that_stopped_earlier() {
    let mut table = Table::start();
    table.cluster.stop(3);
    table.write(&[1, 2], &[]);
    table.cluster.until_printed(1, "[Partition one-follows-0 broker=1] Shrinking ISR from 1,2,3 to 1,2");
    table.kill_all();
    table.return_two(&[]);

    let logs = table.cluster.log(1) + &table.cluster.log(2);
    for text in
        ["as the leader of two-leads-0 without the absent replicas", "Expanding ISR from 1 to 1,2. ISR updated to 1,2"]
    {
        assert!(logs.contains(text), "{text} is missing in {logs}");
    }
    table.return_all();
}

#[test]
fn after_clean_stops_only_a_replica_that_could_commit_alone_is_awaited() {
    let mut table = Table::start();
    for (order, waiting) in [([1, 2, 3], &["one-leads", "one-follows", "synced"][..]), ([1, 3, 2], &[])] {
        for id in order {
            table.cluster.stop(id);
        }
        table.return_two(waiting);
        table.return_all();
    }
}

/// A crash leaves an old checkpoint of the high watermark, and the replica took its surplus for uncommitted.
#[test]
fn a_replica_that_missed_an_election_quarantines_what_two_power_cuts_have_taken() {
    let mut table = Table::start();
    table.cluster.stop(3);
    table.write(&[1, 2], &[]);
    table.kill_all();
    fs::remove_file(table.cluster.log_dir(3).join("replication-offset-checkpoint")).unwrap();
    for id in [1, 2] {
        fs::write(table.cluster.log_dir(id).join(format!("two-leads-0/{:020}.log", 0)), "").unwrap();
    }
    table.acknowledged.retain(|(topic, _)| *topic != "two-leads");

    table.return_two(&[]);
    table.return_all();
    let aside = milena_storage::quarantine::list(&milena_storage::disk::OsDisk, &table.cluster.log_dir(3)).unwrap();
    assert!(!aside.is_empty(), "nothing lies aside");
    table.cluster.until_printed(3, "The leader of two-leads-0 does not have the offsets 0 to");
}

/// Recovery cut the logs and left their marks, so one of them led without acknowledged records.
#[test]
fn logs_that_recovery_has_found_corrupt_are_no_witnesses() {
    let mut table = Table::start();
    table.kill_all();
    for dir in [1, 2].map(|id| table.cluster.log_dir(id)) {
        let segment = dir.join(format!("synced-0/{:020}.log", 0));
        let mut bytes = fs::read(&segment).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(segment, bytes).unwrap();
        for name in ["replication-offset-checkpoint", "recovery-point-offset-checkpoint"] {
            fs::write(dir.join(name), "0\n0\n").unwrap();
        }
    }
    table.return_two(&TOPICS.map(|(name, ..)| name));
    assert!(!table.cluster.log_dir(1).join("synced-0/milena-synced").exists());
    assert!(
        fs::read_to_string(table.cluster.log_dir(1).join("milena-logs.integrity")).unwrap().contains("Unconfirmed")
    );
    table.return_all();
}
