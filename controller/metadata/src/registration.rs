//! The state of one partition. The image has one for each partition, and so has the entry of a deleted topic.

use uuid::Uuid;

use crate::integrity::PartitionIntegrity;

/// `Leader` of a partition without a leader.
pub const NO_LEADER: i32 = -1;

/// The state of one partition as the controller decided it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionRegistration {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The log directory of each replica, in the order of `replicas`.
    pub directories: Vec<Uuid>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that a reassignment removes.
    pub removing_replicas: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding_replicas: Vec<i32>,
    /// Eligible leader replicas (KIP-966): replicas that are out of sync, but have all committed records.
    pub elr: Vec<i32>,
    /// The last known leader, and then the replicas that an election must remember although they are neither in sync nor eligible:
    ///
    /// * those that had all committed records, but have crashed or lost their logs, or were not chosen in an election by
    ///   logs. They stay until the ISR is large enough to commit records without them;
    /// * those that a reassignment is adding, and that have been in sync.
    ///
    /// It is empty while there is a leader and no such replica. Kafka has only [the leader](Self::last_known_leader) here.
    pub last_known_elr: Vec<i32>,
    /// The leader epoch of the last unclean election that passed over a replica's log, or of the last recorded loss; -1 without
    /// either. A replica that is still in an earlier epoch may have acknowledged records that the leader lacks.
    pub partial_election_epoch: i32,
    /// The known defects of its replicas.
    pub integrity: PartitionIntegrity,
    /// The leader, or [`NO_LEADER`].
    pub leader: i32,
    /// [`crate::record::LEADER_RECOVERED`] or [`crate::record::LEADER_RECOVERING`].
    pub leader_recovery_state: i8,
    /// Rises with every change of the leader.
    pub leader_epoch: i32,
    /// Rises with every change.
    pub partition_epoch: i32,
}

impl PartitionRegistration {
    pub fn has_leader(&self) -> bool {
        self.leader != NO_LEADER
    }

    /// The first replica, which leads whenever it may.
    pub fn preferred_replica(&self) -> i32 {
        self.replicas.first().copied().unwrap_or(NO_LEADER)
    }

    /// Whether the preferred replica leads.
    pub fn has_preferred_leader(&self) -> bool {
        self.leader == self.preferred_replica()
    }

    /// Whether replicas are being added or removed.
    pub fn is_reassigning(&self) -> bool {
        !self.removing_replicas.is_empty() || !self.adding_replicas.is_empty()
    }

    /// The replica that has led last, while the partition has no leader.
    pub fn last_known_leader(&self) -> Option<i32> {
        if self.has_leader() { None } else { self.last_known_elr.first().copied() }
    }

    /// Whether an election must consider the records of this replica: it is in the ISR, the ELR or the last known ELR.
    pub fn counts_on(&self, replica: i32) -> bool {
        [&self.isr, &self.elr, &self.last_known_elr].into_iter().any(|replicas| replicas.contains(&replica))
    }

    /// Whether this replica was in sync or eligible when the last record was committed.
    pub fn had_all_committed(&self, replica: i32) -> bool {
        // A replica that is being added stays in the last known ELR even if it left the ISR long ago.
        self.last_known_leader() == Some(replica)
            || (self.counts_on(replica) && !self.adding_replicas.contains(&replica))
    }

    /// The leader epoch of the last election that may have given up committed records; -1 without one.
    pub fn lossy_election_epoch(&self) -> i32 {
        self.integrity.lossy_election_epoch.unwrap_or(-1)
    }

    /// The leader epoch of an unclean election or a declared loss that may have given up committed records of this
    /// replica. A newcomer may have its log from an earlier assignment.
    ///
    /// An earlier release lists a replica as passed over, but records no epoch. The present epoch then stands for it.
    pub fn given_up_in(&self, replica: i32) -> Option<i32> {
        let integrity = &self.integrity;
        let recorded = integrity.lossy_election_epoch.max(integrity.loss_epoch);
        if integrity.passed_over.contains(&replica) {
            Some(recorded.unwrap_or(self.leader_epoch))
        } else {
            recorded.filter(|_| self.is_newcomer(replica))
        }
    }

    /// Whether this replica is in sync or eligible, so that a clean election may choose it.
    pub fn is_electable(&self, replica: i32) -> bool {
        self.isr.contains(&replica) || self.elr.contains(&replica)
    }

    /// Whether the partition has a leader that is not known to lack records.
    pub fn has_complete_leader(&self) -> bool {
        self.has_leader() && !self.integrity.incomplete.contains(&self.leader)
    }

    /// Whether the election of this replica counts as unclean in Kafka's metrics and logs.
    pub fn is_unclean_leader(&self, leader: i32) -> bool {
        leader >= 0 && !self.is_electable(leader) && !self.adding_replicas.contains(&leader)
    }

    /// Whether a reassignment is adding this replica, and it has never been in sync.
    pub fn is_newcomer(&self, replica: i32) -> bool {
        self.adding_replicas.contains(&replica) && !self.counts_on(replica)
    }

    /// The log directory of a replica; None when it does not replicate this partition.
    pub fn directory(&self, replica: i32) -> Option<Uuid> {
        let index = self.replicas.iter().position(|id| *id == replica)?;
        self.directories.get(index).copied()
    }
}
