//! Answers that differ from Kafka's so that librdkafka tries again.

use std::time::Duration;

use kafka_protocol::ResponseError::{
    MessageTooLarge, NotCoordinator, NotEnoughReplicas, UnknownTopicOrPartition, UnstableOffsetCommit,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, GroupId, OffsetFetchRequest, OffsetFetchResponse,
};
use milena_protocol::records::BatchBuilder;

use super::node::Node;
use crate::client::{Client, topic_name};

fn send(client: &mut Client, topic: &str, sequence: i32, bytes: usize) -> (i16, i64) {
    let mut builder = BatchBuilder::new().producer(7, 0, sequence);
    builder.append(1_000, None, Some(&vec![b'x'; bytes]), []);
    client.produce(topic, 0, builder.build().unwrap().freeze())
}

/// A producer's first batch met no topic. The second one came over a second later, or on another connection, and was taken
/// for the first. In a topic that is created again, the first sequence is above 0.
#[test]
fn no_batch_overtakes_a_first_one_whose_topic_was_unknown() {
    let node = Node::new(1);
    let broker = node.start();
    let mut clients = [broker.connect(), broker.connect()];
    let unknown = UnknownTopicOrPartition.code();
    let cases = [("new", 0, 0), ("continued", 50, 0), ("reconnected", 0, 1)];
    for (topic, first, _) in cases {
        assert_eq!(send(&mut clients[0], topic, first, 1).0, unknown);
        clients[1].create_topic(topic, 1, &[]);
    }

    std::thread::sleep(Duration::from_millis(1_500));
    for (topic, first, client) in cases {
        let mut send = |sequence| send(&mut clients[client], topic, sequence, 1);
        assert_eq!([send(first + 1).0, send(first + 2).0], [unknown; 2], "{topic}");
        assert_eq!([send(first), send(first + 1), send(first + 2)], [(0, 0), (0, 1), (0, 2)], "{topic}");
    }
}

/// Java's producer splits a batch that is too large, and sends the parts with the same sequences.
#[test]
fn no_batch_overtakes_a_first_one_that_was_too_large_until_that_is_given_up() {
    let node = Node::new(1);
    let broker = node.start();
    let mut client = broker.connect();
    for (topic, next) in [("split", 0), ("given-up", 1)] {
        client.create_topic(topic, 1, &[("max.message.bytes", "1000")]);
        assert_eq!(send(&mut client, topic, 0, 2_000).0, MessageTooLarge.code());
        assert_eq!(send(&mut client, topic, 1, 1).0, NotEnoughReplicas.code());
        assert_eq!([send(&mut client, topic, next, 1), send(&mut client, topic, next + 1, 1)], [(0, 0), (0, 1)]);
    }
}

/// librdkafka never asked again after NOT_COORDINATOR without partitions, and read nothing.
#[test]
fn only_librdkafka_gets_partitions_with_not_coordinator() {
    let node = Node::new(1);
    let broker = node.start();
    // There is no coordinator before the first FindCoordinator.
    let errors = |software: &'static str| {
        let mut client = broker.connect();
        let greeting = ApiVersionsRequest::default().with_client_software_name(software.into());
        client.send(ApiKey::ApiVersions, 3, &greeting.with_client_software_version("2.12.1".into()));
        client.receive::<ApiVersionsResponse>(ApiKey::ApiVersions, 3);

        let topic = OffsetFetchRequestTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0, 1]);
        let request = OffsetFetchRequest::default().with_group_id(GroupId("g".into())).with_topics(Some(vec![topic]));
        client.send(ApiKey::OffsetFetch, 7, &request);
        let response: OffsetFetchResponse = client.receive(ApiKey::OffsetFetch, 7);
        let rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        (response.error_code, rows.map(|row| row.error_code).collect::<Vec<_>>())
    };
    assert_eq!(errors("librdkafka"), (NotCoordinator.code(), vec![UnstableOffsetCommit.code(); 2]));
    assert_eq!(errors("apache-kafka-java"), (NotCoordinator.code(), Vec::new()));
}
