//! A copy of this node's dynamic configs for TLS and SASL, beside the metadata log.
//!
//! A node must reach the quorum before it has the metadata, and the certificate that its file names may have expired since
//! `kafka-configs.sh` replaced it. So a start begins with this copy. Kafka's brokers read their last snapshot instead.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_controller::METADATA_DIRECTORY;
use milena_metadata::MetadataImage;
use milena_storage::disk::{Disk, Open};
use rustix::fs::{Mode, fchmod};

use crate::config::sasl::AT_NEXT_START;
use crate::config::{ServerConfig, has_effect_only_in_file, is_about_tls, properties};

const FILE: &str = "security.properties";
const LOGGER: &str = "kafka.server.DynamicBrokerConfig";

type Keys = BTreeMap<String, String>;

/// Puts the copy in force.
///
/// # Errors
/// The copy cannot be read. `server.properties` is no fallback: its truststore may still trust a removed certificate authority.
pub(crate) fn apply(disk: &dyn Disk, config: &mut ServerConfig) -> io::Result<()> {
    let Some(path) = path(config) else { return Ok(()) };
    let kept = read(disk, &path).map_err(|error| {
        let remedy = "It has this node's dynamic configs for TLS and SASL. Make it readable, or remove it to begin with those of the file";
        io::Error::new(error.kind(), format!("cannot read {}: {error}. {remedy}", path.display()))
    })?;
    if !kept.is_empty() {
        let names = kept.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        tracing::info!(target: LOGGER, "Starting with the dynamic configs in {}: {names}", path.display());
        config.begin_with(&kept);
    }
    Ok(())
}

/// Puts the configs in `image` in force, on a node that has no copy yet.
pub(crate) fn begin_with(config: &mut ServerConfig, image: &MetadataImage) {
    let kept = kept(config, image);
    if path(config).is_some() && !kept.is_empty() {
        config.begin_with(&kept);
    }
}

fn kept(config: &ServerConfig, image: &MetadataImage) -> Keys {
    let own = image.configs.broker(config.node_id);
    let kept = own.iter().filter(|(key, _)| is_about_tls(key) || AT_NEXT_START.contains(&&***key));
    kept.map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Makes the copy equal to the metadata, and warns of configs that do not act as an operator may expect.
pub(crate) fn update(disk: &dyn Disk, config: &ServerConfig, image: &MetadataImage) {
    let Some(path) = path(config) else { return };
    let own = image.configs.broker(config.node_id);
    for key in own.keys().filter(|key| has_effect_only_in_file(key)) {
        tracing::warn!(target: LOGGER, "The dynamic config {key} has no effect, as in Kafka: set it in the file and restart");
    }

    let kept = kept(config, image);
    let before = read(disk, &path).ok();
    if before.as_ref() == Some(&kept) {
        // Earlier releases wrote the copy readable for all. An error means that there is no copy.
        _ = make_private(disk, &path, Open::Read);
        return;
    }
    for key in AT_NEXT_START.into_iter().filter(|key| before.as_ref().and_then(|it| it.get(*key)) != kept.get(*key)) {
        tracing::warn!(target: LOGGER, "The change of the dynamic config {key} takes effect at the next start");
    }
    if let Err(error) = write(disk, &path, &kept) {
        tracing::warn!(target: LOGGER, "Cannot write {}, so the next start begins with older configs: {error}", path.display());
    }
}

/// `None` for a node without TLS and SASL.
fn path(config: &ServerConfig) -> Option<PathBuf> {
    let is_secured = !config.tls.is_empty() || config.sasl_listeners().next().is_some();
    is_secured.then(|| config.metadata_log_dir.join(METADATA_DIRECTORY).join(FILE))
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Keys> {
    match disk.read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Keys::new()),
        bytes => properties::parse(&bytes?).map_err(io::Error::other),
    }
}

/// Only the node's user may read the copy, because it can hold passwords.
fn write(disk: &dyn Disk, path: &Path, kept: &Keys) -> io::Result<()> {
    // `Disk::replace` fills this file and renames it.
    make_private(disk, &path.with_added_extension("tmp"), Open::Create)?;
    disk.replace(path, properties::write(kept).as_bytes())
}

fn make_private(disk: &dyn Disk, path: &Path, how: Open) -> io::Result<()> {
    let file = disk.open(path, how)?;
    // A simulated disk has no descriptors, and some mounted file systems have no modes.
    if let Some(Err(error)) = file.descriptor().map(|descriptor| fchmod(descriptor, Mode::RUSR | Mode::WUSR)) {
        tracing::warn!(target: LOGGER, "Cannot hide {} from other users: {error}", path.display());
    }
    Ok(())
}
