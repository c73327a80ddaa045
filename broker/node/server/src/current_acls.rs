//! Prevents a controller from authorizing requests with outdated ACLs after its startup.
//!
//! A broker catches up with the metadata before it accepts connections. A dedicated controller serves requests earlier,
//! so that an operator can examine a quorum without a leader. As in Kafka, it admits only super users until it has
//! caught up. If it has no authorizer, it does not know until then whether another controller has one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ListPartitionReassignmentsRequest;
use milena_replica::node::ReplicaNode;
use tokio::sync::watch;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

/// Sets `is_done` when the node has all metadata that was committed before its start.
pub(crate) async fn catch_up(node: Arc<ReplicaNode>, is_done: Arc<AtomicBool>, mut stopped: watch::Receiver<bool>) {
    let caught_up = async {
        while reach_controller(&node, ATTEMPT_TIMEOUT).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = caught_up => is_done.store(true, Ordering::Release),
        _ = stopped.changed() => {}
    }
}

/// Waits until this node has the active controller's metadata.
pub(crate) async fn reach_controller(node: &ReplicaNode, timeout: Duration) -> Result<(), ResponseError> {
    // Any read-only operation works here: `submit` waits until this node has reached the active controller's offset.
    let request = ListPartitionReassignmentsRequest::default().with_topics(Some(Vec::new()));
    node.submit((0, request), timeout).await.map(drop)
}
