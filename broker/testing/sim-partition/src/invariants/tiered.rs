//! Every committed offset from the log start on is on the replicas, or in an existing object of the committed manifest.
//!
//! `survives` checks the replicas from the end of the tier on.

use milena_tier::Kind;

use crate::broker::Broker;
use crate::contents::decode;
use crate::controller::{Controller, tier};
use crate::world::World;

pub(super) fn check(world: &mut World, controller: &Controller, brokers: &[Broker]) -> Result<(), String> {
    let tier = tier(&controller.image);
    let end = tier.end().max(0);
    if let Some(ahead) = brokers.iter().filter_map(|it| it.process.as_ref()).find(|it| it.log.log_start_offset() > end)
    {
        return Err(format!(
            "the log of broker {} starts at {}, and the tier ends at {end}",
            ahead.id,
            ahead.log.log_start_offset()
        ));
    }
    if !std::mem::take(&mut world.store.has_removed) && end == world.history.tiered_up_to {
        return Ok(());
    }

    let catalog = world.store.catalog(&tier).ok_or("the committed manifest is gone")?;
    let mut next = world.history.tiered_up_to.max(tier.start);
    for segment in catalog.from(tier.start) {
        let get = |kind| {
            world.store.objects.get(&segment.id.object(kind)).ok_or_else(|| format!("{kind:?} of {segment:?} is gone"))
        };
        get(Kind::Index)?;
        for number in 0..segment.chunks {
            let chunk = get(Kind::Chunk(number))?;
            // Objects never change, so each record is compared once.
            let records = if segment.extent.end > next { decode(chunk) } else { Vec::new() };
            for (offset, record) in records {
                if offset > next || world.history.committed.get(offset as usize) != Some(&record) {
                    return Err(format!("the tier has {record:?} at {offset}, which is not the next committed record"));
                }
                next = next.max(offset + 1);
            }
        }
    }
    world.history.tiered_up_to = end;
    if next < end { Err(format!("the tier ends at {end}, and its objects at {next}")) } else { Ok(()) }
}
