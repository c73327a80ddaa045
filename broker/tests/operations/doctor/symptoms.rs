//! What users notice: consumers that stand still, refused clients, and disks that do not last.

use kafka_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest, ShareGroupHeartbeatRequest, SyncGroupRequest,
    join_group_request::JoinGroupRequestProtocol,
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    sync_group_request::SyncGroupRequestAssignment,
};
use kafka_protocol::protocol::{Request, StrBytes};
use milena_client::{Client, Coordinated, To, text, topic_name};
use milena_protocol::records::BatchBuilder;
use milena_test_nodes::{Nodes, run_line, until};
use tokio::runtime::Runtime;

use super::{
    assert_evidence, client, doctor, ids,
    lone_node::{produce, send},
    until_findings,
};

const SETTINGS: &str = "group.initial.rebalance.delay.ms=0\ntransaction.partition.verification.enable=false
    share.coordinator.state.topic.num.partitions=1
    share.coordinator.state.topic.replication.factor=1
    share.coordinator.state.topic.min.isr=1";

/// The only member of the group `shop`. It has `orders-0`.
struct Member {
    client: Client,
    runtime: Runtime,
    id: StrBytes,
    generation: i32,
}

impl Member {
    fn connect(nodes: &Nodes) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut client = client(&nodes.address(1));
        runtime.block_on(client.coordinator(Coordinated::Group, "shop")).expect("a coordinator");
        Self { client, runtime, id: StrBytes::new(), generation: -1 }
    }

    fn call<R: Request>(&mut self, request: R) -> R::Response {
        self.runtime.block_on(self.client.call(To::Node(1), |_| request)).expect("an answer")
    }

    /// Returns the error code.
    fn join(&mut self, assignor: &str) -> i16 {
        const PASSING: [i16; 4] = [14, 15, 16, 79];
        let orders = b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff";
        let protocol = JoinGroupRequestProtocol::default().with_name(text(assignor)).with_metadata(orders[..].into());
        let request =
            JoinGroupRequest::default().with_group_id(text("shop").into()).with_protocol_type(text("consumer"));
        let request =
            request.with_protocols(vec![protocol]).with_session_timeout_ms(600_000).with_rebalance_timeout_ms(600_000);
        loop {
            let answer = self.call(request.clone().with_member_id(self.id.clone()));
            (self.id, self.generation) = (answer.member_id, answer.generation_id);
            if !PASSING.contains(&answer.error_code) {
                return answer.error_code;
            }
        }
    }

    fn of(nodes: &Nodes) -> Self {
        let mut member = Self::connect(nodes);
        assert_eq!(member.join("range"), 0);
        let orders_0 = b"\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
        let assignment = SyncGroupRequestAssignment::default()
            .with_member_id(member.id.clone())
            .with_assignment(orders_0[..].into());
        let request = SyncGroupRequest::default().with_group_id(text("shop").into()).with_member_id(member.id.clone());
        let request = request.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")));
        assert_eq!(
            member.call(request.with_generation_id(member.generation).with_assignments(vec![assignment])).error_code,
            0
        );
        member
    }

    fn commit(&mut self, offset: i64) {
        let row = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("orders")).with_partitions(vec![row]);
        let request = OffsetCommitRequest::default().with_group_id(text("shop").into()).with_member_id(self.id.clone());
        let answer = self.call(request.with_generation_id_or_member_epoch(self.generation).with_topics(vec![topic]));
        assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    }

    /// The second commit shows the brokers a quick pace, however long the start has taken.
    fn arrive_at(&mut self, offset: i64) {
        self.commit(offset + 1);
        self.commit(offset);
    }
}

fn with_orders() -> (Nodes, String) {
    let nodes = Nodes::started(1, SETTINGS);
    nodes.run("topics --create --topic orders");
    let words = format!("{} --watch 1", nodes.bootstrap());
    (nodes, words)
}

#[test]
fn a_group_that_stands_still_is_found_with_its_cause_and_one_that_has_read_all_is_not() {
    let (nodes, words) = with_orders();
    (0..3).for_each(|_| produce(&nodes, "orders", None, 10));
    let mut member = Member::of(&nodes);
    member.arrive_at(1);
    let diagnosis = until_findings(&words, &["group-stalled"]);
    assert_evidence(&diagnosis, "group-stalled", "group shop is at offset 1 of orders-0 with a lag of 2");

    member.arrive_at(3);
    until_findings(&words, &[]);
    produce(&nodes, "orders", Some(7), 10);
    let diagnosis = until_findings(&words, &["group-behind-transaction"]);
    assert_evidence(&diagnosis, "group-behind-transaction", "producer 7 has a transaction open from offset 3");

    // An aborted record and its marker are a lag of 2.
    nodes.run("transactions abort --topic orders --partition 0 --start-offset 3");
    until_findings(&words, &[]);
}

