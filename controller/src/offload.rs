//! Runs slow work on another thread, because the controller's thread must keep sending and receiving heartbeats.

use std::io;

use milena_storage::env::DiskJob;
use tokio::sync::oneshot;

/// Runs work on the thread that `start` chooses.
///
/// # Errors
/// The thread died.
pub(crate) async fn offload<T: Send + 'static>(
    start: impl FnOnce(DiskJob),
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let job = move || {
        // The caller may have stopped waiting.
        let _ = sender.send(work());
    };
    start(Box::new(job));
    receiver.await.map_err(|_| io::Error::other("the thread died"))
}
