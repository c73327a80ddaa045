//! An answer that is there, or one that waits for something.

use std::future::Future;
use std::pin::Pin;

/// What a coordinator says.
pub enum Answer<T> {
    /// It may leave at once.
    Now(T),
    /// The state has changed; the answer waits for replicas, a disk or other members.
    Later(Pin<Box<dyn Future<Output = T> + Send>>),
}

impl<T: Send + 'static> Answer<T> {
    /// The same answer in another form.
    pub fn map<U: Send + 'static>(self, form: impl FnOnce(T) -> U + Send + 'static) -> Answer<U> {
        match self {
            Self::Now(answer) => Answer::Now(form(answer)),
            Self::Later(answer) => Answer::Later(Box::pin(async move { form(answer.await) })),
        }
    }

    /// Waits for it.
    pub async fn settled(self) -> T {
        match self {
            Self::Now(answer) => answer,
            Self::Later(answer) => answer.await,
        }
    }
}
