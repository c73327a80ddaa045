//! The status of this node. Startup and the controller write it, and the health checks and the doctor read it.

use std::sync::Arc;

use milena_protocol::node_status::{NoLeader, NodeStatus};
use parking_lot::Mutex;

/// The current [`NodeStatus`]. All clones share it.
#[derive(Debug, Clone, Default)]
pub struct SharedStatus(Arc<Mutex<NodeStatus>>);

impl SharedStatus {
    /// What the node waits for now.
    pub fn get(&self) -> NodeStatus {
        self.0.lock().clone()
    }

    /// Begins the next step of startup. The previous step is complete, so it no longer waits for a leader.
    pub fn begin(&self, step: &str) {
        *self.0.lock() = NodeStatus { startup_step: Some(step.to_owned()), no_leader: None };
    }

    /// Ends startup.
    pub fn started(&self) {
        self.0.lock().startup_step = None;
    }

    pub(crate) fn set_no_leader(&self, no_leader: Option<NoLeader>) {
        self.0.lock().no_leader = no_leader;
    }
}
