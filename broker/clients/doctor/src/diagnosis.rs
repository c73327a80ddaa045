//! Runs all checks in order: the client's connection, its permissions, and the cluster.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use milena_client::{Client, Error, Servers, Settings, addresses};

use crate::{
    Arguments, CLIENT_ID, access,
    cluster::{self, Application, Scope},
    librdkafka,
    report::{Report, Severity, word},
    way::Way,
};

/// The exit code if no bootstrap server can be used.
pub(crate) const NO_CONNECTION: u8 = 2;
/// The exit code if no finding is an error, but a check could not run.
const INCOMPLETE: u8 = 3;

/// Default client properties. The timeouts are shorter than usual, because a person is waiting for the report.
const DEFAULTS: [(&str, &str); 3] =
    [("client.id", CLIENT_ID), ("socket.connection.setup.timeout.ms", "5000"), ("request.timeout.ms", "10000")];

/// The outcome of `milena doctor`.
#[derive(Debug, Clone)]
pub struct Diagnosis {
    /// Whether a bootstrap server has responded to Metadata, or a bootstrap controller has responded.
    pub is_connected: bool,
    /// The findings. Their commands contain the cluster's address.
    pub report: Report,
}

impl Diagnosis {
    /// Returns 1 if there are errors, 2 if there is no connection, 3 if a check could not run, and otherwise 0.
    pub fn exit_code(&self) -> u8 {
        if !self.is_connected {
            NO_CONNECTION
        } else if self.report.findings.iter().any(|finding| finding.severity == Severity::Error) {
            1
        } else if self.report.skipped.iter().any(|skipped| skipped.is_needed) {
            INCOMPLETE
        } else {
            0
        }
    }
}

/// Runs all checks as a client with these properties. Calls `on_step` with a short description of each step.
///
/// # Errors
/// Fails if an address or a property is malformed, or if a file that a property names cannot be read.
pub async fn diagnose(
    arguments: &Arguments,
    mut properties: BTreeMap<String, String>,
    on_step: &dyn Fn(&str),
) -> Result<Diagnosis, Error> {
    on_step("Connecting");
    for (key, value) in DEFAULTS {
        properties.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    let written = properties.clone();
    librdkafka::translate(&mut properties)?;
    let is_translated = properties != written;
    let settings = Settings::read(&properties)?;

    // The other tools read only the keys of Java clients.
    let name =
        |file: &PathBuf| if is_translated { "JAVA.properties".to_owned() } else { word(&file.to_string_lossy()) };
    let file = arguments.command_config.as_ref().map(|file| format!(" --command-config {}", name(file)));
    let file = file.unwrap_or_default();

    let mut report = Report::default();
    if let Some(controllers) = &arguments.bootstrap_controller {
        let controllers = addresses(controllers)?;
        let entrance = cluster::controllers::examine(&settings, &controllers, &mut report).await;
        if let Some(entrance) = entrance {
            report.name_servers(&format!("--bootstrap-controller {}{file}", word(&entrance.to_string())));
        }
        return Ok(Diagnosis { is_connected: entrance.is_some(), report });
    }

    let way = Way::gather(&settings, &addresses(&arguments.bootstrap_server)?).await;
    way.report(&mut report);
    let Some(entrance) = way.entrance() else {
        report.skip("cluster", "no bootstrap server can be used");
        return Ok(Diagnosis { is_connected: false, report });
    };

    let principal = access::principal(&properties, &settings);
    let mut client = Client::new(settings, vec![entrance.clone()], Servers::Brokers, |_| ());
    let mut application = Application::new(properties, &arguments.topic, &arguments.group);
    let is_about_client = application.is_named();
    if is_about_client {
        access::examine(&mut client, &principal, &mut application, &mut report).await;
    } else {
        access::examine_cluster(&mut client, &principal, &mut report).await;
    }
    // Changing ACLs needs an administrator's credentials, not the client's.
    let admin = if arguments.command_config.is_some() { " --command-config ADMIN.properties" } else { "" };
    report.name_servers(&format!("--bootstrap-server {}{admin}", word(&entrance.to_string())));

    if let Some(reason) = way.confusion() {
        report.skip("cluster", reason);
        return Ok(Diagnosis { is_connected: true, report });
    }

    let (unusable, watch) = (&way.unusable_brokers(), Duration::from_secs(arguments.watch.into()));
    let scope =
        Scope { application: &application, free_disk_percent: arguments.min_free_disk, unusable, watch, on_step };
    let mut of_cluster = cluster::examine_with(&mut client, &scope).await;
    of_cluster.name_servers(&format!("--bootstrap-server {}{file}", word(&entrance.to_string())));
    report.append(of_cluster);

    // A producer or a consumer needs no permission to describe the cluster.
    if is_about_client {
        report.excuse("uthorization failed");
    }
    Ok(Diagnosis { is_connected: true, report })
}
