//! A leader counts every replica that the controller holds for one in sync.

use milena_partition_core::Standing;

use crate::broker::Broker;
use crate::controller::Controller;

pub(super) fn check(controller: &Controller, brokers: &[Broker]) -> Result<(), String> {
    let Some(partition) = controller.partition() else { return Ok(()) };
    for process in brokers.iter().filter_map(|broker| broker.process.as_ref()) {
        let published = process.core.published();
        if published.standing != Standing::Led || published.leader_epoch != partition.leader_epoch {
            continue;
        }
        let maximal = process.core.maximal_in_sync();
        if let Some(missing) = partition.isr.iter().find(|id| !maximal.contains(id)) {
            return Err(format!("{missing} is in sync, and the leader counts {maximal:?}"));
        }
    }
    Ok(())
}
