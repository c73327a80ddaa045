//! Measures how long a node needs to load many schemas, and to find one by its id.

use std::time::Instant;

use super::registry::{Registry, SCHEMAS, append_json, avro, version};
use crate::{
    Outcome,
    mirroring::topics,
    moving::site::{Side, Site},
    print_line,
    zookeeper::setup::require,
};

const COUNT: i64 = 50_000;
const PER_BATCH: usize = 1_000;
const LOOKUPS: usize = 1_000;

pub(super) fn run(site: &mut Site, registry: &Registry) -> Outcome {
    topics::create(site, SCHEMAS, 1, &[("cleanup.policy", "compact")])?;
    let records: Vec<_> =
        (1..=COUNT).map(|id| version(&format!("topic{id}-value"), 1, id, &format!("R{id}"))).collect();
    records.chunks(PER_BATCH).try_for_each(|batch| append_json(site, batch))?;
    let look_up = |id: i64| {
        let found = registry.get(&format!("/schemas/ids/{id}"))?;
        require(found["schema"] == avro(&format!("R{id}")), &format!("the schema with the id {id}, not {found}"))
    };

    site.stop(&[1])?;
    let started = Instant::now();
    site.launch(Side::Milena, &[1])?;
    look_up(COUNT)?;
    print_line(&format!("from the start of the process to the last of {COUNT} schemas: {:.2?}", started.elapsed()));

    let mut times = Vec::new();
    for id in (1..=COUNT).step_by(COUNT as usize / LOOKUPS) {
        let started = Instant::now();
        look_up(id)?;
        times.push(started.elapsed());
    }
    times.sort();
    let (median, slow) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    print_line(&format!("a lookup by id on a new connection: median {median:.2?}, 99th percentile {slow:.2?}"));
    Ok(())
}
