//! Compares the clock of a starting node with the active controller's, before anything is deleted by age.
//!
//! In its description of the quorum, the leader gives its current time as its own last fetch. Kafka's does so too. A node
//! that leads the quorum itself goes by the other controllers.

use std::time::Duration;

use milena_controller::Controller;
use milena_protocol::Timestamp;
use milena_replica::env::GuardedClock;
use tokio::time::Instant;

const ATTEMPTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn compare(clock: &GuardedClock, controller: &Controller, node_id: i32) {
    for _ in 0..ATTEMPTS {
        if let Some(time) = time_of(controller, node_id).await {
            return clock.compare_with_controller(time);
        }
    }
    tracing::warn!(
        target: "kafka.log.LogManager",
        "The controller did not describe the quorum, so this node cannot compare its clock with the controller's. \
         Check that this node's clock is right, because retention goes by it"
    );
}

async fn time_of(controller: &Controller, node_id: i32) -> Option<Timestamp> {
    let quorum = controller.describe_quorum(Instant::now() + TIMEOUT).await?;
    let leader = quorum.leader?;
    if leader.id == node_id
        && let Some(time) = controller.time_of_other_controllers()
    {
        return Some(time);
    }
    let own = quorum.voters.iter().chain(&quorum.observers).find(|member| member.node.id == leader.id)?;
    Some(own.last_fetch_timestamp).filter(|time| *time >= 0)
}
