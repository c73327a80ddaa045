//! Replicas with a past: compaction, retention, logs of another cluster, throttles, and coordinators that lack a replica.

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, CreateAclsRequest, CreateAclsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, GroupId, ListGroupsRequest, ListGroupsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use milena_protocol::record_batch::set_base_offset;
use milena_test_nodes::phrases;

use super::*;

/// Every batch begins a segment, and every closed segment is compacted at once.
pub(super) const COMPACTING: &str = "log.cleanup.policy=compact\nlog.roll.ms=1\nlog.cleaner.backoff.ms=20\n\
    log.cleaner.min.cleanable.ratio=0\nlog.cleaner.delete.retention.ms=1\nlog.segment.delete.delay.ms=0\n";

impl Cluster {
    /// Sends a record that is a second younger than the one before it. Returns its offset.
    pub(super) fn put(&self, key: &str, value: Option<&str>) -> i64 {
        static SECONDS: std::sync::atomic::AtomicI64 = std::sync::atomic::AtomicI64::new(1_700_000_000);
        let timestamp = SECONDS.fetch_add(1, std::sync::atomic::Ordering::Relaxed) * 1000;
        let mut batch = BatchBuilder::new();
        batch.append(timestamp, Some(key.as_bytes()), value.map(str::as_bytes), []);
        let mut request = produce_request(BatchBuilder::new(), -1, "");
        request.topic_data[0].partition_data[0].records = Some(batch.build().unwrap().freeze());
        until("the record is acknowledged", || {
            let answer: ProduceResponse = self.call(self.partition()?.leader_id.0, ApiKey::Produce, 9, &request)?;
            let row = &answer.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        })
    }

    /// The values of a key that a replica serves, `None` for a tombstone.
    pub(super) fn values_of(&self, id: i32, key: &str) -> Vec<Option<String>> {
        let (mut values, mut next) = (Vec::new(), 0);
        loop {
            let row = until("the replica answers", || {
                let answer: FetchResponse = self.call(id, ApiKey::Fetch, 11, &fetch_request(next, "", 0))?;
                Some(answer.responses[0].partitions[0].clone()).filter(|row| row.error_code == 0)
            });
            let bytes = row.records.unwrap_or_default();
            if bytes.is_empty() {
                return values;
            }
            for batch in batches(&bytes).flatten() {
                let all = records(batch.record_bytes(), batch.header().records_count).flatten();
                let found = all.filter(|record| record.key == Some(key.as_bytes()));
                values.extend(found.map(|record| record.value.map(|it| String::from_utf8_lossy(it).into_owned())));
                next = batch.header().next_offset();
            }
        }
    }

    /// Writes until a broker has compacted the log so many times more.
    pub(super) fn compact(&self, id: i32, rounds: usize) {
        let checkpoint = self.log_dir(id).join("cleaner-offset-checkpoint");
        for _ in 0..rounds {
            let offset = self.put("filler", Some("x"));
            until("the log is compacted", || {
                let text = std::fs::read_to_string(&checkpoint).ok()?;
                (text.split_whitespace().last()?.parse::<i64>().ok()? >= offset).then_some(())
            });
        }
    }
}

/// The others removed the tombstone while a replica was away. It came back with the value, and served it for good.
#[test]
fn a_deleted_key_does_not_return_with_a_replica_that_was_away() {
    let mut cluster = Cluster::start_with(COMPACTING);
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.put("key", Some("old"));
    cluster.stop(3);
    cluster.put("key", None);
    cluster.compact(1, 4);
    assert_eq!(cluster.values_of(1, "key"), [None], "the old value goes, and the tombstone stays");

    cluster.launch(3);
    cluster.until_in_sync(&[1, 2, 3]);
    until("no replica has the key or its tombstone", || {
        cluster.compact(3, 1);
        (1..=3).all(|id| cluster.values_of(id, "key").is_empty()).then_some(())
    });
}

/// Broker 1 has replaced the value of `key` and compacted its log. It returns to broker 2, which has only the old value.
fn returned_after_an_unclean_election(keys: &str) -> Cluster {
    let mut cluster = Cluster::start_with(&format!("{COMPACTING}{keys}"));
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1, 2]);
    cluster.put("key", Some("old"));
    // A truncation ends at the last batch that is left. Without this one, the replica would copy the old value again.
    cluster.put("kept", Some("x"));
    cluster.stop(2);
    cluster.put("key", Some("new"));
    cluster.compact(1, 2);
    assert_eq!(cluster.values_of(1, "key"), [Some("new".to_owned())]);

    cluster.stop(1);
    cluster.start(2);
    let elect = format!("leader-election --election-type unclean --topic {TOPIC} --partition 0");
    until("the partition has a leader", || (cluster.try_run(&elect).code == Some(0)).then_some(()));
    cluster.put("other", Some("x"));
    cluster.start(1);
    cluster.until_in_sync(&[1, 2]);
    until("the replica serves the last record", || cluster.values_of(1, "other").pop());
    cluster
}

