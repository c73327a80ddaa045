//! Partitions with three replicas on three processes, some of which are killed or stand still.
#![expect(clippy::unwrap_used, reason = "the helpers of a test may panic, too")]

mod aged;
#[expect(dead_code, reason = "each test program uses another part of the client")]
#[path = "../client/mod.rs"]
mod client;
mod confirmed_plans;
mod coordinators;
mod damaged;
mod degraded;
mod earlier;
mod empty_responses;
mod fetchers;
mod format_6;
mod former;
mod hanging;
mod hints;
mod impostors;
mod killed_clusters;
mod long_link;
mod lost;
mod lost_majority;
mod lost_markers;
mod mirrored_losses;
mod misrouted;
mod moves;
mod old_logs;
mod outage_table;
mod outages;
mod pauses;
mod quorum;
mod ranked;
mod rebuilt;
mod recovered;
mod refilled;
mod restored;
mod restored_topics;
mod returned;
mod scrubbed;
mod sequences;
#[path = "../operations/small_disk.rs"]
mod small_disk;
#[expect(dead_code, reason = "each test program uses another part of it")]
#[path = "../support/mod.rs"]
mod support;
mod threads;
mod tiered;
mod waits;

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ApiKey, BrokerId, CreateTopicsRequest,
    CreateTopicsResponse, DeleteRecordsRequest, DeleteRecordsResponse, DescribeQuorumRequest, DescribeQuorumResponse,
    FetchRequest, FetchResponse, IncrementalAlterConfigsResponse, MetadataRequest, MetadataResponse, ProduceRequest,
    ProduceResponse, UnregisterBrokerRequest, UnregisterBrokerResponse, describe_quorum_request,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_metadata::image::ConfigResourceType;
use milena_protocol::record_batch::batches;
use milena_protocol::records::{BatchBuilder, records};
use milena_test_nodes::{Nodes, Voters, until};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use crate::client::requests::{config_change, produce_to};
use crate::client::{Client, topic_name};

const TOPIC: &str = "t";
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// Nodes with the requests of these tests.
struct Cluster(Nodes);

impl Deref for Cluster {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.0
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Nodes {
        &mut self.0
    }
}

impl Cluster {
    fn start() -> Self {
        Self::start_with("")
    }

    /// Each broker is in a rack of its own. `keys` are lines of all their files, in which `DIR` stands for the first log dir.
    fn start_with(keys: &str) -> Self {
        let mut cluster = Self::configure(keys);
        // A topic that is created while its first replica is still fenced gets another leader.
        cluster.start_all();
        cluster
    }

    fn configure(keys: &str) -> Self {
        let selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
        let mut nodes = support::nodes(3, Voters::Fixed, selector);
        for id in 1..=3 {
            let keys = keys.replace("DIR", nodes.log_dir(id).to_str().unwrap());
            nodes.set(id, &format!("broker.rack=rack-{id}\n{keys}"));
        }
        Self(nodes)
    }

    /// Sends `STOP` or `CONT` to these nodes.
    fn signal_all(&self, signal: &str, ids: &[i32]) {
        for id in ids {
            self.signal(*id, signal);
        }
    }

    /// No file of this node may become longer, which is to it as a full disk. `None` for as long as it likes.
    fn limit_files(&self, id: i32, bytes: Option<u64>) {
        let pid = Pid::from_raw(self.pid(id).cast_signed()).unwrap();
        let limits = getrlimit(Resource::Fsize);
        prlimit(Some(pid), Resource::Fsize, Rlimit { current: bytes, maximum: limits.maximum }).unwrap();
    }

    /// The active controller, as this node knows it.
    fn controller_of(&self, id: i32) -> Option<i32> {
        let partitions = vec![describe_quorum_request::PartitionData::default()];
        let topic = describe_quorum_request::TopicData::default().with_topic_name(topic_name("__cluster_metadata"));
        let request = DescribeQuorumRequest::default().with_topics(vec![topic.with_partitions(partitions)]);
        let quorum: DescribeQuorumResponse = self.call(id, ApiKey::DescribeQuorum, 1, &request)?;
        Some(quorum.topics[0].partitions[0].leader_id.0).filter(|leader| *leader > 0)
    }

