//! Heartbeats to the active controller, and the controlled shutdown.
//!
//! A single-node cluster needs neither, because its controller starts and stops with its broker. Source:
//! `BrokerLifecycleManager`.
//!
//! With `acks=1`, a leader acknowledges writes without its followers, so it must find out by other means that it has
//! been replaced:
//!
//! * The controller unfences a broker only after the broker has read the metadata up to its own fencing, and so knows
//!   which leaderships it lost.
//! * A broker stops leading when a heartbeat response says that it is fenced.
//! * A broker asks to be fenced if its metadata has lagged behind the controller's for `broker.session.timeout.ms`, and
//!   each of its partitions has another in-sync replica.
//! * A broker whose process was frozen for over half of `broker.session.timeout.ms` may have been replaced. It holds
//!   produce requests until its metadata is current, for at most ten seconds.
//!
//! A broker that merely cannot reach a controller remains the leader, as in Kafka.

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

/// How long a controlled shutdown waits for one response from the controller.
const LEAVE_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit for the whole controlled shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Pause between two requests for a controlled shutdown.
const LEAVE_RETRY_BACKOFF: Duration = Duration::from_millis(10);
/// How long a broker keeps serving after it has handed over its partitions. An error response sends a client to the new
/// leader at once, while a closed connection makes the client back off first.
const LINGER: Duration = Duration::from_millis(200);

/// The controller's response to a heartbeat.
struct HeartbeatResult {
    /// The controller's metadata offset when it responded.
    offset: i64,
    should_shut_down: bool,
    /// The monotonic time until which the session certainly lasts. `None` if the broker is fenced, or has asked to be
    /// fenced or to shut down.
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

/// Each heartbeat waits a whole session timeout for its response, because a healthy quorum may be slow. The heartbeat
/// may also have gone to a stalled controller, so the next one is sent after a third of that time.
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
            // As in Kafka, the broker keeps running, and rejoins the cluster when it is restarted.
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
    // A large change takes long to apply, so the received metadata counts. While a log dir hangs, the applied metadata
    // counts, because applying may never finish.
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

/// Extends the lease as soon as this broker has applied the metadata that the controller had when it responded.
async fn extend_lease(node: &ReplicaNode, result: HeartbeatResult) {
    if let Some(end) = result.lease_end
        && timeout(node.certain_session(), node.replicas.applied(result.offset)).await.is_ok()
    {
        node.replicas.host().mandate.extend_lease(end);
    }
}

fn desired_state(node: &ReplicaNode, wants_fence: &AtomicBool) -> DesiredState {
    if node.replicas.host().is_leaving.load(Ordering::SeqCst) {
        // Any other state would unfence the broker again.
        DesiredState::Leave
    } else if wants_fence.load(Ordering::Relaxed) {
        DesiredState::Fenced
    } else {
        DesiredState::Serve
    }
}

/// Waits until this broker has applied all metadata changes that happened while its process was paused.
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

/// Performs a controlled shutdown: asks the controller to move the leadership of this broker's partitions to other
/// brokers.
pub(crate) async fn leave(node: &ReplicaNode) {
    if !node.controller.has_company() {
        return;
    }

    // This flag ends the lease, and uses the same memory ordering. Readers must see it before another broker can lead.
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
        // The controller responds when the new leaders have applied the change.
        let handover = node.replicas.host().handovers.begin();
        if let Ok(result) = heartbeat(node, DesiredState::Leave, LEAVE_REQUEST_TIMEOUT).await {
            // This broker can redirect clients to the new leaders only if it knows them.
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
    // `ReplicaNode::submit` would wait for the metadata. A broker that receives metadata slowly is still alive, and
    // must learn that it is fenced.
    let submitted = node.controller.call((1, request), Instant::now() + request_timeout).await;
    let Submitted { response, offset } = submitted.map_err(|error| code_of(&error))?;
    if let Some(error) = ResponseError::try_from_code(response.error_code) {
        return Err(error);
    }

    // During a controlled shutdown, the broker gives up a partition only when it knows the new leader.
    if state != DesiredState::Leave {
        node.replicas.on_heartbeat_response(response.is_fenced.then_some(offset));
    }
    let lease_end = (state == DesiredState::Serve && !response.is_fenced).then(|| sent + node.certain_session());
    Ok(HeartbeatResult { offset, should_shut_down: response.should_shut_down, lease_end })
}