/// The replica truncated the new value. Its compaction had removed the old one, so it was in sync without the key.
#[test]
fn a_replica_has_the_keys_of_a_leader_that_was_elected_uncleanly() {
    for keys in ["", "unclean.leader.election.enable=true\n"] {
        let mut cluster = returned_after_an_unclean_election(keys);
        assert_eq!(cluster.values_of(1, "key"), [Some("old".to_owned())]);
        cluster.until_printed(1, &format!("{} t-0 from the log of broker 2", phrases::REBUILT));
        let (code, said) = cluster.verify("");
        assert_eq!(code, 0, "{said}");
    }
}

/// Compaction had removed all records of an epoch before the new leader copied the log. The replica truncated committed records.
#[test]
fn a_replica_keeps_its_whole_log_if_its_leader_has_copied_a_compacted_epoch() {
    let mut cluster = Cluster::start_with(COMPACTING);
    let leader = cluster.add_broker();
    cluster.set(leader, COMPACTING);
    cluster.start(leader);
    cluster.create_topic(&[leader, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[2, leader]);
    cluster.put("first", Some("x"));

    cluster.stop(leader);
    cluster.start(leader);
    cluster.until_in_sync(&[2, leader]);
    cluster.compact(2, 2);
    cluster.stop(2);
    cluster.compact(leader, 2);
    cluster.reassign(&[3, 2]);
    until("broker 3 is in sync", || cluster.partition().filter(|it| it.isr_nodes.contains(&3.into())));
    cluster.stop(leader);

    cluster.start(2);
    cluster.until_in_sync(&[2, 3]);
    let log = cluster.log(2);
    assert!(!log.contains(&format!("{}t-0", phrases::TRUNCATING)) && !log.contains(phrases::REBUILT), "{log}");
}

/// Only the first start knew that the log was an older copy. After a second one, the replica continued it across the gap.
#[test]
fn a_deleted_key_does_not_return_with_an_older_copy_whose_broker_restarts() {
    for is_whole_disk in [true, false] {
        let mut cluster = Cluster::start_with(COMPACTING);
        let leader = cluster.add_broker();
        cluster.set(leader, COMPACTING);
        cluster.start(leader);
        cluster.create_topic(&[leader, 3]);
        cluster.put("key", Some("old"));
        cluster.stop(3);
        let original = if is_whole_disk { cluster.log_dir(3) } else { cluster.log_dir(3).join(format!("{TOPIC}-0")) };
        let copy = cluster.dir().join("copy");
        assert!(Command::new("cp").arg("-a").args([&original, &copy]).status().unwrap().success());

        cluster.start(3);
        cluster.put("key", None);
        until("the tombstone is gone", || {
            cluster.compact(leader, 1);
            cluster.values_of(leader, "key").is_empty().then_some(())
        });
        cluster.stop(3);
        cluster.stop(leader);
        std::fs::remove_dir_all(&original).unwrap();
        std::fs::rename(&copy, &original).unwrap();
        if is_whole_disk {
            let mut recover = support::milena();
            recover.args(["storage", "recover", "--join", "--yes", "--config"]).arg(cluster.properties_file(3));
            assert_eq!(milena_test_nodes::run(&mut recover).code, Some(0));
        }

        cluster.start(3);
        cluster.restart(3);
        cluster.start(leader);
        cluster.until_in_sync(&[3, leader]);
        assert_eq!(cluster.values_of(3, "key"), [], "the whole disk: {is_whole_disk}");
        until("the doubt ends", || (!cluster.log_dir(3).join("milena-logs.integrity").exists()).then_some(()));
    }
}

/// The others did not wait for a replica that was no longer assigned. Its broker was down meanwhile, and kept the value.
#[test]
fn a_deleted_key_does_not_return_with_a_replica_that_was_taken_and_given_back() {
    let mut cluster = Cluster::start_with(COMPACTING);
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.put("key", Some("old"));
    cluster.stop(3);
    cluster.reassign(&[1, 2]);
    cluster.put("key", None);
    until("the tombstone is gone", || {
        cluster.compact(2, 1);
        cluster.values_of(1, "key").is_empty().then_some(())
    });

    cluster.reassign(&[1, 2, 3]);
    cluster.launch(3);
    cluster.until_in_sync(&[1, 2, 3]);
    assert_eq!(cluster.values_of(3, "key"), []);
}

/// The new replica had copied gaps. After its restart it called them damage, and went offline.
#[test]
fn a_topic_that_was_once_compacted_moves_and_is_served() {
    let mut cluster = Cluster::start_with(COMPACTING);
    cluster.create_topic(&[1, 2]);
    for (key, value) in [("first", "1"), ("key", "1"), ("key", "2")] {
        cluster.put(key, Some(value));
    }
    cluster.compact(1, 2);
    cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
    cluster.alter_config(ConfigResourceType::Topic, "cleanup.policy", Some("delete"));
    cluster.reassign(&[3]);
    cluster.until_in_sync(&[3]);
    cluster.stop(3);
    cluster.launch(3);
    assert_eq!(cluster.values_of(3, "key"), [Some("2".to_owned())]);
}

/// The partition's epochs were below those of the log. A new replica copied nothing, and no replica truncated.
#[test]
fn a_log_of_another_cluster_is_replicated_in_a_later_epoch() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1]);
    cluster.until_in_sync(&[1]);
    cluster.stop(1);
    let mut batch =
        BatchBuilder::new().leader_epoch(12).append(1_700_000_000_000, None, Some(b"copied"), []).build().unwrap();
    set_base_offset(&mut batch, 0);
    std::fs::remove_dir_all(cluster.log_of(1, 0)).unwrap();
    std::fs::create_dir(cluster.log_of(1, 0)).unwrap();
    std::fs::write(cluster.log_of(1, 0).join("00000000000000000000.log"), batch).unwrap();

    cluster.launch(1);
    cluster.produce("new");
    cluster.reassign(&[2, 3]);
    assert!(cluster.until_in_sync(&[2, 3]).leader_epoch > 12);
    assert_eq!(cluster.read_all().into_values().collect::<Vec<_>>(), ["copied", "new"]);
}

