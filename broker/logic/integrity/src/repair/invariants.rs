//! What must hold for a repair that [`Situation::next_repair`] has chosen, whatever the peers have reported.

use std::ops::Range;

use milena_protocol::{BrokenInvariant, Offset, invariant};

use super::{Repair, Situation, Source};
use crate::peer::PeerLog;

impl Situation<'_> {
    /// Checks that a repair loses no record that a replica has, mixes no compacted logs, and spreads no defect.
    ///
    /// # Errors
    /// The repair must not run.
    pub fn check(&self, repair: &Repair) -> Result<(), BrokenInvariant> {
        match repair {
            Repair::Forget(end) => {
                invariant!(
                    self.leader_log().is_some_and(|(_, log)| *end <= log.deleted_end),
                    "a repair forgets the records below offset {end}, which the leader has not deleted"
                );
            }
            Repair::GiveUp(lost) => self.check_giving_up(lost)?,
            Repair::GiveUpVanished => {
                invariant!(
                    self.peers.iter().all(|peer| peer.log.as_ref().is_some_and(|log| !log.vanished.is_empty())),
                    "a repair gives up segments that another replica may have"
                );
            }
            Repair::CopyRange { sources, .. } => self.check_range(sources)?,
            Repair::Rebuild(source) => self.check_rebuild(*source)?,
        }
        Ok(())
    }

    fn check_giving_up(&self, lost: &Range<Offset>) -> Result<(), BrokenInvariant> {
        let lost_head = &self.integrity.lost_head;
        let last = lost.end.saturating_sub(1);
        invariant!(self.leader == Some(self.id), "a replica that does not lead gives up the offsets {lost:?}");
        invariant!(lost_head.contains(&last), "a repair gives up the offsets {lost:?}, but {lost_head:?} are missing");

        for peer in self.peers {
            let lacks_them = match &peer.log {
                None => peer.is_leaving,
                Some(log) => {
                    !log.offsets.contains(&last) || !(self.may_mix(log) || log.offsets.contains(&lost_head.end))
                }
            };
            invariant!(lacks_them, "a repair gives up the offsets {lost:?}, which broker {} may restore", peer.id);
        }
        Ok(())
    }

    fn check_range(&self, sources: &[Source]) -> Result<(), BrokenInvariant> {
        invariant!(self.integrity.may_replicate(), "a diverged log copies a range");
        invariant!(!sources.is_empty(), "a range is copied without a source");
        for source in sources {
            match source {
                Source::Broker(id) => {
                    invariant!(
                        self.log_of(*id).is_some_and(|log| self.may_mix(log)),
                        "the batches of broker {id} must not be mixed with those of this log"
                    );
                }
                Source::Tier => {
                    invariant!(!self.is_compacted, "tiered batches must not be mixed with those of a compacted log");
                }
            }
        }
        Ok(())
    }

    fn check_rebuild(&self, source: i32) -> Result<(), BrokenInvariant> {
        let has_all = |log: &PeerLog| match self.leader {
            Some(leader) => leader == source,
            None => self.offline_end.is_some_and(|(end, _)| log.offsets.end >= end),
        };
        invariant!(
            self.log_of(source).is_some_and(|log| log.may_give_log && has_all(log)),
            "the log is rebuilt from broker {source}, which may lack records that this replica has acknowledged"
        );
        Ok(())
    }

    /// Whether this replica may take single batches from `log`.
    fn may_mix(&self, log: &PeerLog) -> bool {
        log.may_give_range && !log.is_compacted && !self.is_compacted
    }

    fn log_of(&self, id: i32) -> Option<&PeerLog> {
        self.logs().find(|(peer, _)| peer.id == id).map(|(_, log)| log)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tests::sound;
    use crate::state::Integrity;

    #[test]
    fn a_repair_that_loses_or_mixes_records_is_refused() {
        invariant::return_errors_on_this_thread();
        let integrity = &Integrity { lost_head: 10..20, ..Integrity::default() };
        let peers = &[sound(2, false), sound(3, true)];
        let sources = vec![Source::Broker(2), Source::Broker(3)];
        for (leader, repair, reason) in [
            (Some(2), Repair::Forget(11), "the leader has not deleted"),
            (Some(2), Repair::GiveUp(10..20), "does not lead"),
            (Some(1), Repair::GiveUp(10..21), "are missing"),
            (Some(1), Repair::GiveUp(10..20), "broker 2 may restore"),
            (Some(1), Repair::GiveUpVanished, "another replica may have"),
            (Some(2), Repair::CopyRange { sources, head_from: Some(10) }, "broker 3 must not be mixed"),
            (Some(2), Repair::Rebuild(3), "may lack records"),
            (None, Repair::Rebuild(3), "may lack records"),
        ] {
            let offline_end = Some((51, None));
            let it = Situation {
                id: 1,
                integrity,
                is_compacted: false,
                vanished: &[],
                offline_end,
                leader,
                peers,
                tiered: 0..0,
            };
            let refusal = it.check(&repair).unwrap_err().to_string();
            assert!(refusal.contains(reason), "{repair:?}: {refusal}");
        }
    }
}
