//! What is committed, and so whatever was acknowledged with `acks=all`, is in the log of every broker that the controller may
//! elect without a loss: the in-sync and the eligible replicas.

use milena_metadata::record::LEADER_RECOVERING;
use milena_protocol::Offset;
use uuid::Uuid;

use crate::broker::Broker;
use crate::controller::Controller;
use crate::history::History;
use crate::world::BROKERS;

pub(super) fn check(
    history: &mut History,
    controller: &Controller,
    brokers: &mut [Broker],
    agreed: &[Offset; BROKERS],
) -> Result<(), String> {
    for (offset, value) in history.acknowledged.drain(..) {
        let committed = history.committed.get(offset as usize);
        if committed.is_none_or(|record| record.value != value) {
            return Err(format!("{value:#x} at {offset} is acknowledged, and {committed:?} is committed"));
        }
    }
    let Some(partition) = controller.partition() else { return Ok(()) };
    for (broker, agreed) in brokers.iter_mut().zip(agreed) {
        let registration = controller.image.brokers.get(broker.id);
        let is_registered = registration.is_some_and(|now| now.incarnation_id == Uuid::from_u128(broker.incarnation()));
        // The best log may end with records that are not flushed here. They are on the other replicas, and the next election finds them.
        let is_elected_by_log = partition.leader == broker.id && partition.leader_recovery_state == LEADER_RECOVERING;
        broker.has_lost_records |= is_elected_by_log && broker.process.is_none();
        // Until it registers again, the controller cannot know that its disk has forgotten something.
        if broker.has_lost_records && !(is_registered && broker.process.is_some()) {
            continue;
        }
        broker.has_lost_records = false;
        // Whoever has no replica is not counted on.
        let is_back = partition.isr.contains(&broker.id) && is_registered && broker.process.is_some();
        if is_back || !partition.replicas.contains(&broker.id) {
            broker.is_out_since = None;
        }
        let is_candidate = partition.isr.contains(&broker.id) || partition.elr.contains(&broker.id);
        let end = history.committed.len() as Offset;
        if is_candidate && *agreed < end {
            let id = broker.id;
            return Err(format!("broker {id} may be elected; its log agrees up to {agreed}, and {end} are committed"));
        }
    }
    Ok(())
}
