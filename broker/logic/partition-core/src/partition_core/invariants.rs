//! The invariants of a partition's role, ISR changes and high watermark. No metadata and no fetch can break them.

use milena_protocol::{BrokenInvariant, Offset, invariant};

use super::{PartitionCore, Role};
use crate::leader::Leader;

impl PartitionCore {
    /// The high watermark. Take it before an event, for [`PartitionCore::check_event`].
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// [`PartitionCore::check_order`], and the rules for moving the high watermark. `before` is its value before exactly one event.
    ///
    /// # Errors
    /// The caller must call [`PartitionCore::on_broken`] before it publishes.
    pub fn check_event(&self, before: Offset) -> Result<(), BrokenInvariant> {
        self.check_order()?;
        let after = self.high_watermark;
        let end = self.log.log_end_offset;
        invariant!(
            after >= before.min(end),
            "the high watermark falls from {before} to {after} although the log ends at {end}"
        );

        // A higher log start offset also raises the high watermark, whatever the other replicas have.
        if after <= before || after == self.log.log_start_offset {
            return Ok(());
        }
        match &self.role {
            Role::Led(leader) => {
                invariant!(
                    leader.has_enough_in_sync(&self.settings),
                    "the high watermark rises to {after} with too few in-sync replicas"
                );
                invariant!(
                    leader.in_sync_followers_reach(after),
                    "the high watermark rises to {after}, above the log end of an in-sync follower"
                );
            }
            Role::Followed(follower) => {
                let leaders = follower.leader_high_watermark;
                invariant!(
                    after <= leaders,
                    "the high watermark rises to {after}, above the leader's high watermark {leaders}"
                );
            }
            Role::Failed | Role::Stopped | Role::Deleted => {}
        }
        Ok(())
    }

    pub(super) fn check_role(&self) -> Result<(), BrokenInvariant> {
        let local = self.local;
        match &self.role {
            Role::Led(leader) => self.check_isr_change(leader)?,
            Role::Followed(follower) => {
                invariant!(follower.leader < 0 || follower.leader != local, "broker {local} follows itself");
            }
            Role::Failed | Role::Stopped | Role::Deleted => {}
        }
        Ok(())
    }

    fn check_isr_change(&self, leader: &Leader) -> Result<(), BrokenInvariant> {
        let Some(change) = leader.in_sync.pending() else { return Ok(()) };
        let committed = leader.in_sync.committed();
        let leader_epoch = self.leader_epoch;
        invariant!(
            change.leader_epoch == leader_epoch,
            "the ISR change {change:?} is from another epoch, but is pending in leader epoch {leader_epoch}"
        );
        invariant!(change.contains(self.local) || !committed.contains(&self.local), "{change:?} removes the leader");
        for id in change.new_isr.iter().map(|member| member.broker_id) {
            invariant!(
                committed.contains(&id) || leader.has_follower(id),
                "the ISR change {change:?} adds broker {id}, which is not a replica"
            );
        }
        Ok(())
    }
}
