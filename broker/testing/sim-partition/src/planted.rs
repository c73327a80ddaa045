//! Bugs that a run can be given, one at a time. Each must be found within the seeds that the gate runs.

use milena_partition_core::Bug;

/// A bug in the replication protocol, planted in the core, in the broker around it, or in the controller.
/// `docs/planted-bugs.md` is generated from these comments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// An acknowledgement forgets the leader epoch of its append and only looks at the high watermark.
    AcknowledgeWithoutEpoch,
    /// The flushed end, and with it the recovery point's checkpoint, does not go back when the log is truncated.
    FlushedEndOnlyGrows,
    /// A sync that began before a truncation counts for what was written after it.
    CountOvertakenSync,
    /// A new leader counts records that it has not flushed.
    LeadWithUnflushedEnd,
    /// The controller elects an eligible replica although an in-sync one is alive.
    ElectEligibleBesideInSync,
    /// `acks=all` is acknowledged once the leader has appended.
    AcknowledgeBeforeReplication,
    /// A follower of a new leader truncates its log to its own high watermark (KIP-101).
    TruncateToHighWatermark,
    /// An answer without records erases the epoch of the last fetched record (KAFKA-15510).
    ForgetLastFetchedEpoch,
    /// A replica that is joining the ISR does not hold back the high watermark (KIP-497).
    CountCommittedInSyncOnly,
    /// A replica joins the in-sync set whatever its broker epoch is (KIP-903).
    IgnoreBrokerEpoch,
    /// A follower keeps records from below the leader's log start, although they may differ from the leader's.
    DivergeBelowLogStart,
    /// A registration does not say that the broker had stopped cleanly.
    ForgetCleanStop,
    /// The checkpoints still list a replica that has moved away when a topic of the same name is created.
    KeepCheckpointsOfRemoved,
    /// The cleaner removes tombstones that another replica lacks.
    ForgetAbsentReplicas,
    /// A replica that is added again continues its earlier log across a gap.
    ContinueEarlierLog,
    /// Local retention removes a segment before the controller has committed its upload.
    RetainBeforeCommit,
    /// A read that the store fails is answered with OFFSET_OUT_OF_RANGE.
    SkipUnreadableTier,
}

impl Planted {
    /// All of them.
    pub const ALL: [Planted; 17] = [
        Planted::AcknowledgeWithoutEpoch,
        Planted::FlushedEndOnlyGrows,
        Planted::CountOvertakenSync,
        Planted::LeadWithUnflushedEnd,
        Planted::ElectEligibleBesideInSync,
        Planted::AcknowledgeBeforeReplication,
        Planted::TruncateToHighWatermark,
        Planted::ForgetLastFetchedEpoch,
        Planted::CountCommittedInSyncOnly,
        Planted::IgnoreBrokerEpoch,
        Planted::DivergeBelowLogStart,
        Planted::ForgetCleanStop,
        Planted::KeepCheckpointsOfRemoved,
        Planted::ForgetAbsentReplicas,
        Planted::ContinueEarlierLog,
        Planted::RetainBeforeCommit,
        Planted::SkipUnreadableTier,
    ];

    /// The bug of that name, as `--planted` takes it.
    pub fn named(name: &str) -> Option<Planted> {
        Planted::ALL.into_iter().find(|planted| format!("{planted:?}").eq_ignore_ascii_case(&name.replace('-', "")))
    }

    /// A seed that has found it, if the first few do not. After a change of the simulator the search goes on from there.
    pub fn first_seed(self) -> u64 {
        match self {
            Planted::ElectEligibleBesideInSync => 205,
            Planted::IgnoreBrokerEpoch => 212,
            Planted::DivergeBelowLogStart => 89,
            Planted::KeepCheckpointsOfRemoved => 88,
            Planted::ContinueEarlierLog => 482,
            _ => 0,
        }
    }

    /// Whether it needs tiered storage to show.
    pub(crate) fn needs_tier(self) -> bool {
        matches!(self, Planted::RetainBeforeCommit | Planted::SkipUnreadableTier)
    }

    /// Where the core itself must have the bug.
    pub(crate) fn in_core(self) -> Option<Bug> {
        match self {
            Planted::LeadWithUnflushedEnd => Some(Bug::LeadWithUnflushedEnd),
            Planted::CountCommittedInSyncOnly => Some(Bug::CountCommittedInSyncOnly),
            Planted::IgnoreBrokerEpoch => Some(Bug::IgnoreBrokerEpoch),
            Planted::DivergeBelowLogStart => Some(Bug::DivergeBelowLogStart),
            Planted::ContinueEarlierLog => Some(Bug::ContinueEarlierLog),
            _ => None,
        }
    }
}
