//! The topics of restores.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::ResponseError;
use milena_metadata::Response;
use milena_metadata::decide::MutationQuotas;
use milena_metadata::mirror::MirrorState::{Forced, Mirroring, Stopped, Stopping};
use milena_metadata::mirror::{Finding, MirrorChange, Parting, RESTORE, RestoredTopic};
use milena_metadata::quota::QuotaClient;
use milena_metadata::recovery::{Origin, recover};
use uuid::Uuid;

use crate::mirrors::{accepts, change, creation, leaves_out, operation, refuses, report, set, source, state};
use crate::security::one_mutation_a_second;
use crate::support::Cluster;

fn topic() -> RestoredTopic {
    RestoredTopic {
        name: "t".into(),
        restore_id: Uuid::from_u128(7),
        partitions: 2,
        replication_factor: 1,
        configs: BTreeMap::new(),
        validate_only: false,
    }
}

fn with_configs(configs: &[(&str, &str)]) -> MirrorChange {
    let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    MirrorChange::Restore(RestoredTopic { configs, ..topic() })
}

#[test]
fn a_restore_ends_as_a_forced_cutover_and_no_mirror_can_touch_it() {
    let mut cluster = Cluster::with_brokers(2);
    accepts(&mut cluster, "old", creation("source"));
    accepts(&mut cluster, RESTORE, MirrorChange::Restore(topic()));
    let id = cluster.topic("t").id;
    assert_eq!(
        (state(&cluster), cluster.image.mirrors.unstopped_topics().map(|(id, _)| id).collect()),
        (Stopping, vec![id])
    );
    let recovered = recover(&cluster.image, &BTreeSet::new(), Uuid::max(), Origin::Current).image;
    assert_eq!(recovered.mirrors, cluster.image.mirrors);

    leaves_out(&mut cluster, "old", source("t", 3), "being restored");
    let (resume, force) = (set(&cluster, Mirroring), set(&cluster, Forced));
    refuses(&mut cluster, RESTORE, resume, ResponseError::InvalidRequest, "does not support");
    refuses(&mut cluster, "old", force.clone(), ResponseError::UnknownTopicId, "does not belong");

    accepts(&mut cluster, RESTORE, force);
    for (partition, expected) in [(0, Forced), (1, Stopped)] {
        let ended = report(&cluster, partition, Finding::Ended(5, Some(Parting::default())));
        assert_eq!(change(&mut cluster, RESTORE, ended).error, None);
        assert_eq!(state(&cluster), expected);
    }
    assert!(!cluster.image.mirrors.is_restoring(id));
    accepts(&mut cluster, RESTORE, MirrorChange::Restore(topic()));
    let other = MirrorChange::Restore(RestoredTopic { restore_id: Uuid::max(), ..topic() });
    refuses(&mut cluster, RESTORE, other, ResponseError::TopicAlreadyExists, "another name");
}

#[test]
fn only_the_configs_that_keep_records_are_required() {
    let mut cluster = Cluster::with_brokers(1);
    refuses(
        &mut cluster,
        RESTORE,
        with_configs(&[("retention.ms", "long")]),
        ResponseError::InvalidConfig,
        "retention",
    );
    let refused =
        change(&mut cluster, RESTORE, with_configs(&[("retention.ms", "5"), ("segment.bytes", "14")])).refused;
    assert_eq!(refused.iter().map(|(key, _)| &**key).collect::<Vec<_>>(), ["segment.bytes"]);
    assert_eq!(cluster.image.configs.topic("t").len(), 1);
}

#[test]
fn a_restore_needs_a_bounded_number_of_partitions() {
    let restore = |partitions| MirrorChange::Restore(RestoredTopic { partitions, ..topic() });
    for partitions in [-1, 0, i32::MAX] {
        let error = ResponseError::InvalidPartitions;
        refuses(&mut Cluster::with_brokers(1), RESTORE, restore(partitions), error, "1 to 10000");
    }
}

#[test]
fn the_mutation_quota_applies() {
    let (mut cluster, mut quotas) = (Cluster::with_brokers(1), MutationQuotas::default());
    cluster.run(one_mutation_a_second());
    let codes = [(); 2].map(|()| {
        let client = QuotaClient { user: "alice".into(), client_id: "app".into() };
        let restore = operation(RESTORE, MirrorChange::Restore(RestoredTopic { partitions: 15, ..topic() }));
        let response = quotas.decide(&cluster.context(), restore.charged_to(Some(client))).response;
        let Response::ChangeMirror(outcome) = response else { panic!("another response") };
        outcome.error.map(|(code, _)| code)
    });
    assert_eq!(codes, [None, Some(ResponseError::ThrottlingQuotaExceeded.code())]);
}
