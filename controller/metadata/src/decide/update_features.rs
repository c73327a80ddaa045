//! UpdateFeatures (key 57): raises or lowers feature levels. All updates of a request succeed or fail together.
//!
//! Versions 0-2: v0 can only upgrade (Kafka ignores its `allow_downgrade`), v1 adds the type of the change and
//! validate_only, v2 returns no results per feature. As in `FeatureControlManager`, one invalid update fails all of
//! them with one top-level error. Order of checks: the type, a negative level, the levels that this controller, the
//! brokers and the other controllers support, the direction, the restrictions of `metadata.version` and
//! `kraft.version`.
//!
//! `kraft.version` has no record here: the quorum stores it, and raises it before this decision if
//! [`raises_kraft_version`] is true.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use kafka_protocol::protocol::StrBytes;

use crate::image::{
    ConfigResourceType, ELIGIBLE_LEADER_REPLICAS_VERSION, FeaturesImage, GUARD_LEVEL, KRAFT_VERSION, METADATA_VERSION,
    MILENA_VERSION, MIN_INSYNC_REPLICAS, SUPPORTED_FEATURES,
};
use crate::record::{ConfigRecord, FeatureLevelRecord, Record};

use super::response::ApiError;
use super::{Context, Decision, Response, min_isr};

const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The lowest `metadata.version` with eligible leader replicas: 4.0-IV1.
const ELR_METADATA_VERSION: i16 = 23;
/// The levels of `metadata.version` that change the metadata. A cluster cannot go back below them (`MetadataVersion`).
const METADATA_CHANGES: [i16; 10] = [8, 11, 13, 14, 15, 17, 23, 30, 32, 33];

/// The levels that a member of the quorum supports. Controllers do not register: they name their
/// levels whenever they connect to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ControllerVersions {
    /// Its `node.id`.
    pub node_id: i32,
    /// The lowest and the highest level of `milena.version`; `None` if the active controller has not heard from it.
    pub supported: Option<(i16, i16)>,
}

/// Whether the request upgrades `kraft.version` to 1.
pub fn raises_kraft_version(version: i16, request: &UpdateFeaturesRequest) -> bool {
    request.feature_updates.iter().any(|update| {
        let is_upgrade = version == 0 || update.upgrade_type == UPGRADE;
        update.feature.as_str() == KRAFT_VERSION && is_upgrade && update.max_version_level == 1
    })
}

pub(super) fn decide(context: &Context<'_>, version: i16, request: &UpdateFeaturesRequest) -> Decision {
    let mut records = Vec::new();
    let mut error = None;
    for update in &request.feature_updates {
        match update_one(context, version, update)
            .and_then(|changes| check_dependencies(context, request, update, changes))
        {
            Ok(changes) => records.extend(changes),
            Err(refusal) => {
                error = Some(refusal);
                break;
            }
        }
    }
    let mut response = UpdateFeaturesResponse::default().with_error_message(None);
    if let Some(error) = error {
        records.clear();
        let text = error.message.as_deref().unwrap_or_default();
        let message = format!("The update failed for all features since the following feature had an error: {text}");
        response.error_code = error.code;
        response.error_message = Some(StrBytes::from_string(message));
    } else if version <= 1 {
        let result = |update: &FeatureUpdateKey| {
            UpdatableFeatureResult::default()
                .with_feature(update.feature.clone())
                .with_error_code(0)
                .with_error_message(Some(StrBytes::from_static_str("NONE")))
        };
        response.results = request.feature_updates.iter().map(result).collect();
    }
    if request.validate_only && version >= 1 {
        records.clear();
    }
    Decision { records, response: Response::UpdateFeatures(response) }
}

fn update_one(context: &Context<'_>, version: i16, update: &FeatureUpdateKey) -> Result<Vec<Record>, ApiError> {
    let name = update.feature.as_str();
    let level = update.max_version_level;
    let refuse = |reason: String| {
        let message = format!("Invalid update version {level} for feature {name}. {reason}");
        Err(ApiError::new(ResponseError::InvalidUpdateVersion, message))
    };
    let upgrade_type = if version == 0 { UPGRADE } else { update.upgrade_type };
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&upgrade_type) {
        return refuse("The controller does not support the given upgrade type.".to_owned());
    }
    if level < 0 {
        return refuse("A feature version cannot be less than 0.".to_owned());
    }
    if let Some(reason) = reason_not_supported(context, name, level) {
        return refuse(reason);
    }
    let present = if name == KRAFT_VERSION { context.kraft_version } else { context.image.features.level(name) };
    // An operator requests the guard with an upgrade to `GUARD_LEVEL`, even if the present level is higher.
    let level =
        if (name, level, upgrade_type) == (MILENA_VERSION, GUARD_LEVEL, UPGRADE) { level.max(present) } else { level };
    if level < present && upgrade_type == UPGRADE {
        let reason = "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                      unsafe downgrade.";
        return refuse(reason.to_owned());
    }
    if level > present && upgrade_type != UPGRADE {
        return refuse("Can't downgrade to a newer version.".to_owned());
    }
    // Only an operator's request enables the guard. A new cluster has the level without it.
    let guard = (name == MILENA_VERSION && !context.image.is_guarded).then_some(Record::Guard);
    if level == present {
        return Ok(Vec::from_iter(guard));
    }
    if name == KRAFT_VERSION {
        return match context.kraft_refusal {
            _ if level < present => refuse("Can't downgrade the version of this feature.".to_owned()),
            Some(reason) => Err(ApiError::new(ResponseError::InvalidUpdateVersion, reason)),
            // The level can be raised; this request only validates that.
            None => Ok(Vec::new()),
        };
    }
    if name == MILENA_VERSION && level < present {
        return refuse(
            "This feature cannot be downgraded, because the metadata log may already contain records that \
            only the current level supports."
                .to_owned(),
        );
    }
    if name == MILENA_VERSION
        && let Some(reason) =
            context.controller_versions.iter().find_map(|controller| controller.reason_lacking_level(level))
    {
        return refuse(reason);
    }
    if name == METADATA_VERSION && METADATA_CHANGES.iter().any(|change| level < *change && *change <= present) {
        // The log may have records of the higher version, and a lower version cannot represent all their fields.
        let reason = if upgrade_type == UNSAFE_DOWNGRADE {
            "Unsafe metadata downgrade is not supported in this version."
        } else {
            "Refusing to perform the requested downgrade because it might delete metadata information."
        };
        let message = format!("Unsupported metadata.version downgrade from {present} to {level}. {reason}");
        return Err(ApiError::new(ResponseError::InvalidUpdateVersion, message));
    }
    let mut records = Vec::new();
    if name == ELIGIBLE_LEADER_REPLICAS_VERSION && level > present {
        records.extend(elr_safety_records(context));
    }
    records.push(Record::FeatureLevel(FeatureLevelRecord { name: Arc::from(name), feature_level: level }));
    records.extend(guard);
    Ok(records)
}

