//! All replicas of a partition are down, and some return without their records.

use std::fs;
use std::path::Path;

use super::*;

const VALUES: [&str; 3] = ["a", "b", "c"];

/// Removes everything in a directory but the named file.
fn empty_except(dir: &Path, kept: &str) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap).filter(|entry| entry.file_name() != kept) {
        let path = entry.path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }
}

impl Cluster {
    fn until_leaderless(&self) {
        until("the partition has no leader", || (self.partition()?.leader_id == -1).then_some(()));
    }

    /// Waits until the replicas are in sync, and checks that the partition has exactly these records.
    fn check_whole(&self, replicas: &[i32], values: &[&str]) {
        self.until_in_sync(replicas);
        // The high watermark follows the ISR.
        self.produce("last");
        let mut found: Vec<String> = self.read_all().into_values().collect();
        // A record whose acknowledgement was lost is sent again.
        found.dedup();
        assert_eq!(found, [values, &["last"]].concat());
    }
}

/// Kills all nodes and starts 1 and 2. Node 3 has led last, and returns after `lose` has been applied
/// to the directory of its log.
fn check_last_leader_returns_after(keys: &str, lose: fn(&Path)) {
    let mut cluster = Cluster::start_with(&format!("broker.session.timeout.ms=3000\n{keys}"));
    cluster.create_topic(&[3, 1, 2]);
    cluster.until_in_sync(&[1, 2, 3]);
    for value in VALUES {
        cluster.produce(value);
    }
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.signal_all("STOP", &[1, 2, 3]);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=2).for_each(|id| cluster.launch(id));
    cluster.until_leaderless();

    lose(&cluster.log_of(3, 0));
    cluster.launch(3);
    cluster.check_whole(&[1, 2, 3], &VALUES);
}

/// It was elected with an empty log, and the other two replicas truncated theirs.
#[test]
fn a_disk_that_was_formatted_again_with_its_old_id_erases_no_replica() {
    check_last_leader_returns_after("", |log| empty_except(log.parent().unwrap(), "meta.properties"));
}

#[test]
fn a_removed_partition_directory_erases_no_replica() {
    check_last_leader_returns_after("", |log| fs::remove_dir_all(log).unwrap());
}

/// The partition stayed without a leader. After an unclean election the new disk still did not get its replica.
#[test]
fn a_new_disk_is_filled_after_an_outage_of_all_nodes() {
    check_last_leader_returns_after("", |log| fs::remove_dir_all(log.parent().unwrap()).unwrap());
}

#[test]
fn a_replaced_log_dir_beside_the_metadata_log_is_filled_after_an_outage_of_all_nodes() {
    check_last_leader_returns_after("log.dirs=DIR-metadata,DIR\ncordoned.log.dirs=DIR-metadata\n", |log| {
        assert!(log.exists());
        fs::remove_dir_all(log.parent().unwrap()).unwrap();
    });
}

/// Stops both replicas cleanly, so that only broker 1 is eligible.
fn stop_with_broker_1_eligible(cluster: &mut Cluster) {
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1, 2]);
    for value in VALUES {
        cluster.produce(value);
    }
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    cluster.stop(1);
}

/// The mark of the clean stop kept the replica eligible, although its records were gone.
#[test]
fn a_clean_stop_does_not_vouch_for_a_log_that_is_gone() {
    let losses: [fn(&Path); 2] =
        [|log| fs::remove_dir_all(log).unwrap(), |log| empty_except(log, "partition.metadata")];
    for lose in losses {
        let mut cluster = Cluster::start();
        stop_with_broker_1_eligible(&mut cluster);
        lose(&cluster.log_of(1, 0));
        // The second start must still know of the loss.
        for _ in 0..2 {
            cluster.launch(1);
            let told = until("broker 1 serves", || cluster.call(1, ApiKey::Metadata, 12, &about_the_topic()));
            assert_eq!(partition_of(told).unwrap().leader_id, -1);
            cluster.kill(1);
        }

        (1..=2).for_each(|id| cluster.launch(id));
        cluster.check_whole(&[1, 2], &VALUES);
    }
}

/// The setting acted only when a broker came or went.
#[test]
fn unclean_elections_that_are_switched_on_later_elect_a_leader() {
    let mut cluster = Cluster::start_with("unclean.leader.election.interval.ms=100\n");
    stop_with_broker_1_eligible(&mut cluster);
    cluster.launch(2);
    let told = until("broker 2 serves", || cluster.call(2, ApiKey::Metadata, 12, &about_the_topic()));
    assert_eq!(partition_of(told).unwrap().leader_id, -1);

    cluster.alter_config(ConfigResourceType::Topic, "unclean.leader.election.enable", Some("true"));
    cluster.check_whole(&[2], &VALUES);
}

/// The start deleted it. With metadata from a backup that was the last copy.
#[test]
fn a_log_that_the_metadata_does_not_assign_is_kept_and_blocks_no_new_replica() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("a");
    let segment = |log: &Path| fs::read(log.join("00000000000000000000.log")).unwrap();
    let before = segment(&cluster.log_of(1, 0));
    cluster.stop(1);
    cluster.reassign(&[3, 2]);
    cluster.until_in_sync(&[2, 3]);
    cluster.launch(1);
    until("broker 1 serves", || cluster.controller_of(1));

    cluster.stop(1);
    cluster.reassign(&[1, 2]);
    cluster.launch(1);
    cluster.check_whole(&[1, 2], &["a"]);
    let entries = fs::read_dir(cluster.log_dir(1)).unwrap().map(|entry| entry.unwrap().path());
    let strays: Vec<_> = entries.filter(|path| path.to_string_lossy().ends_with("-stray")).collect();
    assert_eq!(strays.iter().map(|stray| segment(stray)).collect::<Vec<_>>(), [before]);
}

/// The new replica did not report, because its old log might have had records. The election waited for it for ever.
#[test]
fn a_stray_log_of_a_new_replica_blocks_no_election() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("a");
    cluster.stop(1);
    cluster.reassign(&[2]);
    cluster.start(1);
    assert!(!cluster.log_of(1, 0).exists());

    cluster.stop(1);
    cluster.reassign(&[2, 1]);
    cluster.stop(2);
    // So the partition has no leader when broker 1 starts, and broker 2 returns as after a crash.
    fs::remove_file(cluster.log_dir(2).join(".kafka_cleanshutdown")).unwrap();
    cluster.start(1);
    cluster.until_leaderless();
    cluster.launch(2);
    cluster.check_whole(&[1, 2], &["a"]);
}

/// The partition waited for the broker that was down, and the reassignment could not be cancelled.
#[test]
fn a_killed_leader_does_not_wait_for_a_replica_that_was_never_in_sync() {
    let mut cluster = Cluster::start();
    cluster.create_partitions(TOPIC, 1, &[1]);
    cluster.produce("a");
    cluster.stop(2);
    cluster.reassign(&[1, 2]);
    cluster.kill(1);
    cluster.start(1);
    cluster.check_whole(&[1], &["a"]);

    let plan = cluster.dir().join("plan.json");
    fs::write(&plan, format!(r#"{{"partitions": [{{"topic": "{TOPIC}", "partition": 0, "replicas": [1, 2]}}]}}"#))
        .unwrap();
    cluster
        .run(&format!("reassign-partitions --cancel --preserve-throttles --reassignment-json-file {}", plan.display()));
    until("the move is given up", || (cluster.partition()?.replica_nodes == [BrokerId(1)]).then_some(()));
}
