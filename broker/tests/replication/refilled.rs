//! After `milena repair`, a replica copies the removed records back from the others.

use super::*;

const RECORDS: usize = 20;
const LOST: &str = "value-07";

/// Twenty records with different keys, on these replicas.
fn with_records(keys: &str, replicas: &[i32]) -> Cluster {
    let cluster = Cluster::start_with(&format!("auto.leader.rebalance.enable=false\n{keys}"));
    cluster.create_partitions(TOPIC, 1, replicas);
    cluster.until_in_sync(replicas);
    for number in 0..RECORDS {
        cluster.put(&format!("key-{number}"), Some(&format!("value-{number:02}")));
    }
    cluster
}

fn stop_and_repair(cluster: &mut Cluster, id: i32) {
    stop_and_remove(cluster, id, &[LOST]);
}

fn stop_and_remove(cluster: &mut Cluster, id: i32, values: &[&str]) {
    cluster.stop(id);
    for value in values {
        // A Produce that has timed out may have written the record twice.
        while cluster.has(id, value) {
            rebuilt::corrupt(cluster, id, value);
        }
    }
    let (succeeded, said) = cluster.repair(id, &["--yes"]);
    assert!(succeeded && said.contains("t-0 is repaired"), "{said}");
}

/// How many of the records a broker serves to a consumer.
fn served_records(cluster: &Cluster, id: i32) -> Option<usize> {
    let mut values: Vec<String> = cluster.served(id, TOPIC)?.ok()?.into_iter().map(|(_, value)| value).collect();
    values.dedup();
    Some(values.len())
}

/// Elects broker 1, and checks that it has all records as soon as it leads.
fn check_preferred_leader(cluster: &Cluster) {
    until("broker 1 leads", || {
        cluster.try_run("leader-election --election-type preferred --topic t --partition 0");
        let own_view = partition_of(cluster.call(1, ApiKey::Metadata, 12, &about_the_topic())?)?;
        (own_view.leader_id == 1).then_some(())
    });
    assert!(cluster.has(1, LOST), "the repaired replica leads with a hole");
    until("a consumer gets all records", || (served_records(cluster, 1)? == RECORDS).then_some(()));
}

fn check_equal(cluster: &Cluster) {
    cluster.until_no_partition_waits();
    cluster.until_in_sync(&[1, 2, 3]);
    let (code, said) = cluster.verify("");
    assert_eq!(code, 0, "{said}");
}

/// The repaired replica counted as complete. It became the leader, and consumers got 19 records without an error.
#[test]
fn a_repaired_replica_copies_the_removed_record_before_it_leads() {
    for policy in ["delete", "compact"] {
        let mut cluster = with_records(&format!("log.cleanup.policy={policy}"), &[1, 2, 3]);
        stop_and_repair(&mut cluster, 1);
        cluster.start(1);
        check_preferred_leader(&cluster);
        check_equal(&cluster);
    }
}

/// Broker 3 is the only one with the record, and is down while broker 2 copies the hole.
#[test]
fn a_replica_that_returns_restores_the_removed_record_on_all_others() {
    for policy in ["delete", "compact"] {
        let mut cluster = with_records(&format!("log.cleanup.policy={policy}"), &[1, 3]);
        cluster.stop(3);
        cluster.until_in_sync(&[1]);
        stop_and_repair(&mut cluster, 1);
        cluster.start(1);
        cluster.until_printed(1, "Broker 3 may have them");
        cluster.reassign(&[1, 2, 3]);
        cluster.until_in_sync(&[1, 2]);
        cluster.until_no_partition_waits();
        until("consumers continue", || (served_records(&cluster, 2)? == RECORDS - 1).then_some(()));

        cluster.start(3);
        until("all replicas have the record", || {
            (1..=3).all(|id| served_records(&cluster, id) == Some(RECORDS)).then_some(())
        });
        check_equal(&cluster);
    }
}

/// No source had the whole range, so the replica gave up a record that its peer had.
#[test]
fn a_repaired_replica_copies_the_start_of_a_range_whose_end_is_lost() {
    let mut cluster = with_records("", &[1, 2]);
    stop_and_remove(&mut cluster, 1, &[LOST, "value-08"]);
    stop_and_remove(&mut cluster, 2, &["value-08"]);
    cluster.launch(1);
    cluster.launch(2);

    cluster.until_printed(1, "of t-0 stay lost");
    assert!(cluster.has(1, LOST), "a record is given up that the peer has");
    until("a consumer gets the other records", || (served_records(&cluster, 1)? == RECORDS - 1).then_some(()));
}

#[test]
fn a_release_waits_until_the_removed_record_is_back() {
    let mut cluster = with_records("", &[1, 2, 3]);
    let is_refused = |cluster: &Cluster| {
        let mut command = support::milena();
        command.args(["storage", "release", "--dry-run", "--config"]).arg(cluster.properties_file(1));
        let ran = milena_test_nodes::run(&mut command);
        (ran.stdout + &ran.stderr).contains("milena repair has removed records of t-0")
    };
    stop_and_repair(&mut cluster, 1);
    assert!(is_refused(&cluster));

    cluster.start(1);
    until("the record is back", || cluster.has(1, LOST).then_some(()));
    until("the release accepts the log", || (!is_refused(&cluster)).then_some(()));
}
