//! BrokerRegistration (key 62): a broker has started.
//!
//! Source: `ClusterControlManager.registerBroker`. A new incarnation gets a new epoch and begins fenced. A repeated
//! request of the same incarnation keeps its epoch and its state. The earlier incarnation first loses its leaderships.
//! Its shutdown counts as clean if the request names its epoch as the previous broker epoch. Otherwise its replicas
//! also stop being eligible.
//!
//! A broker that is not fenced counts as alive: another incarnation has to wait until its session has expired. An
//! incarnation on the same disk need not wait, because the controller refuses it before this decision while the earlier
//! process runs. Nor does the successor of an Apache Kafka. Absent: the check of the cluster id, which the caller
//! knows.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerRegistrationRequest, BrokerRegistrationResponse};

use crate::image::{BrokerRegistration, MetadataImage};
use crate::record::{BrokerEndpoint, BrokerFeature, Record, RegisterBrokerRecord};
use crate::{LOST_DIRECTORY, MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};

use super::leadership::{BrokerEvent, partition_changes};
use super::{Context, Decision, Response};

pub(super) fn decide(context: &Context<'_>, request: &BrokerRegistrationRequest) -> Decision {
    let decision = |records, response| Decision { records, response: Response::RegisterBroker(response) };
    match register(context, request) {
        Ok((records, epoch)) => decision(records, BrokerRegistrationResponse::default().with_broker_epoch(epoch)),
        Err(error) => {
            let response = BrokerRegistrationResponse::default().with_error_code(error.code()).with_broker_epoch(-1);
            decision(Vec::new(), response)
        }
    }
}

fn register(context: &Context<'_>, request: &BrokerRegistrationRequest) -> Result<(Vec<Record>, i64), ResponseError> {
    let image = context.image;
    let id = request.broker_id.0;
    check(image, context.node_id, request)?;

    let mut records = Vec::new();
    let mut record = RegisterBrokerRecord {
        broker_id: id,
        is_migrating_zk_broker: false,
        incarnation_id: request.incarnation_id,
        broker_epoch: context.next_offset,
        end_points: request
            .listeners
            .iter()
            .map(|listener| BrokerEndpoint {
                name: listener.name.as_str().into(),
                host: listener.host.as_str().into(),
                port: listener.port,
                security_protocol: listener.security_protocol,
            })
            .collect(),
        features: request
            .features
            .iter()
            .map(|feature| BrokerFeature {
                name: feature.name.as_str().into(),
                min_supported_version: feature.min_supported_version,
                max_supported_version: feature.max_supported_version,
            })
            .collect(),
        rack: request.rack.as_ref().map(|rack| Arc::from(rack.as_str())),
        fenced: true,
        in_controlled_shutdown: false,
        log_dirs: request.log_dirs.clone(),
        cordoned_log_dirs: None,
    };
    if let Some(existing) = image.brokers.get(id) {
        if existing.incarnation_id == request.incarnation_id {
            record.broker_epoch = existing.epoch;
            record.fenced = existing.fenced;
            record.in_controlled_shutdown = existing.in_controlled_shutdown;
            record.cordoned_log_dirs.clone_from(&existing.cordoned_log_dirs);
        } else if existing.epoch != request.previous_broker_epoch {
            records.extend(partition_changes(context, BrokerEvent::StoppedUncleanly(id)));
        } else if !existing.fenced || image.is_left_by_kafka(existing) {
            // A fenced broker is only in the ISRs of partitions without a leader, and may lead those.
            records.extend(partition_changes(context, BrokerEvent::Leave(&[id])));
        }
    }
    let epoch = record.broker_epoch;
    records.push(Record::RegisterBroker(record));
    Ok((records, epoch))
}

/// Whether the controller `node_id` would accept this registration as the replacement of an earlier incarnation, which
/// is then dead.
pub fn replaces_incarnation(image: &MetadataImage, node_id: i32, request: &BrokerRegistrationRequest) -> bool {
    image.brokers.get(request.broker_id.0).is_some_and(|existing| existing.incarnation_id != request.incarnation_id)
        && check(image, node_id, request).is_ok()
}

fn check(image: &MetadataImage, node_id: i32, request: &BrokerRegistrationRequest) -> Result<(), ResponseError> {
    // The deciding node's own broker can only be a successor: it registers from the process that decides.
    let id = request.broker_id.0;
    let of_milena = image.brokers.get(id).filter(|existing| !image.is_left_by_kafka(existing));
    if id != node_id && of_milena.is_some_and(|existing| is_duplicate(existing, request)) {
        return Err(ResponseError::DuplicateBrokerRegistration);
    }
    check_directories(image, request)?;
    check_features(image, request)
}

/// Whether another broker with this id is alive, on other disks.
fn is_duplicate(existing: &BrokerRegistration, request: &BrokerRegistrationRequest) -> bool {
    existing.incarnation_id != request.incarnation_id
        && existing.is_active()
        && !existing.log_dirs.iter().any(|dir| request.log_dirs.contains(dir))
}

/// Checks that there is a directory, and that no directory is a duplicate, has a reserved id, or belongs to another
/// broker.
fn check_directories(image: &MetadataImage, request: &BrokerRegistrationRequest) -> Result<(), ResponseError> {
    let dirs = &request.log_dirs;
    let reserved = [UNASSIGNED_DIRECTORY, LOST_DIRECTORY, MIGRATING_DIRECTORY];
    let is_twice = |(index, dir)| dirs.iter().take(index).any(|earlier| earlier == dir);
    let is_taken =
        |dir| image.brokers.iter().any(|broker| broker.id != request.broker_id.0 && broker.log_dirs.contains(dir));
    let refused = dirs.is_empty()
        || dirs.iter().any(|dir| reserved.contains(dir))
        || dirs.iter().enumerate().any(is_twice)
        || dirs.iter().any(is_taken);
    if refused { Err(ResponseError::InvalidRegistration) } else { Ok(()) }
}

/// Checks that the broker supports every finalized feature level.
fn check_features(image: &MetadataImage, request: &BrokerRegistrationRequest) -> Result<(), ResponseError> {
    let serves = |name: &str, level: i16| {
        request.features.iter().any(|feature| {
            feature.name.as_str() == name
                && (feature.min_supported_version..=feature.max_supported_version).contains(&level)
        })
    };
    if image.features.iter().all(|(name, level)| serves(name, level)) {
        Ok(())
    } else {
        Err(ResponseError::UnsupportedVersion)
    }
}
