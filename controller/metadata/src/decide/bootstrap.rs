//! The first records of a fresh cluster.
//!
//! As `BootstrapMetadata` and `ActivationRecordsGenerator` write them: the feature levels, then the cluster-wide
//! `min.insync.replicas` that eligible leader replicas need, then the users of `storage format --add-scram`.

use std::collections::BTreeMap;

use super::{ControllerVersions, min_isr};
use crate::image::{
    KAFKA_4_3_FEATURES, KRAFT_VERSION, MILENA_VERSION, MILENA_VERSION_MAX, MetadataImage, SHARE_VERSION,
    STREAMS_VERSION, SUPPORTED_FEATURES,
};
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

/// The lower levels that a new cluster needs if some of its founders run an earlier release.
pub fn common_levels(founders: &[ControllerVersions]) -> Vec<Record> {
    let highest = founders.iter().filter_map(|founder| founder.supported).map(|(_, max)| max).min();
    let mut levels = Vec::from_iter(highest.filter(|max| *max < MILENA_VERSION_MAX).map(|max| (MILENA_VERSION, max)));
    if founders.iter().any(|founder| founder.lacks_share_groups) {
        levels.extend([(SHARE_VERSION, 0), (STREAMS_VERSION, 0)]);
    }
    if founders.iter().any(|founder| founder.lacks_kafka_4_4) {
        levels.extend(KAFKA_4_3_FEATURES.map(|(name, _, max)| (name, max)));
    }

    let record = |(name, feature_level): (&str, i16)| FeatureLevelRecord { name: name.into(), feature_level };
    levels.into_iter().map(record).map(Record::FeatureLevel).collect()
}
