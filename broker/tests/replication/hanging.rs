//! A broker whose disk blocks without an error. It runs in this process, as node 1 beside two others.

mod aimed;
mod creation;
mod disk;
mod isolation;
mod volumes;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::*;
use crate::support::InProcess;
use disk::{Calls, HangingDisk};

/// With these keys, no log dir counts as hanging, and no follower leaves the ISR.
const NEVER_HANGS: &str = "broker.session.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n";

struct Hanging {
    disk: HangingDisk,
    _node: InProcess,
    cluster: Cluster,
}

impl Drop for Hanging {
    fn drop(&mut self) {
        self.disk.resume();
    }
}

impl Hanging {
    /// Node 1 has two log dirs, another directory for the metadata, and two threads. It is not the active controller.
    fn start() -> Self {
        Self::start_with("broker.session.timeout.ms=4000\n")
    }

    fn start_with(keys: &str) -> Self {
        let mut cluster =
            Cluster::start_with(&format!("log.dirs=DIR,DIR-second\nmetadata.log.dir=DIR-metadata\n{keys}"));
        until("the cluster has formed", || cluster.controller_of(1));
        cluster.stop(1);
        until("another node is the controller", || cluster.controller_of(2).filter(|id| *id != 1));

        let disk = HangingDisk::default();
        let node = InProcess::start(support::config(&cluster, 1), disk.clone(), 2);
        Self { disk, _node: node, cluster }
    }

    fn create(&self, name: &str, partitions: i32, replicas: &[i32]) {
        self.cluster.until_created(Some(2), placed_topic(name, partitions, replicas));
    }

    /// The log dir of node 1 that holds a partition.
    fn log_dir_of(&self, topic: &str, index: i32) -> PathBuf {
        let log_dirs = ["node-1", "node-1-second"].map(|name| self.cluster.dir().join(name));
        let holds = |dir: &&PathBuf| dir.join(format!("{topic}-{index}")).exists();
        until("the log is created", || log_dirs.iter().find(holds).cloned())
    }

    /// Sends a record to a broker. [`error_of`] waits for the answer.
    fn send(&self, id: i32, topic: &str, index: i32, acks: i16) -> Client {
        let mut request = produce_request(BatchBuilder::new(), acks, "record").with_timeout_ms(600_000);
        request.topic_data[0].name = topic_name(topic);
        request.topic_data[0].partition_data[0].index = index;
        let mut client = Client::connect(self.cluster.address(id));
        client.send(ApiKey::Produce, 9, &request);
        client
    }

    fn until_served(&self, id: i32, topic: &str, index: i32) {
        until("the broker serves", || (error_of(self.send(id, topic, index, -1)) == 0).then_some(()));
    }

    /// Creates the topic with three replicas, and has node 1 lead it.
    fn lead(&self) {
        self.cluster.create_topic(&[1, 2, 3]);
        self.cluster.until_in_sync(&[1, 2, 3]);
        self.until_served(1, TOPIC, 0);
    }
}

fn synced(topic: CreatableTopic) -> CreatableTopic {
    let config = CreatableTopicConfig::default().with_name("flush.messages".into()).with_value(Some("1".into()));
    topic.with_configs(vec![config])
}

fn error_of(mut client: Client) -> i16 {
    let answer: ProduceResponse = client.receive(ApiKey::Produce, 9);
    answer.responses[0].partition_responses[0].error_code
}

