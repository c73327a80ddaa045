//! `security.protocol`, `ssl.*` and `sasl.*` of a client, and its errors when it is refused.

use std::{collections::BTreeMap, fs, io, sync::Arc};

use milena_net::{ConnectionSetup, Connector, SaslClient, TlsFailure};
use milena_sasl::{ClientError, JaasFile, JvmOptions, Login, Opening, jaas};
use milena_tls::{Role, Tls};

use super::Error;

/// Reads the keys, and the files that they name.
pub(super) fn connector(
    properties: &BTreeMap<String, String>,
    client_id: &str,
    setup: ConnectionSetup,
) -> Result<Connector, Error> {
    let jvm = || JvmOptions::of_tool().map_err(invalid);
    let tls = || {
        let tls = Tls::new(milena_tls::Settings::read_under(properties, &jvm()?, Role::Client).map_err(invalid)?);
        tls.configs().map(|_| Arc::new(tls)).map_err(invalid)
    };
    let sasl = || {
        let jvm = jvm()?;
        let login = Login::of_client(properties, jaas_file(properties, &jvm)?.as_ref(), &jvm).map_err(invalid)?;
        Ok::<_, Error>(SaslClient { login, client_id: client_id.to_owned(), opening: Opening::ApiVersions })
    };
    let protocol = properties.get("security.protocol").map_or("PLAINTEXT", |protocol| protocol.trim());
    match protocol.to_uppercase().as_str() {
        "PLAINTEXT" => Ok(Connector { tls: None, sasl: None, setup }),
        "SSL" => Ok(Connector { tls: Some(tls()?), sasl: None, setup }),
        "SASL_PLAINTEXT" => Ok(Connector { tls: None, sasl: Some(sasl()?), setup }),
        "SASL_SSL" => Ok(Connector { tls: Some(tls()?), sasl: Some(sasl()?), setup }),
        _ => Err(invalid(format!(
            "Invalid value {protocol} for configuration security.protocol: String must be one of (case insensitive): \
             SASL_SSL, PLAINTEXT, SSL, SASL_PLAINTEXT"
        ))),
    }
}

/// The error for a connection that failed at `what`. A failed authentication is not tried again.
pub(super) fn connection_error(what: &str, error: &io::Error) -> Error {
    if let Some(failure) = TlsFailure::behind(error) {
        return Error::local("SslAuthenticationException", failure.to_string());
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<ClientError>()) {
        Some(refusal) => Error { class: refusal.java_class().to_owned(), ..invalid(refusal) },
        None => Error::disconnected(format!("{what}: {error}")),
    }
}

/// The file that the JVM options name, unless the properties have their own JAAS text.
fn jaas_file(properties: &BTreeMap<String, String>, jvm: &JvmOptions) -> Result<Option<JaasFile>, Error> {
    let path = jaas::path_in(jvm).filter(|_| !properties.contains_key("sasl.jaas.config"));
    let Some(path) = path else { return Ok(None) };
    let bytes = fs::read(path).map_err(|error| invalid(format!("{path}: {error}")))?;
    let file = JaasFile::parse(bytes).map_err(|error| invalid(format!("{path}: {error}")))?;
    Ok(Some(file.with_properties(jvm)))
}

fn invalid(reason: impl ToString) -> Error {
    Error::local("InvalidConfigurationException", reason.to_string())
}
