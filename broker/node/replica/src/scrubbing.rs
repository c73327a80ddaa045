//! Replicas prove that they are equal, and heal each other. `docs/decisions/0016-scrubbing.md` has the rules.
//!
//! ```text
//! schedule   when a leader has a partition verified, and the note that outlives a restart
//! verify     a leader's pass over a partition: compare, let replicas heal, check the tier
//! proof      an old replica compares its log with a new one before it is deleted
//! compare    one range on several replicas, until they are equal or surely different
//! serve      what a replica does for those who ask        api, jobs, reading
//! heal       a replica mends its own damage
//! ```
//!
//! Reads happen on threads of low priority, without the append lock. Below `milena.version` 5 nothing here sends a request.

mod api;
mod compare;
mod heal;
mod jobs;
mod objects;
mod proof;
mod reading;
mod schedule;
mod scrubber;
mod serve;
mod verify;

use std::sync::Arc;

use tokio::sync::watch;

pub(crate) use objects::LocalCopy;
pub use scrubber::Scrubber;

/// Runs until `stop` turns true. Owned by `Broker`.
pub async fn run(scrubber: Arc<Scrubber>, mut stop: watch::Receiver<bool>) {
    scrubber.read_note();
    let work = async {
        tokio::join!(biased; scrubber.keep_schedule(), scrubber.keep_note(), scrubber.keep_healing(), scrubber.keep_proving());
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = Box::pin(work) => {}
    }

    // The logs are closed when this ends, so a mending must have removed its files.
    scrubber.stopping.send_replace(true);
    drop(scrubber.healing.lock().await);
    scrubber.jobs.abort_all();
    scrubber.verifications.abort_all();
    scrubber.write_note().await;
}
