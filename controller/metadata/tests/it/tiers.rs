//! Which topics may be tiered, and which changes of a tier the controller accepts.

use milena_metadata::decide::{ChangeTier, TierChange};
use milena_metadata::record::{ConfigRecord, ManifestSummary, RemoveTopicRecord, Tier, TierRecord};
use milena_metadata::recovery::{Origin, recover};
use milena_metadata::{ConfigResourceType, MetadataImage, Operation, Record};
use uuid::Uuid;

use crate::support::Cluster;
use crate::topics::{assigned, create, with_configs};

const ENABLED: (&str, Option<&str>) = ("remote.storage.enable", Some("true"));

fn with_store() -> Cluster {
    let mut cluster = Cluster::with_brokers(2);
    cluster.static_config.insert("remote.log.storage.system.enable".to_owned(), "true".to_owned());
    cluster
}

/// Broker 1 leads the topic `t`, whose tier has begun at offset 0.
fn tiered() -> Cluster {
    let mut cluster = with_store();
    create(&mut cluster, vec![with_configs(assigned("t", &[(0, &[1, 2])]), &[ENABLED])]);
    let begin = request(&cluster, TierChange::Start, 0, 0);
    assert!(accepts(&mut cluster, begin));
    cluster
}

fn request(cluster: &Cluster, change: TierChange, based_on: i64, start: i64) -> ChangeTier {
    let manifest = Some(ManifestSummary { end: 100, nonce: u64::MAX, ..ManifestSummary::default() });
    let tier = Tier { version: based_on + 1, start, manifest, ..Tier::NONE };
    let wanted = TierRecord { topic_id: cluster.topic("t").id, partition_id: 0, tier };
    let broker_epoch = cluster.image.brokers.get(1).unwrap().epoch;
    ChangeTier { broker_id: 1, broker_epoch, leader_epoch: 0, change, based_on, wanted, store_id: None }
}

fn accepts(cluster: &mut Cluster, request: ChangeTier) -> bool {
    !cluster.run(Operation::ChangeTier(request)).records.is_empty()
}

fn tier(cluster: &Cluster) -> Tier {
    cluster.image.tiers.get(cluster.topic("t").id, 0)
}

fn switch(cluster: &mut Cluster, value: &str) {
    let (resource_type, name) = (ConfigResourceType::Topic.id(), ENABLED.0.into());
    cluster.apply(&[Record::Config(ConfigRecord {
        resource_type,
        resource_name: "t".into(),
        name,
        value: Some(value.into()),
    })]);
}

/// A snapshot gives the same tiers.
fn check_snapshot(image: &MetadataImage) {
    let records: Vec<Record> = image.records().iter().map(|record| Record::decode(&record.encode()).unwrap()).collect();
    assert_eq!(MetadataImage::empty().apply(&records, image.offset, 1).0.tiers, image.tiers);
}

#[test]
fn a_tiered_topic_needs_the_brokers_key_and_fitting_configs() {
    let refusal = |mut cluster: Cluster, name: &str, more: (&str, &str)| {
        let topic = with_configs(assigned(name, &[(0, &[1])]), &[ENABLED, (more.0, Some(more.1))]);
        create(&mut cluster, vec![topic]).topics[0].error_message.as_deref().unwrap_or_default().to_owned()
    };
    let fitting = ("local.retention.ms", "1");
    assert_eq!(refusal(with_store(), "t", fitting), "");
    assert_eq!(
        refusal(Cluster::with_brokers(1), "t", fitting),
        "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage."
    );
    assert!(refusal(with_store(), "__consumer_offsets", fitting).contains("Internal topics"));
    assert!(refusal(with_store(), "t", ("cleanup.policy", "compact")).contains("cleanup.policy=delete"));
    assert!(refusal(with_store(), "t", ("local.retention.ms", "-1")).contains("must not be -1"));
    assert_eq!(refusal(with_store(), "t", ("remote.copy.lag.ms", "604800000")), "");
    assert_eq!(refusal(with_store(), "t", ("remote.copy.lag.bytes", "1")), "");
    assert_eq!(
        refusal(with_store(), "t", ("remote.copy.lag.ms", "604800001")),
        "Invalid value 604800001 for configuration remote.copy.lag.ms: Value must not exceed local.retention.ms \
         (effective value: 604800000)"
    );
}

