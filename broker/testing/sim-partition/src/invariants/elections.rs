//! The controller's state of the partition, record by record: the leader is in sync, in-sync and eligible replicas differ,
//! epochs never go back, a broker that stopped uncleanly is neither, one that stopped cleanly stays what it was, and a loss is marked.

use milena_metadata::record::{LEADER_RECOVERING, NO_LEADER};
use milena_metadata::{MetadataImage, PartitionRegistration};

use crate::broker::{Broker, Stop};
use crate::controller::TOPIC;

#[derive(Debug, Default)]
pub(super) struct Elections {
    before: Option<MetadataImage>,
}

impl Elections {
    pub(super) fn check(&mut self, image: &MetadataImage, brokers: &[Broker]) -> Result<(), String> {
        let Some(now) = image.topics.partition(TOPIC, 0) else { return Ok(()) };
        check_state(now)?;
        if let Some(before) = &self.before
            && let Some(partition) = before.topics.partition(TOPIC, 0)
        {
            check_change(partition, now, image)?;
            for broker in brokers {
                let incarnation = |image: &MetadataImage| Some(image.brokers.get(broker.id)?.incarnation_id.as_u128());
                let has_returned = incarnation(before) != incarnation(image);
                let stop = incarnation(image).and_then(|incarnation| broker.stop_before(incarnation));
                let is_candidate =
                    |state: &PartitionRegistration| state.isr.contains(&broker.id) || state.elr.contains(&broker.id);
                match stop {
                    Some(Stop::Clean) if has_returned && is_candidate(partition) && !is_candidate(now) => {
                        return Err(format!("broker {} has returned cleanly and may not lead: {now:?}", broker.id));
                    }
                    Some(Stop::Clean) => {}
                    _ if has_returned && is_candidate(now) => {
                        return Err(format!("broker {} has returned uncleanly and may lead: {now:?}", broker.id));
                    }
                    _ => {}
                }
            }
        }
        self.before = Some(image.clone());
        Ok(())
    }
}

fn check_state(now: &PartitionRegistration) -> Result<(), String> {
    let is_sound = (now.leader == NO_LEADER || now.isr.contains(&now.leader))
        && now.isr.iter().chain(&now.elr).all(|id| now.replicas.contains(id))
        && now.isr.iter().all(|id| !now.elr.contains(id));
    if is_sound { Ok(()) } else { Err(format!("{now:?}")) }
}

fn check_change(
    before: &PartitionRegistration,
    now: &PartitionRegistration,
    image: &MetadataImage,
) -> Result<(), String> {
    let epochs = |partition: &PartitionRegistration| (partition.leader_epoch, partition.partition_epoch);
    let has_gone_back = now.leader_epoch < before.leader_epoch || now.partition_epoch < before.partition_epoch;
    if has_gone_back || (now.leader != before.leader && now.leader_epoch == before.leader_epoch) {
        return Err(format!("the epochs were {:?} and are {:?}", epochs(before), epochs(now)));
    }
    // The change that brings the last replica into sync ends the reassignment, and that replica may lead at once.
    let has_ended = before.is_reassigning() && !now.is_reassigning();
    if now.leader == before.leader || now.leader == NO_LEADER || before.isr.contains(&now.leader) || has_ended {
        return Ok(());
    }
    if !before.elr.contains(&now.leader) && now.leader_recovery_state != LEADER_RECOVERING {
        return Err(format!("{} was neither in sync nor eligible, and nothing is marked", now.leader));
    }
    match before.isr.iter().find(|id| image.brokers.is_active(**id)) {
        Some(in_sync) => Err(format!("{} leads, which was out of sync, and {in_sync} lives", now.leader)),
        None => Ok(()),
    }
}