/// Followers heard of the leader's retention only with the next record, so expired ones returned after a failover.
#[test]
fn followers_of_an_idle_partition_hear_of_the_leaders_retention() {
    let mut cluster = Cluster::start_with("log.initial.task.delay.ms=86400000\n");
    cluster.stop(1);
    cluster.set(1, "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=100");
    cluster.start(1);
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("from 2023");
    until("the follower's log starts after it", || {
        let answer: FetchResponse = cluster.call(2, ApiKey::Fetch, 11, &fetch_request(1, "", 0))?;
        (answer.responses[0].partitions[0].log_start_offset == 1).then_some(())
    });
}

/// The followers' requests kept the partitions, and so their files and the room on the disk.
#[test]
fn a_follower_closes_the_files_of_a_deleted_topic() {
    let cluster = Cluster::start_with("log.segment.delete.delay.ms=0\n");
    cluster.create_topic(&[1, 2]);
    cluster.produce("a");
    let has_open_file = || {
        let open = std::fs::read_dir(format!("/proc/{}/fd", cluster.pid(2))).unwrap().flatten();
        open.filter_map(|entry| std::fs::read_link(entry.path()).ok())
            .any(|path| path.to_string_lossy().contains("/t-0"))
    };
    assert!(has_open_file());
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(TOPIC)]).with_timeout_ms(60_000);
    cluster.call::<_, DeleteTopicsResponse>(1, ApiKey::DeleteTopics, 5, &request).unwrap();
    until("the files are closed", || (!has_open_file()).then_some(()));
}

