//! Converts between the metadata of an Apache Kafka and Milena's, and checks that a cluster can move.
//!
//! Absent: the agreement between nodes, which is the controller's, and any change of a file.

pub mod adopt;
mod batches;
mod gone;
pub mod join;
pub mod kraft;
mod names;
mod networks;
pub mod release;
mod survey;
pub mod zookeeper;

pub use gone::leave_out;

/// The prefix of Milena's own features.
const OWN_FEATURES: &str = "milena.";

/// Why a cluster cannot be migrated. Neither text ends with a full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}. {remedy}")]
pub struct Blocker {
    /// What was found.
    pub reason: String,
    /// What the operator can do.
    pub remedy: String,
}

impl Blocker {
    pub fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { reason: reason.into(), remedy: remedy.into() }
    }
}

/// The result of a check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Each of these prevents the migration.
    pub refusals: Vec<Blocker>,
    /// These do not prevent it.
    pub warnings: Vec<String>,
}

impl Findings {
    /// Adds the result of another check.
    pub fn extend(&mut self, other: Self) {
        self.refusals.extend(other.refusals);
        self.warnings.extend(other.warnings);
    }
}
