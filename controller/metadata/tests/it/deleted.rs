//! Deleted topics: their entries, the undelete and the purge. Every change also passes the encoding and a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerId, DeleteTopicsRequest, UnregisterBrokerRequest};
use milena_metadata::deleted::DeletedState::{self, Dropped, Kept, Purged};
use milena_metadata::deleted::{
    DELETE_TOPIC_RETENTION_MS, DELETE_TOPIC_RETENTION_MS_DEFAULT, DELETED_TOPICS_MAX, DeletedChange, DeletedRecord,
    DeletedTopic, KEPT_PARTITIONS_MAX, NewFromKept, NotKept, Replaced, Source,
};
use milena_metadata::image::MILENA_VERSION;
use milena_metadata::mirror::{Finding, MirrorChange, RESTORE, RestoredTopic};
use milena_metadata::record::{FeatureLevelRecord, RemoveTopicRecord};
use milena_metadata::{Operation, Record};
use uuid::Uuid;

use crate::mirrors::{accepts, change, refuses, report};
use crate::support::{Cluster, topic_name};
use crate::topics::{assigned, create, new_topic, with_configs};

/// Creates a topic with two partitions on the brokers 1 and 2.
fn add(cluster: &mut Cluster, name: &str) -> Uuid {
    let topic = assigned(name, &[(0, &[1, 2]), (1, &[2, 1])]);
    create(cluster, vec![with_configs(topic, &[("retention.ms", Some("5"))])]);
    cluster.topic(name).id
}

fn delete(cluster: &mut Cluster, name: &str) -> Vec<Record> {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name(name)]).with_timeout_ms(1);
    cluster.run(Operation::DeleteTopics { version: 5, request }).records
}

/// Three brokers, and the id of the deleted topic `t`.
fn with_deleted() -> (Cluster, Uuid) {
    let mut cluster = Cluster::with_brokers(3);
    let id = add(&mut cluster, "t");
    delete(&mut cluster, "t");
    (cluster, id)
}

fn state(cluster: &Cluster, id: Uuid) -> Option<DeletedState> {
    cluster.image.deleted.get(id).map(|entry| entry.state)
}

fn holders(cluster: &Cluster, id: Uuid) -> Vec<i32> {
    cluster.image.deleted.get(id).unwrap().holders.iter().copied().collect()
}

fn release(cluster: &mut Cluster, broker_id: i32, id: Uuid, is_purged: bool) {
    let broker_epoch = cluster.image.brokers.get(broker_id).unwrap().epoch;
    let release = DeletedChange::Release { broker_id, broker_epoch, topics: vec![(id, is_purged)] };
    accepts(cluster, RESTORE, MirrorChange::Deleted(release));
}

fn source(is_complete: bool) -> Source {
    Source {
        broker_id: 2,
        log_start_offset: 3,
        log_end_offset: 9,
        is_complete,
        last_epoch: 4,
        first_dirty_offset: Some(5),
        commits: vec![(7, 1)],
    }
}

fn wanted(deleted_id: Uuid) -> NewFromKept {
    NewFromKept {
        deleted_id,
        name: "t".into(),
        configs: [("retention.ms".to_owned(), "-1".to_owned())].into(),
        sources: vec![Some(source(true)); 2],
        replaced: None,
        validate_only: false,
    }
}

fn undelete(topic: NewFromKept) -> MirrorChange {
    MirrorChange::Deleted(DeletedChange::Undelete(topic))
}

fn purge(topic_id: Uuid) -> MirrorChange {
    MirrorChange::Deleted(DeletedChange::Purge { topic_id })
}

#[test]
fn a_deletion_keeps_the_topic_and_its_first_principal() {
    let (mut cluster, id) = with_deleted();
    for principal in ["User:a", "User:b"] {
        let attribute = DeletedChange::Attribute { topic_ids: vec![id, Uuid::max()], principal: principal.into() };
        accepts(&mut cluster, RESTORE, MirrorChange::Deleted(attribute));
    }
    let entry = cluster.image.deleted.get(id).unwrap();
    assert_eq!((entry.state, entry.deleted_by.as_deref(), entry.partitions.len()), (Kept, Some("User:a"), 2));
    assert_eq!((&*entry.configs["retention.ms"], holders(&cluster, id)), ("5", vec![1, 2]));
}

