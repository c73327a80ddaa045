//! Access tokens from a metadata service or from Microsoft's token service.
//!
//! The providers of `object_store` are not used. They read the process's environment and home directory, fall back to other
//! addresses, and panic at some answers. This one asks exactly one address, and no error repeats a token.

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use object_store::CredentialProvider;
use serde_json::Value;
use tokio::sync::Mutex;
use ureq::http::Request;

use super::bucket::of_credentials;
use super::http::Http;
use super::{Failure, StoreError};

/// A token is used for half of its lifetime, and at most for this long.
const USE_MAX: Duration = Duration::from_mins(30);
/// Maximum size of a file with a key or a token.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Makes the body of a request for a token.
pub(super) type Form = Box<dyn Fn() -> Result<String, StoreError> + Send + Sync>;

pub(super) struct Tokens<T> {
    http: Http,
    request: Request<()>,
    form: Form,
    credential_of: fn(String) -> T,
    /// The last token, and when to renew it.
    last: Mutex<Option<(Arc<T>, Instant)>>,
}

impl<T> Tokens<T> {
    pub(super) fn new(http: Http, request: Request<()>, form: Form, credential_of: fn(String) -> T) -> Self {
        Self { http, request, form, credential_of, last: Mutex::new(None) }
    }

    fn fetch(&self) -> Result<(Arc<T>, Instant), StoreError> {
        let answer = self.http.send(&self.request, (self.form)()?.as_bytes()).map_err(|error| {
            // A 404 means an unknown identity here, and must not pass for a missing object.
            let is_refusal = error.kind == Failure::NotFound || error.message.contains("[400 ");
            let kind = if is_refusal { Failure::Denied } else { error.kind };
            kind.because(format_args!("cannot get a token: {error}"))
        })?;
        let (token, lifetime) = parse(&answer).ok_or_else(|| {
            Failure::Other.because("cannot get a token: the answer has no valid access_token and expires_in")
        })?;
        Ok((Arc::new((self.credential_of)(token)), Instant::now() + USE_MAX.min(lifetime / 2)))
    }
}

impl<T> fmt::Debug for Tokens<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Tokens")
    }
}

impl<T: Send + Sync + 'static> CredentialProvider for Tokens<T> {
    type Credential = T;

    fn get_credential<'this: 'call, 'call>(&'this self) -> BoxFuture<'call, object_store::Result<Arc<T>>> {
        Box::pin(async move {
            let mut last = self.last.lock().await;
            let current = match last.take().filter(|(_, renew_at)| Instant::now() < *renew_at) {
                Some(current) => current,
                None => self.fetch().map_err(of_credentials)?,
            };
            Ok(Arc::clone(&last.insert(current).0))
        })
    }
}

/// The `access_token` of a JSON object, if it can be part of a header.
pub(super) fn access_token(json: &Value) -> Option<&str> {
    json["access_token"].as_str().filter(|token| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Reads a file with a key or a token. The error has no path, because a misplaced secret may stand there.
pub(super) fn read_secret(path: &Path) -> Result<String, StoreError> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| Failure::Denied.because(format_args!("cannot read the file with the credentials: {error}")))?;
    Ok(text)
}

fn parse(answer: &[u8]) -> Option<(String, Duration)> {
    let json: Value = serde_json::from_slice(answer).ok()?;
    // Azure's metadata service writes the number as a string.
    let seconds = json["expires_in"].as_u64().or_else(|| json["expires_in"].as_str()?.parse().ok())?;
    Some((access_token(&json)?.to_owned(), Duration::from_secs(seconds)))
}
