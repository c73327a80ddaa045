//! An answer that is there, or one that waits for something.

use std::future::Future;
use std::pin::Pin;

/// What a coordinator says.
pub enum Deferred<T> {
    /// It may leave at once.
    Now(T),
    /// The state has changed; the answer waits for replicas, a disk or other members.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T: Send + 'static> Deferred<T> {
    /// The same answer in another form.
    pub fn map<U: Send + 'static>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Deferred<U> {
        match self {
            Self::Now(response) => Deferred::Now(convert(response)),
            Self::Later(response) => Deferred::Later(Box::pin(async move { convert(response.await) })),
        }
    }

    /// Waits for it.
    pub async fn wait(self) -> T {
        match self {
            Self::Now(response) => response,
            Self::Later(response) => response.await,
        }
    }
}
