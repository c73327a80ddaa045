//! Refuses a migration if Kafka and Milena would apply the configs for listeners, TLS, OAuth or schema validation
//! differently.

use milena_adoption::{Blocker, Findings};
use milena_config::sasl::{self, CONTROLLER_MECHANISM, INTER_BROKER_MECHANISM};
use milena_config::{ServerConfig, is_about_tls, of_listener, stored_listeners};
use milena_metadata::MetadataImage;
use milena_metadata::kraft::TLS_KEYS_THAT_KAFKA_IGNORES;
use milena_metadata::topic_config::{SCHEMA_VALIDATION_CONFIGS, has_schema_validation};

/// Returns the problems that block an adoption.
pub(super) fn of_adoption(config: &ServerConfig, image: &MetadataImage) -> Vec<Blocker> {
    let listeners = stored_listeners::opened(config, image).or_else(|| stored_listeners::closed(config, image));
    let mut refusals = Vec::from_iter(listeners.map(|reason| Blocker::new(reason, stored_listeners::REMEDY)));

    // A start would fall back to the truststore in `server.properties`, which may still trust a removed certificate authority.
    let own = image.configs.broker(config.node_id);
    if own.keys().any(|key| is_about_tls(key))
        && let Err(error) = config.check_dynamic_tls(own)
    {
        let remedy = "Set the keys in the configuration file, and delete the dynamic configs with kafka-configs.sh";
        refusals.push(Blocker::new(format!("Milena cannot use the dynamic configs for TLS. {error}"), remedy));
    }
    let validated = image.topics.iter().find(|topic| has_schema_validation(image.configs.topic(&topic.name)));
    if let Some(topic) = validated.filter(|_| config.process_roles.broker && config.named_schema_topic().is_none()) {
        refusals.push(Blocker::new(
            format!("The topic {} validates schema ids, so it would accept no records without a registry", topic.name),
            "Set schema.registry.listener or schema.registry.topic on all brokers, or delete the topic's confluent.* configs",
        ));
    }
    for topic in image.topics.iter() {
        let configs = image.configs.topic(&topic.name);
        let errors = SCHEMA_VALIDATION_CONFIGS.iter().filter_map(|key| key.parse(configs.get(key.name)?).err());
        refusals.extend(errors.map(|error| {
            Blocker::new(
                format!("The topic {} cannot validate schemas: {error}", topic.name),
                "Change or delete this config",
            )
        }));
    }
    refusals.extend(of_both_moves(config, image));
    refusals
}

/// What a start would say about the options of Strimzi's handlers. Unlike a start, it contacts no identity provider.
pub(super) fn of_strimzis_handlers(config: &ServerConfig) -> Findings {
    let mut findings = Findings::default();
    if !config.static_config.values().any(|value| value.contains("io.strimzi.kafka.oauth.")) {
        return findings;
    }
    let mut errors = Vec::new();
    for listener in config.sasl_listeners() {
        let name = &listener.name;
        match sasl::server(config, name) {
            Ok(server) => {
                findings.warnings.extend(server.option_warnings().iter().map(|it| format!("Listener {name} {it}")));
            }
            Err(error) => errors.push(error),
        }
        if *name == config.inter_broker_listener_name && config.is_one_of_several() {
            errors.extend(sasl::login(config, name, INTER_BROKER_MECHANISM).err());
        }
    }
    let to_controllers = config.listener_of_controllers().filter(|(_, protocol)| protocol.uses_sasl());
    errors.extend(to_controllers.and_then(|(name, _)| sasl::login(config, name, CONTROLLER_MECHANISM).err()));
    let remedy = "Change this setting in the file for Milena";
    findings.refusals.extend(errors.iter().map(|error| Blocker::new(error.to_string(), remedy)));
    findings
}