    fn log_of(&self, id: i32, partition: i32) -> PathBuf {
        self.log_dir(id).join(format!("{TOPIC}-{partition}"))
    }

    /// Asks a broker; `None` if it is not there, or goes before it answers.
    fn call<T: Encodable, R: Decodable>(&self, id: i32, key: ApiKey, version: i16, request: &T) -> Option<R> {
        // A partition without a leader names broker -1.
        let address = self.ids().contains(&id).then(|| self.address(id))?;
        let mut client = Client::try_to_connect(address).ok()?;
        client.try_to_send(key, version, request).ok()?;
        client.try_to_receive(key, version).ok()
    }

    /// Asks whoever answers.
    fn ask_any<T: Encodable, R: Decodable>(&self, key: ApiKey, version: i16, request: &T) -> Option<R> {
        self.running().into_iter().find_map(|id| self.call(id, key, version, request))
    }

    fn create_topic(&self, replicas: &[i32]) {
        let config = CreatableTopicConfig::default()
            .with_name(StrBytes::from_static_str("min.insync.replicas"))
            .with_value(Some(StrBytes::from_static_str("2")));
        self.until_created(None, placed_topic(TOPIC, 1, replicas).with_configs(vec![config]));
    }

    fn create_partitions(&self, name: &str, count: i32, replicas: &[i32]) {
        self.until_created(None, placed_topic(name, count, replicas));
    }

    /// Asks one node, or any, until it creates the topic. It refuses while a replica's broker is not registered.
    fn until_created(&self, asked: Option<i32>, topic: CreatableTopic) {
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);
        until("the topic is created", || {
            let created: CreateTopicsResponse = match asked {
                Some(id) => self.call(id, ApiKey::CreateTopics, 7, &request)?,
                None => self.ask_any(ApiKey::CreateTopics, 7, &request)?,
            };
            (created.topics[0].error_code == 0).then_some(())
        });
    }

    fn reassign(&self, replicas: &[i32]) {
        let replicas = replicas.iter().map(|id| BrokerId(*id)).collect();
        let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(Some(replicas));
        let topic = ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(60_000).with_topics(vec![topic]);
        until("the brokers take part", || {
            let answer: AlterPartitionReassignmentsResponse =
                self.ask_any(ApiKey::AlterPartitionReassignments, 0, &request)?;
            (answer.responses[0].partitions[0].error_code == 0).then_some(())
        });
    }

    /// Sets or removes a config of the topic, or of all brokers.
    fn alter_config(&self, resource: ConfigResourceType, key: &'static str, value: Option<&'static str>) {
        let name = if resource == ConfigResourceType::Topic { TOPIC } else { "" };
        let request = config_change(resource, name, key, value);
        until("the config is altered", || {
            let answer: IncrementalAlterConfigsResponse = self.ask_any(ApiKey::IncrementalAlterConfigs, 1, &request)?;
            (answer.responses[0].error_code == 0).then_some(())
        });
    }

    fn partition(&self) -> Option<MetadataResponsePartition> {
        partition_of(self.ask_any(ApiKey::Metadata, 12, &about_the_topic())?)
    }

    /// Waits until these replicas, and no others, are in sync, and all of them say so: one may not have heard of the last change.
    fn until_in_sync(&self, expected: &[i32]) -> MetadataResponsePartition {
        until("the replicas are in sync", || {
            let told =
                expected.iter().map(|id| partition_of(self.call(*id, ApiKey::Metadata, 12, &about_the_topic())?));
            let told: Vec<MetadataResponsePartition> = told.collect::<Option<_>>()?;
            let are_in_sync = told.iter().all(|partition| {
                let mut isr: Vec<i32> = partition.isr_nodes.iter().map(|id| id.0).collect();
                isr.sort_unstable();
                isr == expected && partition.leader_id.0 >= 0 && partition.leader_epoch == told[0].leader_epoch
            });
            told.into_iter().next().filter(|_| are_in_sync)
        })
    }

    /// Sends a record with `acks=all` until somebody acknowledges it. Returns its offset.
    fn produce(&self, value: &str) -> i64 {
        self.produce_with(-1, value)
    }

    fn produce_with(&self, acks: i16, value: &str) -> i64 {
        let request = produce_request(BatchBuilder::new(), acks, value);
        until("the record is acknowledged", || {
            let leader = self.partition()?.leader_id.0;
            let answer: ProduceResponse = self.call(leader, ApiKey::Produce, 9, &request)?;
            let row = &answer.responses[0].partition_responses[0];
            (row.error_code == 0).then_some(row.base_offset)
        })
    }

    /// The leader's records, by offset.
    fn read_all(&self) -> BTreeMap<i64, String> {
        until("the leader answers", || self.served(self.partition()?.leader_id.0, TOPIC)?.ok()).into_iter().collect()
    }
}

