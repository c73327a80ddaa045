//! Runs all checks in order: the client's connection, its permissions, and the cluster.

use std::collections::BTreeMap;

use milena_client::{Client, Error, Servers, Settings, addresses};

use crate::{
    Arguments, CLIENT_ID, access, cluster,
    report::{Report, Severity, word},
    way::Way,
};

/// The exit code if no bootstrap server can be used.
pub(crate) const NO_CONNECTION: u8 = 2;

/// Default client properties. The timeouts are shorter than usual, because a person is waiting for the report.
const DEFAULTS: [(&str, &str); 3] =
    [("client.id", CLIENT_ID), ("socket.connection.setup.timeout.ms", "5000"), ("request.timeout.ms", "10000")];

/// The outcome of `milena doctor`.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    /// Whether a bootstrap server has answered Metadata.
    pub is_connected: bool,
    /// The findings. Their commands contain the cluster's address.
    pub report: Report,
}

impl Diagnosis {
    /// Returns 0 if there are no errors, 1 if there are errors, and 2 if there is no connection.
    pub fn exit_code(&self) -> u8 {
        let has_errors = self.report.findings.iter().any(|finding| finding.severity == Severity::Error);
        if self.is_connected { has_errors.into() } else { NO_CONNECTION }
    }
}

/// Runs all checks as a client with these properties.
///
/// # Errors
/// Fails if an address or a property is malformed, or if a file that a property names cannot be read.
pub async fn diagnose(arguments: &Arguments, mut properties: BTreeMap<String, String>) -> Result<Diagnosis, Error> {
    for (key, value) in DEFAULTS {
        properties.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    let settings = Settings::read(&properties)?;

    let mut report = Report::default();
    let way = Way::gather(&settings, &addresses(&arguments.bootstrap_server)?).await;
    report.add("connection", way.findings(), Vec::new());
    let Some(entrance) = way.entrance() else {
        report.skip("cluster", "no bootstrap server can be used");
        return Ok(Diagnosis { is_connected: false, report });
    };

    let mut client = Client::new(settings, vec![entrance.clone()], Servers::Brokers, |_| ());
    if !arguments.topic.is_empty() || !arguments.group.is_empty() {
        let principal = access::principal(&properties);
        access::examine(&mut client, &principal, &arguments.topic, &arguments.group, &mut report).await;
        // Changing ACLs needs an administrator's credentials, not the client's.
        let admin = if arguments.command_config.is_some() { " --command-config ADMIN.properties" } else { "" };
        report.name_servers(&format!("--bootstrap-server {}{admin}", word(&entrance.to_string())));
    }

    if let Some(reason) = way.confusion() {
        report.skip("cluster", reason);
        return Ok(Diagnosis { is_connected: true, report });
    }

    let mut of_cluster = cluster::examine_with(&mut client, arguments.min_free_disk, &way.unusable_brokers()).await;
    let file =
        arguments.command_config.as_ref().map(|file| format!(" --command-config {}", word(&file.to_string_lossy())));
    of_cluster.name_servers(&format!("--bootstrap-server {}{}", word(&entrance.to_string()), file.unwrap_or_default()));

    report.append(of_cluster);
    Ok(Diagnosis { is_connected: true, report })
}