#[test]
fn a_group_that_advances_through_a_backlog_is_healthy() {
    let (nodes, _) = with_orders();
    (0..3).for_each(|_| produce(&nodes, "orders", None, 10));
    let mut member = Member::of(&nodes);
    member.arrive_at(0);

    let words = format!("{} --watch 600", nodes.bootstrap());
    std::thread::scope(|scope| {
        let watching = scope.spawn(|| doctor(&words, ""));
        // A look takes either offset for the first.
        for offset in [1, 2, 2, 0, 1].into_iter().cycle().take_while(|_| !watching.is_finished()) {
            member.commit(offset);
            std::thread::sleep(std::time::Duration::from_millis(70));
        }
        assert_eq!(ids(&watching.join().unwrap()), [""; 0]);
    });
}

#[test]
fn refused_and_expelled_members_are_named_with_their_group() {
    let (nodes, words) = with_orders();
    let mut member = Member::of(&nodes);
    assert_eq!(Member::connect(&nodes).join("other"), 23);
    for _ in 0..2 {
        let request = HeartbeatRequest::default().with_group_id(text("shop").into()).with_member_id(text("gone"));
        assert_eq!(member.call(request).error_code, 25);
    }

    let diagnosis = until_findings(&words, &["member-refused", "members-expelled"]);
    assert_evidence(&diagnosis, "member-refused", "INCONSISTENT_GROUP_PROTOCOL for group shop");
    assert_evidence(&diagnosis, "members-expelled", "group shop has lost a member 2 times");
}

#[test]
fn a_refused_producer_is_named_with_its_topic_and_the_limit() {
    let (nodes, words) = with_orders();
    nodes.run("topics --create --topic small --config max.message.bytes=100");
    run_line(&format!("seq -s x 100 | milena console-producer --bootstrap-server {} --topic small", nodes.bootstrap()));
    let diagnosis = until_findings(&words, &["producer-refused"]);
    assert_evidence(
        &diagnosis,
        "producer-refused",
        "MESSAGE_TOO_LARGE for topic small: the batch has 361 bytes, and max.message.bytes is 100",
    );
}

#[test]
fn a_producer_that_another_one_has_fenced_is_named() {
    let (nodes, words) = with_orders();
    for (epoch, code) in [(1, 0), (0, 47)] {
        let mut batch = BatchBuilder::new().producer(7, epoch, 0);
        batch.append(jiff::Timestamp::now().as_millisecond(), None, Some(b"order"), []);
        assert_eq!(send(&nodes, "orders", batch, false), code);
    }
    let diagnosis = until_findings(&words, &["producer-refused"]);
    assert_evidence(&diagnosis, "producer-refused", "INVALID_PRODUCER_EPOCH for topic orders");
}

#[test]
fn a_share_group_whose_member_takes_nothing_stands_still() {
    let (nodes, words) = with_orders();
    (0..3).for_each(|_| produce(&nodes, "orders", None, 10));
    nodes.run("share-groups --reset-offsets --group shop --topic orders --to-earliest --execute");
    let mut member = Member::connect(&nodes);
    let join = ShareGroupHeartbeatRequest::default().with_group_id(text("shop").into()).with_member_id(text("idle"));
    let join = join.with_subscribed_topic_names(Some(vec![topic_name("orders")]));
    let mut stay = || until("the member has joined", || (member.call(join.clone()).error_code == 0).then_some(()));
    stay();
    let diagnosis = until_findings(&words, &["group-stalled"]);
    assert_evidence(&diagnosis, "group-stalled", "group shop is at offset 0 of orders-0 with a lag of 3");

    nodes.run("console-share-consumer --group shop --topic orders --max-messages 3");
    stay();
    until_findings(&words, &[]);
}

#[test]
fn retention_that_cannot_free_the_disk_is_found() {
    let (nodes, words) = with_orders();
    nodes.run("topics --create --topic large --partitions 4 --config retention.bytes=1125899906842624");
    nodes.run("topics --create --topic ahead --config message.timestamp.after.max.ms=86400000");
    produce(&nodes, "ahead", None, 0);
    produce(&nodes, "ahead", None, -600);
    let diagnosis = until_findings(&words, &["retention-exceeds-disk", "timestamp-in-future"]);
    assert_evidence(
        &diagnosis,
        "retention-exceeds-disk",
        "topic large may keep 1048576.0 GiB per partition, and has 4 replicas",
    );
    assert_evidence(&diagnosis, "timestamp-in-future", "offset 1 of ahead-0");
}
