//! The upgrade of a cluster whose `milena.version` is below the lowest level at which this release works.
//!
//! One record is the whole upgrade, so a crash only repeats it. Until that record, the active controller decides
//! nothing and no broker opens a log, so the older release can return. UpdateFeatures cannot do this: it refuses while
//! an older broker is registered, and it enables the guard.
//!
//! Nodes still announce 0 as their lowest level. Kafka's controllers refuse a range without 0, and a node must join
//! the quorum before the level can rise.

use crate::image::{MILENA_VERSION, MetadataImage};
use crate::record::{FeatureLevelRecord, Record};
use crate::topic_config::{SCHEMA_VALIDATION_SWITCHES, has_schema_validation};

/// The lowest level of [`MILENA_VERSION`] at which a controller decides, and a broker opens logs.
pub const MILENA_VERSION_MIN: i16 = 9;

/// Whether the level is below [`MILENA_VERSION_MIN`], as it also is in an empty image. A joined broker needs no level.
pub fn is_pending(image: &MetadataImage) -> bool {
    !image.is_joined() && image.features.milena_version() < MILENA_VERSION_MIN
}

/// The record that upgrades a cluster.
pub fn record() -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level: MILENA_VERSION_MIN })
}

/// Warnings about stored settings that have no effect before the upgrade, and will have one after it.
pub fn warnings(image: &MetadataImage) -> Vec<String> {
    let mut warnings = Vec::new();

    let names = image.topics.iter().map(|topic| &*topic.name);
    let mut validated: Vec<&str> = names.filter(|name| has_schema_validation(image.configs.topic(name))).collect();
    validated.sort_unstable();
    if !validated.is_empty() {
        warnings.push(format!(
            "{MILENA_VERSION} {MILENA_VERSION_MIN} enables the stored schema validation of these topics: {}. Their \
             leaders will reject records without a registered schema id. To prevent that, delete {} from their configs \
             with kafka-configs.sh",
            validated.join(", "),
            SCHEMA_VALIDATION_SWITCHES.join(" and ")
        ));
    }

    let of_groups: Vec<_> = image.acls.iter().filter(|acl| acl.group().is_some()).collect();
    if let Some(first) = of_groups.first() {
        warnings.push(format!(
            "With {MILENA_VERSION} {MILENA_VERSION_MIN}, the stored ACLs for groups ({} in all, such as {:.200}) apply \
             on nodes that set sasl.oauthbearer.groups.claim.name. Review them with kafka-acls.sh --list",
            of_groups.len(),
            first.principal
        ));
    }
    warnings
}
