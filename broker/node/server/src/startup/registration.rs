//! Registers this broker with the controller: fenced at first, unfenced once its logs are open.

use std::path::Path;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::broker_registration_request::{Feature, Listener};
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerId, BrokerRegistrationRequest};
use kafka_protocol::protocol::StrBytes;
use milena_config::{Advertised, ServerConfig};
use milena_controller::{Controller, SubmitError, quarantine_metadata};
use milena_metadata::image::{GROUP_ACLS, IGNORED_GROUPS, SCHEMAS_IN};
use milena_replica::maintenance::reports;
use milena_replica::node::ReplicaNode;
use milena_replica::replica::pending_reports::Scope;
use milena_storage::disk::Disk;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::log_dirs::random_uuid;
use super::{StartError, upgrade};
use crate::logging::lifecycle;
use crate::replaced_metadata;
use crate::server::BoundListener;

/// Pause between registrations while the session of this broker's previous process has not expired.
const DUPLICATE_RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How long to wait for a stopped controller to report its failure.
const FAILURE_WAIT: Duration = Duration::from_secs(1);

const NO_RESPONSE: &str = "no active controller has responded within initial.broker.registration.timeout.ms. Check \
    that a majority of the controllers is running, and that this node can reach them. Then start this node again";

/// Waits for a `step` that depends on other controllers. Fails if they refuse this node for too long, or if its disk is
/// an older copy.
pub(super) async fn unless_refused<T>(controller: &Controller, step: impl Future<Output = T>) -> Result<T, StartError> {
    tokio::select! {
        biased;
        error = controller.outdated() => Err(error.into()),
        done = step => Ok(done),
        reason = controller.refused() => Err(StartError::Refused(reason)),
    }
}

/// Waits for the registration; `None` if the active controller refuses it because this broker's metadata contradicts its own.
pub(super) async fn unless_contradicted(
    controller: &Controller,
    registering: impl Future<Output = Result<i64, StartError>>,
) -> Result<Option<i64>, StartError> {
    tokio::select! {
        biased;
        () = controller.contradicted() => Ok(None),
        registered = unless_refused(controller, Box::pin(registering)) => registered?.map(Some),
    }
}

/// Stops this node's controller, whose metadata conflicts with the active controller's, and quarantines its log in
/// `dir`. When it starts again, it receives the leader's log.
pub(super) async fn quarantine_own_metadata(
    controller: &Controller,
    disk: &dyn Disk,
    dir: &Path,
) -> Result<(), StartError> {
    controller.shutdown().await;
    let image = controller.image();
    replaced_metadata::note(disk, dir, &image)?;
    let quarantine_path = quarantine_metadata(disk, dir).map_err(std::io::Error::other)?;
    tracing::warn!(
        target: "kafka.server.BrokerLifecycleManager",
        "This broker's metadata, up to offset {}, conflicts with the metadata of the active controller, which was \
         probably restored from a backup. The broker switches to the controller's metadata, and keeps its old \
         metadata in {}. If \"milena storage recover\" was not run after the restore, the restored controller reuses \
         producer ids and leader epochs. See docs/recovery.md",
        image.offset,
        quarantine_path.display()
    );
    Ok(())
}

/// Registers this broker, and returns its broker epoch. The broker stays fenced, so it leads no partition before its
/// logs are open. It registers only when the cluster is upgraded: a new broker epoch would make the older release's
/// last shutdown count as unclean.
///
/// `previous_broker_epoch` is the epoch of the last run if it ended cleanly. Without it the controller assumes a crash, and
/// this broker's replicas are no longer in sync or eligible to lead.
pub(super) async fn register(
    config: &ServerConfig,
    controller: &Controller,
    cluster_id: &str,
    directory_ids: &[Uuid],
    previous_broker_epoch: Option<i64>,
    bound: &[BoundListener],
) -> Result<i64, StartError> {
    let request = registration_request(config, controller, cluster_id, directory_ids, previous_broker_epoch, bound);

    let upgrade_time = upgrade::announce_wait(config, &controller.image());
    let time_limit = config.quorum.registration_timeout + upgrade_time;
    let mut awaits_upgrade = !upgrade_time.is_zero();
    let mut began = Instant::now();
    let mut is_duplicate = false;
    loop {
        let deadline = began + time_limit;
        let call = (4, request.clone());
        let submitted = match upgrade::wait_for_level(controller, deadline).await {
            // The controller may now wait for the sessions of the older release. That wait gets its own time.
            Ok(()) if awaits_upgrade => {
                awaits_upgrade = false;
                began = Instant::now();
                continue;
            }
            Ok(()) => controller.submit(call, deadline).await,
            Err(error) => Err(error),
        };
        match submitted {
            Ok(submitted) => match ResponseError::try_from_code(submitted.response.error_code) {
                None => return Ok(submitted.response.broker_epoch),
                // As in Kafka, the duplicate may be this broker's previous process, until its session expires.
                Some(ResponseError::DuplicateBrokerRegistration) => {
                    if !is_duplicate {
                        lifecycle::waits_for_session(config.node_id);
                    }
                    is_duplicate = true;
                    tokio::time::sleep(DUPLICATE_RETRY_BACKOFF).await;
                }
                Some(error) => return Err(StartError::Registration(error.to_string())),
            },
            // A retry is safe: the request has the same incarnation id, so the controller recognises this process.
            Err(SubmitError::NotController { .. } | SubmitError::OutcomeUnknown) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Err(_) if is_duplicate => return Err(StartError::DuplicateBroker(config.node_id)),
            Err(_) if Instant::now() >= deadline && controller.was_receiving(began) => {
                tracing::info!(
                    target: "kafka.server.BrokerLifecycleManager",
                    "Still receiving metadata from the controller"
                );
                began = Instant::now();
            }
            Err(error) => return Err(registration_error(controller, error).await),
        }
    }
}

