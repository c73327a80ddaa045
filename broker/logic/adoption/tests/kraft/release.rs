//! The snapshot that Kafka starts from.

use std::collections::BTreeMap;

use milena_adoption::kraft::{KraftLog, Voter};
use milena_adoption::release::{check, oldest_kafka, snapshot};
use milena_metadata::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use milena_metadata::deleted::{DeletedRecord, DeletedState, DeletedTopic};
use milena_metadata::mirror::{Mirror, MirrorConfig, MirrorState, MirroredTopic};
use milena_metadata::record::{
    AccessControlEntryRecord, AdoptedRecord, BrokerFeature, FeatureLevelRecord, MirrorRecord, PartitionRecord,
    RegisterBrokerRecord,
};
use milena_metadata::{MetadataImage, Record};
use milena_protocol::record_batch::batches;
use milena_protocol::records::records;
use milena_storage::SimDisk;
use uuid::Uuid;

use crate::support::{
    GOLDEN, assert_says, broker, cluster, config, feature, golden, in_log, partition, put, read, topic,
};

const ELR: &str = "eligible.leader.replicas.version";

fn released(image: &MetadataImage, voters: Option<&[Voter]>) -> KraftLog {
    let (disk, (name, bytes)) = (SimDisk::new(1), snapshot(image, 1, voters));
    put(&disk, in_log(&name), bytes);
    read(&disk).unwrap()
}

/// The values of all records in a file, with the control records apart.
fn values(file: &[u8], is_control: bool) -> Vec<Vec<u8>> {
    let batches = batches(file).map(Result::unwrap).filter(|it| it.header().attributes.is_control() == is_control);
    let all = batches.flat_map(|batch| records(batch.record_bytes(), batch.header().records_count));
    all.map(|record| record.unwrap().value.unwrap().to_vec()).collect()
}

#[test]
fn adoption_and_release_change_nothing_but_leaders_and_fencing() {
    for (release, oldest) in GOLDEN.into_iter().zip(["3.3", "3.9", "4.3", "4.4"]) {
        let kafka = read(&golden(release)).unwrap();
        let image = milena_adoption::adopt::image(&kafka).unwrap();
        assert_eq!(check(&image), Default::default());
        assert_eq!(oldest_kafka(&image, kafka.voters.is_some()), oldest);

        let back = released(&image, kafka.voters.as_deref());
        assert!(back.end_offset > kafka.end_offset && back.epoch > kafka.epoch);
        assert_eq!(back.voters, kafka.voters);
        let mut expected = kafka.image.records();
        for record in &mut expected {
            match record {
                Record::RegisterBroker(broker) => (broker.fenced, broker.in_controlled_shutdown) = (true, true),
                Record::Partition(it) => {
                    (it.leader, it.leader_epoch, it.partition_epoch) =
                        (-1, it.leader_epoch + 1, it.partition_epoch + 1);
                    if kafka.image.features.elr_enabled() {
                        (it.isr, it.eligible_leader_replicas, it.last_known_elr) =
                            (vec![], Some(vec![1]), Some(vec![1]));
                    }
                }
                _ => {}
            }
        }
        assert_eq!(back.image.records(), expected);
    }
}

#[test]
fn records_have_the_bytes_that_the_same_kafka_wrote() {
    for release in GOLDEN {
        let disk = golden(release);
        let log = read(&disk).unwrap();
        let (_, file) = disk
            .files()
            .into_iter()
            .rfind(|(path, _)| path.starts_with(in_log("")) && path.extension().unwrap() == "checkpoint")
            .unwrap();

        let mut compared = Vec::new();
        for value in values(&file, false).into_iter().filter(|value| [0, 3].contains(&value[1])) {
            assert_eq!(
                Record::decode(&value).unwrap().encode_for_snapshot(log.image.features.metadata_version()),
                value
            );
            compared.push(value[1]);
        }
        assert!(compared.contains(&0) && compared.contains(&3), "{release}");

        // The header has a timestamp.
        let (_, own) = snapshot(&log.image, 1, log.voters.as_deref());
        assert_eq!(values(&own, true)[1..], values(&file, true)[1..]);
    }
}

