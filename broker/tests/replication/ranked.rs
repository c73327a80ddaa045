//! After an outage, the election and the plan choose the log with the committed records, and a second failure does
//! not disqualify the intact replicas.

use std::fs;

use super::lost::FOURTH;
use super::waits::{SHORT_SESSIONS, SYNCED};
use super::*;

/// Like [`FOURTH`], it is no controller.
const FIFTH: i32 = 5;
const KEEPING: &str = "log.retention.ms=-1";

/// The replicas are on brokers 4, 5 and 3, so nodes 1 and 2 keep the quorum without them.
fn five_brokers(keys: &str) -> Cluster {
    let keys = format!("{SHORT_SESSIONS}\n{KEEPING}\n{keys}");
    let mut cluster = Cluster::configure(&keys);
    for id in [FOURTH, FIFTH] {
        assert_eq!(cluster.add_broker(), id);
        cluster.set(id, &keys);
    }
    cluster.start_all();

    cluster.create_topic(&[FOURTH, FIFTH, 3]);
    cluster.until_in_sync(&[3, FOURTH, FIFTH]);
    cluster.produce("first");
    cluster
}

fn start_together(cluster: &mut Cluster, ids: &[i32]) {
    for id in ids {
        cluster.launch(*id);
    }
    for id in ids {
        cluster.until_started(*id);
    }
}

fn delete_below(cluster: &Cluster, offset: i64) {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
    until("the records are deleted", || {
        let leader = cluster.partition()?.leader_id.0;
        let response: DeleteRecordsResponse = cluster.call(leader, ApiKey::DeleteRecords, 2, &request)?;
        (response.topics[0].partitions[0].error_code == 0).then_some(())
    });
}

/// Checks that the plan elects broker 3, and runs it.
fn recover_with_broker_3(cluster: &Cluster) {
    let plan = cluster.until_planned("Way out: elect broker");
    assert!(plan.contains("Way out: elect broker 3."), "{plan}");
    until("broker 3 leads", || {
        cluster.try_run("recover-partitions --yes");
        cluster.partition().filter(|it| it.leader_id == 3)
    });
}

/// Waits until these replicas accept a write, and checks that a consumer gets the `committed` records.
fn check_continues(cluster: &Cluster, replicas: &[i32], committed: &BTreeMap<i64, String>) {
    cluster.until_in_sync(replicas);
    cluster.produce("last");
    let found = cluster.read_all();
    for (offset, value) in committed {
        assert_eq!(found.get(offset), Some(value), "at offset {offset}");
    }
}

/// The plan elected the shorter log. The end offset fell, and deleted records were readable again.
#[test]
fn a_log_whose_records_are_all_deleted_beats_a_replica_that_was_out_of_sync() {
    let checkpoints = "log.flush.start.offset.checkpoint.interval.ms=100\nlog.initial.task.delay.ms=0";
    let mut cluster = Cluster::start_with(&format!("{SHORT_SESSIONS}\n{KEEPING}\n{checkpoints}"));
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.produce("on all replicas");
    cluster.stop(2);
    let end = cluster.produce("missed by broker 2") + 1;

    delete_below(&cluster, end);
    until("broker 3 has stored its log start", || {
        let checkpoint = fs::read_to_string(cluster.log_dir(3).join("log-start-offset-checkpoint")).unwrap_or_default();
        let has_segment = cluster.log_of(3, 0).join("00000000000000000000.log").exists();
        (checkpoint.contains(&format!("t 0 {end}")) || !has_segment).then_some(())
    });
    cluster.kill_together();

    start_together(&mut cluster, &[2, 3]);
    recover_with_broker_3(&cluster);
    cluster.until_in_sync(&[2, 3]);
    assert!(cluster.produce("last") >= end, "an offset is used twice");
    assert_eq!(cluster.served(3, TOPIC), Some(Err(ResponseError::OffsetOutOfRange.code())));
}

/// After a crash, the old checkpoint showed uncommitted records as committed, and the partition needed an operator.
#[test]
fn a_shortened_log_lowers_its_stored_high_watermark_at_once() {
    let mut cluster = five_brokers("replica.high.watermark.checkpoint.interval.ms=3600000");
    let kept_end = cluster.produce("on all replicas") + 1;
    cluster.stop(3);
    cluster.produce("given up");
    cluster.stop(FIFTH);
    cluster.stop(FOURTH);
    cluster.start(3);
    recover_with_broker_3(&cluster);

    let checkpoint = cluster.log_dir(FOURTH).join("replication-offset-checkpoint");
    let lists = |offset: i64| fs::read_to_string(&checkpoint).unwrap().contains(&format!("t 0 {offset}\n"));
    assert!(!lists(kept_end));
    cluster.start(FOURTH);
    cluster.until_in_sync(&[3, FOURTH]);
    assert!(lists(kept_end), "the old high watermark is stored after a truncation");

    // A power cut keeps the checkpoint, but may take the end of the log.
    cluster.kill(FOURTH);
    fs::write(&checkpoint, "0\n1\nt 0 1000\n").unwrap();
    cluster.start(FOURTH);
    assert!(lists(kept_end), "the old high watermark is stored after a startup");
}

