//! Mirrors, their topics and their states. Every change also passes the encoding between nodes, and a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::{CreatePartitionsRequest, DeleteTopicsRequest};
use milena_metadata::mirror::MirrorState::{self, Ending, Failed, Forced, Mirroring, Paused, Stopped, Stopping};
use milena_metadata::mirror::{
    ChangeMirror, Finding, Join, MirrorChange, MirrorConfig, MirrorOutcome, MirroredPartition, NEXT_BATCH, Parting,
    PartitionReport, Reached, Rule, SourceTopic,
};
use milena_metadata::record::{ClusterRecord, decode_all, encode_all};
use milena_metadata::recovery::{Origin, recover};
use milena_metadata::{MetadataImage, Operation, Record, Response};
use uuid::Uuid;

use crate::configs::{alter, map, resource};
use crate::support::{Cluster, topic_name};
use crate::topics::{create, fill_up, new_topic};

pub(crate) fn operation(mirror: &str, change: MirrorChange) -> Operation {
    Operation::ChangeMirror(ChangeMirror { mirror: mirror.into(), change })
}

pub(crate) fn change(cluster: &mut Cluster, mirror: &str, change: MirrorChange) -> MirrorOutcome {
    let (request, mut bytes) = (ChangeMirror { mirror: mirror.into(), change }, BytesMut::new());
    request.encode(&mut bytes);
    assert_eq!(ChangeMirror::decode(&bytes).as_ref(), Ok(&request));
    assert!(ChangeMirror::decode(&bytes[..bytes.len() - 1]).is_err());

    let decision = cluster.run(Operation::ChangeMirror(request));
    assert_eq!(decode_all(&encode_all(&decision.records)).as_ref(), Ok(&decision.records));
    let snapshot = decode_all(&encode_all(&cluster.image.records())).unwrap();
    let loaded = MetadataImage::from_records(&snapshot, 0, 1);
    assert_eq!((&loaded.mirrors, &loaded.deleted), (&cluster.image.mirrors, &cluster.image.deleted));
    let Response::ChangeMirror(outcome) = decision.response else { panic!("another answer") };
    assert!(outcome.error.is_none() || decision.records.is_empty());
    outcome
}

/// The change succeeds, and its repetition writes nothing.
#[track_caller]
pub(crate) fn accepts(cluster: &mut Cluster, mirror: &str, wanted: MirrorChange) {
    assert_eq!(change(cluster, mirror, wanted.clone()), MirrorOutcome::default());
    let again = cluster.decide(operation(mirror, wanted));
    assert_eq!((again.records, again.response), (vec![], Response::ChangeMirror(MirrorOutcome::default())));
}

#[track_caller]
pub(crate) fn refuses(cluster: &mut Cluster, mirror: &str, wanted: MirrorChange, error: ResponseError, words: &str) {
    let (code, message) = change(cluster, mirror, wanted).error.unwrap();
    assert!(code == error.code() && message.contains(words), "{code}: {message}");
}

#[track_caller]
pub(crate) fn leaves_out(cluster: &mut Cluster, mirror: &str, topic: SourceTopic, words: &str) {
    let before = (cluster.image.topics.clone(), cluster.image.mirrors.clone());
    let refused = change(cluster, mirror, MirrorChange::Follow(vec![topic])).refused;
    assert!(refused.len() == 1 && refused[0].1.contains(words), "{refused:?}");
    assert_eq!((&cluster.image.topics, &cluster.image.mirrors), (&before.0, &before.1));
}

fn config(password: &str) -> MirrorConfig {
    MirrorConfig([("ssl.key.password".to_owned(), password.to_owned())].into())
}

pub(crate) fn creation(source_cluster_id: &str) -> MirrorChange {
    MirrorChange::Create { config: config("secret"), source_cluster_id: source_cluster_id.into() }
}

fn ended_at(end: i64) -> Finding {
    Finding::Ended(
        end,
        Some(Parting { shared_end: end, copied_end: end, log_start: 0, at_ms: 7, is_forced: true, last_crc: Some(9) }),
    )
}

fn joining(topic_id: Uuid, offsets: &[i64]) -> SourceTopic {
    let join = Join { topic_id, offsets: offsets.to_vec(), stopped_at_ms: 5, ..Join::default() };
    SourceTopic { joins: Some(join), ..source("t", 3) }
}