/// Eligible leader replicas need a `metadata.version`, which the same request may raise (`Feature.validateVersion`).
fn check_dependencies(
    context: &Context<'_>,
    request: &UpdateFeaturesRequest,
    update: &FeatureUpdateKey,
    changes: Vec<Record>,
) -> Result<Vec<Record>, ApiError> {
    let raised = request.feature_updates.iter().find(|other| other.feature.as_str() == METADATA_VERSION);
    let metadata_version = raised.map_or(context.image.features.metadata_version(), |other| other.max_version_level);
    let (name, level) = (update.feature.as_str(), update.max_version_level);
    if name == ELIGIBLE_LEADER_REPLICAS_VERSION && level > 0 && metadata_version < ELR_METADATA_VERSION {
        let message = format!(
            "Invalid update version {level} for feature {name}. {name} could not be set to {level} because it depends \
             on {METADATA_VERSION} level {ELR_METADATA_VERSION}"
        );
        return Err(ApiError::new(ResponseError::InvalidUpdateVersion, message));
    }
    Ok(changes)
}

impl ControllerVersions {
    /// Why this controller may not support a level of `milena.version`; `None` if it does.
    fn reason_lacking_level(&self, level: i16) -> Option<String> {
        let id = self.node_id;
        match self.supported {
            Some((min, max)) if (min..=max).contains(&level) => None,
            Some((min, max)) => {
                Some(format!("Controller {id} only supports versions {}", FeaturesImage::range(min, max)))
            }
            None => Some(format!(
                "Controller {id} has not been heard from. Start it, or remove it from the voters of \
                the metadata quorum."
            )),
        }
    }
}

/// Why this node or a broker cannot serve the level (`QuorumFeatures.reasonNotSupported`).
fn reason_not_supported(context: &Context<'_>, name: &str, level: i16) -> Option<String> {
    let reason = |who: String, range: Option<(i16, i16)>| match range {
        None if level == 0 => None,
        None => Some(format!("{who} does not support this feature.")),
        Some((min, max)) if (min..=max).contains(&level) => None,
        Some((min, max)) => Some(format!("{who} only supports versions {}", FeaturesImage::range(min, max))),
    };
    let ours = SUPPORTED_FEATURES.iter().find(|(feature, _, _)| *feature == name).map(|(_, min, max)| (*min, *max));
    if ours.is_none() && level == 0 {
        return Some(format!("Feature {name} not found."));
    }
    reason(format!("Local controller {}", context.node_id), ours).or_else(|| {
        // Apache Kafka cannot return to an adopted cluster, so its registrations do not count.
        context.image.brokers.iter().filter(|broker| !context.image.is_left_by_kafka(broker)).find_map(|broker| {
            let feature = broker.features.iter().find(|feature| &*feature.name == name);
            let range = feature.map(|feature| (feature.min_supported_version, feature.max_supported_version));
            reason(format!("Broker {}", broker.id), range)
        })
    })
}

/// The records that eligible leader replicas need: a cluster default for `min.insync.replicas`, and no value on any
/// single broker.
fn elr_safety_records(context: &Context<'_>) -> Vec<Record> {
    let configs = &context.image.configs;
    let mut records = Vec::new();
    if !configs.default_broker().contains_key(MIN_INSYNC_REPLICAS) {
        records.extend(min_isr::from_file(context.static_config, &context.image.features));
    }
    for (resource, keys) in configs.iter() {
        let is_broker = resource.resource_type == ConfigResourceType::Broker && !resource.name.is_empty();
        if is_broker && keys.contains_key(MIN_INSYNC_REPLICAS) {
            records.push(Record::Config(ConfigRecord {
                resource_type: ConfigResourceType::Broker.id(),
                resource_name: Arc::clone(&resource.name),
                name: MIN_INSYNC_REPLICAS.into(),
                value: None,
            }));
        }
    }
    records
}
