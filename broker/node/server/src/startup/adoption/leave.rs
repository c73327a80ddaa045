//! Gives the directories of a joined broker to Apache Kafka. No other node takes part.

use std::io::ErrorKind;

use milena_adoption::release::check_groups;
use milena_adoption::{Blocker, Findings, join};
use milena_config::{INITIAL_CONTROLLERS, ServerConfig};
use milena_controller::adoption::Error;
use milena_metadata::kraft::Purpose;
use milena_replica::replica::{INTEGRITY, listed_replicas};

use super::dirs::Dirs;
use super::join::{JOINED, current_image};
use super::{DryRunResult, accept};
use crate::kept_security::{self, JOINED_FILE};
use crate::startup::quorum_id;

/// Which checks a release makes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    /// Compare the log dirs with the metadata.
    All,
    /// As `All`, but a DENY for a group only causes a warning.
    Forced,
    /// Read only this node's files. Only a joined broker can be released in this way.
    Local,
}

/// Checks that Kafka can start on the directories.
async fn check(config: &mut ServerConfig, dirs: &Dirs, checks: Checks) -> Result<Findings, Error> {
    let mut findings = match checks {
        Checks::All | Checks::Forced => check_with_metadata(config, dirs).await?,
        Checks::Local => check_locally(dirs)?,
    };
    findings.extend(check_groups(dirs.log_dirs()));
    Ok(findings)
}

async fn check_with_metadata(config: &mut ServerConfig, dirs: &Dirs) -> Result<Findings, Error> {
    let image = current_image(config, &*dirs.disk, Purpose::Release).await.map_err(|error| {
        Blocker::new(error.to_string(), "To skip the checks that need the metadata, add --without-metadata")
    })?;
    let mut findings = join::check_release(&image, config.node_id, dirs.log_dirs());
    findings.refusals.extend(super::repaired::check(dirs, &image));
    if kept_security::is_used(config, &image) {
        findings.warnings.push(
            "This broker has dynamic configs for TLS or SASL. Until Kafka has reached its controller, it uses the \
             values that it had before Milena, or those in the configuration file"
                .to_owned(),
        );
    }
    Ok(findings)
}

fn check_locally(dirs: &Dirs) -> Result<Findings, Error> {
    let mut doubted = Vec::new();
    for dir in dirs.log_dirs() {
        let path = dir.path().join(INTEGRITY);
        let bytes = match dirs.disk.read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            bytes => bytes?,
        };
        doubted.extend(listed_replicas(&String::from_utf8_lossy(&bytes)).ok_or_else(|| {
            let reason = format!("{} is corrupt, so it is unknown which logs lack records", path.display());
            Blocker::new(reason, "To give the logs to Kafka as they are, remove that file")
        })?);
    }
    Ok(join::check_release_locally(dirs.log_dirs(), &doubted, INTEGRITY))
}

/// Runs the checks of [`release`], and changes nothing. The broker may be running.
pub(super) async fn dry_run(mut config: ServerConfig, dirs: &Dirs, checks: Checks) -> Result<DryRunResult, Error> {
    let report = vec!["This broker's log dirs. The other nodes keep running".to_owned()];
    Ok(DryRunResult { report, findings: check(&mut config, dirs, checks).await? })
}

/// Releases a stopped broker.
pub(super) async fn release(
    mut config: ServerConfig,
    mut dirs: Dirs,
    checks: Checks,
    say: fn(&str),
) -> Result<(), Error> {
    if checks != Checks::Local {
        say("Reading the metadata from Apache Kafka's controllers.");
    }
    for warning in accept(check(&mut config, &dirs, checks).await?)? {
        say(&format!("warning: {warning}"));
    }

    for meta in &mut dirs.metas {
        meta.other.retain(|key, _| key != quorum_id::KEY && key != INITIAL_CONTROLLERS);
    }
    // Remove the marker files last. With the guard and without them, the directories would look like an unfinished
    // adoption.
    dirs.remove_guards()?;
    dirs.remove_notes()?;
    dirs.remove(&[JOINED, JOINED_FILE])?;
    say("Released. You can now start Apache Kafka on these directories, in the version that the other brokers run.");
    Ok(())
}