pub(crate) fn source(name: &str, partitions: i32) -> SourceTopic {
    let source_topic_id = Uuid::from_u128(77);
    SourceTopic { name: name.into(), source_topic_id, partitions, configs: BTreeMap::new(), joins: None }
}

pub(crate) fn set(cluster: &Cluster, state: MirrorState) -> MirrorChange {
    MirrorChange::SetState { topics: vec![cluster.topic("t").id], state, rules: Vec::new() }
}

fn failure(cluster: &Cluster) -> MirrorChange {
    MirrorChange::Fail(vec![(cluster.topic("t").id, "diverged".into())])
}

pub(crate) fn report(cluster: &Cluster, partition_id: i32, finding: Finding) -> MirrorChange {
    let topic = cluster.topic("t");
    let partition = &topic.partitions[&partition_id];
    MirrorChange::Report {
        broker_id: partition.leader,
        broker_epoch: cluster.image.brokers.get(partition.leader).unwrap().epoch,
        reports: vec![PartitionReport {
            topic_id: topic.id,
            partition_id,
            leader_epoch: partition.leader_epoch,
            finding,
        }],
    }
}

fn step(cluster: &mut Cluster, make: impl FnOnce(&Cluster) -> MirrorChange) {
    let wanted = make(cluster);
    accepts(cluster, "old", wanted);
}

pub(crate) fn state(cluster: &Cluster) -> MirrorState {
    cluster.image.mirrors.topic(cluster.topic("t").id).unwrap().state
}

fn partition(cluster: &Cluster, partition_id: i32) -> MirroredPartition {
    cluster.image.mirrors.partition(cluster.topic("t").id, partition_id)
}

fn leader_epochs(cluster: &Cluster) -> Vec<i32> {
    cluster.topic("t").partitions.values().map(|partition| partition.leader_epoch).collect()
}

/// The mirror `old` has the topic `t` with two partitions, in this state. A stopped one has the stop offsets 5.
fn in_state(wanted: MirrorState) -> Cluster {
    let mut cluster = Cluster::with_brokers(2);
    cluster.now = 1000;
    accepts(&mut cluster, "old", creation("source"));
    accepts(&mut cluster, "old", MirrorChange::Follow(vec![source("t", 2)]));
    match wanted {
        Failed => step(&mut cluster, failure),
        Ending | Stopped => {
            step(&mut cluster, |cluster| set(cluster, Stopping));
            step(&mut cluster, |cluster| set(cluster, Ending));
        }
        _ => step(&mut cluster, |cluster| set(cluster, wanted)),
    }
    if wanted == Stopped {
        step(&mut cluster, |cluster| report(cluster, 0, ended_at(5)));
        step(&mut cluster, |cluster| report(cluster, 1, ended_at(5)));
    }
    assert_eq!(state(&cluster), wanted);
    cluster
}

#[test]
fn a_mirror_needs_a_name_and_another_cluster() {
    let cluster = &mut in_state(Mirroring);
    cluster.apply(&[Record::Cluster(ClusterRecord { cluster_id: "here".into(), founder: Uuid::nil() })]);
    let created =
        |password: &str| MirrorChange::Create { config: config(password), source_cluster_id: "source".into() };
    let altered = |id: &str| MirrorChange::Alter { config: config("other"), source_cluster_id: id.into() };
    refuses(cluster, "new", creation("here"), ResponseError::InvalidRequest, "same cluster id as this cluster");
    refuses(cluster, "a b", creation("source"), ResponseError::InvalidRequest, "not a valid mirror name");
    refuses(cluster, "new", created(&"x".repeat(1 << 20)), ResponseError::InvalidConfig, "limit");
    refuses(cluster, "old", created("other"), ResponseError::DuplicateResource, "--alter");
    refuses(cluster, "new", altered("source"), ResponseError::ResourceNotFound, "does not exist");
    refuses(cluster, "old", altered("third"), ResponseError::InconsistentClusterId, "cluster third");
    assert!(!format!("{:?}", cluster.image.records()).contains("secret"));

    accepts(cluster, "old", altered("source"));
    assert_eq!(cluster.image.mirrors.get("old").unwrap().config, config("other"));
}

