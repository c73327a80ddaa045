//! The bugs of this simulator's own broker and controller. `xtask/planted-bugs.txt` describes them.

/// A run has at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub enum Planted {
    AcknowledgeWithoutEpoch,
    FlushedEndOnlyGrows,
    CountOvertakenSync,
    ElectEligibleBesideInSync,
    AcknowledgeBeforeReplication,
    TruncateToHighWatermark,
    ForgetLastFetchedEpoch,
    ForgetCleanStop,
    KeepCheckpointsOfRemoved,
    ForgetAbsentReplicas,
    RetainBeforeCommit,
    SkipUnreadableTier,
}

impl Planted {
    /// Whether it needs tiered storage to show.
    pub(crate) fn needs_tier(self) -> bool {
        matches!(self, Planted::RetainBeforeCommit | Planted::SkipUnreadableTier)
    }
}