#[test]
fn only_the_present_leader_commits_and_only_on_top_of_the_present_version() {
    let mut cluster = tiered();
    let first = request(&cluster, TierChange::Manifest, 0, 0);
    let of_follower = ChangeTier { broker_id: 2, broker_epoch: cluster.image.brokers.get(2).unwrap().epoch, ..first };
    let (skipping, second) =
        (request(&cluster, TierChange::Manifest, 5, 0), request(&cluster, TierChange::Manifest, 1, 0));
    for refused in
        [of_follower, ChangeTier { leader_epoch: 1, ..first }, ChangeTier { broker_epoch: 0, ..first }, skipping]
    {
        assert!(!accepts(&mut cluster, refused), "{refused:?}");
    }

    assert!(accepts(&mut cluster, first) && !accepts(&mut cluster, first));
    cluster.stop_broker(1);
    assert!(!accepts(&mut cluster, second));
    assert_eq!((tier(&cluster).version, tier(&cluster).end()), (1, 100));
    check_snapshot(&cluster.image);
}

/// KAFKA-15351: the log start went back.
#[test]
fn neither_a_late_request_nor_a_manifest_lowers_the_start() {
    let mut cluster = tiered();
    for (change, start, is_accepted) in
        [(TierChange::Start, 20, true), (TierChange::Start, 10, false), (TierChange::Manifest, 0, true)]
    {
        let request = request(&cluster, change, 0, start);
        assert_eq!((accepts(&mut cluster, request), tier(&cluster).start), (is_accepted, 20));
    }
}

#[test]
fn a_commit_of_an_earlier_tier_is_refused() {
    let mut cluster = tiered();
    let (late, begin) = (request(&cluster, TierChange::Manifest, 0, 0), request(&cluster, TierChange::Start, 0, 30));
    switch(&mut cluster, "false");
    assert!(!tier(&cluster).is_on() && !accepts(&mut cluster, late) && !accepts(&mut cluster, begin));

    switch(&mut cluster, "true");
    assert!(accepts(&mut cluster, begin) && !accepts(&mut cluster, late));
}

#[test]
fn a_deleted_topic_is_remembered_until_its_objects_are_gone() {
    let mut cluster = tiered();
    let forget = request(&cluster, TierChange::Forget, 0, 0);
    assert!(!accepts(&mut cluster, forget));

    let topic_id = forget.wanted.topic_id;
    cluster.apply(&[Record::RemoveTopic(RemoveTopicRecord { topic_id })]);
    assert_eq!(cluster.image.tiers.deleted().collect::<Vec<_>>(), [topic_id]);
    check_snapshot(&cluster.image);
    assert!(accepts(&mut cluster, forget) && cluster.image.tiers.is_empty());
}

#[test]
fn recovered_or_outdated_metadata_pauses_the_removal_of_objects() {
    let recovered = |cluster: &Cluster| recover(&cluster.image, &[2].into(), Uuid::from_u128(7), Origin::Current).image;
    let mut cluster = tiered();
    assert!(recovered(&cluster).is_removal_paused() && !recovered(&with_store()).is_removal_paused());

    let found = request(&cluster, TierChange::Found, 0, 0);
    assert!(!cluster.image.is_removal_paused() && accepts(&mut cluster, found) && cluster.image.is_removal_paused());
}

/// Leaders whose directories were not shared each committed into their own.
#[test]
fn the_first_commit_names_the_store_until_no_tier_has_a_manifest() {
    let mut cluster = tiered();
    let commit = |cluster: &mut Cluster, store| {
        let request = request(cluster, TierChange::Manifest, tier(cluster).version, 0);
        accepts(cluster, ChangeTier { store_id: Some(Uuid::from_u128(store)), ..request })
    };
    assert_eq!([1, 2, 1].map(|store| commit(&mut cluster, store)), [true, false, true]);
    assert_eq!(cluster.image.store_id(), Some(Uuid::from_u128(1)));

    switch(&mut cluster, "false");
    switch(&mut cluster, "true");
    let begin = request(&cluster, TierChange::Start, 0, 0);
    assert!(accepts(&mut cluster, begin));
    assert_eq!([2, 1].map(|store| commit(&mut cluster, store)), [true, false]);
}
