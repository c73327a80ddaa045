//! Keeps the token of a login current. The [`Provider`] decides; this module fetches and waits.

use std::sync::Arc;
use std::time::Duration;

use milena_sasl::oauth::{Failure, Need, Provider};
use milena_utils::Backoff;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::identity_provider::{fetch, now_ms};

/// How often to check whether another connection's fetch has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Fetches a token if one is due. The caller waits only if there is no valid token.
pub(crate) async fn renew(provider: &Arc<Provider>) -> Result<(), Failure> {
    loop {
        // A task does the work, so that the provider gets the outcome even if the caller is cancelled.
        let start = || tokio::spawn(fetch_token(Arc::clone(provider)));
        match provider.need(now_ms()) {
            Need::Nothing => return Ok(()),
            Need::Soon => {
                start();
                return Ok(());
            }
            Need::Now => return start().await.unwrap_or_else(|error| Err(retriable(&error))),
            Need::Wait => sleep(POLL_INTERVAL).await,
            Need::Failed(failure) => return Err(failure),
        }
    }
}

/// Retries with growing pauses until `sasl.login.retry.backoff.max.ms` has passed. A file is read only once.
async fn fetch_token(provider: Arc<Provider>) -> Result<(), Failure> {
    let began = Instant::now();
    let mut backoff = Backoff::new(provider.backoff, provider.backoff_max);
    loop {
        let task_provider = Arc::clone(&provider);
        let fetched = spawn_blocking(move || {
            let fetched = fetch(&task_provider.endpoint, task_provider.request());
            fetched.map_err(|error| error.downcast_ref().cloned().unwrap_or_else(|| retriable(&error)))
        });
        let fetched = fetched.await.unwrap_or_else(|error| Err(retriable(&error)));
        let left = provider.backoff_max.saturating_sub(began.elapsed());
        let is_retriable = fetched.as_ref().is_err_and(|failure| failure.is_retriable);
        if !is_retriable || left.is_zero() || provider.endpoint.path().is_some() {
            return provider.take(fetched, now_ms());
        }
        sleep(backoff.next_pause().min(left)).await;
    }
}

fn retriable(error: &dyn ToString) -> Failure {
    Failure { reason: error.to_string(), is_retriable: true }
}
