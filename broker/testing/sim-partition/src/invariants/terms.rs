//! No request waits longer than the leadership in which it appended. (That none is acknowledged later is checked where the
//! acknowledgement is decided.)

use milena_partition_core::Standing;

use crate::broker::Broker;
use crate::history::History;

pub(super) fn check(history: &History, brokers: &[Broker]) -> Result<(), String> {
    for process in brokers.iter().filter_map(|broker| broker.process.as_ref()) {
        let published = process.core.published();
        let is_present = |epoch: i32| {
            published.standing == Standing::Led && history.has_led(process.id, epoch..=published.leader_epoch)
        };
        if let Some(append) = process.appends.values().find(|append| append.waits() && !is_present(append.leader_epoch))
        {
            return Err(format!("{append:?} waits, and the partition is {published:?}"));
        }
    }
    Ok(())
}
