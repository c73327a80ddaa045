//! The metadata is restored from a backup, whose topic settings would remove records that the newer settings have kept.

use std::fs;

use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};
use milena_test_nodes::free_port;

use super::lost::quarantined;
use super::*;

/// Each record gets a segment, and retention and compaction run all the time.
const KEYS: &str = "log.retention.check.interval.ms=50\nlog.initial.task.delay.ms=0\nlog.segment.delete.delay.ms=0\n\
    log.roll.ms=1\nlog.cleaner.backoff.ms=50\nlog.cleaner.min.cleanable.ratio=0";
const RESUME: &str = "configs --alter --entity-type brokers --entity-default --delete-config log.retention.paused";
const RECORDS: i64 = 6;

/// Node 1 is a broker and the only controller. All `brokers` have a replica of the topic.
fn with_one_controller(brokers: &[i32]) -> Cluster {
    let mut cluster = Cluster(support::nodes(1, Voters::Fixed, KEYS));
    for _ in &brokers[1..] {
        cluster.add_broker();
    }
    cluster.start_all();
    cluster.create_partitions(TOPIC, 1, brokers);
    cluster
}

impl Cluster {
    fn back_up_metadata(&mut self) {
        self.stop(1);
        let mut copy = Command::new("cp");
        copy.arg("-a").arg(self.log_dir(1).join("milena-metadata")).arg(self.dir().join("backup"));
        assert!(copy.status().unwrap().success());
        self.start(1);
    }

    /// Follows `docs/recovery.md`. Returns what `storage recover` has printed on node 1.
    fn restore_metadata(&mut self, options: &[&str]) -> String {
        for id in self.ids().into_iter().rev() {
            self.stop(id);
        }
        let log = self.log_dir(1).join("milena-metadata");
        fs::remove_dir_all(&log).unwrap();
        fs::rename(self.dir().join("backup"), log).unwrap();

        let printed = self.storage_recover(1, options);
        // The controller is still stopped, so that all nodes can start together.
        for id in self.ids().into_iter().skip(1) {
            self.storage_recover(id, &["--join", "--force"]);
        }
        self.start_all();
        printed
    }

    fn storage_recover(&self, id: i32, options: &[&str]) -> String {
        let mut command = support::milena();
        command.args(["storage", "recover", "--yes", "-c"]).arg(self.properties_file(id)).args(options);
        let ran = milena_test_nodes::run(&mut command);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.stdout
    }

    /// Changes the topic so that it keeps its records, and writes records that are years old.
    fn keep_old_records(&self) {
        self.run("configs --alter --topic t --add-config cleanup.policy=compact,min.compaction.lag.ms=3000000000000");
        for id in self.ids() {
            until("the broker has the new settings", || {
                let mut describe = support::milena();
                describe.args(["configs", "--describe", "--topic", TOPIC, "--bootstrap-server", &self.address(id)]);
                milena_test_nodes::run(&mut describe).stdout.contains("cleanup.policy=compact").then_some(())
            });
        }
        self.until_in_sync(&self.ids());
        self.write_old_records(TOPIC);
    }

