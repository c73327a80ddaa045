//! Checks that a Kafka can take over Milena's metadata and log dirs, and writes the snapshot that it starts from.

mod crashes;
mod dirs;
mod groups;
mod leaders;
mod snapshot;

use milena_metadata::acl::{Acl, AclOperation};
use milena_metadata::decide::SHARE_GROUPS_TOPIC;
use milena_metadata::deleted::DeletedState;
use milena_metadata::image::{ELIGIBLE_LEADER_REPLICAS_VERSION, GROUP_VERSION, TRANSACTION_VERSION};
use milena_metadata::mirror::MirrorState;
use milena_metadata::{ConfigResourceType, MetadataImage, later_keys, topic_config};
use std::collections::BTreeSet;

use crate::names::Names;
use crate::{Blocker, Findings, networks};
pub use crashes::{LogEnds, keep_best_logs, log_ends};
pub use dirs::check_dirs;
pub(crate) use dirs::check_entries;
pub use groups::check_groups;
pub use snapshot::snapshot;

/// The lowest `metadata.version` of each release of Kafka.
const RELEASES: [(i16, &str); 12] = [
    (7, "3.3"),
    (8, "3.4"),
    (9, "3.5"),
    (KAFKA_3_6, "3.6"),
    (KAFKA_3_7, "3.7"),
    (KAFKA_3_8, "3.8"),
    (KAFKA_3_9, "3.9"),
    (KAFKA_4_0, "4.0"),
    (KAFKA_4_1, "4.1"),
    (KAFKA_4_2, "4.2"),
    (30, "4.3"),
    (KAFKA_4_4, "4.4"),
];
const KAFKA_3_6: i16 = 12;
const KAFKA_3_7: i16 = 15;
const KAFKA_3_8: i16 = 20;
pub(crate) const KAFKA_3_9: i16 = 21;
const KAFKA_4_0: i16 = 22;
pub(crate) const KAFKA_4_1: i16 = 26;
const KAFKA_4_2: i16 = 28;
const KAFKA_4_4: i16 = 31;

