//! Replicas compare their logs, and repair each other. `docs/internals/decisions/0016-scrubbing.md` has the rules.
//!
//! ```text
//! schedule   when a leader verifies each partition, and the file that stores its progress
//! verify     a leader's pass over a partition: compare, request repairs, check the tier
//! old_logs   an old replica compares its log with a new one before it is deleted
//! compare    compares one range on several replicas, until they are equal or certainly different
//! serve      serves ReplicaCheck requests, with api, jobs and reading
//! repair     a replica copies a range, is rebuilt, or declares records lost
//! recovery   the plan for a partition that waits for an operator, and its steps; kafka_commands in a joined broker
//! condition  describes a replica's log for such a plan
//! ```
//!
//! Reads happen on threads of low priority, without the append lock. A joined broker sends no requests.

mod api;
mod compare;
mod condition;
mod jobs;
mod kafka_commands;
mod objects;
mod old_logs;
mod reading;
mod recovery;
mod repair;
mod schedule;
mod scrubber;
mod serve;
mod verify;

use std::sync::Arc;

use tokio::sync::watch;

pub use milena_integrity::recovery::api as recovery_api;
pub(crate) use objects::LocalCopy;
pub use scrubber::Scrubber;

/// Runs until `stop` turns true. Owned by `Broker`.
pub async fn run(scrubber: Arc<Scrubber>, mut stop: watch::Receiver<bool>) {
    scrubber.read_note();
    let work = async {
        tokio::join!(biased; scrubber.keep_schedule(), scrubber.keep_note(), scrubber.keep_integrity(), scrubber.keep_repairing(), scrubber.keep_checking());
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = Box::pin(work) => {}
    }

    // The logs are closed when this ends, so each repair must have removed its files.
    scrubber.stopping.send_replace(true);
    drop(scrubber.repairs.running.write().await);
    scrubber.jobs.abort_all();
    scrubber.verifications.abort_all();
    scrubber.recoveries.abort_all();
    scrubber.write_note().await;
}
