//! Keeps a controller from authorizing by outdated ACLs after its start.
//!
//! A broker catches up with the metadata before it accepts connections. A node that is only a controller answers earlier, so
//! that a quorum without a leader can be examined. As in Kafka, it admits only super users until it has caught up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kafka_protocol::messages::ListPartitionReassignmentsRequest;
use milena_replica::node::ReplicaNode;
use tokio::sync::watch;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(100);

/// Sets `is_done` when the node has all metadata that was committed before its start.
pub(crate) async fn catch_up(node: Arc<ReplicaNode>, is_done: Arc<AtomicBool>, mut stopped: watch::Receiver<bool>) {
    // Any operation will do that changes nothing: its answer waits for the active controller's offset.
    let request = ListPartitionReassignmentsRequest::default().with_topics(Some(Vec::new()));
    let caught_up = async {
        while node.submit((0, request.clone()), ATTEMPT_TIMEOUT).await.is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::select! {
        () = caught_up => is_done.store(true, Ordering::Release),
        _ = stopped.changed() => {}
    }
}