#[test]
fn a_rule_replaces_an_earlier_one_with_its_pattern() {
    let rule = |pattern: &str, includes| Rule { pattern: pattern.into(), includes };
    let cluster = &mut in_state(Mirroring);
    accepts(cluster, "old", MirrorChange::AddRules(vec![rule("t", true), rule("u.*", true)]));
    let topics = vec![cluster.topic("t").id];
    accepts(cluster, "old", MirrorChange::SetState { topics, state: Forced, rules: vec![rule("t", false)] });
    assert_eq!(cluster.image.mirrors.get("old").unwrap().rules, [rule("u.*", true), rule("t", false)]);
}

#[test]
fn a_topic_is_created_without_the_configs_that_are_refused() {
    let cluster = &mut in_state(Mirroring);
    cluster.static_config.insert("default.replication.factor".to_owned(), "2".to_owned());
    let configs =
        [("retention.ms", "5"), ("segment.bytes", "1")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    let topics = vec![SourceTopic { configs: configs.into(), ..source("a.b", 1) }, source("a_b", 1)];
    let refused = change(cluster, "old", MirrorChange::Follow(topics)).refused;

    assert!(refused[0].0 == "a.b" && refused[0].1.contains("segment.bytes is not copied"), "{refused:?}");
    assert!(refused[1].0 == "a_b" && refused[1].1.contains("collides") && refused.len() == 2, "{refused:?}");
    assert_eq!(cluster.image.configs.topic("a.b"), &map(&[("retention.ms", "5")]));
    assert_eq!(cluster.topic("a.b").replication_factor(), 2);
    assert_eq!(cluster.image.mirrors.refuses_writes(cluster.topic("a.b").id, 0), Some(Mirroring));
}

#[test]
fn a_mirror_takes_no_topic_that_is_not_its_own() {
    let cluster = &mut in_state(Mirroring);
    create(cluster, vec![new_topic("own", 1, 1)]);
    accepts(cluster, "second", creation("third"));
    leaves_out(cluster, "old", source("__consumer_offsets", 1), "internal");
    leaves_out(cluster, "old", source("own", 2), "already exists in this cluster");
    leaves_out(cluster, "old", source("empty", -1), "no partition");
    leaves_out(cluster, "second", source("t", 3), "mirror 'old'");
    leaves_out(cluster, "old", SourceTopic { source_topic_id: Uuid::max(), ..source("t", 3) }, "created it again");
    let forced = set(cluster, Forced);
    refuses(cluster, "second", forced, ResponseError::UnknownTopicId, "does not belong");
}

#[test]
fn partitions_are_added_until_the_cut_over_ends() {
    for (present, count) in
        [(Mirroring, 3), (Paused, 3), (Stopping, 3), (Ending, 2), (Forced, 2), (Stopped, 2), (Failed, 2)]
    {
        let cluster = &mut in_state(present);
        cluster.now = 2000;
        change(cluster, "old", MirrorChange::Follow(vec![source("t", 3)]));
        assert_eq!(cluster.topic("t").partition_count(), count, "{present:?}");
        assert_eq!(partition(cluster, 2).reached, (count == 3).then_some(Reached { offset: 0, at_ms: 2000 }));
    }
}

#[test]
fn a_mirror_adds_no_partition_whose_directory_name_is_too_long() {
    let (mut cluster, name) = (in_state(Mirroring), "t".repeat(249));
    accepts(&mut cluster, "old", MirrorChange::Follow(vec![source(&name, 1)]));
    fill_up(&mut cluster, &name, 100_000);
    leaves_out(&mut cluster, "old", source(&name, 100_001), "would be 256 characters");
}

#[test]
fn many_topics_come_in_batches_and_stop_in_one_record() {
    let cluster = &mut in_state(Mirroring);
    let follow = MirrorChange::Follow((0..2600).map(|number| source(&format!("t{number}"), 1)).collect());
    let Response::ChangeMirror(first) = cluster.run(operation("old", follow.clone())).response else { panic!() };
    assert!(first.refused.len() == 100 && first.refused.iter().all(|(_, reason)| reason == NEXT_BATCH));
    cluster.run(operation("old", follow));

    let topics: Vec<_> = cluster.image.mirrors.topics_of("old").map(|(topic_id, _)| topic_id).collect();
    assert_eq!(topics.len(), 2601);
    let stop = cluster.decide(operation("old", MirrorChange::SetState { topics, state: Stopping, rules: Vec::new() }));
    assert!(stop.records.len() == 1 && encode_all(&stop.records).len() < 2601 * 17);
    assert_eq!(cluster.apply(&stop.records).mirrored_topics.len(), 2601);
}

#[test]
fn a_cut_over_has_no_way_back() {
    let (refused, requested) = (None, [Mirroring, Paused, Stopping, Ending, Forced, Stopped, Failed]);
    for (present, expected) in [
        (Mirroring, [Some(Mirroring), Some(Paused), Some(Stopping), refused, Some(Forced)]),
        (Paused, [Some(Mirroring), Some(Paused), refused, refused, Some(Forced)]),
        (Stopping, [Some(Mirroring), refused, Some(Stopping), Some(Ending), Some(Forced)]),
        (Ending, [refused, refused, Some(Ending), Some(Ending), Some(Forced)]),
        (Forced, [refused, refused, Some(Forced), Some(Forced), Some(Forced)]),
        (Stopped, [refused, refused, Some(Stopped), Some(Stopped), Some(Stopped)]),
        (Failed, [Some(Mirroring), refused, refused, refused, Some(Forced)]),
    ] {
        let before = in_state(present);
        for (wanted, expected) in requested.into_iter().zip(expected.into_iter().chain([refused; 2])) {
            let mut cluster = before.clone();
            let error = change(&mut cluster, "old", set(&before, wanted)).error;
            assert_eq!(error.is_none().then(|| state(&cluster)), expected, "{present:?} to {wanted:?}");
        }
        let mut cluster = before.clone();
        step(&mut cluster, failure);
        assert_eq!(state(&cluster), if matches!(present, Forced | Stopped) { present } else { Failed });
    }
}

#[test]
fn a_partition_takes_writes_from_the_epoch_after_its_stop_offset() {
    let cluster = &mut in_state(Stopping);
    let topic_id = cluster.topic("t").id;
    let early = report(cluster, 0, ended_at(4));
    accepts(cluster, "old", early.clone());
    assert_eq!(partition(cluster, 0).stop_offset, None);

    step(cluster, |cluster| set(cluster, Ending));
    let ended = cluster.decide(operation("old", report(cluster, 0, ended_at(5))));
    assert_eq!(cluster.apply(&ended.records).mirrored_topics, BTreeSet::from([topic_id]));
    accepts(cluster, "old", early);
    assert_eq!((partition(cluster, 0).stop_offset, leader_epochs(cluster)), (Some(5), vec![1, 0]));
    assert_eq!(partition(cluster, 0).stop_epoch, Some(0));
    assert_eq!([0, 1].map(|index| cluster.image.mirrors.refuses_writes(topic_id, index)), [None, Some(Ending)]);

    step(cluster, |cluster| report(cluster, 1, ended_at(0)));
    assert_eq!((state(cluster), cluster.image.mirrors.refuses_writes(topic_id, 2)), (Stopped, None));
}

#[test]
fn only_the_present_leader_reports_and_only_progress_counts() {
    let cluster = &mut in_state(Mirroring);
    let reached = Reached { offset: 9, at_ms: 2000 };
    let wanted = report(cluster, 0, Finding::Reached(reached, Some(70)));
    let MirrorChange::Report { broker_id, broker_epoch, reports } = wanted.clone() else { panic!() };
    let other = cluster.image.brokers.get(3 - broker_id).unwrap();
    for (broker_id, broker_epoch, leader_epoch) in
        [(other.id, other.epoch, 0), (broker_id, -1, 0), (broker_id, broker_epoch, 1)]
    {
        let reports = vec![PartitionReport { leader_epoch, ..reports[0] }];
        assert_eq!(
            cluster.decide(operation("old", MirrorChange::Report { broker_id, broker_epoch, reports })).records,
            []
        );
    }

    let records = cluster.decide(operation("old", wanted)).records;
    assert!(cluster.apply(&records).is_empty());
    step(cluster, |cluster| report(cluster, 0, Finding::Reached(Reached { offset: 8, at_ms: 3000 }, Some(90))));
    assert_eq!((partition(cluster, 0).reached, partition(cluster, 0).tombstones_ms), (Some(reached), Some(70)));
    step(cluster, |cluster| report(cluster, 0, Finding::Reached(reached, Some(60))));
    assert_eq!(partition(cluster, 0).tombstones_ms, Some(60));
}

#[test]
fn a_recovery_deletes_only_a_failed_topic_that_never_took_writes() {
    let cluster = &mut in_state(Ending);
    let recovery = MirrorChange::Recover(vec![cluster.topic("t").id]);
    refuses(cluster, "old", recovery.clone(), ResponseError::InvalidRequest, "not a failed topic");
    step(cluster, |cluster| report(cluster, 0, ended_at(5)));
    step(cluster, failure);
    assert_eq!(leader_epochs(cluster), [1, 1]);
    refuses(cluster, "old", recovery, ResponseError::InvalidRequest, "records that the source does not have");
    let resume = set(cluster, Mirroring);
    assert_eq!((change(cluster, "old", resume).error, state(cluster)), (None, Ending));

    let cluster = &mut in_state(Failed);
    let topic_id = cluster.topic("t").id;
    let mut careful = cluster.clone();
    careful.static_config.insert("delete.topic.enable".to_owned(), "false".to_owned());
    refuses(&mut careful, "old", MirrorChange::Recover(vec![topic_id]), ResponseError::TopicDeletionDisabled, "false");
    accepts(cluster, "old", MirrorChange::Recover(vec![topic_id]));
    assert!(cluster.image.topics.is_empty() && cluster.image.mirrors.topic(topic_id).is_none());
    assert_eq!(cluster.image.mirrors.partition(topic_id, 0), MirroredPartition::default());
}

#[test]
fn clients_delete_and_grow_a_topic_only_after_its_stop() {
    let topic = CreatePartitionsTopic::default().with_name(topic_name("t")).with_count(3).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]).with_timeout_ms(1);
    let grow = Operation::CreatePartitions { version: 3, request };
    let request = DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t")]).with_timeout_ms(1);
    let delete = Operation::DeleteTopics { version: 5, request };
    for present in [Mirroring, Failed, Forced, Stopped] {
        let cluster = in_state(present);
        for decision in [cluster.decide(grow.clone()), cluster.decide(delete.clone())] {
            let (code, message) = match decision.response {
                Response::CreatePartitions(it) => (it.results[0].error_code, it.results[0].error_message.clone()),
                Response::DeleteTopics(it) => (it.responses[0].error_code, it.responses[0].error_message.clone()),
                other => panic!("{other:?}"),
            };
            let is_refused = code == ResponseError::PolicyViolation.code()
                && message.is_some_and(|message| message.contains("--mirror old --stop"));
            assert_eq!((is_refused, decision.records.is_empty()), (present != Stopped, present != Stopped));
        }
    }
}

