//! RecoverPartitions, a request of our own. ApiVersions does not list it.
//!
//! Any broker serves it. It needs ALTER on the cluster, and DESCRIBE on the topic. Its body is a [`Request`] as JSON. The response has
//! an error code of two bytes, and then a [`Response`] as JSON, or a message.

use serde::{Deserialize, Serialize};

use super::{Condition, PartitionState, Plan, Way};

/// The API key of RecoverPartitions.
pub const KEY: i16 = 0x4D47;

/// A RecoverPartitions request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// The partitions that have no leader, or an incomplete replica. Also those that this broker leads with
    /// [undecided transactions](PartitionState::undecided), so a client asks all brokers. The error is
    /// REQUEST_TIMED_OUT if the active controller does not confirm the broker's metadata.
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
        /// The brokers that the operator gives up although they are starting. The tool of the previous release sends
        /// `None`, and gets [`Response::Failed`] instead of a plan that it cannot show.
        without: Option<Vec<i32>>,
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
    /// There is no plan, or a step has failed, for this reason.
    Failed(String),
}

impl Response {
    /// Adapts a response for the tool of the previous release, which would hide parts of a plan or fail to decode it.
    #[must_use]
    pub fn for_older_tool(mut self) -> Self {
        let (Self::Planned(state, plan) | Self::Changed(state, plan)) = &mut self else { return self };
        let Plan { way, loss, .. } = plan;
        let remedy = "This tool cannot show the plan. Run the tool of the broker's release.";
        if matches!(way, Way::AwaitStart(_) | Way::EndTransactions) {
            return Self::Failed(format!("the way out is to {way}. {remedy}"));
        }
        if loss.has_conflict || !loss.undeleted.is_empty() {
            return Self::Failed(format!("the way out is to {way}, which {loss}. {remedy}"));
        }

        for replica in state.replicas.iter_mut().filter(|replica| replica.condition == Condition::Starting) {
            replica.condition = Condition::Unreadable("it is starting".to_owned());
        }
        self
    }
}
