//! What an Apache Kafka left in the metadata blocks nothing.

use std::sync::Arc;

use milena_metadata::image::{GROUP_VERSION, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION};
use milena_metadata::record::{AdoptedRecord, ConfigRecord, FeatureLevelRecord};
use milena_metadata::topic_config::{self, Layers};
use milena_metadata::{Operation, Record};

use crate::configs::{alter, map, resource};
use crate::features::update;
use crate::security::cluster_with_tokens;
use crate::support::Cluster;
use crate::topics::{create, new_topic};

/// A cluster at the levels of Kafka 3.3. Broker 1 is Milena. Broker 2 has Kafka's registration, and is not fenced.
fn with_a_kafka() -> Cluster {
    let mut cluster = cluster_with_tokens();
    let off = cluster.image.features.iter().filter(|(name, _)| !name.starts_with("milena."));
    let levels = off.map(|(name, _)| {
        let feature_level = if &**name == METADATA_VERSION { 7 } else { 0 };
        Record::FeatureLevel(FeatureLevelRecord { name: Arc::clone(name), feature_level })
    });
    let mut records: Vec<Record> = levels.collect();

    let request = Cluster::registration(2, 2, -1);
    let registered = cluster.decide(Operation::RegisterBroker { version: 4, request }).records.pop();
    let Some(Record::RegisterBroker(mut kafka)) = registered else { panic!("no registration") };
    kafka.features.retain(|feature| &*feature.name == METADATA_VERSION);
    kafka.features[0].max_supported_version = 7;
    kafka.log_dirs.clear();
    kafka.fenced = false;
    records.push(Record::RegisterBroker(kafka));

    cluster.apply(&records);
    cluster
}

fn adopted() -> Cluster {
    let mut cluster = with_a_kafka();
    cluster.apply(&[Record::Adopted(AdoptedRecord { end_offset: 0, epoch: 0, kept_features: Vec::new() })]);
    cluster
}

#[test]
fn only_an_adopted_registration_lets_upgrades_pass() {
    for (mut cluster, error_code) in [(adopted(), 0), (with_a_kafka(), 95)] {
        assert_eq!(update(&mut cluster, 1, &[(METADATA_VERSION, 30, 1), (GROUP_VERSION, 1, 1)]).0, error_code);
    }
}

#[test]
fn the_level_of_an_operator_replaces_the_level_that_was_kept_for_kafka() {
    let mut cluster = with_a_kafka();
    let kept = [SHARE_VERSION, STREAMS_VERSION].map(|name| FeatureLevelRecord { name: name.into(), feature_level: 1 });
    cluster.apply(&[Record::Adopted(AdoptedRecord { end_offset: 0, epoch: 0, kept_features: kept.to_vec() })]);
    assert!(!cluster.image.features.share_groups_enabled());

    assert_eq!(update(&mut cluster, 1, &[(SHARE_VERSION, 1, 1)]).0, 0);
    assert!(cluster.image.features.share_groups_enabled());
    assert_eq!(cluster.image.adopted.unwrap().kept_features, kept[1..]);
}

#[test]
fn a_broker_does_not_wait_for_the_session_of_the_kafka_that_it_replaces() {
    let mut cluster = adopted();
    cluster.start_broker(2, 3, -1);
    let broker = cluster.image.brokers.get(2).unwrap();
    assert!(broker.is_active() && !cluster.image.is_left_by_kafka(broker));
}

#[test]
fn outdated_configs_of_a_topic_can_stay_or_be_deleted() {
    let mut cluster = adopted();
    create(&mut cluster, vec![new_topic("t", 1, 1)]);
    let stored = [("message.format.version", "2.8"), ("segment.bytes", "1024"), ("of.a.vendor", "x")];
    cluster.apply(&stored.map(|(name, value)| {
        let (name, value) = (name.into(), Some(value.into()));
        Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value })
    }));

    for (change, error_code) in [
        (("retention.ms", 0, Some("5")), 0),
        // A client of AlterConfigs sends back all that it has read.
        (("message.format.version", 0, Some("2.8")), 0),
        (("of.a.vendor", 0, Some("x")), 0),
        (("of.a.vendor", 0, Some("y")), 40),
        (("message.format.version", 0, Some("3.0-IV1")), 0),
        (("segment.bytes", 0, Some("2048")), 40),
        (("message.format.version", 1, None), 0),
        (("message.format.version", 0, Some("latest")), 40),
        (("message.downconversion.enable", 0, Some("perhaps")), 40),
        (("message.timestamp.difference.max.ms", 0, Some("-1")), 40),
    ] {
        assert_eq!(alter(&mut cluster, vec![resource(2, "t", &[change])])[0].0, error_code, "{change:?}");
    }
    assert_eq!(*cluster.image.configs.topic("t"), map(&[stored[1], stored[2], ("retention.ms", "5")]));
}

#[test]
fn the_removed_limit_of_timestamps_stands_for_its_successors() {
    let (none, broker) = (map(&[]), map(&[("log.message.timestamp.difference.max.ms", "5")]));
    let layers = Layers { dynamic_broker: &none, dynamic_default: &broker, static_config: &[].into() };
    let limits = |topic: &[(&str, &str)]| {
        ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"]
            .map(|key| topic_config::effective(key, &map(topic), &layers).unwrap().to_string())
    };

    let difference = ("message.timestamp.difference.max.ms", "7");
    assert_eq!(limits(&[]), ["5", "5"]);
    assert_eq!(limits(&[difference]), ["7", "7"]);
    assert_eq!(limits(&[difference, ("message.timestamp.after.max.ms", "9")]), ["7", "9"]);
}