/// Each partition's first write blocked a thread of the runtime, until the broker answered nothing. It also went on leading.
#[test]
fn a_broker_serves_its_other_log_dir_while_one_hangs_and_resumes_by_itself() {
    let node = Hanging::start();
    node.lead();
    node.create("alone", 8, &[1]);
    node.create("deleted", 2, &[1]);
    let stuck_dir = node.log_dir_of(TOPIC, 0);
    let (stuck, free): (Vec<i32>, Vec<i32>) = (0..8).partition(|index| node.log_dir_of("alone", *index) == stuck_dir);
    assert!(stuck.len() > 2 && !free.is_empty());
    node.until_served(1, "deleted", 1);

    node.disk.hang(&stuck_dir, Calls::All);
    let waiting: Vec<Client> = stuck.iter().map(|index| node.send(1, "alone", *index, 1)).collect();
    let writing = node.send(1, TOPIC, 0, 1);
    until("the write blocks", || node.disk.has_blocked(&stuck_dir.join(format!("{TOPIC}-0"))).then_some(()));
    let queued = node.send(1, TOPIC, 0, 1);

    node.cluster.until_in_sync(&[2, 3]);
    node.cluster.produce("elsewhere");
    assert_eq!(error_of(queued), ResponseError::NotLeaderOrFollower.code());
    for index in free {
        node.until_served(1, "alone", index);
    }

    // The metadata goes on, also for partitions in the log dir that hangs.
    assert_eq!(Client::connect(node.cluster.address(1)).delete_topic("deleted"), 0);
    node.cluster.alter_config(ConfigResourceType::Topic, "retention.ms", Some("-1"));
    node.create("deleted", 2, &[1]);
    node.create("new", 2, &[1]);
    (0..2).for_each(|index| node.until_served(1, "new", index));

    node.disk.resume();
    assert_eq!(error_of(writing), ResponseError::NotLeaderOrFollower.code(), "the record is truncated");
    assert!(waiting.into_iter().all(|client| error_of(client) == 0));
    (0..2).for_each(|index| node.until_served(1, "deleted", index));
    node.cluster.until_in_sync(&[1, 2, 3]);
}

#[test]
fn an_answer_does_not_wait_for_a_later_request_whose_disk_hangs() {
    let node = Hanging::start();
    node.create(TOPIC, 2, &[1]);
    (0..2).for_each(|index| node.until_served(1, TOPIC, index));
    assert_ne!(node.log_dir_of(TOPIC, 0), node.log_dir_of(TOPIC, 1));
    let produce = |index| {
        let mut request = produce_request(BatchBuilder::new(), 1, "record");
        request.topic_data[0].partition_data[0].index = index;
        client::frame(ApiKey::Produce as i16, 9, &client::encoded(&request, 9))
    };

    node.disk.hang(&node.log_dir_of(TOPIC, 1), Calls::All);
    let mut client = Client::connect(node.cluster.address(1));
    client.offer(&[produce(0), produce(1)].concat());
    assert_eq!(error_of(client), 0);
}

#[test]
fn a_follower_keeps_up_in_its_other_log_dir() {
    let node = Hanging::start();
    node.create("stuck", 1, &[2, 1]);
    let stuck_dir = node.log_dir_of("stuck", 0);
    // Its `min.insync.replicas` needs both.
    node.cluster.create_topic(&[2, 1]);
    assert_ne!(node.log_dir_of(TOPIC, 0), stuck_dir);
    node.until_served(2, "stuck", 0);

    node.disk.hang(&stuck_dir, Calls::All);
    node.until_served(2, "stuck", 0);
    node.until_served(2, TOPIC, 0);
}

#[test]
fn another_broker_leads_while_the_syncs_of_a_leader_hang() {
    let node = Hanging::start();
    node.lead();
    node.cluster.alter_config(ConfigResourceType::Topic, "flush.messages", Some("1"));
    let log_dir = node.log_dir_of(TOPIC, 0);

    node.disk.hang(&log_dir, Calls::Syncs);
    let refusal = until("it resigns", || Some(error_of(node.send(1, TOPIC, 0, 1))).filter(|error| *error != 0));
    assert_eq!(refusal, ResponseError::NotLeaderOrFollower.code());
    node.cluster.until_in_sync(&[2, 3]);

    node.disk.resume();
    node.cluster.until_in_sync(&[1, 2, 3]);
}

