//! Applies every change of the cluster's metadata to this broker, in order, for as long as the broker runs.

use std::sync::Arc;
use std::time::Duration;

use milena_adoption::join;
use milena_config::readvertised;
use milena_controller::{Change, Changes};
use milena_metadata::ConfigResourceType;
use milena_metadata::image::{MetadataDelta, MetadataImage, ScramImage};
use milena_replica::env::{self, FewTasks};
use milena_storage::disk::Disk;
use tokio::sync::watch;

use crate::client_metrics::ClientMetrics;
use crate::kafka_guard::MetadataLogDir;
use crate::kept_security;
use crate::logging::isr::IsrLog;
use crate::logging::{leaders, lifecycle};
use crate::node::Node;
use crate::replaced_metadata;

/// How often to retry partitions whose log could not be created because the disk was full or blocked, or whose log has
/// been repaired.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until `stop` is true or the controller has stopped. For each change, the dynamic configs take effect first, and
/// then the partitions are updated. `Replicas::apply` publishes the new image to the handlers last.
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
        apply(&node, &*disk, &metadata_dir, &mut isr_log, change).await;
    }
}

async fn apply(node: &Node, disk: &dyn Disk, metadata_dir: &MetadataLogDir, isr_log: &mut IsrLog, change: Change) {
    let Change { delta, image } = change;
    apply_configs(node, disk, &delta, &image);
    let new_advertised_listeners = readvertised::all(&node.config, &image, node.id)
        .filter(|new| readvertised::all(&node.config, &node.image(), node.id) != Some(new))
        .map(str::to_owned);
    if changes_configs_of(&delta, ConfigResourceType::ClientMetrics) {
        node.client_metrics.store(Arc::new(ClientMetrics::new(&image.configs)));
    }
    if delta.client_quotas {
        node.quotas.configure(&image.client_quotas);
    }
    if image.is_guarded && !node.image().is_guarded {
        env::blocking(FewTasks::OfNode, || metadata_dir.guard(node));
    }

    for topic in delta.topics.deleted.values() {
        node.refused_batches.lock().on_topic_deleted(&topic.name);
    }
    node.counters.on_metadata(node.id, &delta);
    leaders::log_changes(node.id, &delta.topics);
    isr_log.write(node.id, &delta, node.clock.monotonic());

    let now = node.now();
    let offset = image.offset;
    let old_credentials = node.image().scram.clone();
    node.replicas.apply(&delta, image, now).await;
    node.controller.put_in_force(offset);

    // Test fixtures wait for these lines, so they are logged only after the change is in effect.
    log_new_credentials(&old_credentials, &node.image().scram);
    if let Some(listeners) = new_advertised_listeners {
        lifecycle::readvertised(&listeners);
    }
}

/// Applies the dynamic configs of the new `image`. `node.image()` still returns the old image.
fn apply_configs(node: &Node, disk: &dyn Disk, delta: &MetadataDelta, image: &MetadataImage) {
    let changes_configs = !delta.configs.is_empty();
    if changes_configs {
        // A config provider may read a file.
        env::blocking(FewTasks::OfNode, || node.live.on_image(image));
        replaced_metadata::log_pause(&node.image(), image);
        node.replication_quotas.configure(&delta.configs, image);
    }
    if changes_configs_of(delta, ConfigResourceType::Broker) {
        env::blocking(FewTasks::OfNode, || kept_security::update(disk, &node.config, image));
    }
    if image.is_joined() && changes_configs {
        log_new_join_blockers(&node.image(), image);
    }
    if delta.mirrors {
        env::blocking(FewTasks::OfNode, || kept_security::hide_mirrors(disk, &node.config, image));
    }
    if image.cordons_log_dirs() && (changes_configs || !delta.features.is_empty()) {
        node.replicas.directories().cordon(&node.settings().cordoned_log_dirs);
    }
}

fn changes_configs_of(delta: &MetadataDelta, resource_type: ConfigResourceType) -> bool {
    delta.configs.iter().any(|resource| resource.resource_type == resource_type)
}

/// Logs new settings that a joined broker cannot apply. Kafka's controller accepts them, but they prevent this broker's
/// next startup.
fn log_new_join_blockers(before: &MetadataImage, after: &MetadataImage) {
    let known = join::check(before).refusals;
    let found = join::check(after).refusals;
    for refusal in found.iter().filter(|refusal| !known.contains(refusal)) {
        tracing::error!(
            target: "milena.moving",
            "The cluster now has a setting that this joined broker cannot apply, and that prevents its next startup: \
             {refusal}. Undo that change, or give the broker back to Apache Kafka (see docs/joining.md)"
        );
    }
}

/// Uses Kafka's message, because test fixtures wait for it.
fn log_new_credentials(before: &ScramImage, after: &ScramImage) {
    for (user, mechanism) in after.added_since(before) {
        tracing::info!(
            target: "org.apache.kafka.controller.ScramControlManager",
            "Replayed UserScramCredentialRecord creating new entry for {user} with mechanism {}.",
            mechanism.name().replace('-', "_")
        );
    }
}