#[test]
fn each_level_gets_its_own_versions_and_no_newer_field() {
    let disk = Uuid::from_u128(500);
    let features =
        vec![BrokerFeature { name: "milena.version".into(), min_supported_version: 0, max_supported_version: 2 }];
    let registration =
        RegisterBrokerRecord { features, log_dirs: vec![disk], cordoned_log_dirs: Some(vec![disk]), ..broker(1) };
    for (level, expected) in
        [(7, [1, 0]), (8, [2, 0]), (16, [2, 0]), (17, [3, 1]), (22, [3, 1]), (23, [3, 2]), (29, [3, 2]), (30, [4, 2])]
    {
        let record = PartitionRecord { directories: vec![disk], ..partition(&[1], &[1]) };
        let image =
            cluster(level, record, &[Record::RegisterBroker(registration.clone()), feature("milena.version", 2)]);
        let (_, file) = snapshot(&image, 1, None);
        let version = |api_key| values(&file, false).iter().find(|value| value[1] == api_key).unwrap()[2];
        assert_eq!([version(0), version(3)], expected, "{level}");
        assert!(!file.windows(6).any(|bytes| bytes == b"milena"));

        let back = released(&image, None).image;
        let broker = back.brokers.get(1).unwrap();
        assert_eq!((broker.log_dirs == [disk], broker.cordoned_log_dirs.is_some()), (level >= 17, level == 30));
        assert_eq!(back.topics.partition("t", 0).unwrap().directories == [disk], level >= 17);
    }
}

#[test]
fn kafka_can_elect_only_replicas_with_all_committed_records() {
    let check = |min_isr: Option<&str>, record: PartitionRecord| {
        let more = min_isr.map(|value| [feature(ELR, 1), config(4, "", "min.insync.replicas", value)]);
        let back = released(&cluster(30, record, more.as_ref().map_or(&[], |more| more)), None).image;
        let partition = back.topics.partition("t", 0).unwrap();
        assert!(!partition.has_leader() && back.brokers.alive().next().is_none());
        [partition.isr.clone(), partition.elr.clone(), partition.last_known_elr.clone()]
    };
    let full = || PartitionRecord { leader: 2, ..partition(&[1, 2, 3], &[1, 2, 3]) };
    assert_eq!(check(None, full()), [vec![2], vec![], vec![]]);
    assert_eq!(check(Some("1"), full()), [vec![], vec![2], vec![2]]);
    assert_eq!(check(Some("2"), full()), [vec![], vec![1, 2, 3], vec![2]]);

    let short = |isr| PartitionRecord { eligible_leader_replicas: Some(vec![1]), ..partition(&[1, 2, 3], isr) };
    assert_eq!(check(Some("2"), short(&[3])), [vec![], vec![1, 3], vec![3]]);
    let crashed = PartitionRecord { last_known_elr: Some(vec![3]), ..short(&[]) };
    assert_eq!(check(Some("2"), crashed), [vec![], vec![1], vec![3]]);

    assert_eq!(check(None, partition(&[2], &[])), [vec![2], vec![], vec![]]);
    assert_eq!(check(Some("2"), partition(&[2], &[])), [vec![], vec![2], vec![2]]);
}

/// Release 0.4.0 did not serve share groups, and hid Kafka's level in the record of the adoption.
#[test]
fn kafka_gets_a_kept_level_once_unless_the_operator_has_disabled_the_feature() {
    let kept_features = vec![FeatureLevelRecord { name: "share.version".into(), feature_level: 1 }];
    let adopted = || Record::Adopted(AdoptedRecord { end_offset: 0, epoch: 0, kept_features: kept_features.clone() });
    let level = |level| feature("share.version", level);
    let written = |history: &[Record]| {
        let (_, file) = snapshot(&cluster(30, partition(&[1], &[1]), history), 1, None);
        let records = values(&file, false).into_iter().map(|value| Record::decode(&value).unwrap());
        records.filter(|record| [level(0), level(1)].contains(record)).collect::<Vec<_>>()
    };

    assert_eq!(written(&[adopted()]), [level(1)]);
    assert_eq!(written(&[adopted(), level(1)]), [level(1)]);
    assert_eq!(written(&[level(1), adopted()]), [level(1)], "a snapshot of release 0.4.0");
    assert_eq!(written(&[adopted(), level(1), level(0)]), []);
}

