//! `milena guard`: keeps Apache Kafka from starting on the directories of a cluster that began on Milena.

use std::{path::PathBuf, process::ExitCode};

use clap::Args;
use milena_client::{
    defaults,
    features::{self, UpgradeType},
};

use super::{ReadProperties, connect, run, terminal::say};

/// The controller treats an upgrade to this level as the request to enable the guard. It does not lower a higher level.
const GUARD_LEVEL: (&str, i16) = ("milena.version", 2);

/// The options of `milena guard`.
#[derive(Debug, Args)]
pub struct Guard {
    /// Brokers of the cluster; the first broker that responds is used
    #[arg(long, default_value = defaults::bootstrap_servers(), value_name = "host:port,…", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// A client's properties file with security.protocol, ssl.* and sasl.*
    #[arg(long, value_name = "file")]
    command_config: Option<PathBuf>,
}

impl Guard {
    /// Sends the request that enables the guard to the controller.
    pub fn run(&self, read: ReadProperties) -> ExitCode {
        let (feature, level) = GUARD_LEVEL;
        let levels = [(feature.to_owned(), level)].into();
        run(async {
            let mut client =
                connect("milena-guard", &self.bootstrap_server, self.command_config.as_deref(), read).await?;
            let updated = client.operation("updateFeatures", async |client| {
                let errors = features::update(client, &levels, UpgradeType::Upgrade, false).await?;
                errors.into_values().next().map_or(Ok(()), Err)
            });
            if let Err(error) = updated.await {
                return Err(client.explain_if_joined("milena guard", error).await);
            }
            say("The nodes now guard their directories so that Apache Kafka cannot start on them by mistake. A \
                stopped node gets this protection at its next startup.");
            say("Apache Kafka can start on these directories only after milena storage release has been run on them.");
            Ok(())
        })
    }
}
