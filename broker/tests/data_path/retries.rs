//! Answers that differ from Kafka's so that librdkafka tries again.

use kafka_protocol::ResponseError::UnknownTopicOrPartition;
use milena_protocol::records::BatchBuilder;

use super::node::Node;

/// A producer's first batch met no topic, and the second one came just after the topic: it was taken for the first.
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

    // A refusal is remembered for a second, and a busy machine may need longer to create a topic.
    let guarded = (0..20).map(|attempt| format!("t{attempt}")).find(|topic| {
        assert_eq!(send(topic, 0).0, unknown);
        admin.create_topic(topic, 1, &[]);
        send(topic, 1).0 == unknown
    });
    let topic = guarded.expect("the second batch is refused like the first");
    assert_eq!([send(&topic, 0), send(&topic, 1)], [(0, 0), (0, 1)]);
}