/// The rate was checked only when a partition was named, and all were named at once.
#[test]
fn a_throttled_follower_gets_one_answer_and_not_one_for_each_partition() {
    const PARTITIONS: i32 = 12;
    let mut cluster = Cluster::start_with(
        "replica.fetch.max.bytes=1000\nreplica.fetch.response.max.bytes=2000\nreplication.quota.window.size.seconds=3600\n",
    );
    cluster.create_partitions(TOPIC, PARTITIONS, &[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "follower.replication.throttled.replicas", Some("*"));
    cluster.alter_config(ConfigResourceType::Broker, "follower.replication.throttled.rate", Some("0"));
    cluster.until_in_sync(&[1, 2]);
    cluster.stop(2);
    for index in 0..PARTITIONS {
        let mut request = produce_request(BatchBuilder::new(), -1, &"x".repeat(900));
        request.topic_data[0].partition_data[0].index = index;
        until("the record is acknowledged", || {
            let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request)?;
            (answer.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }

    cluster.launch(2);
    let has_record =
        |index: &i32| cluster.log_of(2, *index).join("00000000000000000000.log").metadata().unwrap().len() > 0;
    let copied = || (0..PARTITIONS).filter(has_record).count();
    // That takes the follower's next fetch and a change of the metadata.
    cluster.until_in_sync(&[1, 2]);
    assert_eq!(copied(), 2);
    // A replica that is in sync again is not held back, though the rate is exceeded.
    cluster.produce("on both");
    assert_eq!(cluster.partition().unwrap().isr_nodes.len(), 2);
    cluster.alter_config(ConfigResourceType::Broker, "follower.replication.throttled.rate", None);
    until("all are copied", || (copied() == PARTITIONS as usize).then_some(()));
}

/// Only the marker's own bytes counted, so the fetch waited out its time.
#[test]
fn a_commit_wakes_a_consumer_that_waits_for_more_bytes_than_the_marker_has() {
    let cluster = Cluster::start_with("transaction.partition.verification.enable=false\n");
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    let batch = BatchBuilder::new().producer(7, 0, 0).transactional(true);
    let request =
        produce_request(batch, -1, &"x".repeat(5_000)).with_transactional_id(Some(StrBytes::from("id").into()));
    let answer: ProduceResponse = cluster.call(1, ApiKey::Produce, 9, &request).unwrap();
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);

    let mut consumer = Client::connect(cluster.address(1));
    consumer.send(ApiKey::Fetch, 11, &fetch_request(0, "", 600_000).with_min_bytes(4_000).with_isolation_level(1));
    // So that the fetch waits by then.
    cluster.until_in_sync(&[1, 2]);
    let topic = WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_transaction_result(true);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker.with_topics(vec![topic])]);
    cluster.call::<_, WriteTxnMarkersResponse>(1, ApiKey::WriteTxnMarkers, 1, &request).unwrap();
    assert_eq!(consumer.receive::<FetchResponse>(ApiKey::Fetch, 11).responses[0].partitions[0].last_stable_offset, 2);
}

/// One commit that waited for a follower made OffsetFetch and ListGroups fail.
#[test]
fn groups_are_shown_while_a_commit_waits_for_a_replica() {
    let cluster = Cluster::start_with(
        "offsets.topic.num.partitions=1\noffsets.commit.timeout.ms=2000\nbroker.session.timeout.ms=600000\n\
         replica.lag.time.max.ms=600000\n",
    );
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    let group = || GroupId(StrBytes::from("g"));
    let coordinator = until("there is a coordinator", || {
        let request = FindCoordinatorRequest::default().with_key(group().0);
        let answer: FindCoordinatorResponse = cluster.ask_any(ApiKey::FindCoordinator, 3, &request)?;
        (answer.error_code == 0).then_some(answer.node_id.0)
    });
    let commit_of = |offset| {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![row]);
        OffsetCommitRequest::default().with_group_id(group()).with_topics(vec![topic])
    };
    let commit = |offset| {
        let answer: OffsetCommitResponse =
            cluster.call(coordinator, ApiKey::OffsetCommit, 8, &commit_of(offset)).unwrap();
        answer.topics[0].partitions[0].error_code
    };
    until("an offset is committed", || (commit(5) == 0).then_some(()));
    // A client that sends both at once reads its own commit.
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(None);
    let mut client = Client::connect(cluster.address(coordinator));
    for offset in 1..=5 {
        client.send(ApiKey::OffsetCommit, 8, &commit_of(offset));
        client.send(ApiKey::OffsetFetch, 7, &request);
        client.receive::<OffsetCommitResponse>(ApiKey::OffsetCommit, 8);
        let fetched = client.receive::<OffsetFetchResponse>(ApiKey::OffsetFetch, 7);
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, offset);
    }

    cluster.signal_all("STOP", &[coordinator % 3 + 1]);
    assert_ne!(commit(6), 0);
    let fetched: OffsetFetchResponse = cluster.call(coordinator, ApiKey::OffsetFetch, 7, &request).unwrap();
    assert_eq!((fetched.error_code, fetched.topics[0].partitions[0].committed_offset), (0, 5));
    let listed: ListGroupsResponse =
        cluster.call(coordinator, ApiKey::ListGroups, 4, &ListGroupsRequest::default()).unwrap();
    assert_eq!((listed.error_code, listed.groups.len()), (0, 1));
    let request = DescribeGroupsRequest::default().with_groups(vec![group()]);
    let described: DescribeGroupsResponse = cluster.call(coordinator, ApiKey::DescribeGroups, 5, &request).unwrap();
    assert_eq!((described.groups[0].error_code, described.groups[0].group_state.as_str()), (0, "Empty"));
}

