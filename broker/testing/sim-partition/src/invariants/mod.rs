//! What must hold after every step. One file each; the names are those that a failing run prints.
//!
//! Three more are checked where they can be seen: `converges` at the end of a run, `scrubs` before a fault, and `starts` whenever a broker opens its log.
//!
//! The main invariant: with `min.insync.replicas` = m, acknowledged records survive m-1 simultaneous crashes or power
//! cuts. A broker counts as failed until it is back in sync. With `flush.messages=1`, acknowledged records survive any
//! number of such failures.
//!
//! # What `DeleteRecords` changes
//!
//! The invariants allow records removed by `DeleteRecords` to reappear after a crash or an election, provided they were
//! once committed.
//!
//! After all of an idempotent producer's records are deleted, a replica may forget the producer's sequence number. As
//! the leader, this replica accepts the producer's next batch with any sequence number. So the invariants allow that
//! one batch to repeat or skip records.
//!
//! A leader may know a producer, but not recognise one of its retried batches as a duplicate. It then rejects the retry
//! as out of sequence. The invariants allow a permanent rejection in only three cases:
//!
//! * the leader had forgotten the producer, and has since accepted another of its batches;
//! * the retried batch was deleted, or has been uploaded to remote storage;
//! * the log was reopened or truncated, and the retried batch is more than 16 MiB (or `segment.bytes`, if less) before
//!   the active segment.

mod committed;
mod consumer;
mod deleted;
mod elections;
mod flushed;
mod maximal;
mod survives;
mod terms;
mod tiered;

use milena_protocol::Offset;

use crate::broker::Broker;
use crate::controller::Controller;
use crate::world::{BROKERS, World};

/// An invariant that does not hold.
#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) invariant: &'static str,
    pub(crate) text: String,
}

/// What the checks remember from one step to the next.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// How far each broker's log is equal to what was committed. Grows with the log, so that a step costs what it changed.
    agreed: [Offset; BROKERS],
    healings: u32,
    committed: committed::Committed,
    elections: elections::Elections,
}

impl Invariants {
    pub(crate) fn check(
        &mut self,
        world: &mut World,
        controller: &mut Controller,
        brokers: &mut [Broker],
    ) -> Result<(), Violation> {
        let named = |invariant| move |text| Violation { invariant, text };
        let has_news = !controller.news.is_empty();
        for image in std::mem::take(&mut controller.news) {
            self.elections.check(&image, brokers).map_err(named("elections"))?;
            world.history.note_leader(&image);
        }
        if world.profile.is_tiered {
            tiered::check(world, controller, brokers).map_err(named("tiered"))?;
        }
        self.committed.check(&mut world.history, brokers, &mut self.agreed).map_err(named("committed"))?;
        // It reads whole logs, so it runs only when a replica may have healed, joined the in-sync ones or become the leader.
        if std::mem::replace(&mut self.healings, world.history.healings) < world.history.healings || has_news {
            deleted::check(&world.history, brokers, &self.agreed).map_err(named("deleted"))?;
        }
        survives::check(&mut world.history, controller, brokers, &self.agreed).map_err(named("survives"))?;
        maximal::check(controller, brokers).map_err(named("maximal"))?;
        terms::check(&world.history, brokers).map_err(named("terms"))?;
        flushed::check(&world.profile, brokers).map_err(named("flushed"))?;
        consumer::check(&mut world.history).map_err(named("consumer"))
    }
}
