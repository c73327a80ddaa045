//! The requests of a backup during its hold, as a relay in front of the node sees them.

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::SystemTime;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiKey, EndTxnRequest, FindCoordinatorRequest, GroupId,
    InitProducerIdRequest, OffsetCommitRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use milena_coordinator::transaction::hold::{KEY, Request, Response};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::until;

use super::Site;
use crate::client::{Client, requests::produce_to, text, topic_name};
use crate::support::lone_node;

/// Starts a node that has the topic `t`, and the group `idle` with an offset in it.
fn start(properties: &str, relay: Option<&TcpListener>) -> Site {
    let mut nodes = lone_node(&format!(
        "offsets.topic.num.partitions=2\noffsets.topic.replication.factor=1\ngroup.initial.rebalance.delay.ms=0\n\
         transaction.state.log.num.partitions=1\ntransaction.state.log.replication.factor=1\n\
         transaction.state.log.min.isr=1\n{properties}"
    ));
    if let Some(relay) = relay {
        nodes.set(1, &format!("advertised.listeners=PLAINTEXT://{}", relay.local_addr().unwrap()));
    }
    nodes.start(1);

    let client = &mut Client::connect(nodes.address(1));
    client.create_topic("t", 1, &[]);
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name("t")).with_partitions(partitions);
    let commit = OffsetCommitRequest::default().with_group_id(GroupId(text("idle"))).with_topics(vec![topic]);
    call(client, 3, &FindCoordinatorRequest::default().with_key(text("idle")));
    succeed(client, 8, &commit, |it| it.topics[0].partitions[0].error_code);
    let store = nodes.dir().join("store");
    Site { nodes, store }
}

fn call<R: kafka_protocol::protocol::Request>(client: &mut Client, version: i16, request: &R) -> R::Response {
    let key = ApiKey::try_from(R::KEY).unwrap();
    client.send(key, version, request);
    client.receive(key, version)
}

/// Repeats a request while a coordinator loads, or writes the markers of the previous transaction.
fn succeed<R: kafka_protocol::protocol::Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    error_code: impl Fn(&R::Response) -> i16,
) -> R::Response {
    until(std::any::type_name::<R>(), || Some(call(client, version, request)).filter(|it| error_code(it) == 0))
}

struct Producer {
    client: Client,
    name: TransactionalId,
    id: ProducerId,
    epoch: i16,
    sequence: i32,
}

impl Producer {
    fn new(site: &Site) -> Self {
        let (mut client, name) = (Client::connect(site.nodes.address(1)), TransactionalId(text("producer")));
        call(&mut client, 3, &FindCoordinatorRequest::default().with_key(name.0.clone()).with_key_type(1));
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(name.clone()))
            .with_transaction_timeout_ms(600_000);
        let response = succeed(&mut client, 4, &init, |it| it.error_code);
        Self { client, name, id: response.producer_id, epoch: response.producer_epoch, sequence: 0 }
    }

    /// Commits a record in `t`, and moves the group to that record.
    fn transact(&mut self, group: &str, value: &str) {
        let (client, group) = (&mut self.client, GroupId(text(group)));
        let topic = AddPartitionsToTxnTopic::default().with_name(topic_name("t")).with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.name.clone())
            .with_v3_and_below_producer_id(self.id)
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        succeed(client, 3, &add, |it| it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code);

        let timestamp = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
        let mut batch = BatchBuilder::new().producer(self.id.0, self.epoch, self.sequence).transactional(true);
        batch.append(timestamp, None, Some(value.as_bytes()), []);
        self.sequence += 1;
        let produce =
            produce_to("t", 0, -1, batch.build().unwrap().freeze()).with_transactional_id(Some(self.name.clone()));
        let produced = succeed(client, 9, &produce, |it| it.responses[0].partition_responses[0].error_code);
        let offset = produced.responses[0].partition_responses[0].base_offset;

        let add = AddOffsetsToTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group.clone());
        succeed(client, 3, &add, |it| it.error_code);
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(offset)];
        let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name("t")).with_partitions(partitions);
        let commit = TxnOffsetCommitRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_group_id(group)
            .with_topics(vec![topic]);
        succeed(client, 3, &commit, |it| it.topics[0].partitions[0].error_code);

        let end = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        succeed(client, 3, &end, |it| it.error_code);
    }
}