fn registration_request(
    config: &ServerConfig,
    controller: &Controller,
    cluster_id: &str,
    directory_ids: &[Uuid],
    previous_broker_epoch: Option<i64>,
    bound: &[BoundListener],
) -> BrokerRegistrationRequest {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let listeners = config.listeners.iter().zip(bound).map(|(listener, bound)| {
        let (host, port) = advertised(listener, bound);
        Listener::default()
            .with_name(text(&listener.name))
            .with_host(text(&host))
            .with_port(port)
            .with_security_protocol(listener.protocol.id())
    });
    let feature = |name: &str, min, max| {
        Feature::default().with_name(text(name)).with_min_supported_version(min).with_max_supported_version(max)
    };

    let mut request = BrokerRegistrationRequest::default()
        .with_broker_id(BrokerId(config.node_id))
        .with_cluster_id(text(cluster_id))
        .with_incarnation_id(controller.incarnation_id().unwrap_or_else(random_uuid))
        .with_listeners(listeners.collect())
        .with_features(
            milena_metadata::image::registered_features().map(|(name, min, max)| feature(name, *min, *max)).collect(),
        )
        .with_rack(config.rack.as_deref().map(text))
        .with_log_dirs(directory_ids.to_vec())
        .with_previous_broker_epoch(previous_broker_epoch.unwrap_or(-1));
    if let Some(topic) = config.named_schema_topic() {
        request.features.push(feature(&format!("{SCHEMAS_IN}{topic}"), 0, 0));
    }
    if config.reads_groups() {
        request.features.push(feature(GROUP_ACLS, 0, 0));
    } else if config.ignores_groups() {
        request.features.push(feature(IGNORED_GROUPS, 0, 0));
    }
    request
}

/// Finds the root cause of a registration that has failed with `error`.
async fn registration_error(controller: &Controller, error: SubmitError) -> StartError {
    // If this node's own log has failed, an earlier refusal by other nodes is not the cause.
    if error == SubmitError::Stopped
        && let Ok(failure) = timeout(FAILURE_WAIT, controller.failed()).await
    {
        return StartError::Registration(failure.to_string());
    }
    if let Some(reason) = controller.refusal() {
        return StartError::Refused(reason);
    }
    if let Some(reason) = controller.upgrade_obstacle().await {
        return StartError::NotUpgraded(reason);
    }
    StartError::Registration(match controller.no_leader() {
        Some(no_leader) => no_leader.to_string(),
        None if error == SubmitError::TimedOut => NO_RESPONSE.to_owned(),
        None => error.to_string(),
    })
}

/// Reports the state of the logs, asks to be unfenced, and waits until this broker has applied the resulting leadership
/// changes.
pub(super) async fn unfence(node: &ReplicaNode) -> Result<(), StartError> {
    // If this node's metadata log has failed, report that failure instead of the error that it causes.
    let failed = |what: &str| {
        StartError::Registration(node.controller.failure().map_or_else(|| what.to_owned(), |it| it.to_string()))
    };
    if !reports::report_at_startup(node).await {
        return Err(failed("the controller did not accept this broker's report about the state of its partition logs"));
    }

    let deadline = Instant::now() + node.quorum.registration_timeout;
    loop {
        let request = BrokerHeartbeatRequest::default()
            .with_broker_id(BrokerId(node.id))
            .with_broker_epoch(node.broker_epoch)
            .with_current_metadata_offset(node.image().offset);
        let left = deadline.saturating_duration_since(Instant::now());
        match node.submit((1, request), left).await {
            Ok(response) if response.error_code == ResponseError::StaleBrokerEpoch.code() => {
                return Err(StartError::DuplicateBroker(node.id));
            }
            // Retry: `submit` has waited for the metadata that this broker lacked.
            Ok(response) if response.error_code == 0 && !response.is_caught_up => {}
            Ok(response) if response.error_code != 0 => {
                return Err(failed(milena_protocol::errors::name(response.error_code)));
            }
            Ok(_) => {
                // Report before the first client connects. A failed report is retried later.
                reports::report_new_leaders(node, &Scope::ALL).await;
                return Ok(());
            }
            // Another controller may lead by now.
            Err(ResponseError::NotController | ResponseError::RequestTimedOut)
                if Instant::now() < deadline && node.controller.failure().is_none() =>
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Err(error) => return Err(failed(&error.to_string())),
        }
    }
}

/// The advertised host and port of a listener.
pub(super) fn advertised(listener: &milena_config::Listener, bound: &BoundListener) -> (String, u16) {
    let (host, port) = match &listener.advertised {
        Advertised::AsReached => (host_name(), 0),
        Advertised::Endpoint(endpoint) => (endpoint.host.clone(), endpoint.port),
    };
    (host, if port == 0 { bound.port() } else { port })
}

/// The name of this machine.
pub(super) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