#[test]
fn a_large_image_is_split_into_batches() {
    let configs: Vec<_> = (0..40).map(|index| config(4, "", &format!("key{index}"), &"v".repeat(30_000))).collect();
    let image = cluster(30, partition(&[1], &[1]), &configs);
    assert_eq!(batches(&snapshot(&image, 1, None).1).count(), 2 + 3);
    assert_eq!(released(&image, None).image.configs, image.configs);
}

#[test]
fn what_kafka_cannot_store_or_elect_is_refused() {
    let records = read(&golden("3.9.1")).unwrap().image.records();
    let user: Vec<_> = records.into_iter().filter(|record| record.api_key() == 11).collect();
    let refusals = |level, more: &[Record]| check(&cluster(level, partition(&[1], &[1]), more)).refusals;
    assert_says(&refusals(10, &user), &["metadata.version=11\" and use Kafka 3.5"]);
    assert_says(&refusals(11, &user), &[]);
    assert_says(&refusals(22, &[feature(ELR, 1)]), &["eligible leader replicas"]);
    assert_says(&refusals(0, &[]), &["no metadata.version"]);
    assert_says(&check(&cluster(30, partition(&[1, 2], &[]), &[])).refusals, &["most recent log: t-0"]);
}

#[test]
fn a_mirror_forbids_a_release_until_its_topics_are_stopped_and_kafka_gets_none_of_its_records() {
    let image = |state| {
        let config = MirrorConfig([("ssl.key.password".to_owned(), "secret".to_owned())].into());
        let mirror = Mirror { name: "old".into(), config, source_cluster_id: "source".into(), rules: Vec::new() };
        let topic = MirroredTopic {
            mirror: Some("old".into()),
            source_topic_id: Uuid::nil(),
            state,
            reason: None,
            restore_id: None,
        };
        let records =
            [MirrorRecord::Set(mirror.into()), MirrorRecord::Topic { topic_id: Uuid::from_u128(1000), topic }];
        cluster(30, partition(&[1], &[1]), &records.map(Record::Mirror))
    };
    assert_says(&check(&image(MirrorState::Paused)).refusals, &["are being mirrored"]);

    let stopped = image(MirrorState::Stopped);
    assert_says(&check(&stopped).refusals, &[]);
    assert_eq!(snapshot(&stopped, 1, None), snapshot(&cluster(30, partition(&[1], &[1]), &[]), 1, None));
}

#[test]
fn features_and_voters_raise_the_oldest_kafka_and_configs_do_not() {
    let image = |more: &[Record]| cluster(7, partition(&[1], &[1]), more);
    assert_eq!(oldest_kafka(&image(&[]), true), "3.9");
    assert_eq!(oldest_kafka(&image(&[feature("transaction.version", 2)]), true), "4.0");
    assert_eq!(oldest_kafka(&image(&[feature("share.version", 1)]), true), "4.1");
    assert_eq!(oldest_kafka(&image(&[topic("__share_group_state", 7)]), true), "4.1");
    assert_eq!(oldest_kafka(&image(&[feature("streams.version", 1)]), true), "4.2");
    assert_eq!(oldest_kafka(&image(&[feature("share.version", 2)]), true), "4.4");

    let newer = image(&[config(32, "g", "consumer.session.timeout.ms", "50000")]);
    assert_says(&check(&newer).warnings, &["Kafka 3.3 ignores these configs: consumer.session.timeout.ms of g"]);

    let dead_letters = [config(32, "g", "errors.deadletterqueue.topic.name", "dead")];
    let warnings = |level| check(&cluster(level, partition(&[1], &[1]), &dead_letters)).warnings;
    assert_says(&warnings(30), &["Kafka 4.3 ignores these configs: errors.deadletterqueue.topic.name of g"]);
    assert_says(&warnings(31), &[]);
}

#[test]
fn a_config_of_kafka_4_4_is_named_in_a_release_to_4_3() {
    for (resource_type, name, key) in [
        (2, "t", "max.decompressed.message.bytes"),
        (4, "1", "log.remote.copy.lag.ms"),
        (32, "g", "errors.deadletterqueue.topic.name"),
    ] {
        let image = cluster(30, partition(&[1], &[1]), &[config(resource_type, name, key, "5")]);
        assert_says(&check(&image).warnings, &[&format!("Kafka 4.3 ignores these configs: {key} of {name}")]);
    }
}

