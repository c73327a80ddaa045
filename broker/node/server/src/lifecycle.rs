//! This broker among others: heartbeats to the active controller while it runs, and an orderly leave.
//!
//! A lone broker needs neither: its controller lives and dies with it. Source: `BrokerLifecycleManager`.

mod desired_state;
mod pauses;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerId};
use milena_controller::Submitted;
use milena_replica::node::{ReplicaNode, code_of};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use crate::logging::lifecycle;
use desired_state::{DesiredState, DiskFullness, MetadataLag};

/// How long a stop waits for an answer of the controller, and how long in all for it to take over what this broker led.
const LEAVE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Between two questions whether this broker may go.
const LEAVE_RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long a broker still answers after it has handed everything over. An answer sends a client to the next leader at once;
/// after a closed connection the client backs off first.
const LINGER: Duration = Duration::from_millis(200);

/// The controller's answer to a heartbeat.
struct HeartbeatResult {
    /// How far the controller's metadata reached.
    offset: i64,
    should_shut_down: bool,
    /// Until when the session certainly lasts, by the steady clock; `None` if the broker has none or gives it up.
    lease_end: Option<Duration>,
}

/// Sends heartbeats until `stop` turns true. Owned by `Broker`.
pub(crate) async fn keep_alive(node: Arc<ReplicaNode>, mut stop: watch::Receiver<bool>) {
    let mandate = &node.replicas.host().mandate;
    let wants_fence = AtomicBool::new(false);
    let watch_for_pauses = async {
        node.controller.in_company().await;
        pauses::watch(mandate, node.certain_session(), |pause| catch_up(&node, &wants_fence, pause)).await
    };
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        never = send_heartbeats(&node, &wants_fence) => match never {},
        never = watch_for_pauses => match never {},
    }
    mandate.renew(None);
}

/// Each heartbeat waits a whole session for its answer, as a healthy quorum may be slow. It may also have gone to a controller
/// that stands still, so another one follows after a third of that time.
async fn send_heartbeats(node: &ReplicaNode, wants_fence: &AtomicBool) -> Infallible {
    let interval = node.quorum.heartbeat_interval;
    let session_timeout = node.quorum.session_timeout;
    let mut fullness = DiskFullness::default();
    let mut lag = MetadataLag::default();
    let mut is_replaced = false;
    let mut in_flight = FuturesUnordered::new();
    let mut leases = FuturesUnordered::new();
    let mut next = Instant::now();

    loop {
        let due = async move {
            sleep_until(next).await;
            node.controller.in_company().await;
        };
        let outcome: Result<HeartbeatResult, _> = tokio::select! {
            Some(outcome) = in_flight.next() => outcome,
            Some(()) = leases.next() => continue,
            () = due => {
                let now = Instant::now();
                update_wants_fence(node, wants_fence, &mut fullness, &mut lag, now);
                in_flight.push(heartbeat(node, desired_state(node, wants_fence), session_timeout));
                next = now + interval.max(session_timeout / 3);
                continue;
            }
        };

        next = next.min(Instant::now() + interval);
        match outcome {
            Ok(result) => {
                lag.on_controller_offset(result.offset, Instant::now());
                leases.push(extend_lease(node, result));
            }
            // As Kafka's it goes on, and returns to the cluster when it is restarted.
            Err(ResponseError::StaleBrokerEpoch) if is_replaced => {}
            Err(ResponseError::StaleBrokerEpoch) => {
                is_replaced = true;
                lifecycle::replaced(node.id, node.broker_epoch);
            }
            Err(error) => {
                tracing::warn!(
                    target: "kafka.server.BrokerLifecycleManager",
                    "A heartbeat to the controller failed; retrying: {error}"
                );
            }
        }
    }
}

/// Sets `wants_fence` while a disk is full or the metadata lags, unless this broker is the last in-sync replica of a
/// partition.
fn update_wants_fence(
    node: &ReplicaNode,
    wants_fence: &AtomicBool,
    fullness: &mut DiskFullness,
    lag: &mut MetadataLag,
    now: Instant,
) {
    let is_full = fullness.is_full(node.replicas.directories().refused(), now);
    // A large change takes long to act on. With a log dir that hangs it may take for ever.
    let image = if node.replicas.host().any_hangs() { node.image() } else { node.controller.image() };
    let is_cut_off = lag.measure(image.offset, now) > node.quorum.session_timeout;

    let should_be_fenced = (is_full || is_cut_off) && node.image().topics.stay_available_without(node.id);
    let wanted_fence = wants_fence.swap(should_be_fenced, Ordering::Relaxed);
    if !wanted_fence && should_be_fenced && is_cut_off {
        tracing::warn!(
            target: "kafka.server.BrokerLifecycleManager",
            "This broker is not receiving the controller's metadata, so other brokers lead its partitions \
             until it catches up. Check its disk and network"
        );
    }
}