/// Forwards all connections to the node. `inspect` gets each request without its size, and may change it.
fn relay(listener: TcpListener, node: String, inspect: impl Fn(&mut [u8]) + Send + Sync + 'static) {
    let inspect = Arc::new(inspect);
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let Ok(mut far) = TcpStream::connect(&node) else { continue };
            let (mut from, mut to) = (far.try_clone().unwrap(), socket.try_clone().unwrap());
            thread::spawn(move || _ = (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));

            let (mut near, inspect) = (Client { socket, correlation_id: 0 }, Arc::clone(&inspect));
            thread::spawn(move || {
                while let Ok(frame) = near.try_to_receive_bytes() {
                    let mut frame = frame.to_vec();
                    inspect(&mut frame);
                    _ = far.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat());
                }
                far.shutdown(Shutdown::Both)
            });
        }
    });
}

fn hold_request(frame: &[u8]) -> Option<Request> {
    Request::decode(frame.strip_prefix(&KEY.to_be_bytes())?.last_chunk::<9>()?)
}

/// Makes a point, with a transaction just before its hold, and checks that it has all of that transaction. Returns the
/// requests during the hold as text.
fn save_a_late_transaction(has_watches: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let site = start("", Some(&listener));
    let (frames, late) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(None::<Producer>)));
    let (seen, waiting) = (Arc::clone(&frames), Arc::clone(&late));
    relay(listener, site.nodes.address(1), move |frame| {
        seen.lock().unwrap().push(frame.to_vec());
        match hold_request(frame) {
            Some(Request::Probe { .. }) => {
                let producer = waiting.lock().unwrap().take();
                if let Some(mut producer) = producer {
                    producer.transact("busy", "late");
                }
            }
            // The node then responds as a release without watches does.
            Some(Request::Watch) if !has_watches => frame[frame.len() - 9] = u8::MAX,
            _ => {}
        }
    });
    let mut producer = Producer::new(&site);
    producer.transact("busy", "early");
    *late.lock().unwrap() = Some(producer);

    let saved = site.backup("run");
    assert!(saved.contains("atomic") && !saved.contains("split"), "{saved}");
    site.backup("restore --topics t --as old");
    assert_eq!(site.nodes.run("console-consumer --topic old --group busy --max-messages 1"), "late\n");
    assert_eq!(site.nodes.run("console-consumer --topic old --group idle --max-messages 1"), "early\n");

    let frames = frames.lock().unwrap();
    let held = frames.iter().skip_while(|frame| hold_request(frame) != Some(Request::Acquire));
    let held = held.take_while(|frame| !matches!(hold_request(frame), Some(Request::Release { .. })));
    held.map(|frame| String::from_utf8_lossy(frame)).collect()
}

/// The backup read all groups during the hold. With 4,000 groups over a link of 100 ms, every hold expired.
#[test]
fn only_the_groups_of_new_transactions_are_read_during_the_hold() {
    let held = save_a_late_transaction(true);
    assert!(held.contains("busy") && !held.contains("idle"), "{held:?}");
}

#[test]
fn without_watches_all_groups_are_read_during_the_hold() {
    let held = save_a_late_transaction(false);
    assert!(held.contains("busy") && held.contains("idle"), "{held:?}");
}

#[test]
fn a_watch_names_only_the_groups_that_the_user_may_describe() {
    let site = start(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=true",
        None,
    );
    let ask = |request: Request| {
        let mut client = Client::connect(site.nodes.address(1));
        client.try_to_send_body(KEY, 0, &request.encode()).unwrap();
        Response::decode(&client.receive_bytes()[6..]).unwrap()
    };
    let token = until("the watch begins", || match ask(Request::Watch) {
        Response::Done(report) => Some(report.token),
        _ => None,
    });
    let changed = || match ask(Request::Changes { token }) {
        Response::Changes(changes) => Some(changes.groups),
        _ => None,
    };

    let mut producer = Producer::new(&site);
    producer.transact("hidden", "a");
    producer.transact("shown", "b");
    until("both groups have changed", || changed().filter(|groups| groups.len() == 2));
    site.nodes.run("acls --add --allow-principal User:ann --operation Describe --group hidden");
    assert_eq!(until("the changes are known", changed), ["shown"]);
    assert_eq!(ask(Request::Changes { token: !token }), Response::Expired);
}