#[test]
fn level_9_and_a_retention_of_0_write_no_entry() {
    let (mut old, mut off) = (Cluster::with_brokers(2), Cluster::with_brokers(2));
    old.apply(&[Record::FeatureLevel(FeatureLevelRecord { name: MILENA_VERSION.into(), feature_level: 9 })]);
    off.static_config.insert(DELETE_TOPIC_RETENTION_MS.to_owned(), "0".to_owned());
    for cluster in [&mut old, &mut off] {
        let topic_id = add(cluster, "t");
        assert_eq!(delete(cluster, "t"), [Record::RemoveTopic(RemoveTopicRecord { topic_id })]);
    }
    refuses(&mut old, RESTORE, purge(Uuid::max()), ResponseError::UnsupportedVersion, "milena.version 10");
}

#[test]
fn a_topic_that_is_not_kept_is_listed_until_a_deletion_after_the_retention() {
    let mut cluster = Cluster::with_brokers(2);
    let id = add(&mut cluster, "a-repartition");
    delete(&mut cluster, "a-repartition");
    assert_eq!(state(&cluster, id), Some(DeletedState::NotKept(NotKept::Repartition)));
    refuses(&mut cluster, RESTORE, undelete(wanted(id)), ResponseError::InvalidRequest, "not kept");

    cluster.now += DELETE_TOPIC_RETENTION_MS_DEFAULT + 1;
    add(&mut cluster, "t");
    delete(&mut cluster, "t");
    assert_eq!(state(&cluster, id), None);
}

#[test]
fn a_release_from_before_a_purge_does_not_end_it() {
    let (mut cluster, id) = with_deleted();
    let stale = DeletedChange::Release { broker_id: 2, broker_epoch: -1, topics: vec![(id, false)] };
    accepts(&mut cluster, RESTORE, MirrorChange::Deleted(stale));
    release(&mut cluster, 1, id, false);
    assert_eq!(holders(&cluster, id), [2]);

    accepts(&mut cluster, RESTORE, purge(id));
    release(&mut cluster, 2, id, false);
    assert_eq!((state(&cluster, id), holders(&cluster, id)), (Some(Purged), vec![1, 2, 3]));

    release(&mut cluster, 1, id, true);
    release(&mut cluster, 2, id, true);
    let mut unregistered = cluster.clone();
    release(&mut cluster, 3, id, true);
    let request = UnregisterBrokerRequest::default().with_broker_id(BrokerId(3));
    unregistered.run(Operation::UnregisterBroker { version: 0, request });
    assert_eq!((state(&cluster, id), state(&unregistered, id)), (None, None));
}

#[test]
fn an_undelete_creates_a_closed_topic_that_its_sources_lead() {
    let (mut cluster, id) = with_deleted();
    accepts(&mut cluster, RESTORE, undelete(NewFromKept { validate_only: true, ..wanted(id) }));
    assert!(cluster.image.topics.is_empty());
    let stranger = vec![Some(Source { broker_id: 3, ..source(true) }), None];
    let from_stranger = undelete(NewFromKept { sources: stranger, ..wanted(id) });
    refuses(&mut cluster, RESTORE, from_stranger, ResponseError::ReplicaNotAvailable, "Broker 3");

    accepts(&mut cluster, RESTORE, undelete(NewFromKept { sources: vec![Some(source(true)), None], ..wanted(id) }));
    let (topic, image) = (cluster.topic("t"), &cluster.image);
    let partitions = topic.partitions.values().map(|it| (it.leader, it.isr.clone(), it.leader_epoch));
    assert_eq!(partitions.collect::<Vec<_>>(), [(2, vec![2], 5), (2, vec![2, 1], 1)]);
    assert!(topic.id != id && image.mirrors.refuses_writes(topic.id, 0).is_some());
    assert_eq!([0, 1].map(|index| image.undelete_source(topic.id, index)), [Some(&source(true)), None]);
    assert_eq!(image.configs.topic("t").get("retention.ms").map(|value| &**value), Some("-1"));

    let other_name = undelete(NewFromKept { name: "u".into(), ..wanted(id) });
    refuses(&mut cluster, RESTORE, other_name, ResponseError::InvalidRequest, "undeleted as 't'");
    refuses(&mut cluster, RESTORE, purge(id), ResponseError::InvalidRequest, "being undeleted");

    delete(&mut cluster, "t");
    assert_eq!(state(&cluster, topic.id), Some(Kept));
    accepts(&mut cluster, RESTORE, purge(id));
}

#[test]
fn the_other_logs_are_dropped_only_after_a_complete_undelete() {
    for (is_complete, expected) in [(true, Dropped), (false, Kept)] {
        let (mut cluster, id) = with_deleted();
        let sources = vec![Some(source(true)), Some(source(is_complete))];
        accepts(&mut cluster, RESTORE, undelete(NewFromKept { sources, ..wanted(id) }));
        release(&mut cluster, 2, id, false);
        for partition in [0, 1] {
            assert!(cluster.image.undeleting(cluster.topic("t").id).is_some());
            let ended = report(&cluster, partition, Finding::Ended(9, None));
            assert_eq!(change(&mut cluster, RESTORE, ended).error, None);
        }
        assert_eq!((state(&cluster, id), cluster.image.undeleting(cluster.topic("t").id)), (Some(expected), None));
    }
}

