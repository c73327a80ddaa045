//! Partitions that lack a replica: an unclean election, a failed log dir, and what producers are told.

use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, ListOffsetsRequest, ListOffsetsResponse};

use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use milena_test_nodes::phrases;

use super::*;

const UNCLEAN: i8 = 1;

#[test]
fn a_replica_that_lags_leads_only_when_somebody_asks_for_it() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("on both");
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    let lost = cluster.produce("on one");
    cluster.kill(1);
    cluster.launch(2);
    until("the replica is back, and nobody leads", || {
        (partition_of(cluster.call(2, ApiKey::Metadata, 12, &about_the_topic())?)?.leader_id == -1).then_some(())
    });

    let topics = vec![TopicPartitions::default().with_topic(topic_name(TOPIC)).with_partitions(vec![0])];
    let request = ElectLeadersRequest::default().with_election_type(UNCLEAN).with_topic_partitions(Some(topics));
    until("it is elected", || {
        let _: ElectLeadersResponse = cluster.call(2, ApiKey::ElectLeaders, 2, &request)?;
        (cluster.partition()?.leader_id == 2).then_some(())
    });
    assert_eq!(cluster.produce("instead"), lost);
    cluster.launch(1);
    cluster.until_in_sync(&[1, 2]);
    cluster.stop(2);
    assert_eq!(cluster.until_in_sync(&[1]).leader_id, 1);
    assert_eq!(cluster.read_all()[&lost], "instead", "the old leader has truncated its log");
    cluster.until_printed(1, &format!("{}t-0", phrases::TRUNCATING));
}

/// It had to copy the records that the new leader lacks, and stayed out of sync for lack of room.
#[test]
fn a_follower_without_room_for_a_copy_sets_its_segment_aside() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.alter_config(ConfigResourceType::Topic, "min.insync.replicas", Some("1"));
    cluster.alter_config(ConfigResourceType::Topic, "unclean.leader.election.enable", Some("true"));
    cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
    cluster.until_in_sync(&[1, 2]);
    cluster.produce("on both");
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    cluster.produce(&"x".repeat(900_000));
    cluster.stop(1);
    let segment = std::fs::read(cluster.log_of(1, 0).join("00000000000000000000.log")).unwrap();
    cluster.launch(2);
    cluster.until_in_sync(&[2]);

    // Broker 1 must not hear of the new leader before its limit is set. Without these two it has no quorum.
    cluster.signal_all("STOP", &[2, 3]);
    cluster.launch(1);
    cluster.limit_files(1, Some(512 << 10));
    cluster.signal_all("CONT", &[2, 3]);
    cluster.produce("instead");
    cluster.until_in_sync(&[1, 2]);
    let written = cluster.read_all();
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    assert_eq!(cluster.read_all(), written);
    let aside = milena_storage::quarantine::list(&milena_storage::OsDisk, &cluster.log_dir(1)).unwrap();
    assert!(aside.iter().any(|aside| std::fs::read(&aside.path).unwrap() == segment), "{aside:?}");
}

#[test]
fn another_broker_leads_what_lay_in_a_failed_log_dir() {
    let cluster =
        Cluster::start_with("log.dirs=DIR,DIR-second\nmetadata.log.dir=DIR-metadata\nlog.segment.bytes=1048576\n");
    cluster.create_topic(&[1, 2, 3]);
    let large = "x".repeat(600_000);
    let before = cluster.produce(&large);
    let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
    let dirs = [format!("node-{leader}"), format!("node-{leader}-second")].map(|name| cluster.dir().join(name));
    let failing = dirs.iter().find(|dir| dir.join(format!("{TOPIC}-0")).exists()).unwrap();
    // The next segment cannot be created.
    std::fs::rename(failing, cluster.dir().join("gone")).unwrap();
    std::fs::write(failing, "").unwrap();

    cluster.produce(&large);
    let others: Vec<i32> = (1..=3).filter(|id| *id != leader).collect();
    assert_eq!(cluster.until_in_sync(&others).offline_replicas, [leader]);
    assert!(cluster.read_all()[&before] == large);
    let metadata: MetadataResponse = cluster.call(leader, ApiKey::Metadata, 12, &about_the_topic()).unwrap();
    assert_eq!(metadata.brokers.len(), 3, "the broker goes on with its other log dir");
}

