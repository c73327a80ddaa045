//! Work that outlasts a request. The first request begins it, and later ones with the same id wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

/// How long a request waits for its job. The request timeouts of brokers and clients are longer.
const WAIT: Duration = Duration::from_secs(10);
/// Work that no request has waited for in this time is dropped.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const JOBS_MAX: usize = 1_000;

/// Why no work was begun.
#[derive(Debug, thiserror::Error)]
#[error("the broker is shutting down, or has too many verification and repair jobs")]
pub(super) struct Busy;

#[derive(Debug)]
pub(super) struct Jobs<T> {
    /// `None` once the broker stops.
    jobs: Mutex<Option<BTreeMap<u64, Job<T>>>>,
}

#[derive(Debug, Clone)]
struct Job<T> {
    outcome: watch::Receiver<Option<T>>,
    requested: Arc<Notify>,
    task: AbortHandle,
}

impl<T: Clone + Send + Sync + 'static> Jobs<T> {
    pub(super) fn new() -> Self {
        Self { jobs: Mutex::new(Some(BTreeMap::new())) }
    }

    /// Starts `work`, unless a job with this id exists, and waits for it. Returns `None` if the job is still running.
    /// Cancel-safe.
    pub(super) async fn wait(
        &self,
        id: u64,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<Option<T>, Busy> {
        self.wait_for(id, self.find_or_begin(id, work)?).await
    }

    /// As [`Jobs::wait`], for an existing job. The outer `None` means that no job has this id. Cancel-safe.
    pub(super) async fn wait_if_begun(&self, id: u64) -> Option<Option<T>> {
        let job = self.jobs.lock().as_ref()?.get(&id)?.clone();
        self.wait_for(id, job).await.ok()
    }

    async fn wait_for(&self, id: u64, mut job: Job<T>) -> Result<Option<T>, Busy> {
        job.requested.notify_one();
        let Ok(outcome) = timeout(WAIT, job.outcome.wait_for(Option::is_some)).await else { return Ok(None) };
        job.task.abort();
        self.jobs.lock().as_mut().and_then(|jobs| jobs.remove(&id));
        outcome.map(|outcome| outcome.clone()).map_err(|_| Busy)
    }

    fn find_or_begin(&self, id: u64, work: impl Future<Output = T> + Send + 'static) -> Result<Job<T>, Busy> {
        let mut jobs = self.jobs.lock();
        let jobs = jobs.as_mut().ok_or(Busy)?;
        jobs.retain(|_, job| !job.task.is_finished());
        if let Some(job) = jobs.get(&id) {
            return Ok(job.clone());
        }
        if jobs.len() >= JOBS_MAX {
            return Err(Busy);
        }

        let ((done, outcome), requested) = (watch::channel(None), Arc::new(Notify::new()));
        let requests = Arc::clone(&requested);
        let task = tokio::spawn(async move {
            let work = async {
                done.send_replace(Some(work.await));
                // The outcome stays for the next request.
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = work => {}
                () = async { while timeout(IDLE_TIMEOUT, requests.notified()).await.is_ok() {} } => {}
            }
        });
        Ok(jobs.entry(id).or_insert(Job { outcome, requested, task: task.abort_handle() }).clone())
    }

    pub(super) fn abort_all(&self) {
        self.jobs.lock().take().into_iter().flatten().for_each(|(_, job)| job.task.abort());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    async fn after(seconds: u64, outcome: i32) -> i32 {
        sleep(Duration::from_secs(seconds)).await;
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn work_goes_on_while_requests_wait_for_it() {
        let jobs = Jobs::new();
        assert_eq!(jobs.wait(1, after(95, 1)).await.unwrap(), None);
        for _ in 0..8 {
            assert_eq!(jobs.wait(1, after(0, 2)).await.unwrap(), None);
        }
        assert_eq!(jobs.wait(1, after(0, 2)).await.unwrap(), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn work_without_requests_is_dropped() {
        let jobs = Jobs::new();
        assert_eq!(jobs.wait(1, after(1_000, 1)).await.unwrap(), None);
        sleep(IDLE_TIMEOUT).await;
        assert_eq!(jobs.wait(1, after(0, 2)).await.unwrap(), Some(2));
    }
}