#[test]
fn stop_offsets_outlive_their_mirror() {
    refuses(&mut in_state(Forced), "old", MirrorChange::Delete, ResponseError::PolicyViolation, "such as 't'");
    let cluster = &mut in_state(Stopped);
    accepts(cluster, "old", MirrorChange::Delete);
    assert!(cluster.image.mirrors.is_empty() && cluster.image.mirrors.topics_of("old").next().is_none());
    assert_eq!((state(cluster), partition(cluster, 1).stop_offset), (Stopped, Some(5)));
}

#[test]
fn a_topic_joins_a_mirror_in_a_new_leader_epoch() {
    let mut ordinary = Cluster::with_brokers(1);
    create(&mut ordinary, vec![new_topic("t", 2, 1)]);
    for (mut cluster, epoch) in [(ordinary, 1), (in_state(Stopped), 2)] {
        let cluster = &mut cluster;
        let topic_id = cluster.topic("t").id;
        cluster.now = 9;
        accepts(cluster, "back", creation("new"));
        leaves_out(cluster, "back", joining(Uuid::max(), &[7, 8]), "a different topic");
        leaves_out(cluster, "back", joining(topic_id, &[7]), "has copied 1");
        leaves_out(cluster, "back", joining(topic_id, &[7, if epoch == 1 { -1 } else { 4 }]), "partition 1");

        accepts(cluster, "back", MirrorChange::Follow(vec![joining(topic_id, &[7, 8])]));
        assert_eq!(leader_epochs(cluster), [epoch, epoch, 0]);
        assert_eq!(cluster.image.mirrors.refuses_writes(topic_id, 0), Some(Mirroring));
        let joined = report(cluster, 0, Finding::Joined);
        accepts(cluster, "back", joined);
        assert_eq!([0, 1, 2].map(|index| partition(cluster, index).joins_at), [None, Some(8), None]);
        assert_eq!(
            partition(cluster, 1).reached,
            Some(Reached { offset: 8, at_ms: 5 }),
            "the time of the source's stop"
        );
    }
}

