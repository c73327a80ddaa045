//! Metadata (key 3): brokers, topics, partitions and their leaders, as the clients of one listener see them.
//!
//! Versions 0-13: v1 controller, v4 auto-creation flag, v8 authorized operations, v9 flexible, v10 topic ids, v12 by
//! id (KIP-516), v13 top-level error. Source: `KafkaApis.handleTopicMetadataRequest`, `KRaftMetadataCache`.
//!
//! As in Kafka, a topic that the request creates is returned with an error ([`unready`]). The topic exists when the
//! response is sent, so the client's next request finds it. The response waits while a leader that has just stopped is
//! being replaced (`departed`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse};
use milena_metadata::image::{MetadataImage, PartitionRegistration, TopicImage};
use tokio::time::Instant;
use uuid::Uuid;

use super::context::Context;
use super::support::audit::deny_creation;
use super::support::endpoints::{endpoint, some_alive_broker};
use super::support::permission::{OnCluster, OnTopic};
use super::support::throttling::mutation_payer;
use super::support::wire::{text, topic_name};
use milena_metadata::decide::{is_internal, validate_topic_name};

/// The value of authorized operations that were not requested.
const NOT_REQUESTED: i32 = i32::MIN;
/// First flexible version.
const FLEXIBLE: i16 = 9;
/// A response with more partitions takes milliseconds to build, so it is built outside the threads that serve
/// connections.
const PARTITIONS_INLINE_MAX: usize = 2_000;

pub(super) async fn handle(
    context: &Context<'_>,
    request: MetadataRequest,
    describe_topic: OnTopic,
    create_any: OnCluster,
    create: OnTopic,
    describe_cluster: OnCluster,
) -> MetadataResponse {
    if context.version < 12
        && request.topics.iter().flatten().any(|topic| topic.name.is_none() || !topic.topic_id.is_nil())
    {
        return refuse_all(&request, ResponseError::InvalidRequest);
    }
    let mut requested = RequestedTopics::of(context, &request);
    let node = context.node;
    // A client that has lost a leader names its topics in the request.
    let names_topics = request.topics.as_ref().is_some_and(|topics| !topics.is_empty());
    let has_produced = context.connection.state.has_produced.load(Ordering::Relaxed);
    let may_have_lost_leader = names_topics && has_produced && node.controller.has_company();
    let leads = |broker| requested.is_led_by(&node.image(), broker);
    node.departed.before_metadata(may_have_lost_leader, node.replicas.changes(), leads).await;

    let image = context.node.image();
    let mut denied = Vec::new();
    if let RequestedTopics::Names(names) = &mut requested {
        denied.extend(names.extract_if(.., |name| describe_topic.check(context, name).is_err()));
        if request.allow_auto_topic_creation && node.settings().auto_create_topics_enable {
            let may_create = |name: &str| {
                create_any.allows(context)
                    || create.check(context, name).inspect_err(|_| deny_creation(context, name)).is_ok()
            };
            denied.extend(names.extract_if(.., |name| image.topics.by_name(name).is_none() && !may_create(name)));
            create_missing(context, &image, names).await;
        }
    }
    let describe_topics = || requested.describe_all(context, &image, describe_topic);
    let mut topics = if requested.partition_count(&image) > PARTITIONS_INLINE_MAX {
        node.replicas.host().workers.compute(describe_topics).await
    } else {
        describe_topics()
    };
    if request.include_topic_authorized_operations {
        for topic in &mut topics {
            let Some(name) = &topic.name else { continue };
            topic.topic_authorized_operations = OnTopic::authorized_operations(context, name);
        }
    }
    let denial = unnamed(ResponseError::TopicAuthorizationFailed);
    topics.extend(denied.iter().map(|name| denial.clone().with_name(Some(topic_name(name)))));

    let is_last = !topics.is_empty() && image.brokers.alive().next().is_none();
    let departed = node.departed.still_named(names_topics, is_last.then_some(node.id), Instant::now());
    let named = image.brokers.iter().filter(|broker| !broker.fenced || departed.contains(&broker.id));
    let brokers = named.filter_map(|broker| endpoint(context, broker)).map(|broker| {
        MetadataResponseBroker::default()
            .with_node_id(broker.id)
            .with_host(broker.host)
            .with_port(broker.port)
            .with_rack(broker.rack)
    });
    let mut response = MetadataResponse::default()
        .with_brokers(brokers.collect())
        .with_cluster_id(Some(text(&context.node.cluster_id)))
        .with_controller_id(some_alive_broker(&image, context.correlation_id))
        .with_topics(topics);
    if request.include_cluster_authorized_operations && (8..=10).contains(&context.version) {
        response.cluster_authorized_operations = describe_cluster.authorized_operations(context);
    }
    response
}

