//! Transaction markers while the memory for requests or answers is used up.

use std::io::Write as _;

use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{ApiKey, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::{A_WHILE, Broker, Client, large_question};
use crate::client::topic_name;

/// Writes a marker into partition 0 of `t`. The other partitions do not exist, and make the request large.
fn write_marker(client: &mut Client, partitions: i32) {
    let topic =
        WritableTxnMarkerTopic::default().with_name(topic_name("t")).with_partition_indexes((0..partitions).collect());
    let marker = WritableTxnMarker::default().with_producer_id(7.into()).with_topics(vec![topic]);
    client.send(ApiKey::WriteTxnMarkers, 1, &WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    let answer: WriteTxnMarkersResponse = client.receive(ApiKey::WriteTxnMarkers, 1);
    assert_eq!(answer.markers[0].topics[0].partitions[0].error_code, 0);
}

/// The marker waited until the slow client had lost its connection. With more such clients it could outlast its coordinator's patience.
#[test]
fn a_marker_does_not_wait_for_a_client_that_leaves_its_answers_unread() {
    const QUESTIONS: usize = 200;
    let broker = Broker::start("", &["queued.max.request.bytes=20000", "socket.request.max.bytes=20000"]);
    let (mut coordinator, mut slow) = (broker.connect(), broker.connect());
    coordinator.create_topic("t", 1, &[]);
    slow.socket.write_all(&large_question(2).repeat(QUESTIONS)).unwrap();

    // The sockets fill up meanwhile.
    for _ in 0..10 {
        std::thread::sleep(A_WHILE);
        write_marker(&mut coordinator, 1);
    }
    let bytes: usize = (0..QUESTIONS).map(|_| slow.receive_bytes().len()).sum();
    assert!(bytes > 6 << 20, "{bytes} bytes may fit into the sockets");
}

#[test]
fn markers_are_written_while_a_stalled_request_holds_all_memory() {
    let broker = Broker::start("", &["queued.max.request.bytes=1000000", "socket.request.max.bytes=1000000"]);
    let (mut coordinator, mut stalled) = (broker.connect(), broker.connect());
    coordinator.create_topic("t", 1, &[]);
    stalled.socket.write_all(&1_000_000_u32.to_be_bytes()).unwrap();
    stalled.socket.write_all(&vec![0; 100_000]).unwrap();

    // A small request needs no memory. A large one gets that of the stalled client.
    std::thread::sleep(A_WHILE);
    write_marker(&mut coordinator, 1);
    write_marker(&mut coordinator, 50_000);
    assert_eq!(coordinator.append("t", b"behind two markers"), 2);
}
