//! Requests that arrive together. Their answers may leave together, too.

use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};

use super::*;
use crate::client::requests::produce_to;
use crate::client::{encoded, frame, topic_name};

fn produce(partition: i32, acks: i16) -> Vec<u8> {
    let request = produce_to("t", partition, acks, batch(10));
    frame(ApiKey::Produce as i16, 9, &encoded(&request, 9))
}

/// A Fetch of the second partition, which stays empty.
fn endless_fetch() -> Vec<u8> {
    let partition = FetchPartition::default().with_partition(1).with_partition_max_bytes(1_000);
    let topic = FetchTopic::default().with_topic(topic_name("t")).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_wait_ms(i32::MAX).with_min_bytes(1).with_topics(vec![topic]);
    frame(ApiKey::Fetch as i16, 12, &encoded(&request, 12))
}

#[test]
fn answers_keep_their_order_and_wait_for_nothing_after_them() {
    let node = Node::new(1);
    let broker = node.start();
    broker.connect().create_topic("t", 2, &[]);
    let unknown = ResponseError::UnknownTopicOrPartition.code();

    // With `acks=0`, an error closes the connection.
    let last_requests = [endless_fetch(), produce(0, 1)[..20].to_vec(), produce(2, 0), Vec::new()];
    for (last, first_offset) in last_requests.iter().zip((0..).step_by(900)) {
        let mut client = broker.connect();
        let round = [produce(0, 1), produce(2, 1), produce(0, 0), produce(0, -1)].concat();
        client.offer(&[&round.repeat(300)[..], last].concat());

        for offset in (first_offset..first_offset + 900).step_by(3) {
            assert_eq!(client.receive_produced(), (0, offset));
            assert_eq!(client.receive_produced().0, unknown);
            assert_eq!(client.receive_produced(), (0, offset + 2));
        }
    }
}
