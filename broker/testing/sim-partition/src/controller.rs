//! The controller: the real decisions on one list of images, with sessions of brokers and failovers around them.
//!
//! A failover takes its time, and requests and answers of that time are lost: also those whose records were committed.
//! Afterwards every session is fresh. Of a broker's connections only the newest counts, as the first frame of a connection
//! between nodes promises: an AlterPartition that waited in an older one could otherwise happen after it was refused.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use kafka_protocol::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionRequest, BrokerHeartbeatRequest, BrokerId,
    BrokerRegistrationRequest, CreateTopicsRequest, ElectLeadersRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use milena_metadata::decide::{LogReports, bootstrap_records};
use milena_metadata::image::registered_features;
use milena_metadata::log_report::LogReport;
use milena_metadata::record::{PartitionChangeRecord, Record, Tier};
use milena_metadata::{Context, MetadataImage, Operation, PartitionRegistration, Response, decide};
use milena_partition_core::{AlterPartition, AlterPartitionOutcome};
use milena_protocol::Timestamp;
use uuid::Uuid;

use crate::messages::{Address, Envelope, Image, Message};
use crate::planted::Planted;
use crate::profile::Profile;
use crate::world::{BROKERS, Event, World};

pub(crate) const TOPIC: &str = "topic";
const TICK_MS: i64 = 10;

fn text(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

/// The tier of the partition.
pub(crate) fn tier(image: &MetadataImage) -> Tier {
    image.topics.by_name(TOPIC).map_or(Tier::NONE, |topic| image.tiers.get(topic.id, 0))
}

#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) image: Arc<MetadataImage>,
    static_config: BTreeMap<String, String>,
    log_reports: LogReports,
    /// When each broker was last heard of.
    sessions: BTreeMap<i32, Timestamp>,
    /// Until then nobody is the active controller.
    away_until: Timestamp,
    connections: BTreeMap<Address, u64>,
    /// Images that the invariants have not seen yet.
    pub(crate) news: Vec<Arc<MetadataImage>>,
}

impl Controller {
    /// A cluster without brokers.
    pub(crate) fn new() -> Controller {
        let static_config = BTreeMap::new();
        let records = bootstrap_records(&static_config);
        let image = MetadataImage::empty().apply(&records, records.len() as i64 - 1, 1).0;
        Controller {
            image: Arc::new(image),
            static_config,
            log_reports: LogReports::default(),
            sessions: BTreeMap::new(),
            away_until: 0,
            connections: BTreeMap::new(),
            news: Vec::new(),
        }
    }

    pub(crate) fn partition(&self) -> Option<&PartitionRegistration> {
        self.image.topics.partition(TOPIC, 0).map(|partition| &**partition)
    }

