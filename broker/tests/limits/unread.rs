//! Consumers that do not read their responses, as stopped processes do.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse};
use milena_test_nodes::{PATIENCE, Voters, until};
use milena_tls::{Settings, Tls};

use super::{Broker, Client, status_of};
use crate::client::{encoded, frame, topic_name};
use crate::support;
use crate::tls::node::STORES;

const PARTITIONS: i32 = 400;
const VALUE_BYTES: usize = 7_000;
/// Responses may take 2 MB.
const LIMITS: [&str; 2] = ["queued.max.request.bytes=4000000", "socket.request.max.bytes=1000000"];
const STALLED: &str = "stalled while holding memory";

fn fetch_of(partitions: i32) -> FetchRequest {
    let partition = |index| FetchPartition::default().with_partition(index).with_partition_max_bytes(10 << 20);
    let topic = FetchTopic::default().with_topic(topic_name("t"));
    let topic = topic.with_partitions((0..partitions).map(partition).collect());
    FetchRequest::default().with_max_bytes(50 << 20).with_session_epoch(-1).with_topics(vec![topic])
}

fn broker_with_small_ranges(overrides: &[&'static str]) -> Broker {
    let broker = Broker::start("", &[overrides, &["log.retention.ms=-1"]].concat());
    let mut client = broker.connect();
    client.create_topic("t", PARTITIONS, &[]);
    for partition in 0..PARTITIONS {
        client.append_to("t", partition, &[b'v'; VALUE_BYTES]);
    }
    broker
}

/// A consumer whose response has begun to arrive.
fn stopped_consumer(broker: &Broker) -> Client {
    let mut consumer = broker.connect();
    consumer.send(ApiKey::Fetch, 12, &fetch_of(PARTITIONS));
    assert!(!consumer.is_closed());
    consumer
}

/// Receives a response, and counts the partitions that have their record.
fn whole_partitions(consumer: &mut Client) -> i32 {
    let response: FetchResponse = consumer.receive(ApiKey::Fetch, 12);
    let records = response.responses[0].partitions.iter().filter_map(|partition| partition.records.as_ref());
    let tail = [&[b'v'; VALUE_BYTES][..], &[0]].concat();
    records.filter(|records| records.ends_with(&tail)).count() as i32
}

/// Each small range was copied into the response. A hundred consumers of 1,000 partitions took 692 MB.
#[test]
fn an_unread_response_leaves_its_records_in_their_files() {
    let broker = broker_with_small_ranges(&[]);
    let mut consumers = vec![stopped_consumer(&broker)];
    let before = broker.status("RssAnon");
    for count in [20, 200] {
        consumers.resize_with(count, || stopped_consumer(&broker));
        let each = broker.status("RssAnon").saturating_sub(before) / count;
        assert!(each < PARTITIONS as usize * VALUE_BYTES / 4, "{each} bytes for each of {count} consumers");
    }
    for consumer in &mut consumers {
        assert_eq!(whole_partitions(consumer), PARTITIONS);
    }
}

/// A healthy consumer gets fewer records in a response, and no client waits for the stopped ones.
#[test]
fn stopped_consumers_slow_other_consumers_before_they_fill_the_memory() {
    let broker = broker_with_small_ranges(&LIMITS);
    let stopped: Vec<Client> = (0..20).map(|_| stopped_consumer(&broker)).collect();

    let mut healthy = broker.connect();
    healthy.send(ApiKey::Fetch, 12, &fetch_of(PARTITIONS));
    assert_eq!(whole_partitions(&mut healthy), 100);
    assert!(!broker.running.process.log().contains(STALLED));

    drop(stopped);
    until("the consumer gets all partitions again", || {
        healthy.send(ApiKey::Fetch, 12, &fetch_of(PARTITIONS));
        (whole_partitions(&mut healthy) == PARTITIONS).then_some(())
    });
}

/// No consumer was disconnected unless another request waited for memory.
#[test]
fn stopped_consumers_that_fill_the_memory_are_disconnected() {
    let broker = broker_with_small_ranges(&LIMITS);
    let stopped: Vec<Client> = (0..150).map(|_| stopped_consumer(&broker)).collect();
    let mut healthy = broker.connect();
    until("a stopped consumer is disconnected", || {
        healthy.send(ApiKey::Fetch, 12, &fetch_of(PARTITIONS));
        assert!(whole_partitions(&mut healthy) >= 100);
        broker.running.process.log().contains(STALLED).then_some(())
    });
    drop(stopped);
}

/// Each TLS consumer that did not read held 145 KB outside the limit.
#[test]
fn encrypted_bytes_count_against_the_limit() {
    let keys = format!(
        "ssl.keystore.type=PEM\nssl.keystore.location={STORES}/broker.pem\nlog.retention.ms=-1\n\
         {}",
        LIMITS.join("\n")
    );
    let mut nodes = support::nodes(1, Voters::Fixed, &keys);
    let secured = nodes.add_listener(1, "SECURED", "SSL");
    nodes.start(1);
    let mut producer = Client::connect(nodes.address(1));
    producer.create_topic("t", 1, &[]);
    for _ in 0..10 {
        producer.append("t", &vec![b'v'; 900_000]);
    }

    let trust = [("ssl.truststore.type", "PEM".to_owned()), ("ssl.truststore.location", format!("{STORES}/ca.pem"))];
    let trust = Settings::read(&trust.map(|(key, value)| (key.to_owned(), value)).into()).unwrap();
    let trust = Tls::new(trust).configs().unwrap();
    let consumer = || {
        let socket = TcpStream::connect(&secured).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut stream = rustls::StreamOwned::new(trust.connect("localhost").unwrap(), socket);
        stream.write_all(&frame(ApiKey::Fetch as i16, 12, &encoded(&fetch_of(1), 12))).unwrap();
        let mut length = [0; 4];
        stream.read_exact(&mut length).unwrap();
        (stream, u32::from_be_bytes(length) as usize)
    };

    let memory = || status_of(nodes.pid(1), "RssAnon") * 1024;
    let mut stopped: Vec<_> = (0..20).map(|_| consumer()).collect();
    let before = memory();
    stopped.resize_with(220, consumer);
    let each = memory().saturating_sub(before) / 200;
    assert!(each < 100_000, "{each} bytes for each consumer");

    let (mut healthy, length) = consumer();
    assert!(length > 9_000_000);
    healthy.read_exact(&mut vec![0; length]).unwrap();
}
