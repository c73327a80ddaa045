//! The decisions in which Kafka's controller differs from Milena's. Pure.
//!
//! It reads no reports about logs. It keeps a replica eligible whose log dir is `LOST`, and elects the last leader whatever its log
//! holds. It unfences a broker that has not read its own fencing. Source: `ReplicationControlManager`, `BrokerHeartbeatManager`.
//!
//! Each change of a partition comes from [`change`]. Milena's code still decides topics, configs, producer ids, and the lists of a
//! reassignment. Kafka's lists differ only if a reassignment replaces a running one.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_partition_reassignments_request::ReassignablePartition;
use kafka_protocol::messages::alter_partition_reassignments_response::{
    ReassignablePartitionResponse, ReassignableTopicResponse,
};
use kafka_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, AlterPartitionRequest,
    AlterPartitionResponse, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerId, BrokerRegistrationRequest, BrokerRegistrationResponse, ElectLeadersRequest,
    ElectLeadersResponse, alter_partition_request, alter_partition_response,
};
use milena_metadata::image::{BrokerRegistration, TopicsImage};
use milena_metadata::reassignment::Reassignment;
use milena_metadata::record::{BrokerRegistrationChangeRecord, PartitionChangeRecord};
use milena_metadata::{Context, Decision, MetadataImage, Operation, PartitionRegistration, Record, Response};
use uuid::Uuid;

use super::election::{Event, Partition, change};

const STALE: i16 = ResponseError::StaleBrokerEpoch.code();

pub(super) fn decide(context: &Context<'_>, operation: Operation) -> Decision {
    let (image, mut records) = (context.image, Vec::new());
    let response = match operation {
        Operation::RegisterBroker { version, request } => return register(context, version, request),
        Operation::BrokerHeartbeat { request, .. } => {
            Response::BrokerHeartbeat(heartbeat(image, &request, &mut records))
        }
        Operation::AssignReplicasToDirs { request, .. } => {
            Response::AssignReplicasToDirs(assign(image, &request, &mut records))
        }
        Operation::AlterPartition { request, .. } => Response::AlterPartition(alter_all(image, &request, &mut records)),
        Operation::ElectLeaders { request, .. } => {
            records = elect(image, &request);
            Response::ElectLeaders(ElectLeadersResponse::default())
        }
        Operation::AlterPartitionReassignments { request, .. } => {
            Response::AlterPartitionReassignments(reassign_all(image, &request, &mut records))
        }
        other => return milena_metadata::decide(context, other),
    };
    Decision { records, response }
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = Partition<'_>> {
    image.topics.iter().flat_map(|topic| topic.partitions.iter().map(|(index, it)| (topic.id, *index, &**it)))
}

fn registration(image: &MetadataImage, id: BrokerId, epoch: i64) -> Option<&BrokerRegistration> {
    image.brokers.get(id.0).map(|broker| &**broker).filter(|broker| broker.epoch == epoch)
}

/// The changes of all partitions that the event of a broker concerns.
fn changes(image: &MetadataImage, event: Event<'static>) -> impl Iterator<Item = Record> {
    let concerned = partitions(image).filter(move |(.., partition)| match event {
        Event::Leaves(id) => partition.isr.contains(&id),
        Event::HasCrashed(id) => partition.isr.contains(&id) || partition.elr.contains(&id),
        _ => !partition.has_leader(),
    });
    concerned.filter_map(move |partition| change(image, partition, event)).map(Record::PartitionChange)
}

fn change_broker(image: &MetadataImage, id: i32, set: impl FnOnce(&mut BrokerRegistrationChangeRecord)) -> Record {
    let mut record = BrokerRegistrationChangeRecord::new(id, image.brokers.get(id).expect("it has registered").epoch);
    set(&mut record);
    Record::BrokerRegistrationChange(record)
}

pub(super) fn fence(image: &MetadataImage, id: i32) -> Vec<Record> {
    changes(image, Event::Leaves(id)).chain([change_broker(image, id, |it| it.fenced = 1)]).collect()
}

fn register(context: &Context<'_>, version: i16, request: BrokerRegistrationRequest) -> Decision {
    let (image, id) = (context.image, request.broker_id.0);
    let earlier = image.brokers.get(id).filter(|it| it.incarnation_id != request.incarnation_id);
    let has_crashed =
        image.features.elr_enabled() && earlier.is_some_and(|it| it.epoch != request.previous_broker_epoch);

    // A feature that Kafka does not know has the level 0, and the broker must support that level.
    if request.features.iter().any(|it| it.min_supported_version > image.features.level(it.name.as_str())) {
        let response = BrokerRegistrationResponse::default().with_error_code(ResponseError::UnsupportedVersion.code());
        return Decision { records: Vec::new(), response: Response::RegisterBroker(response) };
    }

    // Without topics, Milena's decision runs no election.
    let without_topics = MetadataImage { topics: TopicsImage::default(), ..image.clone() };
    let context = Context { image: &without_topics, ..*context };
    let mut decision = milena_metadata::decide(&context, Operation::RegisterBroker { version, request });
    if earlier.is_some() && !decision.records.is_empty() {
        decision
            .records
            .splice(..0, changes(image, if has_crashed { Event::HasCrashed(id) } else { Event::Leaves(id) }));
    }
    decision
}

