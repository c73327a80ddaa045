//! Whether a topic may be tiered, or stop being tiered (`LogConfig.validateTopicLogConfigValues`).

use crate::config_def::InvalidConfig;
use crate::image::{ConfigMap, REMOTE_STORAGE_ENABLE, is_true};

use super::{Layers, effective};

/// Checks a topic's new keys against its keys `before` the change and the broker's keys.
pub(crate) fn validate_tiering(
    before: &ConfigMap,
    topic: &ConfigMap,
    layers: &Layers<'_>,
) -> Result<(), InvalidConfig> {
    let refuse = |message: &str| Err(InvalidConfig(message.to_owned()));
    let is_set = |configs: &ConfigMap, name: &str| configs.get(name).is_some_and(|value| is_true(value));
    if !is_set(topic, REMOTE_STORAGE_ENABLE) {
        if is_set(before, REMOTE_STORAGE_ENABLE) && !is_set(topic, "remote.log.delete.on.disable") {
            return refuse(
                "It is invalid to disable remote storage without deleting remote data. If you want to keep the remote data \
                 and turn to read only, please set `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to \
                 disable remote storage and delete all remote data, please set \
                 `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
            );
        }
        return Ok(());
    }

    if !layers.static_config.get("remote.log.storage.system.enable").is_some_and(|value| is_true(value)) {
        return refuse(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log storage.",
        );
    }
    let policy = effective("cleanup.policy", topic, layers);
    if policy.as_ref().and_then(|policy| policy.as_list()).unwrap_or_default().iter().any(|name| name != "delete") {
        return refuse(
            "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.",
        );
    }

    let long = |name: &str| effective(name, topic, layers).and_then(|value| value.as_i64()).unwrap_or_default();
    let limits = [("local.retention.bytes", "retention.bytes"), ("local.retention.ms", "retention.ms")];
    let limits = limits.map(|(local_key, key)| (local_key, long(local_key), key, long(key)));
    let limits = limits.iter().filter(|(_, local, ..)| *local != -2);
    for (local_key, local, key, total) in limits.clone().filter(|(.., total)| *total > -1) {
        let reason = match *local {
            -1 => format!("Value must not be -1 as {key} value is set as {total}."),
            local if local > *total => format!("Value must not be more than {key} property value: {total}"),
            _ => continue,
        };
        return refuse(&format!("Invalid value {local} for configuration {local_key}: {reason}"));
    }
    for (lag_key, local_key, key) in [
        ("remote.copy.lag.bytes", "local.retention.bytes", "retention.bytes"),
        ("remote.copy.lag.ms", "local.retention.ms", "retention.ms"),
    ] {
        let (lag, local) = (long(lag_key), if long(local_key) == -2 { long(key) } else { long(local_key) });
        if (0..lag).contains(&local) {
            let reason = format!("Value must not exceed {local_key} (effective value: {local})");
            return Err(InvalidConfig::new(lag_key, &lag.to_string(), &reason));
        }
    }
    match limits.clone().find(|(_, local, _, total)| local != total) {
        Some((local_key, _, key, _)) if is_set(topic, "remote.log.copy.disable") => refuse(&format!(
            "When `remote.log.copy.disable` is set to true, the `{local_key}` and `{key}` must be set to the identical value \
             because there will be no more logs copied to the remote storage."
        )),
        _ => Ok(()),
    }
}
