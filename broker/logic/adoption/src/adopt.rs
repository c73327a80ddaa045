//! Checks that Milena can take over a Kafka's metadata and log dirs, and makes the image that it begins with.
//!
//! No feature level rises, and no config is added. ISRs, ELRs and all epochs stay as Kafka left them.

mod dirs;
mod report;

use std::ops::RangeInclusive;

use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_metadata::image::{
    METADATA_VERSION, MILENA_VERSION, MILENA_VERSION_MAX, SUPPORTED_FEATURES, registered_features,
};
use milena_metadata::kraft::normalize_kafka_record;
use milena_metadata::record::{AdoptedRecord, BrokerFeature, FeatureLevelRecord, RegisterBrokerRecord};
use milena_metadata::{ConfigResourceType, MetadataImage, Record};

use crate::kraft::KraftLog;
use crate::names::Names;
use crate::release::KAFKA_4_1;
use crate::{Blocker, Findings, OWN_FEATURES};
pub use dirs::{changed_effects, check_dirs};
pub use report::report;

/// Checks Kafka's image, and returns the one that Milena begins with. It has no `Cluster` record. Pure.
pub fn image(log: &KraftLog) -> Result<MetadataImage, Vec<Blocker>> {
    let kafka = &log.image;
    let mut records = kafka.records();
    if records.is_empty() {
        // Without bootstrap records, Kafka begins with its highest level.
        records.extend(supported(METADATA_VERSION).map(|levels| feature(METADATA_VERSION, *levels.end())));
    } else {
        let refusals = check(kafka).refusals;
        if !refusals.is_empty() {
            return Err(refusals);
        }
    }

    records.retain_mut(|record| {
        if let Record::RegisterBroker(broker) = record {
            // A Milena that had joined registered under Kafka's rules, as any other broker.
            broker.features.retain(|feature| !feature.name.starts_with(OWN_FEATURES));
            if !broker.fenced {
                prepare_for_successor(broker);
            }
        }
        normalize_kafka_record(record, kafka.features.metadata_version())
    });

    let adopted = AdoptedRecord { end_offset: log.end_offset, epoch: log.epoch, kept_features: Vec::new() };
    records.extend([feature(MILENA_VERSION, MILENA_VERSION_MAX), Record::Adopted(adopted), Record::Guard]);
    Ok(MetadataImage::from_records(&records, kafka.offset, kafka.epoch))
}

fn feature(name: &str, feature_level: i16) -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level })
}

/// The levels of a feature of Kafka that can be adopted.
fn supported(name: &str) -> Option<RangeInclusive<i16>> {
    let served = SUPPORTED_FEATURES.iter().find(|(feature, ..)| *feature == name && name != MILENA_VERSION);
    served.map(|(_, min, max)| *min..=*max)
}

/// Marks a Kafka broker that was running as shutting down. It is then not elected, and its successor need not wait for
/// its session to expire. The successor runs this release and reports its logs, so after a crash the replica with the
/// best log leads.
fn prepare_for_successor(broker: &mut RegisterBrokerRecord) {
    broker.in_controlled_shutdown = true;
    let own = registered_features().filter(|(name, ..)| name.starts_with(OWN_FEATURES));
    broker.features.extend(own.map(|&(name, min_supported_version, max_supported_version)| BrokerFeature {
        name: name.into(),
        min_supported_version,
        max_supported_version,
    }));
}

/// Finds the reasons why Milena cannot run on this metadata of Kafka. Pure.
pub fn check(image: &MetadataImage) -> Findings {
    let mut findings = Findings::default();
    let is_supported = |name: &str, level| supported(name).is_some_and(|levels| levels.contains(&level));

    let metadata_version = image.features.metadata_version();
    if let Some(levels) = supported(METADATA_VERSION).filter(|levels| !levels.contains(&metadata_version)) {
        let (min, max) = levels.into_inner();
        let reason = format!("{METADATA_VERSION} is {metadata_version}, but Milena supports {min} to {max}");
        let raise = "Run Kafka 3.3 or newer, and upgrade metadata.version with \
             \"kafka-features.sh --bootstrap-server HOST:PORT upgrade --metadata 3.3\"";
        findings.refusals.push(Blocker::new(reason, if metadata_version < min { raise } else { "Try a newer Milena" }));
    }

    let unknown =
        image.features.iter().filter(|(name, level)| &***name != METADATA_VERSION && !is_supported(name, *level));
    unknown.map(|(name, level)| format!("{name}={level}")).collect::<Names>().refuse(
        &mut findings,
        "Milena does not support these features",
        "Downgrade them with kafka-features.sh, or try a newer Milena",
    );

    let is_tiered = |name: &str| {
        let value = image.configs.topic(name).get("remote.storage.enable");
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    };
    image.topics.iter().map(|topic| &topic.name).filter(|name| is_tiered(name)).collect::<Names>().refuse(
        &mut findings,
        "Milena cannot read the remote segments of topics with tiered storage",
        "Copy their records to other topics, and delete the tiered topics",
    );

    // Kafka 4.0 had share groups without a feature, and with other records. No later Kafka reads them either.
    let is_before_share_version = metadata_version < KAFKA_4_1 && !image.features.share_groups_enabled();
    if is_before_share_version && image.topics.by_name(SHARE_GROUPS_TOPIC).is_some() {
        findings.refusals.push(Blocker::new(
            "The cluster has used the early share groups of Kafka 4.0, whose records have a different format",
            format!(
                "Delete the share groups and the topic {SHARE_GROUPS_TOPIC}. If a Kafka version after 4.0 created the \
                 groups, upgrade share.version to 1 instead"
            ),
        ));
    }

    // These classes authenticate clients.
    let of_brokers = image.configs.iter().filter(|(resource, _)| resource.resource_type == ConfigResourceType::Broker);
    let is_plug_in = |key: &str, class: &str| {
        key.rsplit('.').next() == Some("class") && !class.is_empty() && !class.starts_with("org.apache.kafka.")
    };
    let plug_ins = of_brokers.flat_map(|(_, configs)| configs).filter(|(key, class)| is_plug_in(key, class.trim()));
    plug_ins.map(|(key, class)| format!("{key}={class}")).collect::<Names>().refuse(
        &mut findings,
        "These dynamic broker configs refer to Java plug-ins, which Milena cannot run",
        "Delete them with kafka-configs.sh",
    );
    findings
}
