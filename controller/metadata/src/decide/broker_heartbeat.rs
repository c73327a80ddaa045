//! BrokerHeartbeat (key 63): a broker reports that it is alive, and whether it wants to be fenced or to shut down.
//!
//! Source: `BrokerHeartbeatManager.calculateNextBrokerState`. A fenced broker is unfenced once it has caught up. A
//! stopping broker is in controlled shutdown while it still leads, and is then fenced until it registers again. A
//! heartbeat that changes nothing writes no record. To have caught up, a broker needs the record that fenced it; Kafka
//! requires only its registration. The last in-sync replica of a partition is not fenced at its own request.
//!
//! Absent: session timeouts. The controller tracks them, and [`fence`] handles their expiry.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use uuid::Uuid;

use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::{BrokerRegistrationChangeRecord, Record};

use super::leadership::{BrokerEvent, partition_changes, partition_changes_where};
use super::{Context, Decision, Response};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    ControlledShutdown,
    ShutdownNow,
}

pub(super) fn decide(context: &Context<'_>, request: &BrokerHeartbeatRequest) -> Decision {
    let decision = |records, response| Decision { records, response: Response::BrokerHeartbeat(response) };
    let Some(broker) = current_registration(context.image, request.broker_id.0, request.broker_epoch) else {
        let code = ResponseError::StaleBrokerEpoch.code();
        return decision(Vec::new(), BrokerHeartbeatResponse::default().with_error_code(code));
    };
    let caught_up = request.current_metadata_offset >= context.image.brokers.offset_to_reach(broker);
    let present = match broker {
        _ if broker.fenced => State::Fenced,
        _ if broker.in_controlled_shutdown => State::ControlledShutdown,
        _ => State::Unfenced,
    };
    let stopping = request.want_shut_down || broker.in_controlled_shutdown;
    let next = next_state(context.image, present, request, stopping, caught_up);
    let mut records = directories_offline(context, broker, &request.offline_log_dirs);
    if next != present {
        records.extend(match next {
            State::Unfenced => unfence(context, broker),
            State::ControlledShutdown => begin_controlled_shutdown(context, broker),
            State::ShutdownNow if present == State::Fenced => Vec::new(),
            State::Fenced | State::ShutdownNow => fence_records(context, &[broker]),
        });
    }
    let response = BrokerHeartbeatResponse::default()
        .with_is_caught_up(caught_up)
        .with_is_fenced(matches!(next, State::Fenced | State::ShutdownNow))
        .with_should_shut_down(next == State::ShutdownNow);
    decision(records, response)
}

/// Fences brokers whose sessions have expired, each given with its epoch. Skips a broker that is already fenced or has
/// another epoch.
pub(super) fn fence(context: &Context<'_>, brokers: &[(i32, i64)]) -> Decision {
    let registered = brokers.iter().filter_map(|(id, epoch)| current_registration(context.image, *id, *epoch));
    let unfenced: Vec<_> = registered.filter(|broker| !broker.fenced).collect();
    let records = if unfenced.is_empty() { Vec::new() } else { fence_records(context, &unfenced) };
    Decision { records, response: Response::FenceBroker }
}

/// Sets the broker's cordoned log dirs, which take no new replicas. Does nothing if the broker has another epoch by
/// now.
pub(super) fn cordon(context: &Context<'_>, broker_id: i32, broker_epoch: i64, cordoned: Vec<Uuid>) -> Decision {
    let records = match current_registration(context.image, broker_id, broker_epoch) {
        Some(broker) if broker.cordoned_log_dirs.as_deref().unwrap_or_default() != cordoned => {
            let mut change = BrokerRegistrationChangeRecord::new(broker.id, broker.epoch);
            change.cordoned_log_dirs = Some(cordoned);
            vec![Record::BrokerRegistrationChange(change)]
        }
        _ => Vec::new(),
    };
    Decision { records, response: Response::CordonLogDirs }
}

pub(super) fn current_registration(image: &MetadataImage, id: i32, epoch: i64) -> Option<&BrokerRegistration> {
    image.brokers.get(id).map(|broker| &**broker).filter(|broker| broker.epoch == epoch)
}

/// A broker that began a controlled shutdown stays `stopping` until it registers again.
fn next_state(
    image: &MetadataImage,
    present: State,
    request: &BrokerHeartbeatRequest,
    stopping: bool,
    caught_up: bool,
) -> State {
    let leads = || {
        let id = request.broker_id.0;
        image.topics.iter().any(|topic| topic.partitions.values().any(|partition| partition.leader == id))
    };
    match present {
        State::Fenced if stopping => State::ShutdownNow,
        State::Fenced if !request.want_fence && caught_up => State::Unfenced,
        State::Unfenced if request.want_fence && request.want_shut_down => State::ShutdownNow,
        // If several disks fill up together, each broker expects the others to take over. So the last in-sync replica
        // stays.
        State::Unfenced if request.want_fence && image.topics.stay_available_without(request.broker_id.0) => {
            State::Fenced
        }
        State::Unfenced if request.want_shut_down && leads() => State::ControlledShutdown,
        State::Unfenced if request.want_shut_down => State::ShutdownNow,
        State::ControlledShutdown if !leads() => State::ShutdownNow,
        stays => stays,
    }
}

fn unfence(context: &Context<'_>, broker: &BrokerRegistration) -> Vec<Record> {
    let mut change = BrokerRegistrationChangeRecord::new(broker.id, broker.epoch);
    change.fenced = -1;
    let mut records = vec![Record::BrokerRegistrationChange(change)];
    records.extend(partition_changes(context, BrokerEvent::Returns(broker.id)));
    records
}

fn fence_records(context: &Context<'_>, brokers: &[&BrokerRegistration]) -> Vec<Record> {
    let ids: Vec<i32> = brokers.iter().map(|broker| broker.id).collect();
    let mut records = partition_changes(context, BrokerEvent::Leave(&ids));
    for broker in brokers {
        let mut change = BrokerRegistrationChangeRecord::new(broker.id, broker.epoch);
        change.fenced = 1;
        records.push(Record::BrokerRegistrationChange(change));
    }
    records
}

fn begin_controlled_shutdown(context: &Context<'_>, broker: &BrokerRegistration) -> Vec<Record> {
    let mut change = BrokerRegistrationChangeRecord::new(broker.id, broker.epoch);
    change.in_controlled_shutdown = 1;
    let mut records = vec![Record::BrokerRegistrationChange(change)];
    records.extend(partition_changes(context, BrokerEvent::Leave(&[broker.id])));
    records
}

/// Removes newly failed log directories from the broker's registration, and moves the leadership of their partitions
/// away.
fn directories_offline(context: &Context<'_>, broker: &BrokerRegistration, offline: &[Uuid]) -> Vec<Record> {
    let newly: Vec<_> = broker.log_dirs.iter().copied().filter(|dir| offline.contains(dir)).collect();
    if newly.is_empty() {
        return Vec::new();
    }
    let mut records = partition_changes_where(context, BrokerEvent::Leave(&[broker.id]), |partition| {
        partition.directory(broker.id).is_some_and(|dir| newly.contains(&dir))
    });
    let online: Vec<_> = broker.log_dirs.iter().copied().filter(|dir| !newly.contains(dir)).collect();
    if !online.is_empty() {
        let mut change = BrokerRegistrationChangeRecord::new(broker.id, broker.epoch);
        change.log_dirs = online;
        records.push(Record::BrokerRegistrationChange(change));
    }
    records
}