/// Returns the problems that block a migration in either direction.
pub(super) fn of_both_moves(config: &ServerConfig, image: &MetadataImage) -> Vec<Blocker> {
    let own = image.configs.broker(config.node_id);
    let mut refusals = Vec::new();
    for listener in config.listeners.iter().chain(&config.controller_listeners).filter(|it| it.protocol.uses_tls()) {
        let of_file = of_listener(&config.static_config, &listener.name);
        for name in TLS_KEYS_THAT_KAFKA_IGNORES {
            let key = format!("listener.name.{}.{name}", listener.name.to_lowercase());
            // With SASL, only the listener's own key asks for a certificate.
            let is_own = listener.protocol.uses_sasl() && name == "ssl.client.auth";
            let in_file = if is_own { config.static_config.get(&key) } else { of_file.get(name) };
            if let Some(value) = own.get(&*key).filter(|value| Some(value.trim()) != in_file.map(|it| it.trim())) {
                let reason = format!(
                    "Milena applies the dynamic config {key}={value}, but Kafka uses the value in the configuration \
                     file"
                );
                refusals.push(Blocker::new(
                    reason,
                    "Delete the dynamic config with kafka-configs.sh, or set the same value in the configuration file",
                ));
            }
        }
    }
    refusals
}

#[cfg(test)]
mod tests {
    use milena_metadata::record::{ConfigRecord, TopicRecord};
    use milena_metadata::{ConfigResourceType, Record};

    use super::*;

    fn refusals(key: &str, value: &str) -> String {
        let store = concat!(env!("CARGO_MANIFEST_DIR"), "/../../base/tls/testdata/broker.pem");
        let file = [
            ("listeners", "SSL://:9092"),
            ("inter.broker.listener.name", "SSL"),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", store),
            ("ssl.client.auth", "required"),
        ];
        let config = ServerConfig::from_properties(file).unwrap();
        let record = ConfigRecord {
            resource_type: ConfigResourceType::Broker.id(),
            resource_name: config.node_id.to_string().into(),
            name: format!("listener.name.ssl.{key}").into(),
            value: Some(value.into()),
        };
        let image = MetadataImage::from_records(&[Record::Config(record)], 1, 1);
        of_adoption(&config, &image).iter().map(Blocker::to_string).collect()
    }

    /// After the adoption, a client without a certificate read records.
    #[test]
    fn a_dynamic_key_that_kafka_ignores_must_equal_the_file() {
        assert!(refusals("ssl.client.auth", "none").contains("Kafka uses the value in the configuration file"));
        assert_eq!(refusals("ssl.client.auth", "required"), "");
    }

    /// After the adoption, the truststore of the file was in force again.
    #[test]
    fn dynamic_stores_must_be_usable() {
        assert!(refusals("ssl.keystore.type", "JCEKS").contains("cannot use the dynamic configs"));
        assert!(refusals("ssl.key.password", "${absent:/file:key}").contains("cannot use the dynamic configs"));
    }

    #[test]
    fn a_topic_that_validates_schemas_needs_a_registry_and_a_known_strategy() {
        let known = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
        for (registry, strategy, words) in [
            ("_schemas", known, None),
            ("", known, Some("without a registry")),
            ("_schemas", "shop.OwnStrategy", Some("orders cannot validate schemas")),
        ] {
            let config = ServerConfig::from_properties([("schema.registry.topic", registry)]).unwrap();
            let set = |key: &str, value: &str| {
                let (name, value) = (format!("confluent.value.{key}").into(), Some(value.into()));
                let resource_type = ConfigResourceType::Topic.id();
                Record::Config(ConfigRecord { resource_type, resource_name: "orders".into(), name, value })
            };
            let topic = Record::Topic(TopicRecord { name: "orders".into(), topic_id: uuid::Uuid::from_u128(7) });
            let records = [topic, set("schema.validation", "true"), set("subject.name.strategy", strategy)];
            let found = of_adoption(&config, &MetadataImage::from_records(&records, 3, 1));
            assert_eq!(found.len(), usize::from(words.is_some()), "{registry} {strategy}");
            assert!(found.iter().zip(words).all(|(blocker, words)| blocker.reason.contains(words)), "{found:?}");
        }
    }
}
