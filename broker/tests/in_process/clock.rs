//! What two brokers delete by age when time passes, and when the clock of one of them is wrong.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, GroupId, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse,
};
use milena::replica::partition::Partition;
use milena_protocol::Timestamp;
use milena_protocol::records::BatchBuilder;
use milena_storage::SimDisk;
use milena_storage::env::{Clock, Env};
use milena_test_nodes::{Nodes, Voters, until};

use crate::client::{Client, text, topic_name};
use crate::support::{self, InProcess, until_equal};

const MINUTE: i64 = 60_000;
const EIGHT_DAYS: i64 = 8 * 24 * 60 * MINUTE;
const TEN_MINUTES: &str = "600000";

/// The machine's clocks, moved by a test.
#[derive(Debug)]
struct MovedClock {
    real: Arc<dyn Clock>,
    /// What is added to the wall clock, and to the uptime.
    added_ms: Arc<Mutex<(i64, i64)>>,
    /// The addition to the uptime that belongs to the last reading of the wall clock.
    uptime_added_ms: Mutex<std::collections::HashMap<std::thread::ThreadId, i64>>,
}

impl Clock for MovedClock {
    fn now(&self) -> Timestamp {
        let (wall_ms, uptime_ms) = *self.added_ms.lock().unwrap();
        self.uptime_added_ms.lock().unwrap().insert(std::thread::current().id(), uptime_ms);
        self.real.now() + wall_ms
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn uptime(&self) -> Duration {
        let added_ms = self.uptime_added_ms.lock().unwrap()[&std::thread::current().id()];
        self.real.uptime() + Duration::from_millis(added_ms.unsigned_abs())
    }
}

struct Machine {
    broker: InProcess,
    added_ms: Arc<Mutex<(i64, i64)>>,
}

impl Machine {
    fn start(nodes: &Nodes, id: i32, disk: &SimDisk, clock_error_ms: i64) -> Self {
        let added_ms = Arc::new(Mutex::new((clock_error_ms, 0)));
        let broker = InProcess::start_in(support::config(nodes, id), disk.clone(), 2, |env| {
            let clock =
                MovedClock { real: env.clock, added_ms: Arc::clone(&added_ms), uptime_added_ms: Mutex::default() };
            Env { clock: Arc::new(clock), ..env }
        });
        Self { broker, added_ms }
    }

    fn step_clock(&self, ms: i64) {
        self.added_ms.lock().unwrap().0 += ms;
        self.broker.node().clock.bounds();
    }

    /// Time passes, as for a suspended machine.
    fn pass(&self, ms: i64) {
        let mut added_ms = self.added_ms.lock().unwrap();
        *added_ms = (added_ms.0 + ms, added_ms.1 + ms);
    }

    fn partition(&self, topic: &str) -> Arc<Partition> {
        let node = self.broker.node();
        until("the log exists", || node.replicas.get(node.image().topics.by_name(topic)?.id, 0).ok())
    }

    fn log_start(&self, topic: &str) -> i64 {
        self.partition(topic).reader().log_start_offset()
    }

    /// Whether the log has these bytes.
    fn holds(&self, topic: &str, value: &[u8]) -> bool {
        let range = self.partition(topic).reader().read(0, 1 << 20, i64::MAX, true).unwrap().range.unwrap();
        let mut bytes = vec![0; range.len];
        range.source.read_exact_at(&mut bytes, range.position).unwrap();
        bytes.windows(value.len()).any(|window| window == value)
    }

    fn put(&self, topic: &str, value: Option<&[u8]>) {
        let partition = self.partition(topic);
        until("the broker leads", || partition.leader_epoch());
        let mut batch = BatchBuilder::new();
        batch.append(self.broker.node().now(), Some(b"key".as_slice()), value, []);
        self.broker.connect().append_batch(topic, batch.build().unwrap().freeze());
    }

    /// Waits until retention has run over all logs, by the size limit of the topic `sized`, which this broker leads.
    fn until_retention_has_run(&self) {
        for _ in 0..2 {
            self.put("sized", Some(b"value"));
            until_equal(&self.partition("sized").reader().log_end_offset(), || self.log_start("sized"));
        }
    }
}

/// Node 1 is the controller, and node 2 is only a broker.
fn two_nodes() -> Nodes {
    let mut nodes = support::nodes(1, Voters::Fixed, "");
    nodes.add_broker();
    nodes.set_all(
        "log.initial.task.delay.ms=0
         log.retention.check.interval.ms=1
         log.cleaner.backoff.ms=10
         offsets.retention.check.interval.ms=10
         offsets.topic.num.partitions=1
         offsets.topic.replication.factor=1",
    );
    nodes
}

/// `replicas` is written as `2:1`.
fn create_topic(nodes: &Nodes, name: &str, replicas: &str, options: &str) {
    nodes.run(&format!("topics --create --topic {name} --replica-assignment {replicas} {options}"));
}

fn doctor_reports_clock(nodes: &Nodes) -> bool {
    nodes.try_run("doctor").stdout.contains("clock-jumped")
}

impl Client {
    fn commit_for(&mut self, group: &str, retention_ms: i64) {
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(1);
        let topic = OffsetCommitRequestTopic::default().with_name(topic_name("kept")).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(vec![topic]);
        let request = request.with_retention_time_ms(retention_ms);
        until_equal(&0, || {
            self.send(ApiKey::FindCoordinator, 1, &FindCoordinatorRequest::default().with_key(text(group)));
            let _: FindCoordinatorResponse = self.receive(ApiKey::FindCoordinator, 1);
            self.send(ApiKey::OffsetCommit, 2, &request);
            self.receive::<OffsetCommitResponse>(ApiKey::OffsetCommit, 2).topics[0].partitions[0].error_code
        });
    }