/// The next round of syncs began only when the slowest one had ended.
#[test]
fn an_acknowledgement_does_not_wait_for_the_sync_of_another_log() {
    let node = Hanging::start();
    node.cluster.until_created(Some(2), synced(placed_topic(TOPIC, 3, &[1])));
    (0..3).for_each(|index| node.until_served(1, TOPIC, index));
    let dirs = [0, 1, 2].map(|index| node.log_dir_of(TOPIC, index));
    let pairs = [(0, 1), (0, 2), (1, 2)];
    let (stuck, free) = pairs.into_iter().find(|(one, other)| dirs[*one] == dirs[*other]).unwrap();

    let stuck_log = dirs[stuck].join(format!("{TOPIC}-{stuck}"));
    node.disk.hang(&stuck_log, Calls::Syncs);
    let _waiting = node.send(1, TOPIC, stuck as i32, 1);
    until("the sync blocks", || node.disk.has_blocked(&stuck_log).then_some(()));
    assert_eq!(error_of(node.send(1, TOPIC, free as i32, 1)), 0);
}

#[test]
fn followers_get_a_record_before_the_leaders_sync_and_the_producer_waits_for_it() {
    let node = Hanging::start();
    node.cluster.until_created(Some(2), synced(placed_topic(TOPIC, 1, &[1, 2, 3])));
    node.until_served(1, TOPIC, 0);
    let bytes_of = |id| {
        let dirs = ["", "-second"].map(|suffix| node.cluster.dir().join(format!("node-{id}{suffix}/{TOPIC}-0")));
        dirs.iter().filter_map(|dir| dir.join(format!("{:020}.log", 0)).metadata().ok()).map(|file| file.len()).max()
    };
    let before = bytes_of(1);

    node.disk.hang(&node.log_dir_of(TOPIC, 0), Calls::Syncs);
    let producer = node.send(1, TOPIC, 0, -1);
    until("the followers have the record", || (bytes_of(2) > before && bytes_of(3) > before).then_some(()));
    assert_eq!(error_of(producer), ResponseError::NotLeaderOrFollower.code(), "its leader has never synced it");
}

/// The fetcher itself synced `partition.metadata` before a partition's first records.
#[test]
fn the_first_append_of_a_follower_does_not_hold_up_its_other_partitions() {
    let node = Hanging::start();
    node.create("new", 1, &[2, 1]);
    // Its `min.insync.replicas` needs both. It gets the other log dir, which never counts as hanging.
    node.cluster.create_topic(&[2, 1]);
    let new_log = node.log_dir_of("new", 0).join("new-0");
    assert!(!new_log.starts_with(node.log_dir_of(TOPIC, 0)));
    node.until_served(2, TOPIC, 0);

    node.disk.hang(&new_log, Calls::Syncs);
    until("the leader accepts", || (error_of(node.send(2, "new", 0, 1)) == 0).then_some(()));
    until("the sync blocks", || node.disk.has_blocked(&new_log).then_some(()));
    node.until_served(2, TOPIC, 0);
    let bytes = || new_log.join(format!("{:020}.log", 0)).metadata().unwrap().len();
    assert_eq!(bytes(), 0);

    node.disk.resume();
    until("the follower has the record", || (bytes() > 0).then_some(()));
}

/// The disk of the metadata log keeps the broker from all later metadata, so only the answer to a heartbeat tells it that it is fenced.
#[test]
fn a_broker_that_cannot_act_on_metadata_stops_leading() {
    let node = Hanging::start();
    node.lead();

    node.disk.hang(&node.cluster.dir().join("node-1-metadata"), Calls::All);
    node.create("missed", 1, &[2]);
    node.cluster.until_in_sync(&[2, 3]);
    until("it knows no leader", || {
        (partition_of(node.cluster.call(1, ApiKey::Metadata, 12, &about_the_topic())?)?.leader_id == -1).then_some(())
    });
    until("it acknowledges nothing", || (error_of(node.send(1, TOPIC, 0, 1)) != 0).then_some(()));

    node.disk.resume();
    node.cluster.until_in_sync(&[1, 2, 3]);
}
