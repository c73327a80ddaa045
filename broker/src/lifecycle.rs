//! This broker among others: heartbeats to the active controller while it runs, and an orderly leave.
//!
//! A lone broker needs neither: its controller lives and dies with it. Source: `BrokerLifecycleManager`.
//!
//! A broker whose disk is full asks to be fenced while the others have all that it has. They lead its partitions, and
//! `acks=all` does not wait for it. It goes on following them. Kafka's broker would end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{BrokerHeartbeatRequest, BrokerId};
use milena_metadata::decide::{Operation, Response};
use milena_metadata::image::MetadataImage;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::logging::lifecycle;
use crate::node::{Node, code_of};

/// How long a stop may wait for the controller to take over what this broker led.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two questions whether this broker may go.
const ASK_AGAIN: Duration = Duration::from_millis(10);
/// How long a broker still answers after it has handed everything over. An answer sends a client to the next leader at once;
/// after a closed connection the client backs off first.
const LINGER: Duration = Duration::from_millis(200);

/// How long a disk counts as full after an append has found no room.
const FULL_FOR: Duration = Duration::from_secs(10);

/// What this broker wants to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wish {
    Serve,
    /// To lead nothing and to be in no ISR.
    Fenced,
    Leave,
}

/// Whether a disk is full, as far as appends tell.
#[derive(Debug, Default)]
struct Fullness {
    refused: u64,
    until: Option<Instant>,
}

impl Fullness {
    /// `refused`: how many appends have found no room so far.
    fn look(&mut self, refused: u64, now: Instant) -> bool {
        if refused != self.refused {
            (self.refused, self.until) = (refused, Some(now + FULL_FOR));
        }
        self.until.is_some_and(|until| now < until)
    }
}

/// Sends heartbeats until `stop` turns true. Owned by `Broker`.
pub(crate) async fn keep_alive(node: Arc<Node>, mut stop: watch::Receiver<bool>) {
    let (interval, patience) = (node.config.quorum.heartbeat_interval, node.config.quorum.session_timeout / 3);
    let beats = async {
        let (mut fullness, mut is_replaced) = (Fullness::default(), false);
        loop {
            node.controller.in_company().await;
            let is_full = fullness.look(node.replicas.directories().refused(), Instant::now());
            let wish = if node.replicas.host().is_leaving.load(Ordering::Relaxed) {
                // Any other wish would unfence the broker again.
                Wish::Leave
            } else if is_full && others_have_all(&node.image(), node.id) {
                Wish::Fenced
            } else {
                Wish::Serve
            };
            match heartbeat(&node, wish, patience).await {
                Ok(_) => {}
                // As Kafka's it goes on, and returns to the cluster when it is restarted.
                Err(ResponseError::StaleBrokerEpoch) if is_replaced => {}
                Err(ResponseError::StaleBrokerEpoch) => {
                    is_replaced = true;
                    lifecycle::replaced(node.id, node.broker_epoch);
                }
                Err(error) => {
                    tracing::warn!(target: "kafka.server.BrokerLifecycleManager", "no answer to a heartbeat: {error}");
                }
            }
            sleep(interval).await;
        }
    };
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = beats => {}
    }
}

/// Has the controller give this broker's partitions to others before it stops.
pub(crate) async fn leave(node: &Node) {
    if !node.controller.has_company() {
        return;
    }
    let host = node.replicas.host();
    host.is_leaving.store(true, Ordering::Relaxed);
    let ask = || async {
        // The controller answers when the next leaders act on the change.
        let _handover = host.handovers.begin();
        heartbeat(node, Wish::Leave, LEAVE_TIMEOUT).await
    };
    let leaving = async {
        while ask().await != Ok(true) {
            sleep(ASK_AGAIN).await;
        }
    };
    if timeout(LEAVE_TIMEOUT, leaving).await.is_ok() {
        sleep(LINGER).await;
    } else {
        tracing::warn!(
            target: "kafka.server.BrokerLifecycleManager",
            "the controller did not answer in time; the others find out by themselves that this broker has gone"
        );
    }
}

/// Whether each partition goes on without this broker.
fn others_have_all(image: &MetadataImage, id: i32) -> bool {
    let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    partitions.all(|partition| partition.isr.iter().any(|other| *other != id) || !partition.isr.contains(&id))
}

/// Returns whether the broker should stop now.
async fn heartbeat(node: &Node, wish: Wish, patience: Duration) -> Result<bool, ResponseError> {
    let request = BrokerHeartbeatRequest::default()
        .with_broker_id(BrokerId(node.id))
        .with_broker_epoch(node.broker_epoch)
        .with_current_metadata_offset(node.image().offset)
        .with_want_fence(wish == Wish::Fenced)
        .with_want_shut_down(wish == Wish::Leave);
    // Not `Node::submit`: a broker that takes long to act on new metadata lives all the same.
    let operation = Operation::BrokerHeartbeat { version: 1, request };
    let submitted = node.controller.submit(operation, Instant::now() + patience).await;
    match submitted.map_err(|error| code_of(&error))?.response {
        Response::BrokerHeartbeat(response) => match ResponseError::try_from_code(response.error_code) {
            None => Ok(response.should_shut_down),
            Some(error) => Err(error),
        },
        _ => unreachable!("the controller answers with the operation's own response"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_until_no_append_was_refused_for_a_while() {
        let (mut fullness, start) = (Fullness::default(), Instant::now());
        assert!(!fullness.look(0, start));
        assert!(fullness.look(1, start));
        assert!(fullness.look(1, start + FULL_FOR / 2));
        assert!(fullness.look(5, start + FULL_FOR));
        assert!(fullness.look(5, start + FULL_FOR * 3 / 2));
        assert!(!fullness.look(5, start + FULL_FOR * 2));
    }
}