#[test]
fn a_replacement_deletes_only_the_named_topic_and_keeps_it() {
    let (mut cluster, id) = with_deleted();
    let newer = add(&mut cluster, "t");
    let replacing = |topic_id: Uuid, may_be_lost: bool| {
        undelete(NewFromKept { replaced: Some(Replaced { topic_id, may_be_lost }), ..wanted(id) })
    };
    for without_consent in [undelete(wanted(id)), replacing(Uuid::max(), true)] {
        refuses(&mut cluster, RESTORE, without_consent, ResponseError::TopicAlreadyExists, "already exists");
    }

    let mut off = cluster.clone();
    off.static_config.insert(DELETE_TOPIC_RETENTION_MS.to_owned(), "0".to_owned());
    refuses(&mut off, RESTORE, replacing(newer, false), ResponseError::PolicyViolation, "--accept-not-kept");
    accepts(&mut off, RESTORE, replacing(newer, true));

    accepts(&mut cluster, RESTORE, replacing(newer, false));
    assert_eq!((state(&cluster, newer), state(&off, newer)), (Some(Kept), None));
    assert!(cluster.image.undeleting(cluster.topic("t").id).is_some());
}

#[test]
fn a_restore_replaces_a_topic_but_not_its_own() {
    let mut cluster = Cluster::with_brokers(2);
    let old = add(&mut cluster, "t");
    let replacing = |topic_id: Uuid, validate_only: bool| {
        let (name, restore_id, configs) = ("t".into(), Uuid::max(), BTreeMap::new());
        let topic = RestoredTopic { name, restore_id, partitions: 1, replication_factor: 1, configs, validate_only };
        MirrorChange::Deleted(DeletedChange::Replace { replaced: Replaced { topic_id, may_be_lost: true }, topic })
    };
    accepts(&mut cluster, RESTORE, replacing(old, true));
    assert_eq!(cluster.topic("t").id, old);

    accepts(&mut cluster, RESTORE, replacing(old, false));
    let restored = cluster.topic("t").id;
    accepts(&mut cluster, RESTORE, replacing(restored, false));
    assert_eq!((state(&cluster, old), cluster.topic("t").id), (Some(Kept), restored));

    delete(&mut cluster, "t");
    assert_eq!(state(&cluster, restored), Some(DeletedState::NotKept(NotKept::Restoring)));
}

/// Deletes a topic while there are entries with these states and numbers of partitions, oldest first. Their ids count
/// from 1. The clock is set back, so that the new entry looks like the oldest.
fn delete_beside(entries: impl Iterator<Item = (DeletedState, usize)>) -> Cluster {
    let mut cluster = Cluster::with_brokers(1);
    create(&mut cluster, vec![new_topic("t", 1, 1)]);
    let topic = cluster.topic("t");
    let entries = (1..).zip(entries).map(|(number, (state, count)): (u32, _)| DeletedTopic {
        id: Uuid::from_u128(number.into()),
        name: "old".into(),
        deleted_ms: number.into(),
        deleted_by: None,
        state,
        holders: BTreeSet::from([1]),
        configs: BTreeMap::new(),
        partitions: vec![Arc::clone(&topic.partitions[&0]); count],
        undelete: None,
    });
    cluster.apply(&entries.map(|entry| Record::Deleted(DeletedRecord::Set(entry.into()))).collect::<Vec<_>>());

    delete(&mut cluster, "t");
    assert_eq!(state(&cluster, topic.id), Some(Kept));
    cluster
}

#[test]
fn the_oldest_entries_make_room() {
    let first = |cluster: &Cluster| [1, 2, 3].map(|id| state(cluster, Uuid::from_u128(id)));
    let large = delete_beside([(Kept, 1), (Kept, 1), (Kept, KEPT_PARTITIONS_MAX - 2)].into_iter());
    assert_eq!(first(&large), [Some(Dropped), Some(Kept), Some(Kept)]);

    let states = [(Purged, 0), (Dropped, 0)].into_iter().chain(std::iter::repeat((Kept, 1)));
    let many = delete_beside(states.take(DELETED_TOPICS_MAX));
    assert_eq!(first(&many), [Some(Purged), None, Some(Dropped)]);
    assert_eq!(many.image.deleted.iter().count(), DELETED_TOPICS_MAX);
}