/// The follower cut committed records that lay in a gap of the leader's log. A marker among them never came back.
#[test]
fn a_follower_keeps_what_is_committed_in_a_gap_of_its_leader() {
    let mut cluster = Cluster::start_with(COMPACTING);
    cluster.create_topic(&[1, 3]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1, 3]);
    cluster.put("first", Some("1"));
    cluster.put("key", Some("1"));
    until("the follower knows the high watermark", || cluster.values_of(3, "key").pop());
    cluster.stop(3);
    cluster.reassign(&[2, 3]);
    cluster.until_in_sync(&[2]);
    cluster.put("key", Some("2"));
    cluster.compact(2, 2);
    cluster.reassign(&[1, 3]);
    cluster.until_in_sync(&[1]);

    cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
    cluster.alter_config(ConfigResourceType::Topic, "cleanup.policy", Some("delete"));
    cluster.launch(3);
    cluster.until_in_sync(&[1, 3]);
    assert_eq!(cluster.values_of(1, "key"), [Some("2".to_owned())]);
    assert_eq!(cluster.values_of(3, "key"), [Some("1".to_owned()), Some("2".to_owned())]);
}

/// A new replica copies the gaps of a topic that is no longer compacted. They are not corruption.
#[test]
fn a_replica_that_never_compacted_serves_the_gaps_that_it_has_copied() {
    let cluster = Cluster::start_with(COMPACTING);
    cluster.create_topic(&[1]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1]);
    for (key, value) in [("first", "1"), ("key", "1"), ("key", "2")] {
        cluster.put(key, Some(value));
    }
    cluster.compact(1, 2);

    cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
    cluster.alter_config(ConfigResourceType::Topic, "cleanup.policy", Some("delete"));
    cluster.reassign(&[2]);
    cluster.until_in_sync(&[2]);
    let bytes = until("a fetch that begins in the gap succeeds", || {
        let answer: FetchResponse = cluster.call(2, ApiKey::Fetch, 11, &fetch_request(1, "", 0))?;
        answer.responses[0].partitions[0].records.clone().filter(|bytes| !bytes.is_empty())
    });
    assert_eq!(batches(&bytes).flatten().next().unwrap().header().base_offset, 2);
}

/// A broker that had forwarded such a request refused the controller's answer, or the request itself.
#[test]
fn every_broker_answers_administrative_requests_of_thousands_of_rows() {
    let cluster = Cluster::start_with(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS\n",
    );
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    // One of two is not the active controller.
    for id in 1..=2 {
        let name = |index: i32| StrBytes::from_string(format!("{id}-{index}"));
        let acl = |index| {
            let acl = AclCreation::default().with_resource_type(2).with_resource_name(name(index)).with_operation(3);
            acl.with_principal("User:a".into()).with_host("*".into()).with_permission_type(3)
        };
        let request = CreateAclsRequest::default().with_creations((0..5_000).map(acl).collect());
        let answer: CreateAclsResponse = cluster.call(id, ApiKey::CreateAcls, 3, &request).unwrap();
        assert_eq!(answer.results.iter().filter(|row| row.error_code == 0).count(), 5_000);

        let quota = |index| {
            let user = EntityData::default().with_entity_type("user".into()).with_entity_name(Some(name(index)));
            let rate = OpData::default().with_key("producer_byte_rate".into()).with_value(1_000.0);
            EntryData::default().with_entity(vec![user]).with_ops(vec![rate])
        };
        let request = AlterClientQuotasRequest::default().with_entries((0..2_000).map(quota).collect());
        let answer: AlterClientQuotasResponse = cluster.call(id, ApiKey::AlterClientQuotas, 1, &request).unwrap();
        assert_eq!(answer.entries.iter().filter(|row| row.error_code == 0).count(), 2_000);

        let cancel = |index| ReassignablePartition::default().with_partition_index(index).with_replicas(None);
        let topic =
            ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions((0..5_000).map(cancel).collect());
        let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
        let answer: AlterPartitionReassignmentsResponse =
            cluster.call(id, ApiKey::AlterPartitionReassignments, 0, &request).unwrap();
        assert_eq!((answer.error_code, answer.responses[0].partitions.len()), (0, 5_000));
    }
}
