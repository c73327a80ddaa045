//! A deleted key never returns: no replica has passed a tombstone, lacks it, and still has the value that it deletes.
//!
//! With `committed`, which keeps each key's last value, all replicas therefore give a reader the same table.

use milena_protocol::Offset;

use crate::broker::Broker;
use crate::contents::Record;
use crate::history::History;
use crate::world::BROKERS;

pub(super) fn check(history: &History, brokers: &[Broker], agreed: &[Offset; BROKERS]) -> Result<(), String> {
    for (broker, agreed) in brokers.iter().zip(agreed).filter(|_| history.is_compacted) {
        let rows = broker.contents.since(history.deleted_up_to).take_while(|(offset, _)| offset < agreed);
        for (offset, record) in rows.filter(|(_, record)| !Record::is_tombstone(record.value)) {
            let latest = history.latest[&Record::key(record.value)];
            let is_deleted = Record::is_tombstone(history.committed[latest as usize].value);
            if is_deleted && latest < *agreed && broker.contents.has_gap_at(latest) {
                return Err(format!(
                    "broker {} has {record:?} at {offset}, and not its tombstone at {latest}",
                    broker.id
                ));
            }
        }
    }
    Ok(())
}