fn heartbeat(
    image: &MetadataImage,
    request: &BrokerHeartbeatRequest,
    records: &mut Vec<Record>,
) -> BrokerHeartbeatResponse {
    let Some(broker) = registration(image, request.broker_id, request.broker_epoch) else {
        return BrokerHeartbeatResponse::default().with_error_code(STALE);
    };
    let (id, is_caught_up) = (broker.id, request.current_metadata_offset >= broker.epoch);
    let leads = partitions(image).any(|(.., partition)| partition.leader == id);
    let stops = request.want_shut_down || (broker.in_controlled_shutdown && !broker.fenced);
    let is_fenced = request.want_fence || if broker.fenced { stops || !is_caught_up } else { stops && !leads };

    if is_fenced && !broker.fenced {
        records.extend(fence(image, id));
    } else if !is_fenced && broker.fenced {
        records.push(change_broker(image, id, |it| it.fenced = -1));
        records.extend(changes(image, Event::Returns(id)));
    } else if !is_fenced && stops && !broker.in_controlled_shutdown {
        records.push(change_broker(image, id, |it| it.in_controlled_shutdown = 1));
        records.extend(changes(image, Event::Leaves(id)));
    }
    assert!(request.offline_log_dirs.is_empty(), "no simulated disk fails");

    let response = BrokerHeartbeatResponse::default().with_is_caught_up(is_caught_up).with_is_fenced(is_fenced);
    response.with_should_shut_down(is_fenced && stops)
}

/// Both records of a partition are decided with the log dirs as they were before the request.
fn assign(
    image: &MetadataImage,
    request: &AssignReplicasToDirsRequest,
    records: &mut Vec<Record>,
) -> AssignReplicasToDirsResponse {
    let Some(broker) = registration(image, request.broker_id, request.broker_epoch) else {
        return AssignReplicasToDirsResponse::default().with_error_code(STALE);
    };
    for directory in &request.directories {
        let named =
            directory.topics.iter().flat_map(|it| it.partitions.iter().map(|row| (it.topic_id, row.partition_index)));
        for (topic_id, index) in named {
            let Some(partition) = image.topics.partition_by_id(topic_id, index) else { continue };
            let Some(position) = partition.replicas.iter().position(|id| *id == broker.id) else { continue };
            let place = (topic_id, index, &**partition);

            let mut assigned = change(image, place, Event::DirectoryAssigned);
            if partition.directories[position] != directory.id {
                let record = assigned.get_or_insert_with(|| PartitionChangeRecord::new(topic_id, index));
                record.directories.get_or_insert_with(|| partition.directories.clone())[position] = directory.id;
            }
            let is_offline = !broker.has_online_directory(directory.id);
            let left = is_offline.then(|| change(image, place, Event::Leaves(broker.id))).flatten();
            records.extend(assigned.into_iter().chain(left).map(Record::PartitionChange));
        }
    }
    AssignReplicasToDirsResponse::default()
}

fn alter_all(
    image: &MetadataImage,
    request: &AlterPartitionRequest,
    records: &mut Vec<Record>,
) -> AlterPartitionResponse {
    if registration(image, request.broker_id, request.broker_epoch).is_none() {
        return AlterPartitionResponse::default().with_error_code(STALE);
    }
    let topics = request.topics.iter().map(|topic| {
        let rows = topic.partitions.iter().map(|wanted| {
            let row = alter_partition_response::PartitionData::default().with_partition_index(wanted.partition_index);
            match alter(image, request.broker_id.0, (topic.topic_id, wanted), records) {
                Ok(partition) => row
                    .with_leader_id(partition.leader.into())
                    .with_leader_epoch(partition.leader_epoch)
                    .with_isr(partition.isr.iter().copied().map(BrokerId).collect())
                    .with_leader_recovery_state(partition.leader_recovery_state)
                    .with_partition_epoch(partition.partition_epoch),
                Err(error) => row.with_error_code(error.code()),
            }
        });
        alter_partition_response::TopicData::default().with_topic_id(topic.topic_id).with_partitions(rows.collect())
    });
    AlterPartitionResponse::default().with_topics(topics.collect())
}

