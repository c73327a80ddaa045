//! The `security.protocol`, `ssl.*` and `sasl.*` of a client, and its authentication errors.

use std::{collections::BTreeMap, env, fs, io};

use milena_net::{ConnectionSetup, Connector, TlsFailure};
use milena_sasl::{ClientError, JaasFile, JvmOptions, Login, aws, jaas};
use milena_tls::Role;

use super::Error;

/// Reads the keys, and the files that they name.
pub(super) fn connector(
    properties: &BTreeMap<String, String>,
    client_id: &str,
    setup: ConnectionSetup,
) -> Result<Connector, Error> {
    let jvm = || JvmOptions::of_tool().map_err(|error| error.to_string());
    let tls = || milena_tls::Settings::read_under(properties, &jvm()?, Role::Client).map_err(|error| error.to_string());
    let login = || {
        let jvm = jvm()?;
        Login::of_client(&with_aws_variables(properties), jaas_file(properties, &jvm)?.as_ref(), &jvm)
            .map_err(|error| error.0)
    };
    Connector::of_client(properties, client_id, setup, tls, login).map_err(invalid)
}

/// Adds the AWS credentials from the environment if the properties select IAM and have no credentials.
fn with_aws_variables(properties: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let variables = [
        (aws::KEY_ID, "AWS_ACCESS_KEY_ID"),
        (aws::SECRET_KEY, "AWS_SECRET_ACCESS_KEY"),
        (aws::SESSION_TOKEN, "AWS_SESSION_TOKEN"),
    ];
    let mut properties = properties.clone();
    if aws::is_chosen(&properties) && variables.iter().all(|(key, _)| !properties.contains_key(*key)) {
        properties.extend(variables.into_iter().filter_map(|(key, name)| Some((key.to_owned(), env::var(name).ok()?))));
    }
    properties
}

/// The error for a failed connection; `what` describes the failure. An authentication error is not retriable.
pub(super) fn connection_error(what: &str, error: &io::Error) -> Error {
    if let Some(failure) = TlsFailure::find_in(error) {
        return Error::local("SslAuthenticationException", failure.to_string());
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<ClientError>()) {
        Some(refusal) => Error { class: refusal.java_class().to_owned(), ..invalid(refusal) },
        None => Error::disconnected(format!("{what}: {error}")),
    }
}

/// The file that the JVM options name, unless the properties have their own JAAS text.
fn jaas_file(properties: &BTreeMap<String, String>, jvm: &JvmOptions) -> Result<Option<JaasFile>, String> {
    let path = jaas::path_in(jvm).filter(|_| !properties.contains_key("sasl.jaas.config"));
    let Some(path) = path else { return Ok(None) };
    let bytes = fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    let file = JaasFile::parse(bytes).map_err(|error| format!("{path}: {error}"))?;
    Ok(Some(file.with_properties(jvm)))
}

fn invalid(reason: impl ToString) -> Error {
    Error::local("InvalidConfigurationException", reason.to_string())
}
