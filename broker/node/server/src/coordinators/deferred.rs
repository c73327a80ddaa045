//! A response that is ready now, or later.

use std::future::Future;
use std::pin::Pin;

/// A coordinator's response, which may have to wait.
pub enum Deferred<T> {
    /// The response can be sent at once.
    Now(T),
    /// The request is decided. Its response waits for replicas, a disk or other members.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T: Send + 'static> Deferred<T> {
    /// Converts the response, once it is ready.
    pub fn map<U: Send + 'static>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Deferred<U> {
        match self {
            Self::Now(response) => Deferred::Now(convert(response)),
            Self::Later(response) => Deferred::Later(Box::pin(async move { convert(response.await) })),
        }
    }

    /// Waits for the response.
    pub async fn wait(self) -> T {
        match self {
            Self::Now(response) => response,
            Self::Later(response) => response.await,
        }
    }
}