    fn offset_of(&mut self, group: &str) -> i64 {
        let topic = OffsetFetchRequestTopic::default().with_name(topic_name("kept")).with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default().with_group_id(GroupId(text(group))).with_topics(Some(vec![topic]));
        self.send(ApiKey::OffsetFetch, 2, &request);
        let response: OffsetFetchResponse = self.receive(ApiKey::OffsetFetch, 2);
        assert_eq!(response.error_code, 0);
        response.topics[0].partitions[0].committed_offset
    }
}

/// The leader's clock jumped eight days ahead for a moment, and all replicas deleted their records.
#[test]
fn a_forward_step_deletes_nothing_until_it_has_lasted_an_hour() {
    let nodes = two_nodes();
    let leader = Machine::start(&nodes, 1, &SimDisk::new(1), 0);
    let mut client = leader.broker.connect();
    client.create_topic("sized", 1, &[("retention.bytes", "0"), ("retention.ms", "-1")]);
    client.create_topic("brief", 1, &[("retention.ms", TEN_MINUTES)]);
    leader.put("brief", Some(b"value"));
    // The only broker gets the topic of the group offsets.
    client.send(ApiKey::FindCoordinator, 1, &FindCoordinatorRequest::default().with_key(text("kept")));
    let _: FindCoordinatorResponse = client.receive(ApiKey::FindCoordinator, 1);
    leader.partition("__consumer_offsets");

    let follower = Machine::start(&nodes, 2, &SimDisk::new(2), 0);
    create_topic(&nodes, "kept", "1:2", "");
    leader.put("kept", Some(b"value"));
    client.commit_for("kept", -1);
    client.commit_for("short", 10 * MINUTE);

    // Deletions go on by the old clock, and by size.
    leader.step_clock(EIGHT_DAYS);
    leader.pass(20 * MINUTE);
    until_equal(&(1, -1), || (leader.log_start("brief"), client.offset_of("short")));
    leader.until_retention_has_run();
    assert_eq!((leader.log_start("kept"), follower.log_start("kept"), client.offset_of("kept")), (0, 0, 1));
    assert!(doctor_reports_clock(&nodes));

    // The doctor's advice: correct the clock.
    leader.step_clock(-EIGHT_DAYS);
    assert!(!doctor_reports_clock(&nodes));
    leader.pass(60 * MINUTE);
    leader.until_retention_has_run();
    assert_eq!((leader.log_start("kept"), client.offset_of("kept")), (0, 1));

    leader.step_clock(EIGHT_DAYS);
    leader.pass(60 * MINUTE);
    until_equal(&(1, 1, -1), || (leader.log_start("kept"), follower.log_start("kept"), client.offset_of("kept")));
}

#[test]
fn a_broker_that_starts_far_ahead_of_its_controller_deletes_nothing_for_an_hour() {
    let (nodes, disk) = (two_nodes(), SimDisk::new(2));
    let _controller = Machine::start(&nodes, 1, &SimDisk::new(1), 0);
    let machine = Machine::start(&nodes, 2, &disk, 0);
    create_topic(&nodes, "kept", "2", "");
    create_topic(&nodes, "sized", "2", "--config retention.bytes=0 --config retention.ms=-1");
    machine.put("kept", Some(b"value"));
    machine.broker.stop();

    let machine = Machine::start(&nodes, 2, &disk, EIGHT_DAYS);
    machine.until_retention_has_run();
    assert_eq!(machine.log_start("kept"), 0);

    machine.pass(60 * MINUTE);
    until_equal(&1, || machine.log_start("kept"));
}

/// After a power cut of all nodes, the one with the wrong clock won the election, and compared its clock with itself.
#[test]
fn a_wrong_clock_is_noticed_whichever_controller_is_active() {
    for ahead in [1, 2] {
        let nodes = support::nodes(2, Voters::Fixed, "");
        let start = |id| Machine::start(&nodes, id, &SimDisk::new(1), if id == ahead { EIGHT_DAYS } else { 0 });
        let _machines =
            std::thread::scope(|scope| [1, 2].map(|id| scope.spawn(move || start(id))).map(|it| it.join().unwrap()));
        assert!(doctor_reports_clock(&nodes), "node {ahead}");
    }
}

/// Only an append rolled the active segment, so a value outlived its tombstone in an idle partition.
#[test]
fn every_replica_of_an_idle_partition_is_compacted_after_the_maximum_lag() {
    let nodes = two_nodes();
    let machines = [1, 2].map(|id| Machine::start(&nodes, id, &SimDisk::new(1), 0));
    let options = format!("--config cleanup.policy=compact --config max.compaction.lag.ms={TEN_MINUTES}");
    create_topic(&nodes, "users", "1:2", &options);
    machines[0].put("users", Some(b"personal"));
    machines[0].put("users", None);

    for machine in &machines {
        until_equal(&2, || machine.partition("users").reader().log_end_offset());
        assert!(machine.holds("users", b"personal"));
        machine.pass(11 * MINUTE);
        until_equal(&Some(2), || machine.partition("users").reader().first_dirty_offset());
        assert!(!machine.holds("users", b"personal"));
    }
}
