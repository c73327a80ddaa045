//! `/config`: the keys of topics and brokers, quotas, and SCRAM credentials. Sources: `ConfigEntityZNode`, `ZkConfigMigrationClient`.

use std::collections::BTreeMap;

use milena_metadata::quota::{EntityName, QuotaEntity, QuotaKind, QuotaValue};
use milena_metadata::record::{ClientQuotaRecord, ConfigRecord};
use milena_metadata::scram::ScramMechanism;
use milena_metadata::{ConfigResourceType, Record, topic_config};
use serde::Deserialize;

use super::import::{Import, Obstacle, desanitize, json};
use super::{security, topics};

/// Stands for all brokers, users, client ids or addresses. A user of this name is URL-encoded.
const DEFAULT: &str = "<default>";
/// Kafka encrypts these keys of brokers, also after a listener's prefix (`DynamicBrokerConfig.isPasswordConfig`).
const PASSWORDS: [&str; 7] = [
    "sasl.jaas.config",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];

#[derive(Deserialize)]
struct ConfigZnode {
    version: u8,
    config: BTreeMap<String, String>,
}

pub(super) fn import(import: &mut Import<'_>) {
    let kafka = import.kafka;
    for (entity, znode) in kafka.below("/config").filter(|(_, znode)| !znode.data.is_empty()) {
        // Kafka ignores the leftover configs of a deleted topic.
        if entity.strip_prefix("topics/").is_some_and(|name| !topics::exists(kafka, name)) {
            continue;
        }
        let path = format!("/config/{entity}");
        let Some(ConfigZnode { version: 1, mut config }) = json(znode) else {
            import.refuse(Obstacle::Unreadable, &path);
            continue;
        };

        // The removed key is dropped in the end. Its successors keep the limit (KIP-937).
        if let Some(limit) = config.get("message.timestamp.difference.max.ms").cloned() {
            for key in ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"] {
                config.entry(key.to_owned()).or_insert_with(|| limit.clone());
            }
        }

        let parts: Vec<&str> = entity.split('/').collect();
        for (key, value) in &config {
            match record(&parts, key, value) {
                Ok(record) => _ = import.add(&path, record),
                Err(obstacle) => import.refuse(obstacle, &format!("{key} in {path}")),
            }
        }
    }
}

/// `entity` is the path below `/config`.
fn record(entity: &[&str], key: &str, value: &str) -> Result<Record, Obstacle> {
    let config = |resource_type: ConfigResourceType, name: &str| {
        let (resource_type, resource_name) = (resource_type.id(), name.into());
        Record::Config(ConfigRecord { resource_type, resource_name, name: key.into(), value: Some(value.into()) })
    };
    let is_topic_key = topic_config::definition(key).or(topic_config::removed_definition(key)).is_some();

    match (entity, ScramMechanism::from_name(key)) {
        (["topics", name], _) if is_topic_key => Ok(config(ConfigResourceType::Topic, name)),
        (["topics", _], _) => Err(Obstacle::UnknownKey),
        (["brokers", _], _) if PASSWORDS.iter().any(|name| key.ends_with(name)) => Err(Obstacle::Password),
        (["brokers", DEFAULT], _) => Ok(config(ConfigResourceType::Broker, "")),
        (["brokers", id], _) if id.parse::<i32>().is_ok() => Ok(config(ConfigResourceType::Broker, id)),
        (["users", user], Some(mechanism)) => {
            security::credential(user, mechanism, value).map(Record::UserScramCredential).ok_or(Obstacle::UnknownKey)
        }
        _ => quota(quota_entity(entity).ok_or(Obstacle::Unreadable)?, key, value).ok_or(Obstacle::UnknownKey),
    }
}

fn quota_entity(entity: &[&str]) -> Option<QuotaEntity> {
    let name = |name: &str| match name {
        DEFAULT => Some(EntityName::Default),
        name => Some(EntityName::Named(desanitize(name)?.into())),
    };
    let (user, client_id, ip) = match entity {
        ["users", user] => (Some(name(user)?), None, None),
        ["users", user, "clients", client_id] => (Some(name(user)?), Some(name(client_id)?), None),
        ["clients", client_id] => (None, Some(name(client_id)?), None),
        ["ips", ip] => (None, None, Some(name(ip)?)),
        _ => return None,
    };
    Some(QuotaEntity { ip, user, client_id })
}

/// KRaft allows only limits above 0.
fn quota(entity: QuotaEntity, key: &str, value: &str) -> Option<Record> {
    let kind = QuotaKind::from_key(key).filter(|kind| (*kind == QuotaKind::ConnectionRate) == entity.ip.is_some())?;
    let limit = value.trim().parse::<f64>().ok().filter(|limit| limit.is_finite() && *limit > 0.0)?;
    Some(Record::ClientQuota(ClientQuotaRecord { entity, kind, value: Some(QuotaValue(limit)) }))
}