/// It ignores Milena's tags, and lets a replica without a log dir join the ISR.
fn alter(
    image: &MetadataImage,
    leader: i32,
    (topic_id, wanted): (Uuid, &alter_partition_request::PartitionData),
    records: &mut Vec<Record>,
) -> Result<PartitionRegistration, ResponseError> {
    let (index, isr) = (wanted.partition_index, &wanted.new_isr_with_epochs);
    let partition = image.topics.partition_by_id(topic_id, index).ok_or(ResponseError::UnknownTopicId)?;
    let is_eligible = |replica: &alter_partition_request::BrokerState| {
        image
            .brokers
            .get(replica.broker_id.0)
            .is_some_and(|it| it.is_active() && [-1, it.epoch].contains(&replica.broker_epoch))
    };
    assert!(
        wanted.leader_epoch <= partition.leader_epoch && wanted.partition_epoch <= partition.partition_epoch,
        "broker {leader} acts on metadata that is not committed"
    );
    let checks = [
        (wanted.leader_epoch == partition.leader_epoch, ResponseError::FencedLeaderEpoch),
        (leader == partition.leader, ResponseError::InvalidRequest),
        (wanted.partition_epoch == partition.partition_epoch, ResponseError::InvalidUpdateVersion),
        (isr.iter().all(is_eligible), ResponseError::IneligibleReplica),
    ];
    checks.into_iter().try_for_each(|(holds, error)| holds.then_some(()).ok_or(error))?;

    let isr: Vec<i32> = isr.iter().map(|replica| replica.broker_id.0).collect();
    let record = change(image, (topic_id, index, partition), Event::IsrAltered(&isr, wanted.leader_recovery_state));
    let after = record.as_ref().map_or_else(|| PartitionRegistration::clone(partition), |it| partition.merge(it));
    records.extend(record.map(Record::PartitionChange));
    if after.leader == leader { Ok(after) } else { Err(ResponseError::NewLeaderElected) }
}

/// An unclean election takes the first replica that is online.
fn elect(image: &MetadataImage, request: &ElectLeadersRequest) -> Vec<Record> {
    let election = if request.election_type == 0 { Event::PreferredElection } else { Event::UncleanElection };
    let is_wanted = |(topic_id, index, partition): &Partition<'_>| {
        let is_needed = if election == Event::PreferredElection {
            !partition.has_preferred_leader()
        } else {
            !partition.has_leader()
        };
        let name = image.topics.by_id(*topic_id).map(|topic| &*topic.name);
        let mut named = request.topic_partitions.iter().flatten();
        is_needed
            && (request.topic_partitions.is_none()
                || named.any(|it| Some(it.topic.as_str()) == name && it.partitions.contains(index)))
    };
    let elected = partitions(image).filter(is_wanted).filter_map(|place| change(image, place, election));
    elected.map(Record::PartitionChange).collect()
}

fn reassign_all(
    image: &MetadataImage,
    request: &AlterPartitionReassignmentsRequest,
    records: &mut Vec<Record>,
) -> AlterPartitionReassignmentsResponse {
    let mut topics = Vec::new();
    for topic in &request.topics {
        let mut rows = Vec::new();
        for wanted in &topic.partitions {
            let mut row = ReassignablePartitionResponse::default().with_partition_index(wanted.partition_index);
            match reassign(image, topic.name.as_str(), wanted) {
                Ok(record) => records.extend(record.map(Record::PartitionChange)),
                Err(error) => row.error_code = error.code(),
            }
            rows.push(row);
        }
        topics.push(ReassignableTopicResponse::default().with_name(topic.name.clone()).with_partitions(rows));
    }
    AlterPartitionReassignmentsResponse::default().with_responses(topics)
}

fn reassign(
    image: &MetadataImage,
    name: &str,
    wanted: &ReassignablePartition,
) -> Result<Option<PartitionChangeRecord>, ResponseError> {
    let topic = image.topics.by_name(name).ok_or(ResponseError::UnknownTopicOrPartition)?;
    let partition = topic.partitions.get(&wanted.partition_index).ok_or(ResponseError::UnknownTopicOrPartition)?;

    let target = match &wanted.replicas {
        Some(replicas) if replicas.iter().all(|id| image.brokers.get(id.0).is_some()) => {
            Reassignment::to(partition, &replicas.iter().map(|id| id.0).collect::<Vec<_>>())
        }
        None if !partition.is_reassigning() => return Err(ResponseError::NoReassignmentInProgress),
        // A cancellation needs an original replica in the ISR.
        None if partition.isr.iter().any(|id| !partition.adding_replicas.contains(id)) => {
            Reassignment::cancelled(partition).0
        }
        _ => return Err(ResponseError::InvalidReplicaAssignment),
    };
    Ok(change(image, (topic.id, wanted.partition_index, partition), Event::Reassigned(&target)))
}