#[test]
fn a_topic_config_that_only_kafka_3_accepts_forbids_a_release_to_kafka_4() {
    let small_segments = |level| {
        let image = cluster(level, partition(&[1], &[1]), &[]);
        let name = &image.topics.iter().next().unwrap().name;
        check(&image.apply(&[config(2, name, "segment.bytes", "1000")], 100, 4).0).refusals
    };
    assert_eq!(small_segments(21), []);
    assert_says(&small_segments(22), &["segment.bytes=1000"]);
}

/// Kafka refused the list, dropped `log.retention.ms=-1` with it, and deleted old records.
#[test]
fn the_listeners_of_zookeepers_time_are_left_out() {
    for (end_offset, expected) in [(0, ["log.retention.ms"].as_slice()), (9, &["listeners", "log.retention.ms"])] {
        let adopted = Record::Adopted(AdoptedRecord { end_offset, epoch: 1, kept_features: Vec::new() });
        let more = [adopted, config(4, "1", "listeners", "A://:9092"), config(4, "1", "log.retention.ms", "-1")];
        let back = released(&cluster(30, partition(&[1], &[1]), &more), None).image;
        assert_eq!(back.configs.broker(1).keys().map(|key| &**key).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn an_acl_that_an_older_kafka_cannot_list_is_named() {
    let acl = Acl {
        resource_type: ResourceType::TransactionalId,
        resource_name: "payments".into(),
        pattern_type: PatternType::Literal,
        principal: "User:ann".into(),
        host: "*".into(),
        operation: AclOperation::TwoPhaseCommit,
        permission: Permission::Allow,
    };
    let acl = Record::AccessControlEntry(AccessControlEntryRecord { id: Uuid::from_u128(1), acl });
    let warnings = |level| check(&cluster(level, partition(&[1], &[1]), std::slice::from_ref(&acl))).warnings;
    assert_says(&warnings(19), &["TwoPhaseCommit: User:ann on payments"]);
    assert_says(&warnings(30), &[]);
}

#[test]
fn kafka_gets_only_topic_keys_that_it_knows() {
    let stored = [
        config(2, "t", "message.format.version", "3.9"),
        config(2, "t", "message.timestamp.after.max.ms", "9"),
        config(2, "t", "message.timestamp.difference.max.ms", "5"),
    ];
    for (level, limit) in [(21, "difference"), (22, "before")] {
        let records = [&[feature("metadata.version", level), topic("t", 7)][..], &stored].concat();
        let image = MetadataImage::from_records(&records, 1, 1);
        assert_eq!(check(&image), Default::default());
        let kafka = released(&image, None).image;
        let configs: Vec<_> = kafka.configs.topic("t").iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(configs, ["message.timestamp.after.max.ms=9", &format!("message.timestamp.{limit}.max.ms=5")]);
    }
}

#[test]
fn a_restore_forbids_a_release_until_it_has_finished() {
    let image = |state| {
        let restore_id = Some(Uuid::max());
        let topic = MirroredTopic { mirror: None, source_topic_id: Uuid::nil(), state, reason: None, restore_id };
        let record = Record::Mirror(MirrorRecord::Topic { topic_id: Uuid::from_u128(1000), topic });
        cluster(30, partition(&[1], &[1]), &[record])
    };
    for state in [MirrorState::Stopping, MirrorState::Forced] {
        assert_says(&check(&image(state)).refusals, &["restore of these topics has not finished"]);
    }

    let finished = image(MirrorState::Stopped);
    assert_says(&check(&finished).refusals, &[]);
    assert_eq!(snapshot(&finished, 1, None), snapshot(&cluster(30, partition(&[1], &[1]), &[]), 1, None));
}

#[test]
fn a_release_names_the_kept_topics_and_leaves_them_out() {
    let entry = DeletedTopic {
        id: Uuid::max(),
        name: "gone".into(),
        deleted_ms: 0,
        deleted_by: None,
        state: DeletedState::Kept,
        holders: [1].into(),
        configs: BTreeMap::new(),
        partitions: Vec::new(),
        undelete: None,
    };
    let image = cluster(30, partition(&[1], &[1]), &[Record::Deleted(DeletedRecord::Set(entry.into()))]);
    assert!(check(&image).warnings.iter().any(|text| text.contains("--undelete") && text.ends_with(": gone")));
    assert_eq!(snapshot(&image, 1, None), snapshot(&cluster(30, partition(&[1], &[1]), &[]), 1, None));
}
