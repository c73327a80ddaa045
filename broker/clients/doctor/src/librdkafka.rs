//! Translates the keys of librdkafka for TLS and SASL into those of Java clients.

use std::{collections::BTreeMap, fs};

use milena_client::Error;

/// Adds the Java key for each librdkafka key. A Java key that is already set is not changed.
pub(crate) fn translate(properties: &mut BTreeMap<String, String>) -> Result<(), Error> {
    let get = |key: &str| properties.get(key).map(|value| value.trim().to_owned());
    let mut java = Vec::new();

    let mechanism = get("sasl.mechanism").or_else(|| get("sasl.mechanisms"));
    if let (Some(user), Some(password)) = (get("sasl.username"), get("sasl.password")) {
        let is_plain = mechanism.as_deref() == Some("PLAIN");
        let module = if is_plain { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
        let [user, password] = [user, password].map(|it| it.replace('\\', r"\\").replace('"', "\\\""));
        let login = format!(r#"required username="{user}" password="{password}";"#);
        java.push(("sasl.jaas.config", format!("org.apache.kafka.common.security.{module} {login}")));
    }
    java.extend(mechanism.map(|mechanism| ("sasl.mechanism", mechanism)));

    for (file, text, key, type_key) in [
        ("ssl.ca.location", "ssl.ca.pem", "ssl.truststore.certificates", "ssl.truststore.type"),
        ("ssl.certificate.location", "ssl.certificate.pem", "ssl.keystore.certificate.chain", "ssl.keystore.type"),
        ("ssl.key.location", "ssl.key.pem", "ssl.keystore.key", "ssl.keystore.type"),
    ] {
        // With `probe`, librdkafka uses the system's CA certificates, as Java does without a truststore.
        let path = get(file).filter(|path| path != "probe");
        let pem = path.map(|path| fs::read_to_string(&path).map_err(|error| format!("{file}={path}: {error}")));
        let pem = pem.transpose().map_err(|reason| Error::local("InvalidConfigurationException", reason))?;
        if let Some(pem) = pem.or_else(|| get(text)) {
            java.extend([(key, pem), (type_key, "PEM".to_owned())]);
        }
    }

    for (key, value) in java {
        properties.entry(key.to_owned()).or_insert(value);
    }
    if let Some(algorithm) = properties.get_mut("ssl.endpoint.identification.algorithm").filter(|it| *it == "none") {
        algorithm.clear();
    }
    Ok(())
}