/// A topic whose partitions all have these replicas.
fn placed_topic(name: &str, partitions: i32, replicas: &[i32]) -> CreatableTopic {
    let assignment = |index| {
        let replicas = replicas.iter().map(|id| BrokerId(*id)).collect();
        CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(replicas)
    };
    let topic =
        CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(-1).with_replication_factor(-1);
    topic.with_assignments((0..partitions).map(assignment).collect())
}

fn produce_request(mut batch: BatchBuilder, acks: i16, value: &str) -> ProduceRequest {
    batch.append(1_700_000_000_000, None, Some(value.as_bytes()), []);
    produce_to(TOPIC, 0, acks, batch.build().unwrap().freeze()).with_timeout_ms(5_000)
}

fn about_the_topic() -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(topic_name(TOPIC)));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

fn partition_of(metadata: MetadataResponse) -> Option<MetadataResponsePartition> {
    metadata.topics.into_iter().next()?.partitions.into_iter().next()
}

#[test]
fn what_is_acknowledged_survives_the_death_of_its_leaders() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    let mut acknowledged = BTreeMap::new();
    for round in 0..3 {
        let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
        for number in 0..20 {
            if number == 10 {
                cluster.kill(leader);
            }
            let value = format!("{round}-{number}");
            acknowledged.insert(cluster.produce(&value), value);
        }
        let others: Vec<i32> = (1..=3).filter(|id| *id != leader).collect();
        assert_ne!(cluster.until_in_sync(&others).leader_id.0, leader);
        cluster.launch(leader);
    }
    cluster.until_in_sync(&[1, 2, 3]);
    let found = cluster.read_all();
    assert_eq!(acknowledged.len(), 60);
    for (offset, value) in &acknowledged {
        assert_eq!(found.get(offset), Some(value), "at offset {offset}");
    }
}

/// A process that stands still keeps its connections. Its fetch of a partition without news waited at the leader, which had
/// forgotten how far the replica was, and neither said anything more.
#[test]
fn a_broker_that_stood_still_is_in_sync_again_though_nobody_writes() {
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.signal(3, "STOP");
    cluster.until_in_sync(&[1, 2]);
    cluster.signal(3, "CONT");
    cluster.until_in_sync(&[1, 2, 3]);
}

/// Producers were refused until there was room, though two other brokers had all records.
#[test]
fn others_lead_while_the_disk_of_a_broker_is_full() {
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    cluster.produce("before");
    let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
    // The metadata log needs less, and this record more in any segment.
    cluster.limit_files(leader, Some(512 << 10));
    cluster.produce(&"x".repeat(900_000));
    assert_ne!(cluster.partition().unwrap().leader_id.0, leader);

    cluster.limit_files(leader, None);
    cluster.until_in_sync(&[1, 2, 3]);
}

/// The metadata still had the partition in the log dir that was gone, so the new disk stayed without it. Once each disk was
/// replaced, there is nothing but copies.
#[test]
fn a_broker_with_an_empty_disk_copies_its_partitions() {
    let mut cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    let offset = cluster.produce("kept");
    for id in 1..=3 {
        cluster.until_in_sync(&[1, 2, 3]);
        cluster.kill(id);
        std::fs::remove_dir_all(cluster.log_dir(id)).unwrap();
        cluster.launch(id);
        // Its old self may count as in sync until the controller has noticed its end.
        until("the log is copied", || cluster.log_of(id, 0).exists().then_some(()));
    }
    cluster.until_in_sync(&[1, 2, 3]);
    assert_eq!(cluster.read_all().get(&offset).map(String::as_str), Some("kept"));
}

