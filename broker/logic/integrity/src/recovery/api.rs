//! RecoverPartitions, a request of our own. ApiVersions does not list it.
//!
//! Any broker serves it. It needs ALTER on the cluster, and DESCRIBE on the topic. Its body is a [`Request`] as JSON. The response has
//! an error code of two bytes, and then a [`Response`] as JSON, or a message.

use serde::{Deserialize, Serialize};

use super::{PartitionState, Plan};

/// The API key of RecoverPartitions.
pub const KEY: i16 = 0x4D47;

/// A RecoverPartitions request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The partitions that have no leader, or an incomplete replica.
    List,
    /// The replicas and the plan of one partition.
    Partition {
        /// A random id. Repeated requests that wait for the same work have the same id.
        id: u64,
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
        /// Runs this plan, if it is still the partition's plan. `None` changes nothing.
        execute: Option<Plan>,
    },
}

/// A RecoverPartitions response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The topics with the indexes of their waiting partitions.
    Waiting(Vec<(String, Vec<i32>)>),
    /// The work is still in progress. The client sends the same request again.
    Running,
    /// Nothing was changed.
    Planned(PartitionState, Plan),
    /// The partition has another plan by now, so nothing was changed.
    Changed(PartitionState, Plan),
    /// The plan has run.
    Done {
        /// A sentence for each step.
        steps: Vec<String>,
        /// The leader afterwards.
        leader: Option<i32>,
        /// Whether the partition needs another plan, although it has a leader.
        needs_next_plan: bool,
    },
    /// A step has failed, for this reason.
    Failed(String),
}
