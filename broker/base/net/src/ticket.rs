//! Gets Kerberos tickets on a separate thread, because the library blocks while it contacts the KDC.

use std::sync::Arc;
use std::{io, thread};

use milena_sasl::kerberos::{Initiator, Ticket};
use tokio::sync::{Semaphore, oneshot};

/// One call at a time: connections share a login, and a silent KDC holds only one thread.
static TURN: Semaphore = Semaphore::const_new(1);

/// Returns the ticket for a connection to `host`, or the Kerberos error. A cancelled call continues in the background,
/// and leaves its ticket in the cache for the next call.
pub(crate) async fn get(initiator: &Arc<Initiator>, host: &str) -> io::Result<Result<Ticket, String>> {
    let turn = TURN.acquire().await.map_err(io::Error::other)?;
    let (initiator, host) = (Arc::clone(initiator), host.to_owned());
    let (sender, outcome) = oneshot::channel();

    // Not `spawn_blocking`: a runtime that shuts down would wait for the KDC.
    thread::Builder::new().name("kerberos".to_owned()).spawn(move || {
        _ = sender.send(initiator.ticket(&host));
        drop(turn);
    })?;
    outcome.await.map_err(io::Error::other)
}
