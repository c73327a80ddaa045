//! The image that Milena begins with.

use std::collections::BTreeSet;

use milena_adoption::leave_out;
use milena_metadata::acl::{AclOperation, ResourceType};
use milena_metadata::authorizer::{Action, Authorizer};
use milena_metadata::record::{PartitionRecord, RegisterBrokerRecord};
use milena_metadata::{MIGRATING_DIRECTORY, MetadataImage, Record, UNASSIGNED_DIRECTORY};
use milena_protocol::principal::{Groups, Principal};
use uuid::Uuid;

use crate::support::{GOLDEN, adopt, assert_says, broker, cluster, config, feature, golden, partition, read, topic};

#[test]
fn default_kafkas_are_adopted_and_no_feature_rises() {
    for release in GOLDEN {
        let log = read(&golden(release)).unwrap();
        let image = milena_adoption::adopt::image(&log).unwrap();
        let adopted = image.adopted.as_ref().unwrap();
        assert!(image.is_guarded);
        assert_eq!((adopted.end_offset, adopted.epoch), (log.end_offset, log.epoch));
        assert_eq!((&image.topics, &image.configs), (&log.image.topics, &log.image.configs));
        assert_eq!(image.producer_ids, log.image.producer_ids);

        assert_eq!(adopted.kept_features, []);
        assert_eq!(image.features.share_groups_enabled(), release.starts_with('4'));
        assert!(image.features.iter().filter(|(name, _)| &***name != "milena.version").eq(log.image.features.iter()));
        assert_eq!(image.features.milena_version(), 10);
    }
    assert_eq!(adopt(MetadataImage::empty()).unwrap().features.metadata_version(), 33);
}

#[test]
fn an_adopted_deny_of_a_network_denies() {
    let image = milena_adoption::adopt::image(&read(&golden("4.4.0")).unwrap()).unwrap();
    let may_read = |peer: &str| {
        let (principal, host) = (&Principal::user("alice"), peer.parse().unwrap());
        let action = Action {
            principal,
            groups: &Groups::NONE,
            host,
            operation: AclOperation::Read,
            resource_type: ResourceType::Topic,
        };
        Authorizer::default().decide(&image, action, "orders").allows()
    };
    assert_eq!(["192.0.2.7", "192.0.3.7"].map(may_read), [false, true]);
}

#[test]
fn both_moves_warn_of_a_network_below_level_32() {
    let mut acls = read(&golden("4.4.0")).unwrap().image.records();
    acls.retain(|record| matches!(record, Record::AccessControlEntry(_)));
    for (level, expected) in [(31, ["ACLs: DENY User:alice from 192.0.2.0/24"].as_slice()), (32, &[])] {
        let image = cluster(level, partition(&[1], &[1]), &acls);
        assert_says(&milena_adoption::adopt::check_dirs(&image, 9, &[]).warnings, expected);
        assert_says(&milena_adoption::release::check(&image).warnings, expected);
    }
}

#[test]
fn what_milena_cannot_serve_is_refused() {
    let cases = [
        (feature("metadata.version", 0), "metadata.version is 0"),
        (feature("metadata.version", 6), "upgrade --metadata 3.3"),
        (feature("metadata.version", 34), "metadata.version is 34"),
        (feature("confluent.metadata.version", 120), "confluent.metadata.version=120"),
        (feature("group.version", 2), "group.version=2"),
        (feature("share.version", 3), "share.version=3"),
        (config(2, "t", "remote.storage.enable", "TRUE"), "tiered storage: t"),
        (config(4, "1", "listener.name.a.principal.builder.class", "com.example.Builder"), "com.example.Builder"),
    ];
    for (record, part) in cases {
        assert_says(&adopt(cluster(30, partition(&[1], &[1]), &[record])).unwrap_err(), &[part]);
    }
}

#[test]
fn share_groups_move_unless_they_are_of_kafka_4_0() {
    let refusals = |level, share_version| {
        let more = [feature("share.version", share_version), topic("__share_group_state", 7)];
        adopt(cluster(level, partition(&[1], &[1]), &more)).err().unwrap_or_default()
    };
    assert_eq!([refusals(30, 1), refusals(30, 0), refusals(25, 1)].concat(), []);
    assert_says(&refusals(25, 0), &["early share groups of Kafka 4.0"]);
}

#[test]
fn a_refusal_names_five_and_counts_the_rest() {
    let features: Vec<_> = (0..8).map(|index| feature(&format!("f{index}"), 1)).collect();
    assert_says(&adopt(cluster(30, partition(&[1], &[1]), &features)).unwrap_err(), &["f4=1 and 3 more"]);
}

#[test]
fn configs_that_kafka_4_ignored_do_not_come_back() {
    let limit = [config(2, "t", "message.timestamp.difference.max.ms", "5")];
    let configs = |level| adopt(cluster(level, partition(&[1], &[1]), &limit)).unwrap().configs.topic("t").len();
    assert_eq!((configs(21), configs(22)), (1, 0));
}

#[test]
fn a_migrating_directory_becomes_unassigned() {
    let disk = Uuid::from_u128(500);
    let record = PartitionRecord { directories: vec![MIGRATING_DIRECTORY, disk], ..partition(&[1, 2], &[1, 2]) };
    let image = adopt(cluster(20, record, &[])).unwrap();
    assert_eq!(image.topics.partition("t", 0).unwrap().directories, [UNASSIGNED_DIRECTORY, disk]);
}

#[test]
fn a_kafka_that_was_running_is_awaited_but_cannot_lead() {
    let fenced = Record::RegisterBroker(RegisterBrokerRecord { fenced: true, ..broker(3) });
    let image = adopt(cluster(7, partition(&[1, 2, 3], &[1, 2]), &[fenced])).unwrap();
    let states: Vec<_> =
        image.brokers.iter().map(|it| (it.epoch, it.fenced, it.is_active(), !image.is_left_by_kafka(it))).collect();
    assert_eq!(states, [(1, false, false, true), (2, false, false, true), (3, true, false, false)]);
    // The previous release reads this marker.
    assert!(image.brokers.alive().all(|broker| broker.has_feature("milena.log.reports")));
}

#[test]
fn a_gone_broker_leaves_each_isr_that_has_another_member() {
    let check = |isr: &[i32]| {
        let image = leave_out(&adopt(cluster(7, partition(&[1, 2, 3], isr), &[])).unwrap(), &BTreeSet::from([3]));
        assert_eq!(image.brokers.get(3).unwrap().features, []);
        let partition = image.topics.partition("t", 0).unwrap();
        (partition.isr.clone(), partition.leader, partition.leader_epoch)
    };
    assert_eq!(check(&[1, 3]), (vec![1], 1, 5));
    assert_eq!(check(&[3, 2, 1]), (vec![2, 1], 2, 6));
    assert_eq!(check(&[3]), (vec![3], 3, 5));
}
