//! A restore of many small topics.

use std::{env, time::Instant};

use super::{command::Backup, restores::topic_names};
use crate::{
    Outcome,
    mirroring::{pair::Pair, topics},
    print_line,
    raw::Batch,
    scenarios::produce::now_ms,
    zookeeper::setup::require,
};

/// More than fit into two requests.
const COUNT: usize = 250;

/// Restores topics of 20 kB, and prints the time. `MILENA_RESTORED_TOPICS` sets their number.
pub(super) fn small_topics(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    let count = match env::var("MILENA_RESTORED_TOPICS") {
        Ok(text) => text.parse::<usize>()?,
        Err(_) => COUNT,
    };
    pair.boot()?;
    let (source, target) = (&pair.source, &pair.target);
    let names: Vec<_> = (0..count).map(|number| format!("topic-{number}")).collect();
    for some in names.chunks(COUNT) {
        topics::create_all(source, some, 1, &[("retention.ms", "86400000")])?;
    }
    for name in &names {
        topics::append_batch(source, name, 0, &Batch::new(now_ms(), &[&format!("{name:20000}")]))?;
    }
    let point = backup.save(source)?;

    let started = Instant::now();
    backup.restore(target, &point)?;
    print_line(&format!("Restored {count} topics in {:.2} s", started.elapsed().as_secs_f64()));

    require(topic_names(target)?.len() == count, "every topic is restored")?;
    names.iter().try_for_each(|name| topics::require_logs(target, name, &topics::logs(source, name)?))
}