/// Extends the lease as soon as this broker acts on the metadata that the controller had at its answer.
async fn extend_lease(node: &ReplicaNode, result: HeartbeatResult) {
    if let Some(end) = result.lease_end
        && timeout(node.certain_session(), node.replicas.applied(result.offset)).await.is_ok()
    {
        node.replicas.host().mandate.extend_lease(end);
    }
}

fn desired_state(node: &ReplicaNode, wants_fence: &AtomicBool) -> DesiredState {
    if node.replicas.host().is_leaving.load(Ordering::SeqCst) {
        // Any other wish would unfence the broker again.
        DesiredState::Leave
    } else if wants_fence.load(Ordering::Relaxed) {
        DesiredState::Fenced
    } else {
        DesiredState::Serve
    }
}

/// Waits until this broker acts on everything that happened while it stood still.
async fn catch_up(node: &ReplicaNode, wants_fence: &AtomicBool, pause: Duration) {
    if !node.controller.has_company() {
        return;
    }
    tracing::warn!(
        target: "kafka.server.BrokerLifecycleManager",
        "This broker process was paused for about {} ms. Producers wait until the controller confirms which partitions \
         this broker still leads",
        pause.as_millis()
    );
    loop {
        match heartbeat(node, desired_state(node, wants_fence), pauses::CATCH_UP_TIMEOUT).await {
            Ok(result) => return node.replicas.applied(result.offset).await,
            Err(_) => sleep(node.quorum.heartbeat_interval).await,
        }
    }
}

/// Has the controller give this broker's partitions to others before it stops.
pub(crate) async fn leave(node: &ReplicaNode) {
    if !node.controller.has_company() {
        return;
    }

    // This ends the lease, and has the same ordering: readers must see it before another broker can lead.
    node.replicas.host().is_leaving.store(true, Ordering::SeqCst);

    let deadline = Instant::now() + LEAVE_TIMEOUT;
    while let Ok(result) = timeout_at(deadline.min(Instant::now() + LEAVE_REQUEST_TIMEOUT), request_leave(node)).await {
        if result.should_shut_down {
            return sleep(LINGER).await;
        }
        sleep(LEAVE_RETRY_BACKOFF).await;
    }
    tracing::warn!(
        target: "kafka.server.BrokerLifecycleManager",
        "Controlled shutdown timed out waiting for the controller; shutting down anyway. The cluster will detect that \
         this broker is down"
    );
}

/// Sends heartbeats that request a controlled shutdown, until one of them succeeds.
async fn request_leave(node: &ReplicaNode) -> HeartbeatResult {
    loop {
        // The controller answers when the next leaders act on the change.
        let handover = node.replicas.host().handovers.begin();
        if let Ok(result) = heartbeat(node, DesiredState::Leave, LEAVE_REQUEST_TIMEOUT).await {
            // Clients are sent to the next leaders only if this broker knows them.
            _ = timeout(LINGER, node.replicas.applied(result.offset)).await;
            return result;
        }
        drop(handover);
        sleep(LEAVE_RETRY_BACKOFF).await;
    }
}

async fn heartbeat(
    node: &ReplicaNode,
    state: DesiredState,
    request_timeout: Duration,
) -> Result<HeartbeatResult, ResponseError> {
    let request = BrokerHeartbeatRequest::default()
        .with_broker_id(BrokerId(node.id))
        .with_broker_epoch(node.broker_epoch)
        .with_current_metadata_offset(node.image().offset)
        .with_want_fence(state == DesiredState::Fenced)
        .with_want_shut_down(state == DesiredState::Leave);
    let sent = node.replicas.host().mandate.now();
    // Not `Node::submit`: a broker that is slow to get new metadata lives all the same, and must hear that it is fenced.
    let submitted = node.controller.call((1, request), Instant::now() + request_timeout).await;
    let Submitted { response, offset } = submitted.map_err(|error| code_of(&error))?;
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(error);
    }

    // A broker that leaves gives up each partition when it can name the next leader.
    if state != DesiredState::Leave {
        node.replicas.on_heartbeat_response(response.is_fenced.then_some(offset));
    }
    let lease_end = (state == DesiredState::Serve && !response.is_fenced).then(|| sent + node.certain_session());
    Ok(HeartbeatResult { offset, should_shut_down: response.should_shut_down, lease_end })
}
