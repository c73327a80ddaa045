//! UpdateFeatures (key 57) and `kafka-features.sh`: feature levels that rise, fall or are refused.

use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, UpdateFeaturesRequest, update_features_request::FeatureUpdateKey,
};

use super::{
    Scenario, alone,
    cli::{FEATURES, describe_features, run},
};
use crate::{Outcome, context::Context, raw::text};

pub(crate) const SCENARIOS: &[Scenario] =
    &[alone("update_features/versions", &[], versions), alone("cli/features", &[], tool)];

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

fn update(version: i16, name: &str, level: i16, upgrade_type: i8) -> UpdateFeaturesRequest {
    let update = FeatureUpdateKey::default().with_feature(text(name)).with_max_version_level(level);
    let update = match version {
        0 => update.with_allow_downgrade(upgrade_type != UPGRADE),
        _ => update.with_upgrade_type(upgrade_type),
    };
    UpdateFeaturesRequest::default().with_timeout_ms(30_000).with_feature_updates(vec![update])
}

fn versions(context: &mut Context<'_>) -> Outcome {
    let mut connection = context.connect()?;
    for version in 0..=2 {
        let update = |name, level, upgrade_type| update(version, name, level, upgrade_type);
        let cases = [
            ("present", update("group.version", 1, UPGRADE)),
            ("unknown-feature", update("no.such.version", 1, UPGRADE)),
            ("unknown-feature-off", update("no.such.version", 0, SAFE_DOWNGRADE)),
            ("above", update("transaction.version", 9, UPGRADE)),
            ("negative", update("transaction.version", -1, SAFE_DOWNGRADE)),
            ("down-as-upgrade", update("transaction.version", 1, UPGRADE)),
            ("metadata", update("metadata.version", 29, SAFE_DOWNGRADE)),
            ("metadata-unsafe", update("metadata.version", 29, UNSAFE_DOWNGRADE)),
            ("metadata-by-one", update("metadata.version", 32, SAFE_DOWNGRADE)),
            ("kraft", update("kraft.version", 0, SAFE_DOWNGRADE)),
            ("kraft-present", update("kraft.version", 1, UPGRADE)),
            ("no-time", update("group.version", 1, UPGRADE).with_timeout_ms(0)),
            ("nothing", UpdateFeaturesRequest::default().with_timeout_ms(30_000)),
            ("down", update("transaction.version", 1, SAFE_DOWNGRADE)),
            ("down-to-newer", update("transaction.version", 2, SAFE_DOWNGRADE)),
            ("up", update("transaction.version", 2, UPGRADE)),
            ("off", update("group.version", 0, SAFE_DOWNGRADE)),
        ];
        for (step, request) in cases {
            context.ask(format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
        if version == 0 {
            // Its flag for downgrades has no effect.
            continue;
        }
        until_finalized(context, "group.version", 0)?;
        let heartbeat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("features").into())
            .with_member_id(text("member"))
            .with_rebalance_timeout_ms(1000)
            .with_subscribed_topic_names(Some(Vec::new()))
            .with_topic_partitions(Some(Vec::new()));
        context.ask(format!("v{version}:heartbeat-without-the-feature"), &mut connection, 1, &heartbeat)?;
        context.ask(format!("v{version}:on"), &mut connection, version, &update("group.version", 1, UPGRADE))?;
        until_finalized(context, "group.version", 1)?;
    }
    for version in 1..=2 {
        let update = |name, level, upgrade_type| update(version, name, level, upgrade_type);
        let request = update("group.version", 0, SAFE_DOWNGRADE).with_validate_only(true);
        context.ask(format!("v{version}:validate-only"), &mut connection, version, &request)?;
        let request = update("group.version", 0, 7);
        context.ask(format!("v{version}:unknown-type"), &mut connection, version, &request)?;
        let mut request = update("group.version", 0, SAFE_DOWNGRADE);
        request.feature_updates.extend(update("transaction.version", 9, UPGRADE).feature_updates);
        context.ask(format!("v{version}:one-of-two"), &mut connection, version, &request)?;
    }
    let finalized = finalized(context, "group.version")?;
    context.record("group-version-at-last", finalized.into());
    Ok(())
}

/// The level that ApiVersions shows, 0 if there is none.
fn finalized(context: &Context<'_>, name: &str) -> Outcome<i16> {
    let request =
        ApiVersionsRequest::default().with_client_software_name(text("compat")).with_client_software_version(text("1"));
    let response = context.demand(4, &request)?;
    let feature = response.finalized_features.iter().find(|feature| &*feature.name == name);
    Ok(feature.map_or(0, |feature| feature.max_version_level))
}

/// Kafka's broker learns of a change a moment after the controller's answer.
fn until_finalized(context: &Context<'_>, name: &str, level: i16) -> Outcome {
    context.until(&format!("{name} is {level}"), |context| Ok((finalized(context, name)? == level).then_some(())))
}

fn tool(context: &mut Context<'_>) -> Outcome {
    let steps = [
        ("upgrade-nothing", "upgrade", None),
        ("upgrade-to-the-present", "upgrade --feature transaction.version=2", None),
        ("upgrade-above", "upgrade --feature transaction.version=3", None),
        ("upgrade-metadata", "upgrade --metadata 4.4-IV2", None),
        ("upgrade-release", "upgrade --release-version 4.4", None),
        ("upgrade-unstable", "upgrade --metadata 4.5-IV0", None),
        ("mapping", "version-mapping", None),
        ("mapping-of-4-3", "version-mapping --release-version 4.3", None),
        ("dependencies", "feature-dependencies --feature share.version=2 --feature metadata.version=33", None),
        ("downgrade-share", "downgrade --feature share.version=1", Some(("share.version", 1))),
        ("downgrade-dry-run", "downgrade --feature transaction.version=1 --dry-run", None),
        ("downgrade", "downgrade --feature transaction.version=1", Some(("transaction.version", 1))),
        ("downgrade-metadata", "downgrade --metadata 4.2-IV1", None),
        ("downgrade-metadata-unsafe", "downgrade --metadata 4.2-IV1 --unsafe", None),
        ("upgrade", "upgrade --feature transaction.version=2", Some(("transaction.version", 2))),
        ("disable-dry-run", "disable --feature group.version --dry-run", None),
        ("disable", "disable --feature group.version", Some(("group.version", 0))),
        ("disable-again", "disable --feature group.version", None),
        ("disable-metadata", "disable --feature metadata.version", None),
    ];
    for (step, words, effect) in steps {
        run(context, step, FEATURES, words, "")?;
        if let Some((name, level)) = effect {
            until_finalized(context, name, level)?;
        }
    }
    describe_features(context)
}
