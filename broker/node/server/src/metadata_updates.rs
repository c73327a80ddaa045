//! Applies every change of the cluster's metadata to this broker, in order, for as long as the broker runs.

use std::sync::Arc;
use std::time::Duration;

use milena_adoption::join;
use milena_config::readvertised;
use milena_controller::Changes;
use milena_metadata::ConfigResourceType;
use milena_metadata::image::{MetadataImage, ScramImage};
use milena_storage::disk::Disk;
use tokio::sync::watch;

use crate::client_metrics::ClientMetrics;
use crate::kafka_guard::MetadataLogDir;
use crate::kept_security;
use crate::logging::isr::IsrLog;
use crate::logging::{leaders, lifecycle};
use crate::node::Node;
use crate::replaced_metadata;

/// How often to retry partitions whose log could not be created because the disk was full or blocked, or has been healed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until `stop` is true or the controller has ended. First the dynamic configuration takes effect, then the
/// partitions follow; `Replicas::apply` publishes the new image to the handlers last.
pub(crate) async fn apply_all(
    node: Arc<Node>,
    disk: Arc<dyn Disk>,
    metadata_dir: Arc<MetadataLogDir>,
    mut changes: Changes,
    mut stop: watch::Receiver<bool>,
) {
    log_new_credentials(&ScramImage::default(), &node.image().scram);
    let mut isr_log = IsrLog::default();
    // A change must not postpone the retry: Kafka's controller writes a record twice a second.
    let mut retry_at = None;
    loop {
        let retry = async {
            node.replicas.has_waiting_logs().await;
            tokio::time::sleep_until(*retry_at.get_or_insert_with(|| tokio::time::Instant::now() + RETRY_INTERVAL))
                .await;
            retry_at = None;
        };
        let change = tokio::select! {
            () = async { drop(stop.wait_for(|stop| *stop).await) } => return,
            change = changes.next() => change,
            () = retry => {
                node.replicas.retry_when_space_is_free(node.now()).await;
                continue;
            }
        };
        let Some(change) = change else { return };
        if !change.delta.configs.is_empty() {
            // A config provider may read a file.
            milena_replica::env::blocking(|| node.live.on_image(&change.image));
            replaced_metadata::log_pause(&node.image(), &change.image);
            node.replication_quotas.configure(&change.delta.configs, &change.image);
        }
        if change.delta.configs.iter().any(|resource| resource.resource_type == ConfigResourceType::Broker) {
            milena_replica::env::blocking(|| kept_security::update(&*disk, &node.config, &change.image));
        }
        if change.image.is_joined() && !change.delta.configs.is_empty() {
            log_new_join_blockers(&node.image(), &change.image);
        }
        if change.delta.mirrors {
            milena_replica::env::blocking(|| kept_security::hide_mirrors(&*disk, &node.config, &change.image));
        }
        if change.image.cordons_log_dirs() && !(change.delta.configs.is_empty() && change.delta.features.is_empty()) {
            node.replicas.directories().cordon(&node.settings().cordoned_log_dirs);
        }
        let advertised = readvertised::all(&node.config, &change.image, node.id)
            .filter(|new| readvertised::all(&node.config, &node.image(), node.id) != Some(new))
            .map(str::to_owned);
        if change.delta.configs.iter().any(|resource| resource.resource_type == ConfigResourceType::ClientMetrics) {
            node.client_metrics.store(Arc::new(ClientMetrics::new(&change.image.configs)));
        }
        if change.delta.client_quotas {
            node.quotas.configure(&change.image.client_quotas);
        }
        if change.image.is_guarded && !node.image().is_guarded {
            milena_replica::env::blocking(|| metadata_dir.guard(&node));
        }
        node.counters.on_metadata(node.id, &change.delta);
        leaders::log_changes(node.id, &change.delta.topics);
        isr_log.write(node.id, &change.delta, node.clock.monotonic());
        let (now, offset, credentials) = (node.now(), change.image.offset, node.image().scram.clone());
        node.replicas.apply(&change.delta, change.image, now).await;
        node.controller.put_in_force(offset);
        log_new_credentials(&credentials, &node.image().scram);
        if let Some(listeners) = advertised {
            lifecycle::readvertised(&listeners);
        }
    }
}

/// Kafka's controller accepts configs with which a joined broker would not have started.
fn log_new_join_blockers(before: &MetadataImage, after: &MetadataImage) {
    let (known, found) = (join::check(before).refusals, join::check(after).refusals);
    for refusal in found.iter().filter(|refusal| !known.contains(refusal)) {
        tracing::error!(
            target: "milena.moving",
            "The cluster now has a setting that this joined broker cannot apply, and that prevents its next startup: \
             {refusal}"
        );
    }
}

/// Uses Kafka's words, because test fixtures wait for them.
fn log_new_credentials(before: &ScramImage, after: &ScramImage) {
    for (user, mechanism) in after.added_since(before) {
        tracing::info!(
            target: "org.apache.kafka.controller.ScramControlManager",
            "Replayed UserScramCredentialRecord creating new entry for {user} with mechanism {}.",
            mechanism.name().replace('-', "_")
        );
    }
}