/// Finds the reasons that prevent a release, and warns of metadata that Kafka will not understand. Pure.
pub fn check(image: &MetadataImage) -> Findings {
    let mut findings = Findings::default();
    let level = image.features.metadata_version();
    if level < RELEASES[0].0 {
        findings.refusals.push(Blocker::new("The metadata has no metadata.version", "Start Milena once"));
        return findings;
    }

    // Kafka exits if it cannot write its metadata at the finalized level.
    let needs = [
        (image.scram.users().next().is_some(), 11, "SCRAM credentials"),
        (image.delegation_tokens.iter().next().is_some(), 14, "delegation tokens"),
        (image.features.elr_enabled(), 23, "eligible leader replicas"),
    ];
    for (_, needed, what) in needs.into_iter().filter(|(is_used, needed, _)| *is_used && level < *needed) {
        findings.refusals.push(Blocker::new(
            format!("Kafka cannot store {what} at metadata.version {level}"),
            format!(
                "Start Milena and remove them, or run \"kafka-features.sh --bootstrap-server HOST:PORT upgrade \
                 --feature metadata.version={needed}\" and use Kafka {} or newer",
                release_of(needed)
            ),
        ));
    }

    let mut undecided = Names::default();
    for topic in image.topics.iter() {
        let waiting = topic.partitions.iter().filter(|(_, partition)| leaders::is_undecided(image, partition));
        waiting.for_each(|(index, _)| undecided.add(format_args!("{}-{index}", topic.name)));
    }
    undecided.refuse(
        &mut findings,
        "These partitions have no in-sync replica, and Kafka would not elect the replica with the most recent log",
        "Run Milena until they have a leader. If a broker is permanently lost, run an unclean election with \
         kafka-leader-election.sh",
    );

    image.topics.iter().map(|topic| &topic.name).filter(|name| image.is_tiered(name)).collect::<Names>().refuse(
        &mut findings,
        "These topics may have records only in remote storage, and Kafka cannot read Milena's objects",
        "Start Milena, and copy the records that you need from remote storage into other topics. Then set \
         remote.storage.enable=false,remote.log.delete.on.disable=true",
    );
    if !image.tiers.is_empty() {
        findings.warnings.push(
            "Remote storage may still contain objects of this cluster, and Kafka will not remove them. After \"milena \
             storage release\", remove the directory in remote storage that is named after the cluster id. Otherwise, \
             if you return to Milena and enable remote storage again, deleted records reappear"
                .to_owned(),
        );
    }

    check_recoveries(image, &mut findings);
    let mirrored = image.topics.iter().filter(|topic| {
        image.mirrors.topic(topic.id).is_some_and(|it| it.mirror.is_some() && it.state != MirrorState::Stopped)
    });
    mirrored.map(|topic| &topic.name).collect::<Names>().refuse(
        &mut findings,
        "These topics are being mirrored, and Kafka would let producers write to them",
        "Start Milena, and run \"milena cluster-mirrors --stop\" for each mirror",
    );

    let names = image.topics.iter().map(|topic| &*topic.name);
    let validated: Vec<&str> =
        names.filter(|name| topic_config::has_schema_validation(image.configs.topic(name))).collect();
    if !validated.is_empty() {
        findings.warnings.push(format!(
            "Kafka does not check schema ids, so these topics will accept any record, and lose their confluent.* \
             configs: {}",
            validated.join(", ")
        ));
    }

    // Kafka 3 accepted values that make the brokers of Kafka 4 exit.
    let oldest = oldest_level(image, false);
    let of_topics =
        image.topics.iter().flat_map(|topic| image.configs.topic(&topic.name).iter().map(move |it| (topic, it)));
    let is_invalid = |key: &str, value: &str| topic_config::definition(key).is_some_and(|it| it.parse(value).is_err());
    let invalid = of_topics.filter(|(_, (key, value))| oldest >= KAFKA_4_0 && is_invalid(key, value));
    invalid.map(|(topic, (key, value))| format!("{key}={value} of {}", topic.name)).collect::<Names>().refuse(
        &mut findings,
        "Kafka 4 does not accept these topic configs",
        "Start Milena, and change them with kafka-configs.sh",
    );

    let configs = image.configs.iter().flat_map(|(resource, configs)| configs.keys().map(move |key| (resource, key)));
    let newer = configs.filter(|(resource, key)| known_since(resource.resource_type, key) > oldest);
    let newer: Names = newer.map(|(resource, key)| format!("{key} of {}", resource.name)).collect();
    newer.warn(&mut findings, &format!("Kafka {} ignores these configs", release_of(oldest)));

    let acls = image.acls.iter().filter(|acl| acl.operation == AclOperation::TwoPhaseCommit && oldest < KAFKA_4_1);
    acls.map(|acl| format!("{} on {}", acl.principal, acl.resource_name)).collect::<Names>().warn(
        &mut findings,
        "Kafka before 4.1 cannot list any ACLs while these ACLs have the operation TwoPhaseCommit",
    );
    networks::check(image, &mut findings);
    findings
}

/// Refuses unfinished restores and undeletes, and names the deleted topics that Kafka removes.
fn check_recoveries(image: &MetadataImage, findings: &mut Findings) {
    let closed = image.topics.iter().filter(|topic| image.mirrors.is_restoring(topic.id));
    let (undeleting, restoring): (Vec<_>, Vec<_>) = closed.partition(|topic| image.undeleting(topic.id).is_some());
    restoring.iter().map(|topic| &topic.name).collect::<Names>().refuse(
        findings,
        "The restore of these topics has not finished, and Kafka would serve their incomplete records",
        "Start Milena, and run the same \"milena backup restore\" again, or delete the topics",
    );
    undeleting.iter().map(|topic| &topic.name).collect::<Names>().refuse(
        findings,
        "The undelete of these topics has not finished, and Kafka would serve their incomplete records",
        "Start Milena, and run the same \"milena topics --undelete\" again, or delete the topics",
    );

    let kept = image.deleted.iter().filter(|entry| entry.state == DeletedState::Kept);
    kept.map(|entry| &entry.name).collect::<Names>().warn(
        findings,
        "Kafka removes the kept logs of these deleted topics. To get one back, start Milena before the release, and \
         run \"milena topics --undelete\"",
    );
}

