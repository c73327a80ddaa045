//! How Kafka's controller changes the leader, the ISR and the ELR of a partition. Pure.
//!
//! It shares no code with Milena's election, so a joined broker meets only the states that Kafka produces. With eligible leader
//! replicas, the last leader returns if no replica is in sync or eligible, whatever its log holds. Without them, the last member
//! stays in the ISR, even through a crash. Source: `PartitionChangeBuilder` of Kafka 4.4.
//!
//! Absent: `unclean.leader.election.enable`, which no simulated topic sets.

use std::collections::BTreeSet;

use milena_metadata::reassignment::Reassignment;
use milena_metadata::record::{LEADER_RECOVERING, NO_LEADER, PartitionChangeRecord};
use milena_metadata::{MetadataImage, PartitionRegistration, UNASSIGNED_DIRECTORY};
use uuid::Uuid;

/// Of all topics in the simulation.
const MIN_ISR: usize = 2;

/// A partition with its topic's id and its index.
pub(super) type Partition<'a> = (Uuid, i32, &'a PartitionRegistration);

/// The reason for a change of a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Event<'a> {
    /// A broker is fenced, stops, or has lost the replica's log dir.
    Leaves(i32),
    /// A broker registers after an unclean shutdown, and eligible leader replicas are enabled.
    HasCrashed(i32),
    /// A broker is unfenced.
    Returns(i32),
    /// A broker names the log dir of its replica.
    DirectoryAssigned,
    /// The leader requests this ISR and this leader recovery state.
    IsrAltered(&'a [i32], i8),
    /// A reassignment begins or is cancelled. The replicas that it drops leave the ISR.
    Reassigned(&'a Reassignment),
    PreferredElection,
    UncleanElection,
}

impl Event<'_> {
    fn removes(self, broker: i32) -> bool {
        self == Event::Leaves(broker) || self == Event::HasCrashed(broker)
    }
}

/// The record that `event` causes, if it changes the partition.
pub(super) fn change(
    image: &MetadataImage,
    (topic_id, index, before): Partition<'_>,
    event: Event<'_>,
) -> Option<PartitionChangeRecord> {
    let has_elr = image.features.elr_enabled();
    let mut after = requested(before, event);
    complete_reassignment(&mut after);
    let directory = |id: &i32| before.directory(*id).unwrap_or_else(|| default_directory(image, *id));
    after.directories = after.replicas.iter().map(directory).collect();

    after.elr = if has_elr { eligible(before, &after, event) } else { Vec::new() };
    elect(image, &mut after, event);

    if !has_elr && after.isr.is_empty() {
        after.isr.clone_from(&before.isr);
    }
    if has_elr && after.has_leader() != before.has_leader() {
        after.last_known_elr = if after.has_leader() { Vec::new() } else { vec![before.leader] };
    }

    let unchanged = PartitionChangeRecord::new(topic_id, index);
    let mut record = unchanged.clone();
    let changed =
        |list: fn(&PartitionRegistration) -> &Vec<i32>| (list(&after) != list(before)).then(|| list(&after).clone());
    record.isr = changed(|it| &it.isr);
    record.eligible_leader_replicas = changed(|it| &it.elr);
    record.last_known_elr = changed(|it| &it.last_known_elr);
    record.replicas = changed(|it| &it.replicas);
    record.adding_replicas = changed(|it| &it.adding_replicas);
    record.removing_replicas = changed(|it| &it.removing_replicas);

    if after.directories != before.directories {
        record.directories = Some(after.directories);
    }
    // The removal of a replica raises the leader epoch too.
    if after.leader != before.leader || before.replicas.iter().any(|id| !after.replicas.contains(id)) {
        record.leader = after.leader;
    }
    if after.leader_recovery_state != before.leader_recovery_state {
        record.leader_recovery_state = after.leader_recovery_state;
    }
    (record != unchanged).then_some(record)
}

