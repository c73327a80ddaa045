//! Decides which config values of a mirror may be shown, and embeds the contents of files in config values.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use milena_metadata::mirror::MirrorConfig;

/// The keys that name a file on the operator's machine. The command sends its contents, so that no broker needs the file.
pub const FILE_KEYS: [&str; 2] = ["ssl.keystore.location", "ssl.truststore.location"];

/// The prefix of a value that has a file's contents instead of its path.
const EMBEDDED: &str = "base64:";

/// The keys whose values are shown. Any other key may hold a secret, also one with a mistake in its name.
const HARMLESS: [&str; 32] = [
    "acks",
    "bootstrap.servers",
    "client.dns.lookup",
    "client.id",
    "default.api.timeout.ms",
    "mirror.acl.force",
    "mirror.acl.include",
    "mirror.groups.exclude",
    "mirror.groups.include",
    "mirror.metadata.refresh.interval.ms",
    "mirror.num.replica.fetchers",
    "mirror.replication.throttled.rate",
    "mirror.schema.validation.force",
    "mirror.topic.properties.exclude",
    "mirror.topics.exclude",
    "mirror.topics.include",
    "receive.buffer.bytes",
    "request.timeout.ms",
    "sasl.aws.region",
    "sasl.client.callback.handler.class",
    "sasl.kerberos.service.name",
    "sasl.login.callback.handler.class",
    "sasl.mechanism",
    "security.protocol",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.type",
    "ssl.protocol",
    "ssl.truststore.type",
];

/// The configuration as responses show it. The value of a secret is `None`.
///
/// A name that does not look like a key is left out: after a lost backslash, a line of a private key becomes a name.
pub fn described(config: &MirrorConfig) -> BTreeMap<String, Option<String>> {
    let is_in_key = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
    let mut shown = BTreeMap::new();
    for (key, value) in &config.0 {
        if HARMLESS.contains(&key.as_str()) {
            shown.insert(key.clone(), Some(value.clone()));
        } else if key.contains('.') && key.bytes().all(is_in_key) {
            shown.insert(key.clone(), None);
        }
    }
    shown
}

/// Replaces the path of a file by its contents.
pub fn embed(config: &mut BTreeMap<String, String>, key: &str, bytes: &[u8]) {
    config.insert(key.to_owned(), format!("{EMBEDDED}{}", BASE64_STANDARD.encode(bytes)));
}

/// The contents that [`embed`] has put into a value; `None` for a path.
///
/// # Errors
/// The contents are not valid Base64.
pub fn embedded(value: &str) -> Result<Option<Vec<u8>>, &'static str> {
    let decoded = value.strip_prefix(EMBEDDED).map(|text| BASE64_STANDARD.decode(text));
    decoded.transpose().map_err(|_| "the contents of the file are not in Base64")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_of_harmless_keys_are_shown() {
        let keys =
            ["bootstrap.servers", "sasl.jaas.config", "sasl.jass.config", "mirror.password", "MIIEvQ+A", "pencil"];
        let mut config = MirrorConfig(keys.map(|key| (key.to_owned(), "a:1".to_owned())).into());
        embed(&mut config.0, FILE_KEYS[0], b"key");

        let hidden = ["sasl.jaas.config", "sasl.jass.config", "mirror.password", FILE_KEYS[0]];
        let mut expected = BTreeMap::from(hidden.map(|key| (key.to_owned(), None)));
        expected.insert("bootstrap.servers".to_owned(), Some("a:1".to_owned()));
        assert_eq!(described(&config), expected);
    }

    #[test]
    fn a_file_comes_back_from_its_key() {
        let mut config = BTreeMap::new();
        embed(&mut config, "key", b"\xfe\xed\0\n");
        assert_eq!(embedded(&config["key"]), Ok(Some(b"\xfe\xed\0\n".to_vec())));
        assert_eq!(embedded("/etc/store.p12"), Ok(None));
        assert!(embedded("base64:?").is_err());
    }
}
