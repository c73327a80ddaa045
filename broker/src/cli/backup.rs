//! `milena backup`: reads the store's keys as tiered storage does, and runs the command.

use std::io::{self, Write as _};
use std::process::ExitCode;

use milena_backup_tool::{Arguments, StoreConfig};
use milena_config::RemoteConfig;

use super::tools::client_properties;

pub(super) fn run(arguments: &Arguments, environment: &[(String, String)]) -> ExitCode {
    arguments.run(client_properties, |keys| {
        for key in RemoteConfig::unread_by_backup(keys) {
            _ = writeln!(io::stderr(), "Warning: the key {} is unknown, and is ignored.", key.escape_debug());
        }
        let config = RemoteConfig::of_backup(keys, environment).map_err(|error| error.to_string())?;
        if let Some(warning) = config.check_directory().map_err(|error| error.to_string())? {
            _ = writeln!(io::stderr(), "Warning: {warning}.");
        }
        Ok(StoreConfig { description: config.describe(), location: config.location, prefix: config.key_prefix })
    })
}
