//! AlterClientQuotas (key 49): sets and removes quotas (KIP-546). Each entity succeeds or fails independently.
//!
//! Order of checks, as in `ClientQuotaControlManager`: duplicates, entity types and names, their combination, keys and
//! values. A duplicate entity gets an error, but its first change is made. The handler checks that a host name
//! resolves.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::alter_client_quotas_request::OpData;
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use super::response::{ApiError, check_record_count, text};
use super::{Context, Decision, Response};
use crate::config_def::ConfigType;
use crate::image::MetadataImage;
use crate::quota::{EntityName, QuotaEntity, QuotaKind, QuotaValue};
use crate::record::{ClientQuotaRecord, Record};

/// An entity as a client wrote it: names by type.
type Parts<'a> = BTreeMap<&'a str, Option<&'a str>>;

pub(super) fn decide(context: &Context<'_>, request: &AlterClientQuotasRequest) -> Decision {
    let mut records = Vec::new();
    let mut outcomes: BTreeMap<Parts<'_>, (BTreeSet<&str>, _)> = BTreeMap::new();
    for entry in &request.entries {
        let parts: Parts<'_> =
            entry.entity.iter().map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
        // As in Kafka with ZooKeeper, an entity may have one entry for each key.
        let (keys, outcome) = outcomes.entry(parts.clone()).or_insert((BTreeSet::new(), Ok(())));
        if !entry.ops.iter().all(|change| keys.insert(&change.key)) {
            *outcome = Err(duplicate(&parts));
        } else if outcome.is_ok() {
            *outcome = alter(context.image, &parts, &entry.ops).map(|made| records.extend(made));
        }
    }
    let whole = check_record_count(records.len());
    if request.validate_only || whole.is_err() {
        records.clear();
    }
    let entries =
        outcomes.into_iter().map(|(parts, (_, outcome))| entry_result(parts, whole.clone().and(outcome))).collect();
    let response = AlterClientQuotasResponse::default().with_entries(entries);
    Decision { records, response: Response::AlterClientQuotas(response) }
}

fn alter(image: &MetadataImage, parts: &Parts<'_>, changes: &[OpData]) -> Result<Vec<Record>, ApiError> {
    let entity = entity_of(parts)?;
    let fits_entity = |kind: &QuotaKind| (*kind == QuotaKind::ConnectionRate) == entity.ip.is_some();
    let mut records = Vec::new();
    for change in changes {
        let (kind, value) = match QuotaKind::from_key(&change.key).filter(fits_entity) {
            None if change.remove => continue,
            None => return Err(ApiError::invalid_request(format!("Invalid configuration key {}", change.key))),
            Some(kind) if change.remove => (kind, None),
            Some(kind) => (kind, Some(value_of(kind, change.value)?)),
        };
        if image.client_quotas.get(&entity, kind) != value {
            records.push(Record::ClientQuota(ClientQuotaRecord { entity: entity.clone(), kind, value }));
        }
    }
    Ok(records)
}

fn entity_of(parts: &Parts<'_>) -> Result<QuotaEntity, ApiError> {
    if parts.is_empty() {
        return Err(ApiError::invalid_request("Invalid empty client quota entity"));
    }
    let mut entity = QuotaEntity::default();
    for (entity_type, name) in parts {
        let Some(part) = entity.part_mut(entity_type) else {
            return Err(ApiError::invalid_request(format!("Unhandled client quota entity type: {entity_type}")));
        };
        if *name == Some("") {
            return Err(ApiError::invalid_request(format!("Empty {entity_type} not supported")));
        }
        *part = Some(EntityName::new(*name));
    }
    if entity.ip.is_some() && parts.len() > 1 {
        // The missing space is Kafka's.
        let message = "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId";
        return Err(ApiError::invalid_request(message));
    }
    Ok(entity)
}

fn value_of(kind: QuotaKind, value: f64) -> Result<QuotaValue, ApiError> {
    let key = kind.key();
    Err(ApiError::invalid_request(match kind.value_type() {
        _ if !value.is_finite() => format!("Quota {key} must be a finite number"),
        _ if value <= 0.0 => format!("Quota {key} must be greater than 0"),
        ConfigType::Int if value > f64::from(i32::MAX) => format!("Proposed value for {key} is too large for an INT."),
        ConfigType::Long if value > i64::MAX as f64 => format!("Proposed value for {key} is too large for a LONG."),
        ConfigType::Int | ConfigType::Long if value.fract() > 1e-6 => format!("{key} cannot be a fractional value."),
        _ => return Ok(QuotaValue(value)),
    }))
}

fn duplicate(parts: &Parts<'_>) -> ApiError {
    let parts: Vec<_> =
        parts.iter().map(|(entity_type, name)| format!("{entity_type}={}", name.unwrap_or("null"))).collect();
    ApiError::invalid_request(format!("Ignoring duplicate entity ClientQuotaEntity(entries={{{}}})", parts.join(", ")))
}

fn entry_result(parts: Parts<'_>, outcome: Result<(), ApiError>) -> EntryData {
    let entity = parts.into_iter().map(|(entity_type, name)| {
        EntityData::default().with_entity_type(text(entity_type)).with_entity_name(name.map(text))
    });
    let result = EntryData::default().with_entity(entity.collect());
    match outcome {
        Ok(()) => result.with_error_message(None),
        Err(error) => result.with_error_code(error.code).with_error_message(error.message()),
    }
}