/// OUT_OF_ORDER_SEQUENCE_NUMBER made librdkafka raise its epoch, and duplicate other batches.
#[test]
fn the_batch_after_a_refused_one_may_be_sent_again() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    cluster.stop(2);
    cluster.until_in_sync(&[1]);
    let mut client = Client::connect(cluster.address(1));
    // `acks=1` stands for a batch that comes just after the second replica is back.
    let mut send_as = |producer, sequence, acks| {
        client.send(
            ApiKey::Produce,
            9,
            &produce_request(BatchBuilder::new().producer(producer, 0, sequence), acks, "x"),
        );
        client.receive::<ProduceResponse>(ApiKey::Produce, 9).responses[0].partition_responses[0].error_code
    };
    let mut send = |sequence, acks| send_as(7, sequence, acks);
    assert_eq!([send(0, 1), send(2, 1)], [0, ResponseError::OutOfOrderSequenceNumber.code()]);
    let too_few = ResponseError::NotEnoughReplicas.code();
    until("both get the same error", || ([send(1, -1), send(2, 1)] == [too_few; 2]).then_some(()));
    assert_eq!([send(1, 1), send(2, 1)], [0, 0]);

    // Nor is the second batch of a new producer taken for its first.
    let mut producers = 8..;
    until("both are refused", || {
        let producer = producers.next()?;
        ([send_as(producer, 0, -1), send_as(producer, 1, 1)] == [too_few; 2]).then_some(())
    });
}

#[test]
fn list_offsets_answers_by_the_replica_id() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.produce("on both");
    let leader = cluster.until_in_sync(&[1, 2]).leader_id.0;
    let follower = 3 - leader;
    let latest = |cluster: &Cluster, broker, replica_id| {
        let partition = ListOffsetsPartition::default().with_timestamp(-1);
        let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(replica_id)).with_topics(vec![topic]);
        let answer: ListOffsetsResponse = cluster.call(broker, ApiKey::ListOffsets, 7, &request).unwrap();
        (answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].offset)
    };
    let refused = (ResponseError::NotLeaderOrFollower.code(), -1);
    assert_eq!([-1, leader, -2].map(|id| latest(&cluster, follower, id)), [refused, refused, (0, 1)]);

    // Below `min.insync.replicas` the high watermark stays behind the log end.
    cluster.stop(follower);
    cluster.until_in_sync(&[leader]);
    cluster.produce_with(1, "on one");
    assert_eq!([-1, follower, -2].map(|id| latest(&cluster, leader, id)), [(0, 1), (0, 2), (0, 2)]);
}

#[test]
fn metadata_of_version_0_leaves_out_a_replica_that_is_down() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2]);
    cluster.until_in_sync(&[1, 2]);
    let described = |cluster: &Cluster, version| {
        let partition = partition_of(cluster.call(1, ApiKey::Metadata, version, &about_the_topic()).unwrap()).unwrap();
        (partition.error_code, partition.leader_id.0, partition.replica_nodes.len())
    };
    assert_eq!(described(&cluster, 0).0, 0);

    cluster.stop(2);
    let without_it = (ResponseError::ReplicaNotAvailable.code(), 1, 1);
    until("the replica is left out", || (described(&cluster, 0) == without_it).then_some(()));
    assert_eq!(described(&cluster, 1), (0, 1, 2));
}

/// Each marker waited for the one before. Long after the coordinator had sent them again, the last ones ended the
/// producer's next transaction.
#[test]
fn every_marker_of_a_request_is_appended_while_the_first_waits_for_a_follower() {
    const PARTITIONS: i32 = 150;
    let cluster = Cluster::start_with("broker.session.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n");
    cluster.until_created(Some(1), placed_topic(TOPIC, PARTITIONS, &[1, 2]));
    cluster.until_in_sync(&[1, 2]);
    cluster.signal_all("STOP", &[2]);

    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name(TOPIC))
        .with_partition_indexes((0..PARTITIONS).collect());
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_topics(vec![topic]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    std::thread::scope(|scope| {
        let answer =
            scope.spawn(|| cluster.call::<_, WriteTxnMarkersResponse>(1, ApiKey::WriteTxnMarkers, 1, &request));
        let has_marker =
            |index| cluster.log_of(1, index).join("00000000000000000000.log").metadata().is_ok_and(|log| log.len() > 0);
        until("all markers are in the leader's logs", || (0..PARTITIONS).all(has_marker).then_some(()));

        cluster.signal_all("CONT", &[2]);
        let answer = answer.join().unwrap().unwrap();
        let codes: Vec<i16> = answer.markers[0].topics[0].partitions.iter().map(|row| row.error_code).collect();
        assert_eq!(codes, [0; PARTITIONS as usize]);
    });
}