enum RequestedTopics {
    All,
    Names(Vec<String>),
    Ids(BTreeSet<Uuid>),
}

impl RequestedTopics {
    fn of(context: &Context<'_>, request: &MetadataRequest) -> Self {
        let Some(topics) = &request.topics else { return Self::All };
        if topics.is_empty() && context.version == 0 {
            return Self::All;
        }
        // One id in the list switches to ids: entries with only a name are dropped.
        if topics.iter().any(|topic| !topic.topic_id.is_nil()) {
            return Self::Ids(topics.iter().map(|topic| topic.topic_id).filter(|id| !id.is_nil()).collect());
        }
        let mut seen = BTreeSet::new();
        let names = topics.iter().filter_map(|topic| topic.name.as_ref()).map(|name| name.to_string());
        Self::Names(names.filter(|name| seen.insert(name.clone())).collect())
    }

    /// The topics of the response. Names are already authorized; ids and the list of all topics are authorized here.
    fn describe_all(
        &self,
        context: &Context<'_>,
        image: &MetadataImage,
        permission: OnTopic,
    ) -> Vec<MetadataResponseTopic> {
        let describe_one = |topic: &Arc<TopicImage>| describe(context, image, topic);
        match self {
            Self::All => {
                image.topics.iter().filter(|topic| permission.allows(context, &topic.name)).map(describe_one).collect()
            }
            Self::Names(names) => {
                // Kafka returns the existing topics first, then the missing ones.
                let found = names.iter().filter_map(|name| image.topics.by_name(name));
                let lost = names.iter().filter(|name| image.topics.by_name(name).is_none());
                found.map(describe_one).chain(lost.map(|name| missing(context, name))).collect()
            }
            Self::Ids(ids) => {
                let find = |id| {
                    let topic = image.topics.by_id(id).ok_or(ResponseError::UnknownTopicId)?;
                    permission.check(context, &topic.name).map(|()| describe_one(topic))
                };
                ids.iter().map(|id| find(*id).unwrap_or_else(|error| unnamed(error).with_topic_id(*id))).collect()
            }
        }
    }

    /// The requested topics that exist.
    fn topics<'a>(&'a self, image: &'a MetadataImage) -> Box<dyn Iterator<Item = &'a Arc<TopicImage>> + 'a> {
        match self {
            Self::All => Box::new(image.topics.iter()),
            Self::Names(names) => Box::new(names.iter().filter_map(|name| image.topics.by_name(name))),
            Self::Ids(ids) => Box::new(ids.iter().filter_map(|id| image.topics.by_id(*id))),
        }
    }

    fn partition_count(&self, image: &MetadataImage) -> usize {
        self.topics(image).map(|topic| topic.partitions.len()).sum()
    }

    /// Whether a broker leads a partition of a requested topic.
    fn is_led_by(&self, image: &MetadataImage, broker: i32) -> bool {
        self.topics(image).any(|topic| topic.partitions.values().any(|partition| partition.leader == broker))
    }
}

fn refuse_all(request: &MetadataRequest, error: ResponseError) -> MetadataResponse {
    let topics = request.topics.iter().flatten().map(|topic| {
        // Versions below 12 cannot encode a null name.
        let name = topic.name.clone().unwrap_or_default();
        MetadataResponseTopic::default()
            .with_error_code(error.code())
            .with_name(Some(name))
            .with_topic_id(topic.topic_id)
            .with_topic_authorized_operations(NOT_REQUESTED)
    });
    MetadataResponse::default()
        .with_topics(topics.collect())
        .with_controller_id(BrokerId(-1))
        .with_error_code(error.code())
}

