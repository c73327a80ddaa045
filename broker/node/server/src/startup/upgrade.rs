//! A starting node's part in the [upgrade](milena_metadata::upgrade) of an older cluster: it waits, so that the older
//! release can still return to its directories.

use std::sync::Arc;
use std::time::Duration;

use milena_config::ServerConfig;
use milena_controller::{Controller, ControllerConfig, SubmitError};
use milena_metadata::upgrade::{self, MILENA_VERSION_MIN};
use milena_metadata::{MetadataImage, PartitionRegistration};
use milena_storage::disk::Disk;
use milena_storage::env::Env;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::registration::unless_refused;
use super::{StartError, quorum, security};

/// Waits while the configured controllers run an older release. Call it before the first write to a log dir.
pub(super) async fn wait_for_older_controllers(
    config: &ServerConfig,
    disk: &Arc<dyn Disk>,
    env: &Env,
) -> Result<(), StartError> {
    if config.joins_kafka() || !config.is_one_of_several() {
        return Ok(());
    }
    let mut controller = ControllerConfig::new(config.node_id, Uuid::nil(), None, &config.metadata_log_dir);
    quorum::name_controllers(&mut controller, config);
    controller.connector = security::to_controllers(config)?;
    controller.registration_timeout = config.quorum.registration_timeout;
    Ok(milena_controller::wait_for_older_controllers(controller, Arc::clone(disk), env).await?)
}

/// Logs that this node's metadata needs an upgrade, if it does. Returns how much longer than usual the node must then
/// wait for its cluster: the active controller may first wait for one session timeout.
pub(super) fn announce_wait(config: &ServerConfig, image: &MetadataImage) -> Duration {
    if !upgrade::is_pending(image) || image.features.metadata_version() == 0 {
        return Duration::ZERO;
    }
    tracing::info!(
        target: "kafka.server.BrokerLifecycleManager",
        "Waiting for the active controller to raise milena.version from {} to {MILENA_VERSION_MIN}",
        image.features.milena_version()
    );
    config.quorum.session_timeout
}

/// Waits until this node may open logs.
pub(super) async fn wait_for_level(controller: &Controller, deadline: Instant) -> Result<(), SubmitError> {
    timeout_at(deadline, controller.upgraded()).await.unwrap_or(Err(SubmitError::TimedOut))
}

/// A dedicated controller starts at any level, unless it still has replicas from a time when it was a broker.
pub(super) async fn wait_if_former_broker(config: &ServerConfig, controller: &Controller) -> Result<(), StartError> {
    let image = controller.image();
    let is_own = |partition: &Arc<PartitionRegistration>| partition.replicas.contains(&config.node_id);
    if upgrade::is_pending(&image) && image.topics.iter().any(|topic| topic.partitions.values().any(is_own)) {
        announce_wait(config, &image);
        let upgraded = unless_refused(controller, controller.upgraded()).await?;
        upgraded.map_err(|error| StartError::NotUpgraded(error.to_string()))?;
    }
    Ok(())
}
