//! Access tokens from a metadata service or from Microsoft's token service.
//!
//! The providers of `object_store` are not used. They read the process's environment and home directory, fall back to
//! other addresses, and panic at some responses. This provider contacts exactly one address, and its errors contain no
//! token.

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

/// A token's lifetime is capped at this value. A token is renewed after half of its lifetime.
const LIFETIME_MAX: Duration = Duration::from_hours(1);
/// Pause after a failed renewal. It is longer than a request that hangs.
const RENEWAL_PAUSE: Duration = Duration::from_mins(1);
/// Maximum size of a file with a key or a token.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Makes the body of a request for a token.
pub(super) type Form = Box<dyn Fn() -> Result<String, StoreError> + Send + Sync>;

pub(super) struct Tokens<T> {
    http: Http,
    request: Request<()>,
    form: Form,
    credential_of: fn(String) -> T,
    last: Mutex<Option<Token<T>>>,
}

struct Token<T> {
    credential: Arc<T>,
    renew_at: Instant,
    expires_at: Instant,
}

impl<T> Tokens<T> {
    pub(super) fn new(http: Http, request: Request<()>, form: Form, credential_of: fn(String) -> T) -> Self {
        Self { http, request, form, credential_of, last: Mutex::new(None) }
    }

    /// Renews `last` when it is due. A token that is still valid is kept during an outage of the service, but not if
    /// the service denies the renewal.
    fn current(&self, last: &mut Option<Token<T>>, now: Instant) -> Result<Arc<T>, StoreError> {
        let token = match last.take() {
            Some(token) if now < token.renew_at => token,
            old => self.fetch(now).or_else(|error| {
                let old = old.filter(|old| error.kind != Failure::Denied && now + 2 * RENEWAL_PAUSE < old.expires_at);
                old.map(|old| Token { renew_at: now + RENEWAL_PAUSE, ..old }).ok_or(error)
            })?,
        };
        Ok(Arc::clone(&last.insert(token).credential))
    }

    fn fetch(&self, now: Instant) -> Result<Token<T>, StoreError> {
        let body = self.http.send(&self.request, (self.form)()?.as_bytes()).map_err(|error| {
            // A 404 means an unknown identity here, and must not be mistaken for a missing object.
            let is_denied = error.kind == Failure::NotFound || error.message.contains("[400 ");
            let kind = if is_denied { Failure::Denied } else { error.kind };
            kind.because(format_args!("cannot get a token: {error}"))
        })?;
        let (token, lifetime) = parse(&body).ok_or_else(|| {
            Failure::Other.because("cannot get a token: the response has no valid access_token and expires_in")
        })?;
        let (credential, lifetime) = (Arc::new((self.credential_of)(token)), lifetime.min(LIFETIME_MAX));
        Ok(Token { credential, renew_at: now + lifetime / 2, expires_at: now + lifetime })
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
            self.current(&mut last, Instant::now()).map_err(of_credentials)
        })
    }
}

/// The `access_token` of a JSON object, if it can be part of a header.
pub(super) fn access_token(json: &Value) -> Option<&str> {
    json["access_token"].as_str().filter(|token| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// Reads a file with a key or a token. The error has no path, because the path may be a misplaced secret.
pub(super) fn read_secret(path: &Path) -> Result<String, StoreError> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| Failure::Denied.because(format_args!("cannot read the file with the credentials: {error}")))?;
    Ok(text)
}

fn parse(body: &[u8]) -> Option<(String, Duration)> {
    let json: Value = serde_json::from_slice(body).ok()?;
    // Azure's metadata service writes the number as a string.
    let seconds = json["expires_in"].as_u64().or_else(|| json["expires_in"].as_str()?.parse().ok())?;
    Some((access_token(&json)?.to_owned(), Duration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::Mock;

    const TOKEN: (u16, &str) = (200, r#"{"access_token": "a", "expires_in": 3600}"#);

    /// Requests a token at each of these minutes, and checks that the service has sent all of its responses.
    fn failures(responses: &[(u16, &str)], minutes: &[u64]) -> Vec<Option<Failure>> {
        let service = Mock::start(responses);
        let request = Request::get(service.url()).body(()).unwrap();
        let tokens = Tokens::new(Http::new(None, None), request, Box::new(|| Ok(String::new())), |token| token);
        let (start, mut last) = (Instant::now(), None);

        let outcomes = minutes.iter().map(|minute| tokens.current(&mut last, start + Duration::from_mins(*minute)));
        let failures = outcomes.map(|outcome| outcome.err().map(|error| error.kind)).collect();
        assert_eq!(service.requests().len(), responses.len());
        failures
    }

    /// One failed renewal stopped all reads and uploads, although the token was valid for another half hour.
    #[test]
    fn a_valid_token_outlasts_an_outage_of_the_service() {
        let responses = [TOKEN, (410, ""), (410, ""), TOKEN];
        assert_eq!(failures(&responses, &[0, 31, 31, 59, 59]), [None, None, None, Some(Failure::Other), None]);
    }

    #[test]
    fn a_refusal_ends_the_use_of_a_token() {
        assert_eq!(failures(&[TOKEN, (401, "")], &[0, 29, 31]), [None, None, Some(Failure::Denied)]);
    }
}
