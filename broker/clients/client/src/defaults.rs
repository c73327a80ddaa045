//! The addresses that a tool uses if the user names none.
//!
//! `milena dev` sets these variables for its command. The tools ignore `KAFKA_BOOTSTRAP_SERVERS`, because it may name a
//! production cluster in a user's shell.

use std::{env, sync::LazyLock};

/// The variable with the brokers of `milena dev`.
pub const DEV_BOOTSTRAP_SERVERS: &str = "MILENA_DEV_BOOTSTRAP_SERVERS";
/// The variable with the schema registry of `milena dev`.
pub const DEV_REGISTRY_URL: &str = "MILENA_DEV_SCHEMA_REGISTRY_URL";
/// The variable with the path of a properties file for clients of `milena dev`.
pub const DEV_CLIENT_CONFIG: &str = "MILENA_DEV_CLIENT_CONFIG";

/// Whether `milena dev` runs this process.
pub fn is_under_dev() -> bool {
    variable(DEV_BOOTSTRAP_SERVERS).is_some()
}

/// The default of `--bootstrap-server`.
pub fn bootstrap_servers() -> &'static str {
    static OF_DEV: LazyLock<Option<String>> = LazyLock::new(|| variable(DEV_BOOTSTRAP_SERVERS));
    OF_DEV.as_deref().unwrap_or("localhost:9092")
}

/// The default address of a schema registry.
pub fn registry_url() -> String {
    variable(DEV_REGISTRY_URL).unwrap_or_else(|| "http://localhost:8081".to_owned())
}

/// The properties file that belongs to the default addresses. `None` outside `milena dev`.
pub fn client_config() -> Option<String> {
    if is_under_dev() { variable(DEV_CLIENT_CONFIG) } else { None }
}

fn variable(name: &str) -> Option<String> {
    env::var_os(name).filter(|value| !value.is_empty()).map(|value| value.to_string_lossy().into_owned())
}