#[test]
fn a_diverged_topic_fails_at_once_and_never_counts_as_a_copy() {
    let cluster = &mut Cluster::with_brokers(1);
    create(cluster, vec![new_topic("t", 2, 1)]);
    accepts(cluster, "old", creation("new"));
    let mut topic = joining(cluster.topic("t").id, &[1, 3]);
    topic.joins.as_mut().unwrap().divergence = Some(("own records".into(), vec![(2, Some(u32::MAX)), (3, None)]));
    accepts(cluster, "old", MirrorChange::Follow(vec![topic]));
    assert_eq!((state(cluster), leader_epochs(cluster), partition(cluster, 0).own_from), (Failed, vec![1, 1], Some(2)));

    step(cluster, |cluster| set(cluster, Forced));
    step(cluster, |cluster| report(cluster, 0, ended_at(5)));
    assert_eq!(partition(cluster, 0).parting.map(|it| (it.shared_end, it.copied_end)), Some((1, 2)));
}

#[test]
fn a_failed_copy_shares_nothing_after_its_forced_stop() {
    for (present, shared_end) in [(Paused, 5), (Failed, 0)] {
        let cluster = &mut in_state(present);
        step(cluster, |cluster| set(cluster, Forced));
        step(cluster, |cluster| report(cluster, 0, ended_at(5)));
        assert_eq!(partition(cluster, 0).parting.map(|it| it.shared_end), Some(shared_end));
    }
}

