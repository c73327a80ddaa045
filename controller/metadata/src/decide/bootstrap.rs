//! The first records of a fresh cluster.
//!
//! As `BootstrapMetadata` and `ActivationRecordsGenerator` write them: the feature levels, then the cluster-wide
//! `min.insync.replicas` that eligible leader replicas need, then the users of `storage format --add-scram`.

use std::collections::BTreeMap;

use super::{ControllerVersions, min_isr};
use crate::image::{KRAFT_VERSION, MILENA_VERSION, MILENA_VERSION_MAX, MetadataImage, SUPPORTED_FEATURES};
use crate::record::{FeatureLevelRecord, Record};

/// The records that a cluster begins with if it was not formatted.
pub fn bootstrap_records(static_config: &BTreeMap<String, String>) -> Vec<Record> {
    formatted_records(static_config, &[])
}

/// The records that a cluster begins with. Each feature gets the lowest level that `formatted` names for it, or else
/// its highest supported level.
pub fn formatted_records(static_config: &BTreeMap<String, String>, formatted: &[Record]) -> Vec<Record> {
    let chosen = |name: &str| {
        let levels = formatted.iter().filter_map(|record| match record {
            Record::FeatureLevel(feature) if &*feature.name == name => Some(feature.feature_level),
            _ => None,
        });
        levels.min()
    };
    // The quorum keeps `kraft.version`.
    let features = SUPPORTED_FEATURES.iter().filter(|(name, ..)| *name != KRAFT_VERSION);
    let levels = features.map(|(name, _, max)| (*name, chosen(name).unwrap_or(*max))).filter(|(_, level)| *level > 0);
    let mut records: Vec<Record> = levels
        .map(|(name, feature_level)| Record::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level }))
        .collect();

    let features = MetadataImage::from_records(&records, 0, 0).features;
    if features.elr_enabled() {
        records.extend(min_isr::from_file(static_config, &features));
    }

    records.extend(formatted.iter().filter(|record| !matches!(record, Record::FeatureLevel(_))).cloned());
    records
}

/// The lower `milena.version` that a new cluster needs if one of its founders runs an earlier release.
pub fn common_level(founders: &[ControllerVersions]) -> Option<Record> {
    let feature_level = founders.iter().filter_map(|founder| founder.supported).map(|(_, max)| max).min()?;
    let record = FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level };
    (feature_level < MILENA_VERSION_MAX).then_some(Record::FeatureLevel(record))
}
