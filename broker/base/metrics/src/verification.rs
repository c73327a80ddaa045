//! What brokers report about the comparison of replicas: the request VerifyPartition, and a part of DescribeActivity.
//!
//! Only Milena serves VerifyPartition, and ApiVersions does not list it. It needs ALTER on the cluster, and goes to the
//! partition's leader, or to the preferred broker if there is no leader. Its body is a [`Request`] as JSON. The
//! response has an error code of two bytes, and then JSON or a message. The JSON is a [`Verification`], or `null` while
//! the work is in progress; the client then sends the same request again.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The API key of VerifyPartition.
pub const KEY: i16 = 0x4D46;
/// The time for which a repair counts against its log dir.
pub const REPAIRS_WINDOW_MS: i64 = 30 * 24 * 3_600_000;

/// A client's request that the leader compare the replicas of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// A random id. Repeated requests that wait for the same work have the same id.
    pub id: u64,
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The broker whose records replace those of the other replicas where they differ.
    pub prefer: Option<i32>,
}

/// The result of a comparison, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Every replica was read, and all are intact and equal.
    Equal,
    /// Some replica or some range could not be compared.
    #[default]
    NotSeen,
    /// A replica or the tier has corruption that could not be repaired.
    #[serde(rename = "damaged")]
    Corrupt,
    /// Replicas differ, and none has evidence that it is wrong.
    Different,
}

/// The outcome for one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Verification {
    /// The worst verdict that was found.
    pub verdict: Verdict,
    /// A sentence for each finding.
    pub findings: Vec<String>,
    /// A sentence for each repair.
    pub repairs: Vec<String>,
    /// The leader has changed meanwhile, as it does for some repairs. The client repeats the request at the new leader.
    pub has_new_leader: bool,
}

/// A broker's report about the integrity of its replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scrubbing {
    /// The partitions that it leads, and that were compared at some time.
    pub partitions: Vec<ScrubbedPartition>,
    /// Its replicas with corruption that is not repaired.
    #[serde(rename = "damaged")]
    pub corrupt: Vec<LogProblem>,
    /// The logs that it has kept after a reassignment or a rebuild.
    pub kept: Vec<LogProblem>,
    /// The old logs that hold disk space until a replica confirms their records.
    pub unverified: Vec<LogProblem>,
    /// Its last 100 repairs, the oldest first.
    pub repairs: Vec<Repair>,
}

/// The last comparison of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScrubbedPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// When all replicas were last found equal.
    pub verified_ms: Option<i64>,
    /// The verdict of the last attempt. A difference or corruption stays until a later attempt has compared everything.
    pub verdict: Verdict,
    /// Why the verdict is not [`Verdict::Equal`].
    pub finding: String,
}

/// A replica or a log that needs attention.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogProblem {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// What is wrong.
    pub reason: String,
}

/// A repair that a broker has completed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Repair {
    /// When it ended.
    pub time_ms: i64,
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The offsets of the segments that were written again.
    pub offsets: Range<i64>,
    /// The log dir whose disk had the corruption. `None` for a gap, a choice of the operator, and the tier.
    pub log_dir: Option<String>,
    /// What was wrong.
    pub reason: String,
}

impl Repair {
    /// Whether it counts against this log dir at `now_ms`.
    pub fn counts_against(&self, log_dir: &str, now_ms: i64) -> bool {
        self.log_dir.as_deref() == Some(log_dir) && now_ms.saturating_sub(self.time_ms) < REPAIRS_WINDOW_MS
    }
}