/// All nodes are down. Brokers 4 and 3 were in sync, and have the returned records. Broker 5 lacks most of them, and
/// ends with an uncommitted record of a later leader epoch.
fn outage_beside_a_later_epoch(keys: &str) -> (Cluster, BTreeMap<i64, String>) {
    let mut cluster = five_brokers(keys);
    cluster.stop(3);
    cluster.until_in_sync(&[FOURTH, FIFTH]);
    cluster.stop(FIFTH);
    cluster.until_in_sync(&[FOURTH]);
    for number in 0..3 {
        cluster.produce_unreplicated(&format!("committed later {number}"));
    }
    cluster.stop(FOURTH);

    // Both are eligible, because nothing is committed meanwhile.
    cluster.start(FIFTH);
    cluster.until_leads(FIFTH);
    cluster.produce_unreplicated("never committed");
    cluster.stop(FIFTH);
    cluster.start(FOURTH);
    cluster.until_leads(FOURTH);

    cluster.start(3);
    cluster.until_in_sync(&[3, FOURTH]);
    let committed = until("a consumer gets the records", || {
        Some(cluster.read_all()).filter(|found| found.values().any(|value| value == "committed later 2"))
    });
    if keys == SYNCED {
        cluster.until_marked_synced(&[3, FOURTH]);
    }
    cluster.kill_together();
    (cluster, committed)
}

/// The plan elected broker 5, and said that the committed records were not known to be committed.
#[test]
fn the_plan_prefers_committed_records_to_a_later_epoch() {
    let (mut cluster, committed) = outage_beside_a_later_epoch("");
    start_together(&mut cluster, &[1, 2, 3, FIFTH]);
    recover_with_broker_3(&cluster);
    check_continues(&cluster, &[3, FIFTH], &committed);
}

/// The last leader returned with an empty disk. All replicas had reported then, and broker 5 was elected.
#[test]
fn the_election_prefers_committed_records_to_a_later_epoch() {
    let (mut cluster, committed) = outage_beside_a_later_epoch(SYNCED);
    fs::remove_dir_all(cluster.log_dir(FOURTH)).unwrap();

    // Broker 3 starts last, so that it is not elected as a witness before the others have reported.
    start_together(&mut cluster, &[1, 2, FOURTH, FIFTH]);
    cluster.start(3);
    check_continues(&cluster, &[3, FOURTH, FIFTH], &committed);
}

/// The quarantine removed the followers' synced markers, and the idle partition never wrote them again.
#[test]
fn followers_stay_witnesses_after_a_deletion_during_a_pause() {
    let mut cluster = Cluster::start_with(&format!("{SHORT_SESSIONS}\n{KEEPING}\n{SYNCED}"));
    cluster.alter_config(ConfigResourceType::Broker, "log.retention.paused", Some("true"));
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.produce("deleted");
    let kept = cluster.produce("kept");
    cluster.until_marked_synced(&[1, 2, 3]);

    delete_below(&cluster, kept);
    for id in [2, 3] {
        cluster.until_printed(id, "Retention is paused, so this follower has");
    }
    cluster.until_marked_synced(&[2, 3]);
    cluster.kill_together();

    start_together(&mut cluster, &[2, 3]);
    cluster.until_in_sync(&[2, 3]);
    assert!(cluster.produce("last") > kept);
    let leader = cluster.partition().unwrap().leader_id.0;
    let response: FetchResponse = cluster.call(leader, ApiKey::Fetch, 11, &fetch_request(kept, "", 0)).unwrap();
    let records = response.responses[0].partitions[0].records.clone().unwrap_or_default();
    assert!(String::from_utf8_lossy(&records).contains("kept"));
}

/// All nodes have died, and broker 4, the last leader, is back. It reports its log before it is ready.
fn with_only_the_last_leader() -> (Cluster, BTreeMap<i64, String>) {
    let mut cluster = five_brokers(SYNCED);
    let committed = cluster.read_all();
    assert!(!committed.is_empty());
    cluster.until_marked_synced(&[3, FOURTH, FIFTH]);
    cluster.kill_together();
    start_together(&mut cluster, &[1, 2, FOURTH]);
    (cluster, committed)
}

/// The controller elected the dead broker, and then waited for it, although it had committed nothing.
#[test]
fn a_broker_that_dies_unnoticed_before_its_election_does_not_block_the_others() {
    let (mut cluster, committed) = with_only_the_last_leader();
    // Its connections stay open, as after a power cut, so the controller notices only after a session.
    cluster.signal(FOURTH, "STOP");
    start_together(&mut cluster, &[3, FIFTH]);
    cluster.kill(FOURTH);

    check_continues(&cluster, &[3, FIFTH], &committed);
    assert!(!cluster.has_logged("UNCLEAN partition change"));
}

#[test]
fn a_witness_that_dies_after_its_election_does_not_block_the_others() {
    let (mut cluster, committed) = with_only_the_last_leader();
    until("broker 4 is elected", || cluster.has_logged("Elected broker 4 as the leader of t-0").then_some(()));
    cluster.kill(FOURTH);

    start_together(&mut cluster, &[3, FIFTH]);
    check_continues(&cluster, &[3, FIFTH], &committed);
    assert!(!cluster.has_logged("UNCLEAN partition change"));
}
