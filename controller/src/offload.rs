//! Work that may take long, on another thread than the controller's: that one has to hear and send heartbeats meanwhile.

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
        // A receiver that is gone no longer wants to know.
        let _ = sender.send(work());
    };
    start(Box::new(job));
    receiver.await.map_err(|_| io::Error::other("the thread died"))
}