/// Creates the missing topics. If that fails, the client repeats its request.
async fn create_missing(context: &Context<'_>, image: &MetadataImage, names: &[String]) {
    let missing: Vec<String> = names
        .iter()
        .filter(|name| validate_topic_name(name).is_ok() && image.topics.by_name(name).is_none())
        .cloned()
        .collect();
    if !missing.is_empty() {
        let audit = super::support::audit::begin(context, crate::audit::AutoCreation::ACTION);
        context.node.create_topics_automatically(missing, context.sender(), mutation_payer(context), Some(audit)).await;
    }
}

/// A topic entry with only an error code.
fn unnamed(error: ResponseError) -> MetadataResponseTopic {
    MetadataResponseTopic::default().with_error_code(error.code()).with_name(None)
}

/// The error for a topic that has just been created. Kafka with ZooKeeper returned LEADER_NOT_AVAILABLE, and only that
/// error makes kafkajs and ruby-kafka retry. These clients send no flexible version.
fn unready(version: i16) -> ResponseError {
    if version < FLEXIBLE { ResponseError::LeaderNotAvailable } else { ResponseError::UnknownTopicOrPartition }
}

/// The entry for a topic that did not exist when the request arrived.
fn missing(context: &Context<'_>, name: &str) -> MetadataResponseTopic {
    let error = if validate_topic_name(name).is_err() {
        ResponseError::InvalidTopicException
    } else if context.node.image().topics.by_name(name).is_some() {
        unready(context.version)
    } else {
        ResponseError::UnknownTopicOrPartition
    };
    MetadataResponseTopic::default()
        .with_error_code(error.code())
        .with_name(Some(topic_name(name)))
        .with_is_internal(is_internal(name))
}

fn describe(context: &Context<'_>, image: &MetadataImage, topic: &TopicImage) -> MetadataResponseTopic {
    let partitions =
        topic.partitions.iter().map(|(index, partition)| describe_partition(context, image, *index, partition));
    let mut described = MetadataResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_is_internal(is_internal(&topic.name))
        .with_partitions(partitions.collect());
    if context.version >= 10 {
        described.topic_id = topic.id;
    }
    described
}

fn describe_partition(
    context: &Context<'_>,
    image: &MetadataImage,
    index: i32,
    partition: &PartitionRegistration,
) -> MetadataResponsePartition {
    // This broker may know that it is fenced before its metadata shows that.
    let has_resigned = |id| id == context.node.id && context.node.replicas.host().mandate.is_fenced_since(image.offset);
    let leader = image.brokers.get(partition.leader).filter(|broker| !broker.fenced && !has_resigned(broker.id));
    let error = match leader {
        None => Some(ResponseError::LeaderNotAvailable),
        Some(broker) if endpoint(context, broker).is_none() && context.version >= 6 => {
            Some(ResponseError::ListenerNotFound)
        }
        Some(broker) if endpoint(context, broker).is_none() => Some(ResponseError::LeaderNotAvailable),
        Some(_) => None,
    };

    // Version 0 names only the replicas that the client can reach, and reports an error if that leaves one out.
    let is_named = |id: &i32| {
        context.version > 0
            || image.brokers.get(*id).is_some_and(|broker| !broker.fenced && endpoint(context, broker).is_some())
    };
    let named = |ids: &[i32]| ids.iter().copied().filter(is_named).map(BrokerId).collect::<Vec<_>>();
    let replicas = named(&partition.replicas);
    let lacks_replica = (replicas.len() < partition.replicas.len()).then_some(ResponseError::ReplicaNotAvailable);

    let mut described = MetadataResponsePartition::default()
        .with_error_code(error.or(lacks_replica).as_ref().map_or(0, ResponseError::code))
        .with_partition_index(index)
        .with_leader_id(BrokerId(if error.is_none() { partition.leader } else { -1 }))
        .with_replica_nodes(replicas)
        .with_isr_nodes(named(&partition.isr));
    if context.version >= 5 {
        described.offline_replicas = partition
            .replicas
            .iter()
            .filter(|id| image.brokers.is_replica_offline(partition, **id))
            .map(|id| BrokerId(*id))
            .collect();
    }
    if context.version >= 7 {
        described.leader_epoch = partition.leader_epoch;
    }
    described
}