fn fetch_request(offset: i64, rack: &'static str, max_wait_ms: i32) -> FetchRequest {
    let partition =
        FetchPartition::default().with_partition(0).with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
    FetchRequest::default()
        .with_max_wait_ms(max_wait_ms)
        .with_min_bytes(1)
        .with_rack_id(StrBytes::from_static_str(rack))
        .with_topics(vec![FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition])])
}

/// The followers' requests wait at the leader for longer than this test has patience: they hear of a moved high watermark only because
/// a consumer waits for it.
#[test]
fn a_consumer_reads_from_the_replica_in_its_rack() {
    let mut cluster = Cluster::start_with(
        "replica.fetch.wait.max.ms=600000\nreplica.socket.timeout.ms=600000\nreplica.lag.time.max.ms=600000\n",
    );
    cluster.create_topic(&[1, 2, 3]);
    let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
    let (near, rack) = if leader == 2 { (3, "rack-3") } else { (2, "rack-2") };
    let ask = |cluster: &Cluster, id, request: &FetchRequest| {
        let answer: FetchResponse = cluster.call(id, ApiKey::Fetch, 11, request)?;
        Some(answer.responses[0].partitions[0].clone())
    };
    let preferred = |cluster: &Cluster, expected: i32| {
        until("the leader says where to read", || {
            let row = ask(cluster, leader, &fetch_request(0, rack, 0))?;
            (row.preferred_read_replica.0 == expected).then_some(row)
        })
    };
    preferred(&cluster, near);
    let elsewhere = ask(&cluster, leader, &fetch_request(0, "elsewhere", 0)).unwrap();
    assert_eq!(elsewhere.preferred_read_replica.0, -1);

    let mut consumer = Client::connect(cluster.address(near));
    for round in 0..3 {
        consumer.send(ApiKey::Fetch, 11, &fetch_request(round, rack, 600_000));
        assert_eq!(cluster.produce("a"), round);
        let answer: FetchResponse = consumer.receive(ApiKey::Fetch, 11);
        let row = &answer.responses[0].partitions[0];
        assert_eq!((row.error_code, row.high_watermark), (0, round + 1));
        assert!(row.records.as_ref().is_some_and(|records| !records.is_empty()));
    }
    let not_yet = ask(&cluster, near, &fetch_request(100, rack, 0)).unwrap();
    assert_eq!(not_yet.error_code, ResponseError::OffsetNotAvailable.code());

    cluster.kill(near);
    assert!(preferred(&cluster, -1).records.is_some_and(|records| !records.is_empty()), "the leader serves it");
    cluster.launch(near);
    preferred(&cluster, near);
}

/// It stayed in sync for as long as nobody wrote: the leader sent consumers there, who got nothing but errors, and it could be
/// elected. One that led kept its leadership.
#[test]
fn a_replica_with_a_damaged_log_neither_stays_in_sync_nor_leads() {
    for leads in [false, true] {
        let mut cluster = Cluster::start();
        cluster.create_topic(&[1, 2, 3]);
        // On a busy machine a Produce may time out and be sent again, so the log may have more than three records.
        _ = ["a", "b", "c"].map(|value| cluster.produce(value));
        cluster.until_in_sync(&[1, 2, 3]);
        let written = cluster.read_all();
        cluster.stop(1);
        let segment = cluster.log_of(1, 0).join("00000000000000000000.log");
        let mut bytes = std::fs::read(&segment).unwrap();
        // The value of the first record.
        let position = milena_protocol::record_batch::size_at_start(&bytes).unwrap() - 2;
        bytes[position] ^= 1;
        std::fs::write(&segment, bytes).unwrap();
        cluster.launch(1);
        let leader = cluster.until_in_sync(&[1, 2, 3]).leader_id.0;
        if leads {
            cluster.kill(leader);
            until("broker 1 leads", || (cluster.partition()?.leader_id == 1).then_some(()));
            cluster.launch(leader);
            cluster.until_in_sync(&[1, 2, 3]);
        }

        let ask = |cluster: &Cluster, id| {
            let answer: FetchResponse = cluster.call(id, ApiKey::Fetch, 11, &fetch_request(0, "rack-1", 0))?;
            Some(answer.responses[0].partitions[0].clone())
        };
        until("a reader finds the damage", || {
            (ask(&cluster, 1)?.error_code == ResponseError::KafkaStorageError.code()).then_some(())
        });
        let leader = cluster.until_in_sync(&[2, 3]).leader_id.0;
        until("the leader serves its consumers itself", || {
            let row = ask(&cluster, leader)?;
            (row.preferred_read_replica == -1 && row.records.is_some_and(|records| !records.is_empty())).then_some(())
        });
        assert_eq!(cluster.read_all(), written);

        cluster.stop(1);
        std::fs::remove_dir_all(cluster.log_of(1, 0)).unwrap();
        cluster.launch(1);
        cluster.until_in_sync(&[1, 2, 3]);
    }
}

