//! `KAFKA_*` variables as keys, the way the official image maps them (`KafkaDockerWrapper.getServerConfigsFromEnv`).
//!
//! The prefix `KAFKA_` is removed, and the rest is lower-cased. Then, in this order, `_` becomes `.`, `...` becomes
//! `-`, and `..` becomes `_`. The variables that the image ignores are ignored here too. So are those that
//! `kafka-run-class.sh` reads, and those that Kubernetes sets in every pod for a service named `kafka`
//! (`KAFKA_PORT=tcp://…`).
//!
//! `KAFKA_CFG_*` is the form of bitnami's image, and takes precedence over `KAFKA_*`.

/// Variables of Kafka's scripts and images that are not config keys.
const NO_KEYS: [&str; 21] = [
    "KAFKA_VERSION",
    "KAFKA_HEAP_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_JMX_PORT",
    "KAFKA_CLUSTER_ID",
    "KAFKA_HOME",
    "KAFKA_USER",
    "KAFKA_DEBUG",
    "KAFKA_LOG4J_CMD_OPTS",
    "KAFKA_MODE",
    "JAVA_DEBUG_PORT",
    "KAFKA_CREATE_TOPICS",
    "KAFKA_CREATE_TOPICS_SEPARATOR",
];

/// Prefixes of the variables of bitnami's image that are not config keys.
const NO_KEYS_OF_BITNAMI: [&str; 15] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CFG_TLS_TYPE",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_SASL_MECHANISM",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_KRAFT_",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
    "KAFKA_TLS_",
];

/// Whether only bitnami's image knows a variable.
pub fn is_of_bitnami(name: &str) -> bool {
    NO_KEYS_OF_BITNAMI.iter().chain(&["KAFKA_CFG_"]).any(|start| name.starts_with(start))
}

/// The key of a variable; `None` if it is not one.
pub fn key(name: &str, value: &str) -> Option<String> {
    let rest = name.strip_prefix("KAFKA_CFG_").or(name.strip_prefix("KAFKA_")).filter(|rest| !rest.is_empty())?;
    let of_a_kubernetes_service =
        rest.starts_with("SERVICE_") || rest.starts_with("PORT") && value.starts_with("tcp://") || {
            // KAFKA_PORT_9092_TCP_ADDR and similar variables have no URL as their value.
            rest.strip_prefix("PORT_").is_some_and(|rest| rest.contains("_TCP"))
        };
    let is_no_key = NO_KEYS.contains(&name) || NO_KEYS_OF_BITNAMI.iter().any(|start| name.starts_with(start));
    if is_no_key || of_a_kubernetes_service {
        return None;
    }
    let key = rest.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    // That image keeps the underscore in these two names of listeners.
    Some(if is_of_bitnami(name) {
        key.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
    } else {
        key
    })
}

/// The variable that sets a key.
pub fn variable(key: &str) -> String {
    format!("KAFKA_{}", key.replace('_', "__").replace('.', "_").to_uppercase())
}

/// The variables that set a key, each as its name, the key and the value. Later ones win.
pub(super) fn keys(environment: &[(String, String)]) -> impl Iterator<Item = (&str, String, &str)> {
    let mut ordered: Vec<_> = environment.iter().collect();
    ordered.sort_by_key(|(name, _)| is_of_bitnami(name));
    ordered.into_iter().filter_map(|(name, value)| Some((name.as_str(), key(name, value)?, value.as_str())))
}

/// The value of a variable, unless it is empty.
pub fn value<'a>(environment: &'a [(String, String)], name: &str) -> Option<&'a str> {
    environment.iter().find(|(it, value)| it == name && !value.is_empty()).map(|(_, value)| value.as_str())
}

/// `CLUSTER_ID`, unless empty.
pub(super) fn cluster_id(environment: &[(String, String)]) -> Option<String> {
    value(environment, "CLUSTER_ID").map(str::trim).filter(|id| !id.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, expected: Option<&str>) {
        assert_eq!(key(name, "value").as_deref(), expected, "{name}");
    }

    #[test]
    fn underscores_are_replaced_in_the_images_order() {
        check("KAFKA_LOG_DIRS", Some("log.dirs"));
        check("KAFKA_NODE_ID", Some("node.id"));
        check("KAFKA_CFG_NODE_ID", Some("node.id"));
        check("KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH", Some("listener.name.sasl_ssl.ssl.client.auth"));
        check("KAFKA_A__B", Some("a_b"));
        check("KAFKA_A___B", Some("a-b"));
        check(
            "KAFKA_LISTENER_NAME_SECURE_SCRAM___SHA___256_SASL_JAAS_CONFIG",
            Some("listener.name.secure.scram-sha-256.sasl.jaas.config"),
        );
    }

    #[test]
    fn what_is_no_key_is_left_out() {
        for name in NO_KEYS {
            check(name, None);
        }
        check("KAFKA_", None);
        check("LOG_DIRS", None);
        check("KAFKA_SERVICE_HOST", None);
        check("KAFKA_PORT_9092_TCP_ADDR", None);
        assert_eq!(key("KAFKA_PORT", "tcp://10.0.0.1:9092"), None);
        check("KAFKA_PORT", Some("port"));
    }
}
