//! Code that the stores of S3, Google and Azure share. They write an object with one PUT, and read it with one GET.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt as _};
use ureq::http::Uri;

use super::http::{BytesMax, classified};
use super::{Backend, Failure, StoreError};

/// Maximum failures in one removal. A store that fails this often probably refuses all objects.
pub(super) const DELETE_FAILURES_MAX: usize = 10;

/// A store that `object_store` has a client for.
pub(super) trait Bucket: Send + Sync + Debug {
    /// The default is for stores that need a request for each object. Each may then take more than half a second.
    const DELETES_MAX: usize = 50;
    /// The code that a 404 must have to mean a missing object. The default accepts any, because some servers send none.
    const MISSING_CODE: &'static str = "";

    fn client(&self) -> &dyn ObjectStore;
    fn remove(&self, names: &[String]) -> Result<(), StoreError>;
}

impl<T: Bucket> Backend for T {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        run(async { self.client().put(&Path::parse(name)?, bytes.into()).await.map(drop) }).map_err(checked::<T>)
    }

    fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes, StoreError> {
        let mut options = GetOptions::default();
        options.extensions.insert(BytesMax(bytes_max));
        run(async { self.client().get_opts(&Path::parse(name)?, options).await?.bytes().await }).map_err(checked::<T>)
    }

    fn size(&self, name: &str, bytes_max: u64) -> Result<u64, StoreError> {
        match run(async { Ok(self.client().head(&Path::parse(name)?).await?.size) }) {
            // The response to HEAD has no body, so it does not distinguish a missing object from a missing bucket.
            Err(error) if error.kind != Failure::NoResponse => Ok(Backend::get(self, name, bytes_max)?.len() as u64),
            size => size,
        }
    }

    fn list(&self, prefix: &str, visit: &mut dyn FnMut(&str, u64) -> bool) -> Result<(), StoreError> {
        run(async {
            let mut objects = self.client().list(Some(&Path::parse(prefix)?));
            while let Some(object) = objects.try_next().await? {
                if object.location.as_ref().strip_prefix(prefix).is_some_and(|name| !visit(name, object.size)) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.remove(names)
    }

    fn deletes_max(&self) -> usize {
        T::DELETES_MAX
    }
}

/// Turns a 404 without [`Bucket::MISSING_CODE`] into another failure, so that callers do not count the object as lost or removed.
pub(super) fn checked<T: Bucket>(error: StoreError) -> StoreError {
    let is_unproven = error.kind == Failure::NotFound && !error.message.contains(T::MISSING_CODE);
    if is_unproven { Failure::Other.because(error) } else { error }
}

/// Removes each object with its own request, and returns the first failure. A missing object is not a failure. Stops
/// after [`DELETE_FAILURES_MAX`] failures.
pub(super) fn remove_each(names: &[String], remove: impl Fn(&str) -> Result<(), StoreError>) -> Result<(), StoreError> {
    let errors = names.iter().filter_map(|name| remove(name).err()).filter(|error| error.kind != Failure::NotFound);
    errors.take(DELETE_FAILURES_MAX).reduce(|first, _| first).map_or(Ok(()), Err)
}

/// Runs a request on this thread. Only the pauses between its attempts need a runtime.
pub(super) fn run<T>(request: impl Future<Output = object_store::Result<T>>) -> Result<T, StoreError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.map_err(|error| Failure::Other.because(error))?.block_on(request).map_err(|error| explained(&error))
}

/// Wraps an error of our providers of credentials, so that [`explained`] finds it again.
pub(super) fn of_credentials(error: StoreError) -> object_store::Error {
    object_store::Error::Generic { store: "credentials", source: Box::new(error) }
}

pub(super) fn explained(error: &object_store::Error) -> StoreError {
    if let object_store::Error::Generic { source, .. } = error
        && let Some(ours) = source.downcast_ref::<StoreError>()
    {
        return ours.clone();
    }
    classified(&error.to_string(), matches!(error, object_store::Error::NotFound { .. }))
}

/// The value of a variable, unless it is empty.
pub(super) fn variable<'a>(environment: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    environment.get(name).map(String::as_str).filter(|value| !value.is_empty())
}

/// Whether a name can be part of a host or a path as it is.
pub(super) fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// A URL for HTTP or HTTPS without user, query and fragment.
pub(super) fn plain_url(text: &str) -> Option<Uri> {
    let parsed = text.parse::<Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    // The library panics at a URL that its own parser refuses.
    parsed.filter(|_| url::Url::parse(text).is_ok() && !text.contains(['@', '?', '#']))
}
