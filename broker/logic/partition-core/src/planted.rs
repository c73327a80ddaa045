//! Bugs that the simulator plants, to prove that it would find them.
//!
//! Without the feature `planted-bugs`, [`Planted`] is empty and no bug is ever there. Only `broker/testing/sim-partition` enables the feature.
//! Bugs that the owner of a partition can have by itself need no place here: the simulator has them.

/// A bug in the replication protocol that somebody has shipped, or that this broker once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A new leader counts records that it has not flushed.
    LeadWithUnflushedEnd,
    /// A replica that is joining the ISR does not hold back the high watermark (KIP-497).
    CountCommittedInSyncOnly,
    /// A replica joins the in-sync set whatever its broker epoch is (KIP-903).
    IgnoreBrokerEpoch,
    /// A follower keeps records from below the leader's log start, although they may differ from the leader's.
    DivergeBelowLogStart,
    /// A replica that is added again continues its earlier log across a gap.
    ContinueEarlierLog,
}

/// The bug of this partition, if it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Planted {
    #[cfg(feature = "planted-bugs")]
    bug: Option<Bug>,
}

impl Planted {
    /// No bug.
    pub const fn none() -> Planted {
        Planted {
            #[cfg(feature = "planted-bugs")]
            bug: None,
        }
    }

    /// This bug.
    #[cfg(feature = "planted-bugs")]
    pub const fn with(bug: Bug) -> Planted {
        Planted { bug: Some(bug) }
    }

    #[cfg(feature = "planted-bugs")]
    pub(crate) fn is(self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "callers are the same with and without the feature")]
    pub(crate) fn is(self, _: Bug) -> bool {
        false
    }
}
