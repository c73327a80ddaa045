//! Which repair a replica needs, and from which source.
//!
//! A log that was never compacted *copies a range*: it keeps its intact batches, and copies the others from any replica
//! with the same history, or from the tier. A compacted log is *rebuilt* from the whole log of one replica. Its batches
//! depend on what its cleaner has seen, so the batches of two replicas must not be mixed.
//!
//! Two replicas that are corrupt in different places repair each other. They take turns, so that neither copies from a
//! log that is being repaired. Remote storage is the last source, with the same check of the leader epochs.

mod invariants;

use std::ops::Range;

use milena_protocol::{LeaderEpoch, Offset};

use crate::peer::{Peer, PeerLog};
use crate::recovery::Way;
use crate::state::Integrity;

/// How many repairs or checks may run at once: see [`lane`].
pub const LANES: usize = 2 * SIZE_CLASSES;
const SIZE_CLASSES: usize = 6;
/// A repair leaves a twentieth of the disk free, but need not leave more than this.
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The state of a replica and its partition, from which a repair is chosen.
#[derive(Debug, Clone)]
pub struct Situation<'a> {
    /// The broker id of this replica.
    pub id: i32,
    /// The known defects of its log.
    pub integrity: &'a Integrity,
    /// Whether its log is compacted, or was at some time.
    pub is_compacted: bool,
    /// The offsets of the segments that its compacted log has lost.
    pub vanished: &'a [Range<Offset>],
    /// The end of its log and the leader epoch of its last record, if the log is offline or could not be opened.
    pub offline_end: Option<(Offset, Option<LeaderEpoch>)>,
    /// The partition's leader.
    pub leader: Option<i32>,
    /// All other replicas.
    pub peers: &'a [Peer],
    /// The offsets that the metadata lists in remote storage.
    pub tiered: Range<Offset>,
}

/// Where a log that was never compacted may copy batches from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The replica on this broker.
    Broker(i32),
    /// Remote storage.
    Tier,
}

/// The next step of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Repair {
    /// The leader has deleted the lost oldest records below this offset, or has given them up.
    Forget(Offset),
    /// No assigned replica can restore these lost oldest records. They are recorded as lost, and consumers continue
    /// after them.
    GiveUp(Range<Offset>),
    /// As `GiveUp`, for the missing segments of a compacted log.
    GiveUpVanished,
    /// Copy the lost batches of the corrupt segments, and also the lost oldest records from `head_from` on.
    CopyRange {
        /// Each batch is copied from the first of these that has it.
        sources: Vec<Source>,
        /// `None` if no source has any of the oldest records.
        head_from: Option<Offset>,
    },
    /// The whole log is copied from this broker.
    Rebuild(i32),
}

/// Why a repair must wait. Each message completes a sentence after "because".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The partition has only one replica.
    #[error("the partition has no other replica")]
    NoOtherReplica,
    /// All other replicas are down, stale or different.
    #[error("no other replica can be read")]
    NoSource,
    /// The operator can start that broker, or give the records up.
    #[error(
        "broker {0} may have the missing oldest records of this replica, but they cannot be copied from that broker \
         now. To see the ways out, run milena recover-partitions"
    )]
    AwaitsBroker(i32),
    /// The controller is about to elect another replica.
    #[error("this replica cannot be repaired while it is the leader. A replica that has all records will take over")]
    StillLeads,
    /// Only the operator can accept a loss.
    #[error(
        "no available replica is known to have all the records that this replica needs. To see the way out that loses \
         least, run milena recover-partitions"
    )]
    NoCompleteReplica,
    /// This log has diverged from that of an incomplete leader. Only the operator can choose between them.
    #[error(
        "the log of the leader, broker {0}, is incomplete and has different records than this replica. To see the way \
         out that loses least, run milena recover-partitions"
    )]
    DivergedFromIncomplete(i32),
    /// The operator wants to give up corrupt records, but another recovery option loses less.
    #[error("another way out loses less: {0}. Run milena recover-partitions")]
    BetterWay(Way),
    /// The partition has no leader, and this log may still be elected.
    #[error("the partition has no leader")]
    NoLeader,
    /// No record needs to be given up.
    #[error(
        "broker {0} is in sync and has the records that this replica is missing. To free disk space, lower the \
        retention or delete records"
    )]
    LeaderHasThem(i32),
    /// The disk is too full.
    #[error(
        "the repair needs {needed} bytes of disk space, but only {usable} are free. Free or add space, or reassign the \
         partition"
    )]
    NoSpace {
        /// The bytes needed, including the reserve.
        needed: u64,
        /// The free bytes of the disk.
        usable: u64,
    },
}

