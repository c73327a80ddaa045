//! Converts between the state of a partition and its record.

use uuid::Uuid;

use super::PartitionRecord;
use crate::registration::PartitionRegistration;

impl PartitionRegistration {
    /// The record that describes this state.
    pub fn to_record(&self, topic_id: Uuid, partition_id: i32) -> PartitionRecord {
        let unless_empty = |replicas: &Vec<i32>| (!replicas.is_empty()).then(|| replicas.clone());
        PartitionRecord {
            partition_id,
            topic_id,
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            removing_replicas: self.removing_replicas.clone(),
            adding_replicas: self.adding_replicas.clone(),
            leader: self.leader,
            leader_recovery_state: self.leader_recovery_state,
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            directories: self.directories.clone(),
            eligible_leader_replicas: unless_empty(&self.elr),
            last_known_elr: unless_empty(&self.last_known_elr),
            partial_election_epoch: self.partial_election_epoch,
            integrity: self.integrity.clone(),
        }
    }
}

impl From<&PartitionRecord> for PartitionRegistration {
    /// A record without directories (version 0) leaves them unassigned.
    fn from(record: &PartitionRecord) -> Self {
        let directories = if record.directories.is_empty() {
            vec![crate::UNASSIGNED_DIRECTORY; record.replicas.len()]
        } else {
            record.directories.clone()
        };
        PartitionRegistration {
            replicas: record.replicas.clone(),
            directories,
            isr: record.isr.clone(),
            removing_replicas: record.removing_replicas.clone(),
            adding_replicas: record.adding_replicas.clone(),
            elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
            last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
            partial_election_epoch: record.partial_election_epoch,
            integrity: record.integrity.clone(),
            leader: record.leader,
            leader_recovery_state: record.leader_recovery_state,
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
        }
    }
}
