//! A client that fetches in the name of a follower.

use kafka_protocol::messages::fetch_request::ReplicaState;
use milena_protocol::fetch_request::PROOF;

use super::*;

/// There is no authorizer, and the client uses the listener of the brokers.
#[test]
fn cve_2018_1288_a_client_cannot_report_records_as_replicated() {
    let cluster = Cluster::start_with("broker.session.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n");
    cluster.create_topic(&[1, 2]);
    cluster.produce("replicated");
    let partition = cluster.until_in_sync(&[1, 2]);
    let (leader, follower) = (partition.leader_id.0, 3 - partition.leader_id.0);
    let metadata: MetadataResponse = cluster.call(leader, ApiKey::Metadata, 12, &about_the_topic()).unwrap();
    cluster.signal_all("STOP", &[follower]);
    let unreplicated = cluster.produce_with(1, "only at the leader");

    let reached = FetchPartition::default()
        .with_current_leader_epoch(partition.leader_epoch)
        .with_last_fetched_epoch(partition.leader_epoch)
        .with_fetch_offset(unreplicated + 1);
    let topic = FetchTopic::default().with_topic_id(metadata.topics[0].topic_id).with_partitions(vec![reached]);
    for guess in [None, Some(vec![]), Some(vec![0; 16])] {
        let request = FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(follower.into()).with_replica_epoch(i64::MAX))
            .with_unknown_tagged_fields(guess.map(|guess| (PROOF as i32, guess.into())).into_iter().collect())
            .with_topics(vec![topic.clone()]);
        let opened: FetchResponse =
            cluster.call(leader, ApiKey::Fetch, 18, &request.clone().with_session_epoch(0)).unwrap();
        let request = request.with_session_id(opened.session_id).with_session_epoch(1);
        let _: FetchResponse = cluster.call(leader, ApiKey::Fetch, 18, &request).unwrap();
    }
    let read: FetchResponse = cluster.call(leader, ApiKey::Fetch, 11, &fetch_request(0, "", 0)).unwrap();
    assert_eq!(read.responses[0].partitions[0].high_watermark, unreplicated);
}