/// The state that `event` asks for, still with the old leader, ELR and log dirs.
fn requested(before: &PartitionRegistration, event: Event<'_>) -> PartitionRegistration {
    let mut after = before.clone();
    match event {
        Event::IsrAltered(isr, leader_recovery_state) => {
            after.isr = isr.to_vec();
            after.leader_recovery_state = leader_recovery_state;
        }
        Event::Reassigned(Reassignment { replicas, adding, removing }) => {
            after.isr.retain(|id| replicas.contains(id));
            after.replicas.clone_from(replicas);
            after.adding_replicas.clone_from(adding);
            after.removing_replicas.clone_from(removing);
        }
        _ => after.isr.retain(|id| !event.removes(*id)),
    }
    after
}

/// Ends a reassignment once its new replicas are in sync. If the replication factor falls, all remaining replicas must be.
fn complete_reassignment(partition: &mut PartitionRegistration) {
    let remaining = |ids: &[i32]| -> Vec<i32> {
        ids.iter().copied().filter(|id| !partition.removing_replicas.contains(id)).collect()
    };
    let replicas = remaining(&partition.replicas);
    let isr = remaining(&partition.isr);
    let adding = remaining(&partition.adding_replicas);

    let awaited = if adding.len() < partition.removing_replicas.len() { &replicas } else { &adding };
    if !isr.is_empty() && awaited.iter().all(|id| isr.contains(id)) {
        partition.replicas = replicas;
        partition.isr = isr;
        partition.adding_replicas.clear();
        partition.removing_replicas.clear();
    }
}

/// The log dir of a new replica. A broker with several log dirs assigns one later.
fn default_directory(image: &MetadataImage, broker: i32) -> Uuid {
    match image.brokers.get(broker).map(|it| it.log_dirs.as_slice()) {
        Some([only]) => *only,
        _ => UNASSIGNED_DIRECTORY,
    }
}

/// Returns the ELR after a change. As in Kafka, it may name a broker that a reassignment has removed.
fn eligible(before: &PartitionRegistration, after: &PartitionRegistration, event: Event<'_>) -> Vec<i32> {
    if after.isr.len() >= MIN_ISR.min(before.replicas.len()) {
        return Vec::new();
    }
    let candidates: BTreeSet<i32> = before.isr.iter().chain(&before.elr).copied().collect();
    candidates.into_iter().filter(|id| !after.isr.contains(id) && event != Event::HasCrashed(*id)).collect()
}

/// Sets the leader. One from outside the ISR becomes its only member.
fn elect(image: &MetadataImage, partition: &mut PartitionRegistration, event: Event<'_>) {
    let before = partition.clone();
    let may_lead = |id: &i32| {
        let broker = image.brokers.get(*id);
        let has_log_dir = broker.zip(before.directory(*id)).is_some_and(|(it, dir)| it.has_online_directory(dir));
        has_log_dir && !event.removes(*id) && (event == Event::Returns(*id) || image.brokers.is_active(*id))
    };

    let electable = if before.isr.is_empty() { &before.elr } else { &before.isr };
    let preferred = (event == Event::PreferredElection).then(|| before.preferred_replica());
    let in_order = preferred.into_iter().chain([before.leader]).chain(before.replicas.iter().copied());
    if let Some(leader) = in_order.filter(|id| electable.contains(id)).find(may_lead) {
        partition.leader = leader;
        if before.isr.is_empty() {
            partition.isr = vec![leader];
            partition.elr.retain(|id| *id != leader);
        }
        return;
    }

    let mut unclean = Vec::new();
    if image.features.elr_enabled() && electable.is_empty() {
        unclean.extend(before.last_known_leader());
    }
    if event == Event::UncleanElection {
        unclean.extend(&before.replicas);
    }
    partition.leader = unclean.into_iter().find(may_lead).unwrap_or(NO_LEADER);
    if partition.has_leader() {
        partition.isr = vec![partition.leader];
        partition.elr.clear();
        partition.leader_recovery_state = LEADER_RECOVERING;
    }
}