impl Situation<'_> {
    /// The next step for a replica that [needs a repair](Integrity::needs_repair).
    ///
    /// # Errors
    /// The reason why the repair must wait.
    pub fn next_repair(&self) -> Result<Repair, Obstacle> {
        let lost = &self.integrity.lost_head;
        if !lost.is_empty()
            && let Some(repair) = self.resolve_lost_head(lost)
        {
            return Ok(repair);
        }
        if self.has_no_copy_of_vanished() {
            return Ok(Repair::GiveUpVanished);
        }

        if self.is_compacted || !self.integrity.may_replicate() {
            return self.source_of_rebuild().map(Repair::Rebuild);
        }
        let brokers = self.sources_of_range();
        let tier = self.has_tiered_corruption().then_some(Source::Tier);
        if brokers.is_empty() && self.logs().any(|(_, log)| log.is_compacted) {
            let rebuild = self.source_of_rebuild().map(Repair::Rebuild);
            if rebuild.is_ok() || tier.is_none() {
                return rebuild;
            }
        }

        let head_from = self.copyable_head_start(&brokers);
        let sources: Vec<Source> = brokers.into_iter().map(Source::Broker).chain(tier).collect();
        let can_copy_corrupt = !self.integrity.corrupt.is_empty() && !sources.is_empty();
        if head_from.is_some() || can_copy_corrupt {
            return Ok(Repair::CopyRange { sources, head_from });
        }

        match self.awaited_broker() {
            Some(broker) => Err(Obstacle::AwaitsBroker(broker)),
            None if self.peers.is_empty() => Err(Obstacle::NoOtherReplica),
            None => Err(Obstacle::NoSource),
        }
    }

    /// The next step after an attempt has found no copy of the corrupt batches.
    ///
    /// They may belong to records that an election has given up. An offline log cannot be truncated as a follower's is,
    /// so it is rebuilt from a complete leader that does not continue it.
    ///
    /// # Errors
    /// The reason why the repair must wait.
    pub fn next_repair_without_copy(&self) -> Result<Repair, Obstacle> {
        match self.leader_log().zip(self.offline_end) {
            Some(((leader, log), (end, epoch))) if log.may_give_log && !may_contain(log, end, epoch) => {
                Ok(Repair::Rebuild(leader.id))
            }
            _ => self.next_repair(),
        }
    }

    /// The brokers from which a log that was never compacted may copy batches. The leader is busy, so it comes after
    /// the other in-sync replicas.
    pub fn sources_of_range(&self) -> Vec<i32> {
        let mut sources: Vec<&Peer> =
            self.logs().filter(|(_, log)| log.may_give_range && !log.is_compacted).map(|(peer, _)| peer).collect();
        sources.sort_by_key(|peer| (!peer.is_in_sync, Some(peer.id) == self.leader));
        sources.iter().map(|peer| peer.id).collect()
    }

    /// The broker whose log may replace this replica's log. It has all records that this replica has acknowledged.
    ///
    /// # Errors
    /// The reason why no broker can be the source.
    pub fn source_of_rebuild(&self) -> Result<i32, Obstacle> {
        let mut complete = self.logs().filter(|(_, log)| log.may_give_log);
        let source = match (self.leader, self.offline_end) {
            (Some(leader), _) if leader == self.id && self.complete_in_sync_peer().is_some() => {
                return Err(Obstacle::StillLeads);
            }
            // The leader is not among its own peers, so it has no source.
            (Some(leader), _) if leader == self.id => None,
            (Some(leader), _) => complete.find(|(peer, _)| peer.id == leader),
            (None, Some((end, epoch))) => {
                complete.filter(|(_, log)| may_contain(log, end, epoch)).max_by_key(|(_, log)| log.offsets.end)
            }
            (None, None) => return Err(Obstacle::NoLeader),
        };
        if let Some((peer, _)) = source {
            return Ok(peer.id);
        }

        let Integrity { corrupt, lost_head, .. } = self.integrity;
        let is_only_diverged = !self.integrity.may_replicate() && corrupt.is_empty() && lost_head.is_empty();
        if is_only_diverged && let Some((leader, _)) = self.leader_log() {
            return Err(Obstacle::DivergedFromIncomplete(leader.id));
        }

        match self.awaited_broker() {
            Some(broker) => Err(Obstacle::AwaitsBroker(broker)),
            None => Err(Obstacle::NoCompleteReplica),
        }
    }

    /// Whether the operator may give up the records that this replica lacks. `better` is the result of
    /// [`PartitionState::better_than_giving_up`](crate::recovery::PartitionState::better_than_giving_up).
    ///
    /// # Errors
    /// Fails in each of these cases:
    /// * a complete replica can repair this one;
    /// * this follower lacks only oldest records, which only the leader may give up;
    /// * another recovery option loses less.
    pub fn may_give_up(&self, better: Option<Way>) -> Result<(), Obstacle> {
        if let Some(leader) = self.leader {
            let is_leader = leader == self.id;
            match self.complete_in_sync_peer() {
                Some(_) if is_leader => return Err(Obstacle::StillLeads),
                Some(peer) => return Err(Obstacle::LeaderHasThem(peer.id)),
                None if !is_leader && self.integrity.corrupt.is_empty() => return Err(Obstacle::NoCompleteReplica),
                None => {}
            }
        }

        match better {
            Some(way) => Err(Obstacle::BetterWay(way)),
            None => Ok(()),
        }
    }

    /// Whether a corrupt segment begins below the end of the tier.
    fn has_tiered_corruption(&self) -> bool {
        !self.tiered.is_empty() && self.integrity.corrupt.keys().any(|base_offset| *base_offset < self.tiered.end)
    }

    /// The lowest offset from which `sources` can restore the lost oldest records; `None` if they can restore none.
    fn copyable_head_start(&self, sources: &[i32]) -> Option<Offset> {
        let lost = &self.integrity.lost_head;
        // A copy is checked against the leader epochs at its end, so the oldest records are restored from the newest to
        // the oldest.
        let holders = self.logs().filter(|(peer, log)| sources.contains(&peer.id) && log.offsets.end >= lost.end);
        let start = holders.map(|(_, log)| log.offsets.start.max(lost.start)).min()?;
        lost.contains(&start).then_some(start)
    }

    /// Decides whether lost oldest records are accepted as lost. Only the leader gives records up. Followers adopt its
    /// log start offset.
    fn resolve_lost_head(&self, lost: &Range<Offset>) -> Option<Repair> {
        if self.leader != Some(self.id) {
            let (_, leader) = self.leader_log()?;
            return (leader.deleted_end > lost.start).then(|| Repair::Forget(leader.deleted_end.min(lost.end)));
        }

        // A reassignment away from a dead broker must complete. That broker quarantines its log when it returns.
        if self.peers.iter().any(|peer| peer.log.is_none() && !peer.is_leaving) {
            return None;
        }
        let end = self.restorable_from(lost.end);
        (end > lost.start).then_some(Repair::GiveUp(lost.start..end))
    }

    /// The lowest offset from which the other replicas can restore all records up to `log_start`, where this leader's log begins.
    ///
    /// Records that end before a gap cannot be restored. Their replica quarantines them once they are declared lost.
    fn restorable_from(&self, log_start: Offset) -> Offset {
        // Any replica that overlaps this log can catch up with it, and then take over as the leader.
        let overlapping = self.logs().filter(|(_, log)| log.offsets.contains(&log_start));
        let mut start = overlapping.map(|(_, log)| log.offsets.start).fold(log_start, Offset::min);

        // Ranges from several replicas can be joined, if no log is compacted.
        let may_copy = |log: &&PeerLog| !self.is_compacted && !log.is_compacted && log.may_give_range;
        let sources = || self.logs().map(|(_, log)| log).filter(may_copy);
        while let Some(log) = sources().find(|log| log.offsets.start < start && start <= log.offsets.end) {
            start = log.offsets.start;
        }
        start
    }

    /// Whether each vanished segment of this log has vanished on all other replicas, too.
    fn has_no_copy_of_vanished(&self) -> bool {
        let lacks = |log: &PeerLog, own: &Range<Offset>| {
            log.vanished.iter().any(|it| it.start <= own.start && own.end <= it.end)
        };
        let lacks_all = |log: &PeerLog| self.vanished.iter().all(|own| lacks(log, own));
        !self.vanished.is_empty() && self.peers.iter().all(|peer| peer.log.as_ref().is_some_and(lacks_all))
    }

    /// A broker that may have the lost oldest records.
    fn awaited_broker(&self) -> Option<i32> {
        let lost = &self.integrity.lost_head;
        if lost.is_empty() {
            return None;
        }

        let may_have_them = |peer: &&Peer| peer.log.as_ref().is_none_or(|log| log.offsets.start < lost.end);
        self.peers.iter().find(may_have_them).map(|peer| peer.id)
    }

    /// The first in-sync peer whose log may be the source of a rebuild.
    fn complete_in_sync_peer(&self) -> Option<&Peer> {
        self.logs().find(|(peer, log)| peer.is_in_sync && log.may_give_log).map(|(peer, _)| peer)
    }

    /// The leader and its log, if another replica leads and has responded.
    fn leader_log(&self) -> Option<(&Peer, &PeerLog)> {
        self.logs().find(|(peer, _)| Some(peer.id) == self.leader)
    }

    fn logs(&self) -> impl Iterator<Item = (&Peer, &PeerLog)> {
        self.peers.iter().filter_map(|peer| Some((peer, peer.log.as_ref()?)))
    }
}

