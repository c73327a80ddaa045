//! The `kafka-protocol` crate is the reference.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{self, fetch_request as theirs};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};

use super::*;

const ID: Uuid = Uuid::from_u128(77);

/// A request in which every field of this version differs from its default and from the others.
fn expected(version: i16) -> FetchRequest {
    let from = |first, value, default| if version >= first { value } else { default };
    let (name, id) = if version >= 13 { (Arc::default(), ID) } else { (Arc::from("orders"), Uuid::nil()) };
    let partition = FetchPartition {
        index: 1,
        current_leader_epoch: from(9, 2, -1),
        fetch_offset: 3,
        last_fetched_epoch: from(12, 4, -1),
        log_start_offset: from(5, 5, -1).into(),
        max_bytes: 6,
        high_watermark: if version >= 18 { 7 } else { Offset::MAX },
        cleaned: 0,
        has_readers: false,
        stream: Stream::None,
    };
    let forgotten = (version >= 7).then(|| FetchTopic { name: Arc::clone(&name), id, partitions: vec![8, 9] });
    FetchRequest {
        replica: Replica { id: 10, epoch: from(15, 11, -1).into(), ..Replica::NONE },
        max_wait_ms: 12,
        min_bytes: 13,
        max_bytes: from(3, 14, i32::MAX),
        isolation_level: from(4, 1, 0) as i8,
        session_id: from(7, 15, 0),
        session_epoch: from(7, 16, -1),
        topics: vec![FetchTopic { name, id, partitions: vec![partition, FetchPartition { index: 17, ..partition }] }],
        forgotten: forgotten.into_iter().collect(),
        rack_id: if version >= 11 { "east".into() } else { Arc::default() },
    }
}

fn theirs(ours: &FetchRequest, version: i16) -> messages::FetchRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let partition = |it: &FetchPartition| {
        theirs::FetchPartition::default()
            .with_partition(it.index)
            .with_current_leader_epoch(it.current_leader_epoch)
            .with_fetch_offset(it.fetch_offset)
            .with_last_fetched_epoch(it.last_fetched_epoch)
            .with_log_start_offset(it.log_start_offset)
            .with_partition_max_bytes(it.max_bytes)
            .with_high_watermark(it.high_watermark)
    };
    let topic = |it: &FetchTopic<FetchPartition>| {
        let topic = theirs::FetchTopic::default().with_topic(text(&it.name).into()).with_topic_id(it.id);
        topic.with_partitions(it.partitions.iter().map(partition).collect())
    };
    let forgotten = |it: &FetchTopic<i32>| {
        let topic = theirs::ForgottenTopic::default().with_topic(text(&it.name).into()).with_topic_id(it.id);
        topic.with_partitions(it.partitions.clone())
    };
    let mut request = messages::FetchRequest::default()
        .with_max_wait_ms(ours.max_wait_ms)
        .with_min_bytes(ours.min_bytes)
        .with_max_bytes(ours.max_bytes)
        .with_isolation_level(ours.isolation_level)
        .with_session_id(ours.session_id)
        .with_session_epoch(ours.session_epoch)
        .with_topics(ours.topics.iter().map(topic).collect())
        .with_forgotten_topics_data(ours.forgotten.iter().map(forgotten).collect())
        .with_rack_id(text(&ours.rack_id));
    if version >= 15 {
        (request.replica_state.replica_id.0, request.replica_state.replica_epoch) =
            (ours.replica.id, ours.replica.epoch);
    } else {
        request.replica_id.0 = ours.replica.id;
    }
    request
}

fn encoded(version: i16) -> BytesMut {
    let mut body = BytesMut::new();
    theirs(&expected(version), version).encode(&mut body, version).unwrap();
    body
}

#[test]
fn every_version_is_read_whole_or_not_at_all() {
    for version in 4..=18 {
        let body = encoded(version);
        assert_eq!(FetchRequest::decode(&body, version), Ok(expected(version)), "v{version}");
        assert!((0..body.len()).all(|end| FetchRequest::decode(&body[..end], version).is_err()), "v{version}");
    }
}

#[test]
fn the_oldest_versions_lack_the_limit_and_the_isolation_level() {
    let v4 = encoded(4);
    for (version, kept) in [(0, 12), (1, 12), (2, 12), (3, 16)] {
        assert_eq!(FetchRequest::decode(&[&v4[..kept], &v4[17..]].concat(), version), Ok(expected(version)));
    }
}

#[test]
fn a_tag_of_a_later_version_is_refused() {
    assert_eq!(FetchRequest::decode(&encoded(18), 17), Err(WireError::TagTooEarly { tag: 1 }));
}

/// Earlier releases read a follower's request with the crate, and know its first four tags by these numbers.
#[test]
fn a_followers_request_has_the_tags_that_earlier_releases_read() {
    let mut request = FetchRequest { forgotten: Vec::new(), rack_id: Arc::default(), ..expected(18) };
    let mut reference = theirs(&request, 18);
    let lane = Lane { index: 2, count: 3 };
    request.replica =
        Replica { incarnation_id: Some(ID), serves_consumers: true, keeps_waiting: true, lane, ..request.replica };
    let first = &mut request.topics[0].partitions[0];
    (first.cleaned, first.has_readers) = (258, true);

    let tags = |tags: &[(i32, &[u8])]| tags.iter().map(|(tag, value)| (*tag, Bytes::copy_from_slice(value))).collect();
    reference.unknown_tagged_fields = tags(&[(0x4D4D, &[]), (0x4D4E, ID.as_bytes()), (0x4D50, &[]), (0x4D51, &[2, 3])]);
    reference.topics[0].partitions[0].unknown_tagged_fields = tags(&[(0x4D4C, &[]), (0x4D4F, &258_i64.to_be_bytes())]);

    let mut body = Vec::new();
    request.encode(&mut body, 18);
    assert_eq!(FetchRequest::decode(&body, 18), Ok(request));
    assert_eq!(messages::FetchRequest::decode(&mut Bytes::from(body), 18).unwrap(), reference);
}

#[test]
fn streams_and_the_idle_wait_travel_in_tags_that_earlier_releases_skip() {
    let mut request = FetchRequest { forgotten: Vec::new(), rack_id: Arc::default(), ..expected(18) };
    request.replica.idle_wait_ms = 5_000;
    request.topics[0].partitions[0].stream = Stream::Opens(7);
    request.topics[0].partitions[1].stream = Stream::Reports(-2);

    let mut body = Vec::new();
    request.encode(&mut body, 18);
    assert_eq!(FetchRequest::decode(&body, 18), Ok(request));
    assert!(messages::FetchRequest::decode(&mut Bytes::from(body), 18).is_ok());
}

/// Kafka closes the connection if version 17 has the tag of the high watermark.
#[test]
fn a_follower_of_kafka_writes_both_versions_with_forgotten_partitions() {
    for version in [17, 18] {
        let (request, mut body) = (FetchRequest { rack_id: Arc::default(), ..expected(version) }, Vec::new());
        assert!(!request.forgotten.is_empty());
        request.encode(&mut body, version);
        assert_eq!(FetchRequest::decode(&body, version), Ok(request));
    }
}