/// Refuses a release that would end a DENY for a group. If it `is_forced`, this only warns. Pure.
pub fn check_denied_groups(image: &MetadataImage, is_forced: bool) -> Findings {
    let mut findings = Findings::default();
    if !image.applies_group_acls() {
        return findings;
    }
    let (denies, allows): (Vec<&Acl>, _) =
        image.acls.iter().filter(|acl| acl.group().is_some()).partition(|acl| acl.denies_group());
    let names = |acls: Vec<&Acl>| -> Names {
        let distinct: BTreeSet<_> =
            acls.into_iter().map(|acl| format!("{} on {}", acl.principal, acl.resource_name)).collect();
        distinct.into_iter().collect()
    };
    names(allows)
        .warn(&mut findings, "Kafka does not read the groups in OAuth tokens, so these ACLs will allow nothing");
    let reason = "Kafka does not read the groups in OAuth tokens, so these DENY ACLs would stop applying";
    if is_forced {
        names(denies).warn(&mut findings, reason);
    } else {
        let remedy =
            "Start Milena, and replace them with ACLs for users. To roll back anyway, add --force on all nodes";
        names(denies).refuse(&mut findings, reason, remedy);
    }
    findings
}

/// The oldest release of Kafka that can start from the [`snapshot()`], such as "3.3".
pub fn oldest_kafka(image: &MetadataImage, is_dynamic: bool) -> &'static str {
    release_of(oldest_level(image, is_dynamic))
}

/// A `metadata.version` of the oldest release that knows all finalized features, and reads the records of their groups.
fn oldest_level(image: &MetadataImage, is_dynamic: bool) -> i16 {
    let of_kafka_4 = [GROUP_VERSION, TRANSACTION_VERSION, ELIGIBLE_LEADER_REPLICAS_VERSION];
    let needs = [
        (is_dynamic, KAFKA_3_9),
        (of_kafka_4.iter().any(|name| image.features.level(name) > 0), KAFKA_4_0),
        (image.adopted.as_ref().is_some_and(|adopted| !adopted.kept_features.is_empty()), KAFKA_4_1),
        // Later releases have added only tagged fields. The records stay when the feature is disabled.
        (image.features.share_groups_enabled() || image.topics.by_name(SHARE_GROUPS_TOPIC).is_some(), KAFKA_4_1),
        (image.features.streams_groups_enabled(), KAFKA_4_2),
        (image.features.has_dead_letter_topics(), KAFKA_4_4),
    ];
    let levels = needs.into_iter().filter_map(|(is_used, level)| is_used.then_some(level));
    levels.fold(image.features.metadata_version(), i16::max)
}

fn release_of(level: i16) -> &'static str {
    RELEASES.iter().rfind(|(lowest, _)| *lowest <= level).unwrap_or(&RELEASES[0]).1
}

/// The first release that knows a dynamic config.
fn known_since(resource_type: ConfigResourceType, key: &str) -> i16 {
    match (resource_type, key) {
        _ if later_keys::is_of_kafka_4_4(key) => KAFKA_4_4,
        (ConfigResourceType::Topic, "message.timestamp.before.max.ms" | "message.timestamp.after.max.ms") => KAFKA_3_6,
        (ConfigResourceType::ClientMetrics, _) => KAFKA_3_7,
        (ConfigResourceType::Topic, "compression.gzip.level" | "compression.lz4.level" | "compression.zstd.level") => {
            KAFKA_3_8
        }
        (ConfigResourceType::Topic, "remote.log.copy.disable" | "remote.log.delete.on.disable") => KAFKA_3_9,
        (ConfigResourceType::Group, _) => KAFKA_4_0,
        _ => 0,
    }
}
