//! The part of a metadata change that needs a partition's append lock or its disk.
//!
//! Each partition does this work in its own task. The metadata change waits for the tasks as long as they make
//! progress, and never waits for a hung log dir. A late task ends when its disk responds.

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Replicas;
use super::partition::Partition;

/// A metadata change stops waiting if no partition finishes within this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until all tasks have ended, or none has ended for [`PROGRESS_TIMEOUT`].
pub(super) async fn join_unless_stuck(tasks: &mut JoinSet<()>) {
    while let Ok(Some(_)) = timeout(PROGRESS_TIMEOUT, tasks.join_next()).await {}
}

impl Replicas {
    /// Runs `work` for each partition, and waits for those that are not stuck.
    pub(super) async fn unless_stuck<F>(&self, partitions: Vec<Arc<Partition>>, work: impl Fn(Arc<Partition>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (mut awaited, mut late) = (JoinSet::new(), JoinSet::new());
        for partition in partitions {
            let tasks = if partition.progress().hangs() { &mut late } else { &mut awaited };
            tasks.spawn(self.on_disk_thread(partition.log_dir(), work(partition)));
        }
        join_unless_stuck(&mut awaited).await;

        for mut tasks in [awaited, late].into_iter().filter(|tasks| !tasks.is_empty()) {
            let host = Arc::clone(&self.host);
            tokio::spawn(async move {
                while tasks.join_next().await.is_some() {
                    host.following.wake();
                    host.unreported.add_all();
                    host.caught_up.send_replace(());
                }
            });
        }
    }

    /// Runs `work` on a blocking thread until it has to wait, and then as a task. Usually the append lock is free, so
    /// the work ends on that thread. A task would hand over its runtime thread for each partition, which starts a new
    /// thread on a busy machine.
    fn on_disk_thread<F>(&self, log_dir: usize, work: F) -> impl Future<Output = ()> + use<F>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (threads, mut work) = (Arc::clone(&self.threads), Box::pin(work));
        let begin = move || work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending().then_some(work);
        async move {
            let rest = crate::env::spawn_blocking(threads[log_dir].permit().await, begin).await;
            if let Ok(Some(rest)) = rest {
                rest.await;
            }
        }
    }

    /// Lets the partitions apply their pending metadata and configuration.
    pub(super) async fn catch_up(&self, partitions: Vec<Arc<Partition>>) {
        self.unless_stuck(partitions, |partition| async move { partition.catch_up().await }).await;
    }
}