/// Whether `log` may have the record of this epoch below `end`. If an epoch is unknown here, the check of the finished copy decides.
fn may_contain(log: &PeerLog, end: Offset, epoch: Option<LeaderEpoch>) -> bool {
    let has_other_history = log.epochs.before(end).zip(epoch).is_some_and(|((its, _), own)| its != own);
    log.offsets.end >= end && !has_other_history
}

/// Checks that a repair may write `bytes` more bytes to a disk.
///
/// # Errors
/// Too little disk space would be left for producers.
pub fn check_space(bytes: u64, total: u64, usable: u64) -> Result<(), Obstacle> {
    let needed = bytes.saturating_add(RESERVE_BYTES_MAX.min(total / 20));
    if usable < needed {
        return Err(Obstacle::NoSpace { needed, usable });
    }
    Ok(())
}

/// Returns the queue for a repair or check of this size. Work waits only for other work of about the same size, and
/// internal topics have queues of their own.
pub fn lane(bytes: u64, is_internal: bool) -> usize {
    // Below 16 MiB, 128 MiB, 1 GiB, 8 GiB, 64 GiB, and the rest.
    let class = ((bytes >> 21).max(1).ilog2() / 3) as usize;
    class.min(SIZE_CLASSES - 1) + if is_internal { SIZE_CLASSES } else { 0 }
}

#[cfg(test)]
mod tests;
