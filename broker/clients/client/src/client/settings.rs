//! The settings from `--command-config`: the supported keys of Kafka's `AdminClientConfig`.

use std::{collections::BTreeMap, str::FromStr, time::Duration};

use milena_net::{ConnectionSetup, Connector};

use super::{Error, security};

/// The settings of a client.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `client.id`
    pub client_id: String,
    /// `security.protocol`, `ssl.*`, `sasl.*` and `socket.connection.setup.*`
    pub connector: Connector,
    /// `default.api.timeout.ms`: the timeout of one operation, with all its requests.
    pub operation_timeout: Duration,
    /// `request.timeout.ms`: the timeout of one request.
    pub request_timeout: Duration,
    /// `retry.backoff.ms`: the delay before the first retry. It doubles with each retry.
    pub retry_backoff: Duration,
    /// `retry.backoff.max.ms`
    pub retry_backoff_max: Duration,
}

impl Settings {
    /// Reads the keys of a properties file.
    ///
    /// # Errors
    /// A value is not a number, or the keys for TLS or SASL are invalid.
    pub fn read(properties: &BTreeMap<String, String>) -> Result<Self, Error> {
        let get = |key: &str| properties.get(key).map(String::as_str);
        let time = |key: &str, default: u64| -> Result<Duration, Error> {
            Ok(Duration::from_millis(get(key).map_or(Ok(default), |text| number(key, text))?))
        };
        let client_id = get("client.id").unwrap_or("adminclient-1");
        let setup = ConnectionSetup::new(
            time("socket.connection.setup.timeout.ms", 10_000)?,
            time("socket.connection.setup.timeout.max.ms", 30_000)?,
        );
        Ok(Self {
            client_id: client_id.to_owned(),
            connector: security::connector(properties, client_id, setup)?,
            operation_timeout: time("default.api.timeout.ms", 60_000)?,
            request_timeout: time("request.timeout.ms", 30_000)?,
            retry_backoff: time("retry.backoff.ms", 100)?,
            retry_backoff_max: time("retry.backoff.max.ms", 1_000)?,
        })
    }
}

fn number<T: FromStr>(key: &str, text: &str) -> Result<T, Error> {
    let message = || format!("Invalid value {text} for configuration {key}: Not a number of type INT");
    text.trim().parse().map_err(|_| Error::local("InvalidConfigurationException", message()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[(&str, &str)]) -> Result<Settings, Error> {
        Settings::read(&lines.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn a_file_changes_timeouts_and_keeps_the_others() {
        let settings = read(&[("request.timeout.ms", "5000"), ("acks", "all")]).unwrap();
        assert_eq!(settings.request_timeout, Duration::from_secs(5));
        assert_eq!(settings.operation_timeout, Duration::from_mins(1));
    }

    #[test]
    fn what_cannot_be_done_is_refused() {
        assert!(read(&[("security.protocol", "SASL_SSL")]).is_err(), "no credentials");
        assert!(read(&[("security.protocol", "TLS")]).is_err());
        assert!(read(&[("security.protocol", "plaintext")]).is_ok());
        assert_eq!(
            read(&[("request.timeout.ms", "soon")]).unwrap_err().message,
            "Invalid value soon for configuration request.timeout.ms: Not a number of type INT"
        );
    }
}
