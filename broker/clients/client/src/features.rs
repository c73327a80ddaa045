//! Changes the levels of features (KIP-584).

use std::collections::BTreeMap;

use kafka_protocol::messages::{UpdateFeaturesRequest, update_features_request::FeatureUpdateKey};

use crate::client::{Client, Error, To, check, text};

/// The direction of an update.
#[derive(Debug, Clone, Copy)]
pub enum UpgradeType {
    Upgrade = 1,
    SafeDowngrade = 2,
    UnsafeDowngrade = 3,
}

/// Sets features to these levels. Returns the error of each feature that was not changed.
pub async fn update(
    client: &mut Client,
    levels: &BTreeMap<String, i16>,
    upgrade_type: UpgradeType,
    validate_only: bool,
) -> Result<BTreeMap<String, Error>, Error> {
    let updates = levels.iter().map(|(name, level)| {
        FeatureUpdateKey::default()
            .with_feature(text(name))
            .with_max_version_level(*level)
            .with_upgrade_type(upgrade_type as i8)
    });
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(30_000)
        .with_feature_updates(updates.collect())
        .with_validate_only(validate_only);

    let response = client.call(To::Controller, |_| request).await?;
    check(response.error_code, response.error_message.as_ref())?;
    let results = response.results.iter();
    Ok(results
        .filter_map(|it| Some((it.feature.to_string(), check(it.error_code, it.error_message.as_ref()).err()?)))
        .collect())
}
