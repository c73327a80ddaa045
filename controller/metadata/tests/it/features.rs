//! Feature levels. The texts are those of a running Kafka 4.4.0.

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UnregisterControllerRequest, UpdateFeaturesRequest};
use milena_metadata::acl::{Acl, AclOperation, PatternType, Permission, ResourceType};
use milena_metadata::decide::{ControllerVersions, common_level, formatted_records};
use milena_metadata::image::{METADATA_VERSION, MILENA_VERSION, MILENA_VERSION_MAX, SHARE_VERSION, STREAMS_VERSION};
use milena_metadata::record::{AccessControlEntryRecord, ConfigRecord, FeatureLevelRecord, TopicRecord};
use milena_metadata::upgrade::{self, MILENA_VERSION_MIN};
use milena_metadata::{Context, MetadataImage, Operation, Record, Response, decide};
use uuid::Uuid;

use crate::support::{Cluster, text};

const ELR: &str = "eligible.leader.replicas.version";

pub(crate) fn update(cluster: &mut Cluster, version: i16, updates: &[(&str, i16, i8)]) -> (i16, Option<String>, usize) {
    let update = |(name, level, upgrade_type): &(&str, i16, i8)| {
        FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(*level)
            .with_upgrade_type(*upgrade_type)
    };
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(1000)
        .with_feature_updates(updates.iter().map(update).collect());
    match cluster.run(Operation::UpdateFeatures { version, request }).response {
        Response::UpdateFeatures(response) => {
            let fits = |result: &UpdatableFeatureResult| result.error_message.as_deref() == Some("NONE");
            assert!(response.results.iter().all(fits));
            (response.error_code, response.error_message.map(|text| text.to_string()), response.results.len())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn refuses_all_updates_for_one_that_cannot_be_made() {
    let check = |wanted: (&str, i16, i8), reason: &str| {
        let mut cluster = Cluster::with_brokers(1);
        let before = cluster.image.features.clone();
        let message = format!("The update failed for all features since the following feature had an error: {reason}");
        let updates = [(ELR, 0, 2), wanted];
        assert_eq!(update(&mut cluster, 1, &updates), (95, Some(message), 0));
        assert_eq!(cluster.image.features, before);
    };
    let invalid = |name: &str, level: i16, upgrade_type: i8, reason: &str| {
        check((name, level, upgrade_type), &format!("Invalid update version {level} for feature {name}. {reason}"));
    };
    let mv = "metadata.version";
    invalid("nope", 1, 1, "Local controller 1 does not support this feature.");
    invalid(mv, 99, 1, "Local controller 1 only supports versions 7-33");
    invalid(mv, 0, 3, "Local controller 1 only supports versions 7-33");
    let without = "Can't downgrade the version of this feature without setting the upgrade type to either safe or \
                   unsafe downgrade.";
    invalid(mv, 29, 1, without);
    invalid(ELR, 0, 1, without);
    invalid(ELR, -1, 2, "A feature version cannot be less than 0.");
    invalid(ELR, 1, 7, "The controller does not support the given upgrade type.");
    let unsupported = "Unsupported metadata.version downgrade from 33 to 29.";
    let lossy = "Refusing to perform the requested downgrade because it might delete metadata information.";
    check((mv, 29, 2), &format!("{unsupported} {lossy}"));
    check((mv, 29, 3), &format!("{unsupported} Unsafe metadata downgrade is not supported in this version."));
}

#[test]
fn the_quorum_decides_about_kraft_version() {
    let check = |(present, refusal), (level, upgrade_type), expected: Option<&str>| {
        let mut cluster = Cluster::with_brokers(1);
        (cluster.kraft_version, cluster.kraft_refusal) = (present, refusal);
        let message = expected.map(|reason| {
            format!("The update failed for all features since the following feature had an error: {reason}")
        });
        let code = if expected.is_some() { 95 } else { 0 };
        assert_eq!(update(&mut cluster, 2, &[("kraft.version", level, upgrade_type)]), (code, message, 0));
    };
    let down = "Invalid update version 0 for feature kraft.version. Can't downgrade the version of this feature.";
    check((1, None), (0, 2), Some(down));
    let unsupported = "Invalid upgrade of kraft.version to 1 because not all of the voters support it";
    check((0, Some(unsupported)), (1, 1), Some(unsupported));
    check((0, None), (1, 1), None);
    check((0, Some(unsupported)), (0, 1), None);
}

#[test]
fn the_present_level_is_fine_and_answered_by_version() {
    let mut cluster = Cluster::with_brokers(1);
    let present = [("metadata.version", 33, 1), (ELR, 1, 2), ("kraft.version", 1, 1)];
    assert_eq!(update(&mut cluster, 1, &present), (0, None, 3));
    assert_eq!(update(&mut cluster, 2, &present), (0, None, 0));
    assert_eq!(update(&mut cluster, 2, &[]), (0, None, 0));
}

#[test]
fn eligible_leader_replicas_bring_a_cluster_wide_min_insync_replicas() {
    let mut cluster = Cluster::with_brokers(1);
    assert_eq!(update(&mut cluster, 1, &[(ELR, 0, 2)]).0, 0);
    assert!(!cluster.image.features.elr_enabled());
    let removed =
        ConfigRecord { resource_type: 4, resource_name: "".into(), name: "min.insync.replicas".into(), value: None };
    cluster.apply(&[Record::Config(removed)]);
    assert_eq!(update(&mut cluster, 1, &[(ELR, 1, 1)]).0, 0);
    assert_eq!(&*cluster.image.configs.default_broker()["min.insync.replicas"], "1");
    assert!(cluster.image.is_min_isr_from_file);
}

/// A cluster that was formatted with these levels.
pub(crate) fn formatted(levels: &[(&str, i16)]) -> Cluster {
    let record = |(name, feature_level): &(&str, i16)| {
        Record::FeatureLevel(FeatureLevelRecord { name: (*name).into(), feature_level: *feature_level })
    };
    let mut cluster = Cluster::empty();
    let records = formatted_records(&cluster.static_config, &levels.iter().map(record).collect::<Vec<_>>());
    cluster.image = MetadataImage::from_records(&records, 9, 1);
    cluster
}

#[test]
fn a_cluster_begins_with_the_levels_of_its_format_and_else_with_the_highest() {
    assert_eq!(formatted(&[]).image.features.milena_version(), MILENA_VERSION_MAX);

    let image = formatted(&[("metadata.version", 21), (ELR, 0), (MILENA_VERSION, 9), (SHARE_VERSION, 0)]).image;
    let levels: Vec<(&str, i16)> = image.features.iter().map(|(name, level)| (&**name, level)).collect();
    assert_eq!(
        levels,
        [
            ("group.version", 1),
            ("metadata.version", 21),
            (MILENA_VERSION, 9),
            (STREAMS_VERSION, 1),
            ("transaction.version", 2)
        ]
    );
    assert!(image.configs.default_broker().is_empty(), "only eligible leader replicas need a cluster-wide minimum");
}

#[test]
fn eligible_leader_replicas_need_their_metadata_version() {
    let mut cluster = formatted(&[("metadata.version", 21), (ELR, 0)]);
    let (code, message, _) = update(&mut cluster, 1, &[(ELR, 1, 1)]);
    assert_eq!(code, 95);
    assert!(message.unwrap().ends_with("depends on metadata.version level 23"));
    assert_eq!(update(&mut cluster, 1, &[(ELR, 1, 1), ("metadata.version", 23, 1)]).0, 0);
}

#[test]
fn milenas_level_rises_only_when_every_controller_supports_it_and_never_falls() {
    let mut cluster = formatted(&[(MILENA_VERSION, 9)]);
    for (supported, reason) in
        [(Some((0, 9)), "Controller 3 only supports versions 0-9"), (None, "Controller 3 has not been heard from")]
    {
        cluster.controller_versions = vec![ControllerVersions { node_id: 3, supported }];
        let (code, message, _) = update(&mut cluster, 1, &[(MILENA_VERSION, 10, 1)]);
        assert!(code == 95 && message.as_deref().unwrap().contains(reason), "{message:?}");
    }

    cluster.controller_versions[0].supported = Some((0, 10));
    assert_eq!(update(&mut cluster, 1, &[(MILENA_VERSION, 10, 1)]).0, 0);
    assert_eq!(update(&mut cluster, 1, &[(MILENA_VERSION, 9, 3)]).0, 95);
    assert_eq!(cluster.image.features.milena_version(), 10);
}

#[test]
fn a_request_for_level_2_enables_the_guard_and_keeps_the_level() {
    for level in [MILENA_VERSION_MIN, MILENA_VERSION_MAX] {
        let mut cluster = formatted(&[(MILENA_VERSION, level)]);
        assert_eq!(update(&mut cluster, 1, &[(MILENA_VERSION, 1, 1)]).0, 95);
        assert!(!cluster.image.is_guarded);
        assert_eq!(update(&mut cluster, 1, &[(MILENA_VERSION, 2, 1)]).0, 0);
        assert!(cluster.image.is_guarded);
        assert_eq!(cluster.image.features.milena_version(), level);
    }
}

#[test]
fn a_level_rises_only_when_every_registered_broker_supports_it() {
    let mut cluster = formatted(&[(SHARE_VERSION, 0)]);
    let refusal = |cluster: &mut Cluster| update(cluster, 1, &[(SHARE_VERSION, 1, 1)]).1.unwrap_or_default();
    let register_without_it = |cluster: &mut Cluster, id: i32| {
        let mut request = Cluster::registration(id, 1, -1);
        request.features.retain(|feature| feature.name.as_str() != SHARE_VERSION);
        !cluster.run(Operation::RegisterBroker { version: 4, request }).records.is_empty()
    };

    assert!(register_without_it(&mut cluster, 1));
    assert!(refusal(&mut cluster).ends_with("Broker 1 does not support this feature."));

    cluster.start_broker(1, 2, -1);
    assert_eq!(refusal(&mut cluster), "");
    assert!(!register_without_it(&mut cluster, 2));
}

#[test]
fn an_upgrade_warns_of_the_stored_settings_that_it_enables() {
    let mut cluster = Cluster::with_brokers(1);
    assert_eq!(upgrade::warnings(&cluster.image), [""; 0]);

    for (id, name, key, value) in [
        (1, "values", "confluent.value.schema.validation", "true"),
        (2, "off", "confluent.value.schema.validation", "false"),
        (3, "keys", "confluent.key.schema.validation", "true"),
    ] {
        let topic = TopicRecord { name: name.into(), topic_id: Uuid::from_u128(id) };
        let config =
            ConfigRecord { resource_type: 2, resource_name: name.into(), name: key.into(), value: Some(value.into()) };
        cluster.apply(&[Record::Topic(topic), Record::Config(config)]);
    }
    for (id, principal) in [(1, "User:alice"), (2, "Group:admins")] {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            resource_name: "keys".into(),
            pattern_type: PatternType::Literal,
            principal: principal.into(),
            host: "*".into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        };
        cluster.apply(&[Record::AccessControlEntry(AccessControlEntryRecord { id: Uuid::from_u128(id), acl })]);
    }

    let warnings = upgrade::warnings(&cluster.image);
    assert!(warnings[0].contains("of these topics: keys, values. "), "{warnings:?}");
    assert!(warnings[1].contains("(1 in all, such as Group:admins)"), "{warnings:?}");
}

#[test]
fn metadata_version_falls_only_across_levels_that_change_no_metadata() {
    for (present, lowest) in [(33, 33), (32, 32), (31, 30), (30, 30), (29, 23), (22, 17), (10, 8)] {
        let mut cluster = formatted(&[(METADATA_VERSION, present), (ELR, 0)]);
        assert_eq!(update(&mut cluster, 1, &[(METADATA_VERSION, lowest - 1, 3)]).0, 95, "{present}");
        assert_eq!(update(&mut cluster, 1, &[(METADATA_VERSION, lowest, 2)]).0, 0, "{present}");
        assert_eq!(cluster.image.features.metadata_version(), lowest);
    }
}

#[test]
fn a_controller_that_is_no_voter_is_unregistered_from_level_33_on() {
    for (level, controller_id, error_code) in
        [(33, 2, 0), (33, 3, 42), (33, 9, 136), (33, 1, 42), (32, 1, 42), (32, 2, 35)]
    {
        let cluster = formatted(&[(METADATA_VERSION, level)]);
        let context = Context { controllers: &[1, 2, 3], voters: &[1, 3], ..cluster.context() };
        let request = UnregisterControllerRequest::default().with_controller_id(controller_id);
        let decision = decide(&context, Operation::UnregisterController { version: 0, request });
        let Response::UnregisterController(response) = decision.response else { panic!("another answer") };
        assert_eq!(response.error_code, error_code, "controller {controller_id} at level {level}");
    }
}

#[test]
fn a_new_cluster_has_the_level_of_its_oldest_founder() {
    for (highest, expected) in [([Some(10), Some(9)], 9), ([None, Some(99)], MILENA_VERSION_MAX)] {
        let founders = highest.map(|max| ControllerVersions { node_id: 3, supported: max.map(|max| (0, max)) });
        let records = formatted_records(&[].into(), common_level(&founders).as_slice());
        assert_eq!(MetadataImage::from_records(&records, 9, 1).features.milena_version(), expected);
    }
}
