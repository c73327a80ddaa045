//! The cluster's `min.insync.replicas`, as far as it comes from the active controller's file.
//!
//! Eligible leader replicas need one value for all brokers, so the cluster stores it, and it overrides the files. Until an
//! operator sets it, each active controller raises it to the value in its own file. No file lowers it, because a
//! controller with an outdated file may become active at any time.

use std::collections::BTreeMap;

use super::config_change::clear_elr;
use crate::image::{FeaturesImage, MIN_INSYNC_REPLICAS, MetadataImage, default_broker_config};
use crate::record::Record;

/// The records that store the value of the file.
pub(super) fn from_file(static_config: &BTreeMap<String, String>, features: &FeaturesImage) -> Vec<Record> {
    let value = static_config.get(MIN_INSYNC_REPLICAS).map_or("1", |value| value.trim());
    let mut records = vec![default_broker_config(MIN_INSYNC_REPLICAS, value)];
    records.extend(features.tracks_min_isr_origin().then_some(Record::MinIsrFromFile));
    records
}

/// The higher value that a new active controller takes from its file, and the records of that change.
pub fn raise_min_isr(image: &MetadataImage, static_config: &BTreeMap<String, String>) -> Option<(i32, Vec<Record>)> {
    let stored: i32 = image.configs.default_broker().get(MIN_INSYNC_REPLICAS)?.parse().ok()?;
    let wanted: i32 = static_config.get(MIN_INSYNC_REPLICAS)?.trim().parse().ok()?;
    if !image.is_min_isr_from_file || wanted <= stored {
        return None;
    }

    let mut records = from_file(static_config, &image.features);
    clear_elr(image, &mut records);
    Some((wanted, records))
}
