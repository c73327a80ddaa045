//! The fetch session, and the other requests.

use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsResponse, MetadataResponse, TopicName,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use milena_protocol::TopicPartition;

use super::*;
use crate::copy::{Fetch, Limits, Listings, PartitionRequest, Session};
use crate::gap::LocalStarts;

const LIMITS: Limits = Limits { version: 17, wait_ms: 500, bytes: 16 << 20 };

fn wanted(index: i32, offset: Offset) -> PartitionRequest {
    let route = Route { topic_id: SOURCE_ID, leader: 1, leader_epoch: 3 };
    let fetch = Fetch { offset, last_fetched_epoch: 2, compares: false, is_behind: true, is_probe: false };
    let request = SourceRequest { route, fetch: Some(fetch), step: 0, at: Now { steady_ms: 0, wall_ms: 0 } };
    PartitionRequest { name: TopicPartition::new("t", index), request }
}

/// A response whose partitions end at 9.
fn response(session_id: i32, partitions: &[(i32, &'static str)]) -> FetchResponse {
    let partition_data = |&(index, records): &(i32, &'static str)| {
        let partition_data = PartitionData::default().with_partition_index(index).with_high_watermark(9);
        partition_data.with_log_start_offset(0).with_records(Some(Bytes::from_static(records.as_bytes())))
    };
    let topic = FetchableTopicResponse::default()
        .with_topic_id(SOURCE_ID)
        .with_partitions(partitions.iter().map(partition_data).collect());
    let topics = if partitions.is_empty() { Vec::new() } else { vec![topic] };
    FetchResponse::default().with_session_id(session_id).with_responses(topics)
}

fn named(request: &FetchRequest) -> Vec<i32> {
    request.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition).collect()
}

/// A session with the partitions 0 and 1.
fn open() -> (Session, [PartitionRequest; 2]) {
    let (mut session, both) = (Session::default(), [wanted(0, 9), wanted(1, 9)]);
    let (request, _) = session.request(&both, LIMITS);
    assert_eq!((request.session_epoch, named(&request)), (0, vec![0, 1]));
    assert_eq!(request.topics[0].partitions[0].partition_max_bytes, 8 << 20);
    session.responses(2, response(5, &[(0, ""), (1, "")]));
    (session, both)
}

#[test]
fn an_idle_partition_is_in_no_request_and_keeps_its_answer() {
    let (mut session, both) = open();
    let (request, _) = session.request(&both, LIMITS);
    assert_eq!((request.session_id, request.session_epoch, named(&request)), (5, 1, vec![]));
    let unchanged = fetched(Bytes::new(), 9);
    assert_eq!(session.responses(2, response(5, &[])), vec![Some(unchanged); 2]);

    let (request, _) = session.request(&[wanted(1, 12)], LIMITS);
    assert_eq!((named(&request), &request.forgotten_topics_data[0].partitions[..]), (vec![1], &[0][..]));
    assert_eq!(session.responses(1, response(5, &[(0, "not asked for"), (7, "")])).len(), 1);
}

#[test]
fn an_answer_that_a_quota_has_emptied_says_nothing() {
    let (mut session, both) = open();
    session.request(&both, LIMITS);
    assert_eq!(session.responses(2, response(5, &[]).with_throttle_time_ms(100)), [None, None]);
    assert_eq!(session.request(&both, LIMITS).0.session_epoch, 2);
}

#[test]
fn an_evicted_session_is_opened_again() {
    let (mut session, both) = open();
    session.request(&both, LIMITS);
    let evicted = response(0, &[]).with_error_code(ResponseError::FetchSessionIdNotFound.code());
    assert_eq!(session.responses(2, evicted), [None, None]);
    let (request, _) = session.request(&both, LIMITS);
    assert_eq!((request.session_epoch, named(&request)), (0, vec![0, 1]));
}

#[test]
fn without_a_session_the_partitions_take_turns() {
    let (mut session, all) = (Session::default(), [wanted(0, 1), wanted(1, 1), wanted(2, 1)]);
    for first in [0, 1, 2, 0] {
        assert_eq!(named(&session.request(&all, LIMITS).0)[0], first);
        session.responses(3, response(0, &[(first, "records")]));
    }
}

#[test]
fn requests_fit_every_version_and_name_topics_without_an_id() {
    let mut without_id = wanted(0, 9);
    without_id.request.route.topic_id = Uuid::nil();
    for version in 7..=18 {
        for (wanted, expected) in [(wanted(0, 9), version), (without_id.clone(), version.min(12))] {
            let (request, used) = Session::default().request(&[wanted], Limits { version, ..LIMITS });
            assert_eq!((used, request.topics[0].topic_id.is_nil()), (expected, expected < 13));
            request.encode(&mut bytes::BytesMut::new(), used).unwrap();
        }
    }
    for version in 1..=10 {
        for request in PartitionRequest::bounds_requests(&[wanted(0, 9)], version) {
            assert_eq!(request.replica_id, BrokerId(-1));
            request.encode(&mut bytes::BytesMut::new(), version).unwrap();
        }
        let request = PartitionRequest::log_ends_request(&[wanted(0, 9)], version);
        assert_eq!((request.replica_id, request.topics[0].partitions[0].timestamp), (BrokerId(-2), -1));
    }
}

#[test]
fn a_probe_gets_its_evidence_from_the_local_log_start() {
    let both = [wanted(0, 5), wanted(1, 7)];
    let request = PartitionRequest::local_starts_request(&both, 8);
    assert!(request.topics[0].partitions.iter().all(|it| (it.timestamp, it.current_leader_epoch) == (-4, 3)));

    let check = |local_starts, error_code, expected: [Evidence; 2]| {
        let start = ListOffsetsPartitionResponse::default().with_offset(6).with_error_code(error_code);
        let starts = vec![start.clone(), start.with_partition_index(1)];
        let topic = ListOffsetsTopicResponse::default().with_name(request.topics[0].name.clone());
        let listed = ListOffsetsResponse::default().with_topics(vec![topic.with_partitions(starts)]);
        let mut responses = vec![Some(fetched(Bytes::new(), 9)); 2];
        PartitionRequest::add_evidence(&both, local_starts, &listed, &mut responses);
        for (response, expected) in responses.iter().zip(expected) {
            let is_expected =
                matches!(response, Some(SourceResponse::Records { evidence, .. }) if *evidence == expected);
            assert!(is_expected, "{response:?}");
        }
    };
    check(LocalStarts::Listed, 0, [Evidence::Remote, Evidence::Inconclusive]);
    check(LocalStarts::Listed, ResponseError::FencedLeaderEpoch.code(), [Evidence::NoLocalStart; 2]);
    check(LocalStarts::AllLocal, 0, [Evidence::EmptyOnDisk; 2]);
    check(LocalStarts::Unknown, 0, [Evidence::NoLocalStart; 2]);
}

#[test]
fn metadata_tells_a_missing_topic_from_a_refused_one() {
    let topic = |name: &'static str, code| {
        let name = TopicName(StrBytes::from_static_str(name));
        MetadataResponseTopic::default().with_name(Some(name)).with_error_code(code).with_topic_id(SOURCE_ID)
    };
    let partition = MetadataResponsePartition::default().with_leader_id(BrokerId(1)).with_leader_epoch(3);
    let topics = vec![topic("t", 0).with_partitions(vec![partition]), topic("gone", 3), topic("denied", 29)];
    let metadata = MetadataResponse::default().with_topics(topics);
    let listings = Listings::new(&metadata);

    assert_eq!(listings.of("t", 0), Listing::Found(wanted(0, 0).request.route));
    assert_eq!([listings.of("t", 1), listings.of("gone", 0)], [Listing::Missing; 2]);
    assert_eq!([listings.of("denied", 0), listings.of("left out", 0)], [Listing::Refused(29), Listing::Refused(-1)]);
}