    /// All records have the same key.
    fn write_old_records(&self, topic: &str) {
        for number in 0..RECORDS {
            let mut batch = BatchBuilder::new();
            let value = format!("record-{number}");
            batch.append(1_700_000_000_000 + 10 * number, Some(b"key"), Some(value.as_bytes()), []);
            let request = produce_to(topic, 0, -1, batch.build().unwrap().freeze()).with_timeout_ms(60_000);
            until("the record is acknowledged", || {
                let answer: ProduceResponse = self.call(self.partition()?.leader_id.0, ApiKey::Produce, 9, &request)?;
                (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
            });
        }
    }

    fn keeps_segment(&self, id: i32, base_offset: i64) -> bool {
        self.log_of(id, 0).join(format!("{base_offset:020}.log")).exists()
    }

    /// Deletes the records below `offset`. Their segments go at a retention check, which must leave all other segments.
    fn check_deletes_only_below(&self, offset: i64) {
        self.until_in_sync(&self.ids());
        let partition = DeleteRecordsPartition::default().with_offset(offset);
        let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        until("the records are deleted", || {
            let leader = self.partition()?.leader_id.0;
            let answer: DeleteRecordsResponse = self.call(leader, ApiKey::DeleteRecords, 2, &request)?;
            (answer.topics[0].partitions[0].error_code == 0).then_some(())
        });

        for id in self.ids() {
            until("the deleted segment is gone", || (!self.keeps_segment(id, offset - 1)).then_some(()));
            assert!((offset..RECORDS).all(|kept| self.keeps_segment(id, kept)), "broker {id} has lost records");
        }
    }

    fn until_all_expired(&self, id: i32) {
        until("retention has removed all records", || (!self.keeps_segment(id, RECORDS - 1)).then_some(()));
    }
}

/// The restored node applied the backup's retention and led. Its followers had paused retention, but followed its log start.
#[test]
fn a_restored_combined_node_deletes_nothing_until_the_operator_resumes() {
    let mut cluster = with_one_controller(&[1, 2, 3]);
    cluster.back_up_metadata();
    cluster.keep_old_records();

    let printed = cluster.restore_metadata(&[]);
    cluster.check_deletes_only_below(1);
    assert!(printed.contains("--delete-config log.retention.paused"), "{printed}");
    cluster.until_printed(2, "This changed the settings of topic t");
    cluster.doctor_says(&["\"retention-paused\"", "broker 3 has paused all topics"]);

    // The pause outlasts a restart, and its end reaches a broker that is down.
    cluster.restart(2);
    cluster.check_deletes_only_below(2);
    cluster.stop(3);
    cluster.run(RESUME);
    cluster.until_all_expired(1);
    cluster.until_all_expired(2);
    cluster.start(3);
    cluster.until_all_expired(3);
    assert!(!cluster.try_run("doctor --json").stdout.contains("retention-paused"));
}

/// An older client changed another default of the brokers. That ended the pause, and retention deleted all records.
#[test]
fn alter_configs_ends_the_pause_only_if_it_names_it() {
    let mut cluster = with_one_controller(&[1]);
    cluster.back_up_metadata();
    cluster.keep_old_records();
    cluster.restore_metadata(&[]);
    let replace_defaults = |key: &'static str, value: &'static str| {
        let config = AlterableConfig::default().with_name(key.into()).with_value(Some(value.into()));
        let resource = AlterConfigsResource::default().with_resource_type(4).with_configs(vec![config]);
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        let response: AlterConfigsResponse = cluster.call(1, ApiKey::AlterConfigs, 2, &request).unwrap();
        assert_eq!(response.responses[0].error_code, 0);
    };

    replace_defaults("log.cleaner.threads", "2");
    cluster.check_deletes_only_below(1);
    // An old `kafka-configs.sh` refuses every change while a default is sensitive, and sends the others back.
    let described = cluster.run("configs --describe --entity-type brokers --entity-default");
    assert!(described.contains("log.retention.paused=true sensitive=false"), "{described}");
    replace_defaults("log.retention.paused", "true");
    cluster.check_deletes_only_below(2);

    replace_defaults("log.retention.paused", "false");
    cluster.until_all_expired(1);
}

/// A single node had no earlier metadata to compare with, and paused nothing.
#[test]
fn a_restored_single_node_pauses_retention_and_compaction() {
    let mut cluster = with_one_controller(&[1]);
    cluster.run("topics --create --topic table --config cleanup.policy=compact");
    cluster.back_up_metadata();
    cluster.run("configs --alter --topic table --add-config cleanup.policy=delete,retention.ms=-1");
    cluster.keep_old_records();
    cluster.write_old_records("table");

    let metrics = format!("http://127.0.0.1:{}", free_port());
    cluster.set(1, &format!("metrics.listener={metrics}"));
    let agent = ureq::Agent::config_builder().proxy(None).build().new_agent();
    let scrape = || agent.get(format!("{metrics}/metrics")).call().unwrap().body_mut().read_to_string().unwrap();
    let in_table = |cluster: &Cluster| until("the node leads", || cluster.served(1, "table")?.ok()).len() as i64;

    cluster.restore_metadata(&[]);
    cluster.check_deletes_only_below(1);
    cluster.restart(1);
    cluster.until_printed(1, "Retention and compaction of all topics are paused");
    cluster.check_deletes_only_below(2);
    assert_eq!(in_table(&cluster), RECORDS);
    assert!(scrape().contains("\nmilena_retention_paused_partitions 2\n"));

    cluster.run(RESUME);
    cluster.until_all_expired(1);
    until("the table is compacted", || (in_table(&cluster) < RECORDS).then_some(()));
    until("the metric is 0", || scrape().contains("\nmilena_retention_paused_partitions 0\n").then_some(()));
}

/// The operator calls a backup current, so its node pauses nothing. The other broker notices the changed settings.
#[test]
fn a_paused_follower_quarantines_what_a_leader_with_current_metadata_deletes() {
    let mut cluster = with_one_controller(&[1, 2]);
    cluster.back_up_metadata();
    cluster.keep_old_records();

    let printed = cluster.restore_metadata(&["--current-metadata"]);
    assert!(!printed.contains("paused"), "{printed}");
    until("broker 1 leads", || {
        cluster.try_run("leader-election --election-type preferred --topic t --partition 0");
        cluster.partition().filter(|it| it.leader_id == 1)
    });
    cluster.until_all_expired(1);
    // If broker 1 deletes the records before the follower's first fetch, the follower empties its log and words the warning differently.
    cluster.until_printed(2, &format!("the offsets 0 to {}", RECORDS - 1));

    let kept = quarantined(&cluster, 2);
    assert!((0..RECORDS).all(|number| kept.contains(&format!("record-{number}"))), "{kept}");
    cluster.doctor_says(&["topic-retention-paused", "broker 2 has paused t"]);
}
