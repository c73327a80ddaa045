//! The TLS variables of Apache's and Confluent's images, which name files in `/etc/kafka/secrets`.

use super::setup::Setup;

const SECRETS: &str = "/etc/kafka/secrets";

const STORES: [(&str, &str); 2] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
];

const PASSWORDS: [(&str, &str); 3] = [
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

pub(super) fn stores(setup: &mut Setup) -> Result<(), String> {
    for (name, key) in STORES {
        if let Some(file) = take(setup, name, key) {
            setup.set(key, &file);
        }
    }
    for (name, key) in PASSWORDS {
        if let Some(file) = take(setup, name, key) {
            // The error omits the file name, because some users put the password itself in this variable.
            let password =
                setup.read(&file).map_err(|_| format!("{name} must be the name of a readable file in {SECRETS}"))?;
            setup.set(key, &password);
        }
    }
    Ok(())
}

/// Removes a variable, and returns the path that it names unless another variable sets the key.
fn take(setup: &mut Setup, name: &str, key: &str) -> Option<String> {
    let file = setup.variables.remove(name).filter(|file| !file.is_empty())?;
    setup.key_of_variables(key).is_none().then(|| format!("{SECRETS}/{file}"))
}
