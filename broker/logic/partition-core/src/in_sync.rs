//! The ISR as the leader knows it: the committed set, and the pending change.
//!
//! Until the controller responds, the leader does not know which of the two sets is valid, and a new leader may be
//! elected from either. The high watermark therefore counts the *maximal* set, the union of both (KIP-497).

use crate::alter_partition::AlterPartition;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestState {
    /// The controller has not responded yet.
    InFlight,
    /// The outcome is unknown, so the request must be sent again.
    Due,
    /// The controller has newer metadata. The change stays pending until that metadata arrives.
    Superseded,
}

/// The in-sync replicas as the leader knows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InSync {
    committed: Vec<i32>,
    pending: Option<(AlterPartition, RequestState)>,
}

impl InSync {
    pub(crate) fn new(committed: &[i32]) -> InSync {
        InSync { committed: committed.to_vec(), pending: None }
    }

    pub(crate) fn committed(&self) -> &[i32] {
        &self.committed
    }

    pub(crate) fn pending(&self) -> Option<&AlterPartition> {
        self.pending.as_ref().map(|(change, _)| change)
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.pending.is_some()
    }

    /// Whether the controller may consider this replica in sync.
    pub(crate) fn may_contain(&self, broker_id: i32) -> bool {
        self.committed.contains(&broker_id)
            || self.pending.as_ref().is_some_and(|(change, _)| change.contains(broker_id))
    }

    /// The replicas for which [`InSync::may_contain`] holds, sorted.
    pub(crate) fn maximal(&self) -> Vec<i32> {
        let mut all = self.committed.clone();
        if let Some((change, _)) = &self.pending {
            all.extend(change.new_isr.iter().map(|replica| replica.broker_id));
        }
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Records that a change is sent. Only one change may be pending.
    pub(crate) fn propose(&mut self, change: AlterPartition) {
        debug_assert!(self.pending.is_none(), "one change at a time");
        self.pending = Some((change, RequestState::InFlight));
    }

    /// The change that must be sent again now.
    pub(crate) fn send_again(&mut self) -> Option<AlterPartition> {
        let (change, state) = self.pending.as_mut()?;
        if *state != RequestState::Due {
            return None;
        }
        *state = RequestState::InFlight;
        Some(change.clone())
    }

    /// Drops a change that the controller has not applied and never will.
    pub(crate) fn roll_back(&mut self) {
        self.pending = None;
    }

    pub(crate) fn outcome_unknown(&mut self) {
        self.set_state(RequestState::Due);
    }

    pub(crate) fn superseded(&mut self) {
        self.set_state(RequestState::Superseded);
    }

    fn set_state(&mut self, to: RequestState) {
        if let Some((_, state)) = &mut self.pending {
            *state = to;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alter_partition::InSyncReplica;

    fn change(members: &[i32]) -> AlterPartition {
        let member = |&broker_id: &i32| InSyncReplica { broker_id, broker_epoch: 1 };
        AlterPartition { leader_epoch: 1, partition_epoch: 1, new_isr: members.iter().map(member).collect() }
    }

    #[test]
    fn a_joining_and_a_leaving_replica_both_count_until_the_outcome_is_known() {
        let mut in_sync = InSync::new(&[1, 2]);
        in_sync.propose(change(&[1, 2, 3]));
        assert_eq!(in_sync.maximal(), [1, 2, 3]);
        in_sync.roll_back();
        in_sync.propose(change(&[1]));
        assert_eq!(in_sync.maximal(), [1, 2]);
        assert!(in_sync.may_contain(2) && !in_sync.may_contain(3));
    }

    #[test]
    fn only_an_unknown_outcome_is_asked_for_again() {
        let mut in_sync = InSync::new(&[1]);
        in_sync.propose(change(&[1, 2]));
        assert_eq!(in_sync.send_again(), None, "it is on its way");
        in_sync.outcome_unknown();
        assert_eq!(in_sync.send_again(), Some(change(&[1, 2])));
        assert_eq!(in_sync.send_again(), None);
        in_sync.superseded();
        assert_eq!(in_sync.send_again(), None);
        assert_eq!(in_sync.maximal(), [1, 2], "it may have happened before the newer change");
    }
}
