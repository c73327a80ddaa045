//! A copy of this node's dynamic configs for TLS and SASL, beside the metadata log.
//!
//! A node must reach the quorum before it has the metadata, and the certificate in its configuration file may have
//! expired since `kafka-configs.sh` replaced it. So startup begins with this copy. Kafka's brokers read their last
//! snapshot instead.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use milena_config::sasl::AT_NEXT_START;
use milena_config::{ServerConfig, has_effect_only_in_file, is_about_tls, properties};
use milena_controller::METADATA_DIRECTORY;
use milena_metadata::MetadataImage;
use milena_storage::disk::{Disk, Open};
use rustix::fs::{Mode, fchmod, fstat};

const FILE: &str = "security.properties";
/// A joined broker has no metadata log, and keeps the copy in its metadata log dir.
pub(crate) const JOINED_FILE: &str = "milena-security.properties";
const LOGGER: &str = "kafka.server.DynamicBrokerConfig";

type Keys = BTreeMap<String, String>;

/// Applies the copy to `config`.
///
/// # Errors
/// The copy cannot be read or used. `server.properties` is no fallback: its truststore may still trust a removed certificate authority.
pub(crate) fn apply(disk: &dyn Disk, config: &mut ServerConfig) -> io::Result<()> {
    apply_file(disk, config, &path(config))
}

/// Like [`apply`], for a broker that was joined and no longer sets `adoption.join`.
pub(crate) fn apply_joined(disk: &dyn Disk, config: &mut ServerConfig) -> io::Result<()> {
    apply_file(disk, config, &config.metadata_log_dir.join(JOINED_FILE))
}

/// Copies the file of a formerly joined broker into `dir`, the directory of its first metadata log.
pub(crate) fn carry_over(disk: &dyn Disk, config: &ServerConfig, dir: &Path) -> io::Result<()> {
    let kept = read(disk, &config.metadata_log_dir.join(JOINED_FILE))?;
    if kept.is_empty() { Ok(()) } else { write(disk, &dir.join(FILE), &kept) }
}

/// Whether this node uses TLS or SASL, and has dynamic configs for them.
pub(crate) fn is_used(config: &ServerConfig, image: &MetadataImage) -> bool {
    is_secured(config) && !kept(config, image).is_empty()
}

fn apply_file(disk: &dyn Disk, config: &mut ServerConfig, path: &Path) -> io::Result<()> {
    if !is_secured(config) {
        return Ok(());
    }
    let kept = read(disk, path).map_err(|error| {
        let remedy = "This file stores the node's dynamic configs for TLS and SASL. Make it readable, or remove it to \
            start with the values from the configuration file";
        io::Error::new(error.kind(), format!("cannot read {}: {error}. {remedy}", path.display()))
    })?;
    if !kept.is_empty() {
        let names = kept.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        tracing::info!(target: LOGGER, "Starting with the dynamic configs in {}: {names}", path.display());
        config.begin_with(&kept).map_err(|error| {
            let remedy = "Correct the error, or remove this file to start with the values from the configuration file";
            io::Error::other(format!("cannot use the dynamic configs in {}: {error}. {remedy}", path.display()))
        })?;
    }
    Ok(())
}

/// Applies the configs in `image`, on a node that has no copy yet.
pub(crate) fn begin_with(config: &mut ServerConfig, image: &MetadataImage) -> io::Result<()> {
    let kept = kept(config, image);
    if is_secured(config) && !kept.is_empty() {
        config
            .begin_with(&kept)
            .map_err(|error| io::Error::other(format!("cannot use the dynamic configs: {error}")))?;
    }
    Ok(())
}

fn kept(config: &ServerConfig, image: &MetadataImage) -> Keys {
    let own = image.configs.broker(config.node_id);
    let kept = own.iter().filter(|(key, _)| is_about_tls(key) || AT_NEXT_START.contains(&&***key));
    kept.map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// Updates this node's saved copy of the dynamic security configs. Warns of those that have no effect or need a
/// restart.
pub(crate) fn update(disk: &dyn Disk, config: &ServerConfig, image: &MetadataImage) {
    hide_mirrors(disk, config, image);
    let path = path(config);
    // A node that has stopped using TLS and SASL may still have a copy with passwords.
    if !is_secured(config) && !disk.exists(&path).unwrap_or(false) {
        return;
    }
    // The metadata log has the same passwords.
    hide_metadata(disk, config);
    let own = image.configs.broker(config.node_id);
    for key in own.keys().filter(|key| has_effect_only_in_file(key)) {
        tracing::warn!(
            target: LOGGER,
            "The dynamic config {key} has no effect, as in Kafka. Set it in the configuration file and restart"
        );
    }

    let kept = kept(config, image);
    let before = read(disk, &path).ok();
    if before.as_ref() == Some(&kept) {
        // Earlier releases wrote the copy readable for all. An error means that there is no copy.
        _ = restrict(disk, &path, Open::Read, Mode::RWXG | Mode::RWXO);
        return;
    }
    for key in AT_NEXT_START.into_iter().filter(|key| before.as_ref().and_then(|it| it.get(*key)) != kept.get(*key)) {
        tracing::warn!(target: LOGGER, "The change of the dynamic config {key} takes effect after the next restart");
    }
    if let Err(error) = write(disk, &path, &kept) {
        tracing::warn!(
            target: LOGGER,
            "Cannot write {}, so the next startup will use older TLS and SASL configs: {error}",
            path.display()
        );
    }
}

/// Restricts access to the metadata log if there are mirrors. A mirror's config may hold the source cluster's
/// passwords, even on a node without TLS and SASL.
pub(crate) fn hide_mirrors(disk: &dyn Disk, config: &ServerConfig, image: &MetadataImage) {
    if !image.mirrors.is_empty() {
        hide_metadata(disk, config);
    }
}

/// Removes the permissions of other users. The group keeps its permissions, because some platforms change the user at
/// each start.
fn hide_metadata(disk: &dyn Disk, config: &ServerConfig) {
    _ = restrict(disk, &config.metadata_log_dir.join(METADATA_DIRECTORY), Open::Read, Mode::RWXO);
}

fn is_secured(config: &ServerConfig) -> bool {
    !config.tls.is_empty() || config.sasl_listeners().next().is_some()
}

fn path(config: &ServerConfig) -> PathBuf {
    let metadata_dir = &config.metadata_log_dir;
    if config.joins_kafka() { metadata_dir.join(JOINED_FILE) } else { metadata_dir.join(METADATA_DIRECTORY).join(FILE) }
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
    restrict(disk, &path.with_added_extension("tmp"), Open::Create, Mode::RWXG | Mode::RWXO)?;
    disk.replace(path, properties::write(kept).as_bytes())
}

fn restrict(disk: &dyn Disk, path: &Path, how: Open, withdrawn: Mode) -> io::Result<()> {
    let file = disk.open(path, how)?;
    // A simulated disk has no descriptors, and some mounted file systems have no modes.
    let Some(descriptor) = file.descriptor() else { return Ok(()) };
    let mode = Mode::from_raw_mode(fstat(descriptor)?.st_mode);
    if mode.intersects(withdrawn)
        && let Err(error) = fchmod(descriptor, mode - withdrawn)
    {
        tracing::warn!(
            target: LOGGER,
            "Cannot restrict the permissions of {}: {error}. It may contain passwords, and other users of this host \
             may be able to read it",
            path.display()
        );
    }
    Ok(())
}