/// A controller that was deposed with a client's request under way used to answer it with NOT_CONTROLLER. Kafka's brokers ask
/// the next controller, and clients do not know that error.
#[test]
fn a_client_is_not_told_that_its_broker_was_deposed_as_controller() {
    const NEW_TOPIC: &str = "under-way";
    let cluster = Cluster::start();
    cluster.create_topic(&[1, 2, 3]);
    let deposed = until("there is a controller", || cluster.controller_of(1));
    let others: Vec<i32> = (1..=3).filter(|id| *id != deposed).collect();
    let address = cluster.address(deposed);
    let mut client = Client::try_to_connect(address).unwrap();
    let topic =
        CreatableTopic::default().with_name(topic_name(NEW_TOPIC)).with_num_partitions(1).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(60_000);

    cluster.signal_all("STOP", &others);
    client.try_to_send(ApiKey::CreateTopics, 7, &request).unwrap();
    // On a busy machine it may have noticed before that nobody hears it: then it proposes nothing, and asks the next one.
    let proposes = || {
        let files = std::fs::read_dir(cluster.log_dir(deposed).join("milena-metadata")).unwrap();
        let has_topic = |bytes: Vec<u8>| bytes.windows(NEW_TOPIC.len()).any(|part| part == NEW_TOPIC.as_bytes());
        files.flatten().any(|file| std::fs::read(file.path()).is_ok_and(has_topic))
    };
    let give_up = Instant::now() + Duration::from_secs(1);
    while !proposes() && Instant::now() < give_up {
        std::thread::sleep(Duration::from_millis(20));
    }
    cluster.signal_all("STOP", &[deposed]);
    cluster.signal_all("CONT", &others);
    until("the others elect", || cluster.controller_of(others[0]).filter(|leader| *leader != deposed));
    cluster.signal_all("CONT", &[deposed]);

    let answer: CreateTopicsResponse = client.try_to_receive(ApiKey::CreateTopics, 7).unwrap();
    // The next controller may find the topic that the deposed one has made.
    assert!([0, TOPIC_ALREADY_EXISTS].contains(&answer.topics[0].error_code), "{:?}", answer.topics[0]);
}

#[test]
fn an_unregistered_broker_registers_again_and_gets_its_leadership_back() {
    let mut cluster = Cluster::start_with("leader.imbalance.check.interval.seconds=1");
    cluster.create_topic(&[1, 2, 3]);
    cluster.until_in_sync(&[1, 2, 3]);
    cluster.stop(1);
    assert_ne!(cluster.until_in_sync(&[2, 3]).leader_id.0, 1);
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(1));
    until("the registration is gone", || {
        let answer: UnregisterBrokerResponse = cluster.ask_any(ApiKey::UnregisterBroker, 0, &request)?;
        (answer.error_code == ResponseError::BrokerIdNotRegistered.code()).then_some(())
    });
    cluster.launch(1);
    until("the preferred replica leads", || cluster.partition().filter(|partition| partition.leader_id.0 == 1));
}
