//! The JVM options that concern a node as a whole. `milena-net`, `milena-tls` and `milena-sasl` read their own.

use milena_jvm::JvmOptions;

use super::ConfigError;

const SECURITY_MANAGER: &str = "java.security.manager";

/// Prefixes of the properties that get a warning because they have no effect. Options for JVM internals get none.
const WITHOUT_EFFECT: [&str; 10] = [
    "com.sun.management.jmxremote.port",
    "http.proxyHost",
    "https.proxyUser",
    "java.security.krb5.kdc",
    "java.security.krb5.realm",
    "javax.net.debug",
    "javax.net.ssl.keyStore",
    "jdk.certpath.disabledAlgorithms",
    "jdk.tls.disabledAlgorithms",
    "socksProxyHost",
];

/// Fails on an option that is unsafe to ignore. Otherwise returns the warning about options without effect.
pub(super) fn check(jvm: &JvmOptions) -> Result<Option<String>, ConfigError> {
    if jvm.get(SECURITY_MANAGER).is_some_and(|value| !["allow", "disallow"].contains(&value)) {
        return Err(ConfigError::Invalid(format!(
            "the JVM option -D{SECURITY_MANAGER} is not supported: its policy would not be enforced"
        )));
    }
    let names = jvm.properties().map(|(name, _)| name);
    let names: Vec<&str> = names.filter(|name| WITHOUT_EFFECT.iter().any(|start| name.starts_with(start))).collect();
    Ok((!names.is_empty()).then(|| format!("JVM options without effect: -D{}", names.join(", -D"))))
}