    /// The one partition, on three of the brokers.
    pub(crate) fn create_topic(&mut self, profile: &Profile) {
        let config =
            |key, value: &str| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)));
        let mut configs = vec![config("min.insync.replicas", &profile.min_in_sync_replicas.to_string())];
        if profile.is_tiered {
            self.static_config.insert("remote.log.storage.system.enable".to_owned(), "true".to_owned());
            configs.push(config("remote.storage.enable", "true"));
        }

        let topic = CreatableTopic::default()
            .with_name(TopicName(text(TOPIC)))
            .with_num_partitions(1)
            .with_replication_factor(3)
            .with_configs(configs);
        let request = CreateTopicsRequest::default().with_timeout_ms(1).with_topics(vec![topic]);
        self.run(Operation::CreateTopics { version: 7, request });
        assert!(self.partition().is_some(), "the brokers can have a topic");
    }

    fn run(&mut self, operation: Operation) -> Response {
        self.log_reports.note(&self.image, &operation);
        let context = Context {
            image: &self.image,
            now: 0,
            next_offset: self.image.offset + 1,
            node_id: 1,
            controllers: &[1],
            voters: &[1],
            static_config: &self.static_config,
            seed: 1,
            log_reports: &self.log_reports,
            kraft_version: 1,
            kraft_refusal: None,
            controller_versions: &[],
        };
        let decision = decide(&context, operation);
        self.commit(&decision.records);
        decision.response
    }

    fn commit(&mut self, records: &[Record]) {
        if !records.is_empty() {
            let offset = self.image.offset + records.len() as i64;
            self.image = Arc::new(self.image.apply(records, offset, 1).0);
            self.news.push(Arc::clone(&self.image));
        }
    }

    pub(crate) fn fail_over(&mut self, until: Timestamp) {
        self.away_until = until;
        self.log_reports = LogReports::default();
    }

    pub(crate) fn on_tick(&mut self, world: &mut World) {
        world.after(TICK_MS, Event::ControllerTicks);
        if world.now < self.away_until {
            self.sessions.values_mut().for_each(|heard| *heard = self.away_until);
            return;
        }
        let silent: Vec<i32> = self
            .sessions
            .iter()
            .filter(|(_, heard)| world.now - **heard > world.profile.session_timeout_ms)
            .map(|(id, _)| *id)
            .collect();
        for id in silent {
            self.sessions.remove(&id);
            if let Some(broker_epoch) = self.image.brokers.get(id).map(|broker| broker.epoch) {
                self.run(Operation::FenceBroker { broker_id: id, broker_epoch });
            }
        }
        // Everybody is told again: an earlier message may be lost.
        self.tell(world);
    }

    /// Sends the newest image to every broker.
    pub(crate) fn tell(&self, world: &mut World) {
        for id in 1..=BROKERS as i32 {
            let image = Message::Metadata(Image(Arc::clone(&self.image)));
            // One connection each time: no loss is for ever, and older images may arrive after newer ones.
            let connection = world.next_connection();
            world.send(Address::Controller, Address::Broker(id), connection, image);
        }
    }

    pub(crate) fn on_message(&mut self, envelope: &Envelope, world: &mut World) {
        let newest = self.connections.entry(envelope.from).or_default();
        if world.now < self.away_until || envelope.connection < *newest {
            return;
        }
        *newest = envelope.connection;
        let Address::Broker(id) = envelope.from else { return };
        let before = self.image.offset;
        let answer = match &envelope.message {
            Message::Register { incarnation, previous_broker_epoch } => {
                self.register(id, *incarnation, *previous_broker_epoch, world)
            }
            Message::Heartbeat { broker_epoch, metadata_offset, wants_shut_down } => {
                self.heartbeat(id, *broker_epoch, *metadata_offset, *wants_shut_down, world.now)
            }
            Message::AlterPartition { broker_epoch, change } => self.alter_partition(id, *broker_epoch, change),
            Message::ReportLog { broker_epoch, report } => {
                let request = LogReport::request(id, *broker_epoch, std::slice::from_ref(report));
                self.run(Operation::AssignReplicasToDirs { version: 0, request });
                None
            }
            Message::ChangeTier(request) => {
                self.run(Operation::ChangeTier(**request));
                None
            }
            _ => None,
        };
        if self.image.offset != before {
            self.tell(world);
        }
        if let Some(answer) = answer {
            world.send(Address::Controller, envelope.from, envelope.connection, answer);
        }
    }

    fn register(&mut self, id: i32, incarnation: u128, previous: i64, world: &World) -> Option<Message> {
        let lives = self.sessions.contains_key(&id)
            && self
                .image
                .brokers
                .get(id)
                .is_some_and(|broker| broker.incarnation_id != Uuid::from_u128(incarnation) && broker.is_active());
        if world.profile.refuses_living_sessions && lives {
            return Some(Message::Registered { incarnation, broker_epoch: None });
        }
        let feature = |(name, min, max): &(&str, i16, i16)| {
            Feature::default().with_name(text(name)).with_min_supported_version(*min).with_max_supported_version(*max)
        };
        let listener = Listener::default().with_name(text("PLAINTEXT")).with_host(text("localhost")).with_port(9092);
        let request = BrokerRegistrationRequest::default()
            .with_broker_id(BrokerId(id))
            .with_cluster_id(text("cluster"))
            .with_incarnation_id(Uuid::from_u128(incarnation))
            .with_listeners(vec![listener])
            .with_features(registered_features().map(feature).collect())
            .with_log_dirs(vec![Uuid::from_u128(0x1000 + id as u128)])
            .with_previous_broker_epoch(previous);
        let Response::RegisterBroker(response) = self.run(Operation::RegisterBroker { version: 4, request }) else {
            return None;
        };
        assert_eq!(response.error_code, 0, "the registration is sound");
        self.sessions.insert(id, world.now);
        Some(Message::Registered { incarnation, broker_epoch: Some(response.broker_epoch) })
    }

    fn heartbeat(
        &mut self,
        id: i32,
        broker_epoch: i64,
        metadata_offset: i64,
        wants_shut_down: bool,
        now: Timestamp,
    ) -> Option<Message> {
        let request = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(id))
            .with_broker_epoch(broker_epoch)
            .with_current_metadata_offset(metadata_offset)
            .with_want_shut_down(wants_shut_down);
        let Response::BrokerHeartbeat(response) = self.run(Operation::BrokerHeartbeat { version: 1, request }) else {
            return None;
        };
        if response.error_code == 0 {
            self.sessions.insert(id, now);
        }
        Some(Message::HeartbeatAnswer { broker_epoch, should_shut_down: response.should_shut_down })
    }

    fn alter_partition(&mut self, id: i32, broker_epoch: i64, change: &AlterPartition) -> Option<Message> {
        let member = |replica: &milena_partition_core::InSyncReplica| {
            BrokerState::default().with_broker_id(BrokerId(replica.broker_id)).with_broker_epoch(replica.broker_epoch)
        };
        let topic_id = self.image.topics.by_name(TOPIC)?.id;
        let partition = PartitionData::default()
            .with_partition_index(0)
            .with_leader_epoch(change.leader_epoch)
            .with_partition_epoch(change.partition_epoch)
            .with_new_isr_with_epochs(change.new_isr.iter().map(member).collect());
        let request = AlterPartitionRequest::default()
            .with_broker_id(BrokerId(id))
            .with_broker_epoch(broker_epoch)
            .with_topics(vec![TopicData::default().with_topic_id(topic_id).with_partitions(vec![partition])]);
        let Response::AlterPartition(response) = self.run(Operation::AlterPartition { version: 3, request }) else {
            return None;
        };
        let answered = response.topics.first().and_then(|topic| topic.partitions.first());
        let outcome = match answered.map(|row| (row, ResponseError::try_from_code(row.error_code))) {
            Some((row, None)) => AlterPartitionOutcome::Committed {
                leader_epoch: row.leader_epoch,
                partition_epoch: row.partition_epoch,
                isr: row.isr.iter().map(|replica| replica.0).collect(),
            },
            Some((_, Some(ResponseError::IneligibleReplica))) => AlterPartitionOutcome::NotAttempted,
            Some((_, Some(ResponseError::NotController))) | None => AlterPartitionOutcome::Unknown,
            Some((_, Some(_))) => AlterPartitionOutcome::Superseded,
        };
        Some(Message::AlterPartitionAnswer { change: change.clone(), outcome })
    }

    /// The preferred leader is to lead, if it may.
    pub(crate) fn elect_preferred(&mut self, world: &mut World) {
        let before = self.image.offset;
        if world.has(Planted::ElectEligibleBesideInSync) {
            self.elect_eligible();
        }
        let topic = TopicPartitions::default().with_topic(TopicName(text(TOPIC))).with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_timeout_ms(1).with_topic_partitions(Some(vec![topic]));
        self.run(Operation::ElectLeaders { version: 2, request });
        if self.image.offset != before {
            self.tell(world);
        }
    }

    /// The replicas are to be on these brokers, or stay where they were before the reassignment that runs.
    pub(crate) fn reassign(&mut self, replicas: Option<Vec<i32>>, world: &mut World) {
        let before = self.image.offset;
        let replicas = replicas.map(|ids| ids.into_iter().map(BrokerId).collect());
        let partition = ReassignablePartition::default().with_partition_index(0).with_replicas(replicas);
        let topic = ReassignableTopic::default().with_name(TopicName(text(TOPIC))).with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_timeout_ms(1).with_topics(vec![topic]);
        self.run(Operation::AlterPartitionReassignments { version: 1, request });
        if self.image.offset != before {
            self.tell(world);
        }
    }

    /// The planted bug: an active preferred replica leads also if it is merely eligible.
    fn elect_eligible(&mut self) {
        let Some(topic) = self.image.topics.by_name(TOPIC) else { return };
        let Some(partition) = topic.partitions.get(&0) else { return };
        let preferred = partition.preferred_replica();
        if partition.elr.contains(&preferred) && self.image.brokers.is_active(preferred) {
            let mut change = PartitionChangeRecord::new(topic.id, 0);
            change.leader = preferred;
            change.isr = Some(vec![preferred]);
            change.eligible_leader_replicas =
                Some(partition.elr.iter().copied().filter(|replica| *replica != preferred).collect());
            self.commit(&[Record::PartitionChange(change)]);
        }
    }
}