#[test]
fn a_join_is_also_read_as_the_kind_10() {
    let request = ChangeMirror { mirror: "old".into(), change: MirrorChange::Follow(vec![joining(Uuid::max(), &[1])]) };
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes);
    // The kind follows the mirror's name and its length.
    assert_eq!(std::mem::replace(&mut bytes[4], 10), 4);
    assert_eq!(ChangeMirror::decode(&bytes), Ok(request));
}

#[test]
fn recovered_metadata_copies_nothing_until_the_operator_decides() {
    for present in [Mirroring, Paused, Stopping, Ending, Forced, Stopped] {
        let mut cluster = in_state(present);
        cluster.image = recover(&cluster.image, &BTreeSet::new(), Uuid::max(), Origin::Current).image;
        assert_eq!(state(&cluster), if matches!(present, Paused | Stopped) { present } else { Failed });
    }
}

#[test]
fn a_copy_keeps_a_validation_that_the_cluster_lacks_and_is_not_cut_over() {
    const SWITCH: &str = "confluent.value.schema.validation";
    let mut cluster = Cluster::with_brokers(1);
    accepts(&mut cluster, "old", creation("source"));
    let configs = BTreeMap::from([(SWITCH.to_owned(), "true".to_owned())]);
    accepts(&mut cluster, "old", MirrorChange::Follow(vec![SourceTopic { configs, ..source("t", 1) }]));
    assert_eq!(*cluster.image.configs.topic("t"), map(&[(SWITCH, "true")]));

    for wanted in [Stopping, Forced].map(|state| set(&cluster, state)) {
        refuses(&mut cluster, "old", wanted, ResponseError::PolicyViolation, "needs a schema registry");
    }
    alter(&mut cluster, vec![resource(2, "t", &[(SWITCH, 1, None)])]);
    step(&mut cluster, |cluster| set(cluster, Forced));
    assert_eq!(alter(&mut cluster, vec![resource(2, "t", &[(SWITCH, 0, Some("true"))])])[0].0, 40);
}
