//! Answers that differ from Kafka's so that librdkafka tries again.

use kafka_protocol::ResponseError::{NotCoordinator, UnknownTopicOrPartition, UnstableOffsetCommit};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, GroupId, OffsetFetchRequest, OffsetFetchResponse,
};
use milena_protocol::records::BatchBuilder;

use super::node::Node;
use crate::client::topic_name;

/// A producer's first batch met no topic, and the second one came just after the topic: it was taken for the first. In a topic that
/// is created again, the first sequence is above 0.
#[test]
fn no_batch_overtakes_a_first_one_whose_topic_was_unknown() {
    let node = Node::new(1);
    let broker = node.start();
    let (mut producer, mut admin) = (broker.connect(), broker.connect());
    let unknown = UnknownTopicOrPartition.code();
    let mut send = |topic: &str, sequence| {
        let mut builder = BatchBuilder::new().producer(7, 0, sequence);
        builder.append(1_000, None, Some(b"x"), []);
        producer.produce(topic, 0, builder.build().unwrap().freeze())
    };

    for first in [0, 50] {
        // A refusal is remembered for a second, and a busy machine may need longer to create a topic.
        let guarded = (0..20).map(|attempt| format!("t{first}-{attempt}")).find(|topic| {
            assert_eq!(send(topic, first).0, unknown);
            admin.create_topic(topic, 1, &[]);
            send(topic, first + 1).0 == unknown
        });
        let topic = guarded.expect("the second batch is refused like the first");
        assert_eq!([send(&topic, first), send(&topic, first + 1)], [(0, 0), (0, 1)]);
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
