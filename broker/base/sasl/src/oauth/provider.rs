//! The token that a client gets from an identity provider, by the client credentials grant (RFC 6749), or from a file.
//!
//! Source: `OAuthBearerLoginCallbackHandler`, `ClientCredentialsJwtRetriever`.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::Value;

use super::jwt::Jwt;
use super::{Endpoint, Failure};
use crate::jaas::Modules;
use crate::mechanism::Mechanism::OAuthBearer;
use crate::secret::Secret;
use crate::settings::{ConfigError, Settings};

pub(crate) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
const RETRIEVERS: [&str; 3] = [
    "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.ClientCredentialsJwtRetriever",
    "org.apache.kafka.common.security.oauthbearer.FileJwtRetriever",
];
/// The pause after a failed token request.
const RETRY_MS: i64 = 1_000;

/// Holds a login's current token. The caller fetches new tokens and passes them to [`take`](Self::take).
#[derive(Debug)]
pub struct Provider {
    /// Where tokens are issued.
    pub endpoint: Endpoint,
    /// The first pause before a request is repeated.
    pub backoff: Duration,
    /// The time for all repetitions.
    pub backoff_max: Duration,
    /// The `Authorization` header and the body of the token request; `None` if the token comes from a file.
    request: Option<(Secret, String)>,
    extensions: BTreeMap<String, Secret>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    token: Secret,
    expiry_ms: i64,
    next_fetch_ms: i64,
    is_fetching: bool,
    failure: Option<Failure>,
}

/// Whether a new token must be fetched for an authentication.
#[derive(Debug, PartialEq, Eq)]
pub enum Need {
    /// The current token is valid.
    Nothing,
    /// The current token is still valid, but four fifths of its lifetime are over.
    Soon,
    /// There is no valid token.
    Now,
    /// There is no valid token, and a fetch is in progress.
    Wait,
    /// There is no valid token, and the last fetch has failed for this reason.
    Failed(Failure),
}

impl Provider {
    pub(crate) fn configure(settings: Settings<'_>, modules: &Modules) -> Result<Self, ConfigError> {
        if let Some(class) = settings.text(RETRIEVER).filter(|class| !RETRIEVERS.contains(class)) {
            return Err(ConfigError(format!(
                "{RETRIEVER}={class} is not supported: use a client secret or a token file"
            )));
        }
        let missing = |key: &str| ConfigError(format!("getting a token from an identity provider needs {key}"));
        let endpoint = Endpoint::new(URL, settings.text(URL).ok_or_else(|| missing(URL))?, modules);
        let is_encoded = settings.number("sasl.oauthbearer.header.urlencode", false)?;
        let value = |key: &str, option: &str| {
            let value = settings.text(key).or_else(|| modules.option(OAuthBearer, option));
            let value = value.ok_or_else(|| missing(&format!("{key}, or the JAAS option {option}")))?.trim();
            Ok::<_, ConfigError>(if is_encoded { url_encoded(value) } else { value.to_owned() })
        };
        let mut request = None;
        if endpoint.path().is_none() {
            let id = value("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
            let secret = value("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
            let scope = value("sasl.oauthbearer.scope", "scope").map(|scope| format!("&scope={scope}"));
            request =
                Some((basic(&id, &secret), format!("grant_type=client_credentials{}", scope.unwrap_or_default())));
        }
        Self::new(endpoint, request, modules.with_prefix(OAuthBearer, "extension_"), settings)
    }

    pub(super) fn new(
        endpoint: Endpoint,
        request: Option<(Secret, String)>,
        extensions: BTreeMap<String, Secret>,
        settings: Settings<'_>,
    ) -> Result<Self, ConfigError> {
        let backoff = Duration::from_millis(settings.number("sasl.login.retry.backoff.ms", 100)?.max(1));
        let backoff_max = Duration::from_millis(settings.number("sasl.login.retry.backoff.max.ms", 10_000)?);
        Ok(Self { endpoint, backoff, backoff_max, request, extensions, state: Mutex::default() })
    }

    /// Returns the `Authorization` header and the body of the token request.
    pub fn request(&self) -> Option<(&str, &str)> {
        self.request.as_ref().map(|(authorization, form)| (authorization.expose(), form.as_str()))
    }

    /// Decides whether the caller must fetch a token before it authenticates.
    pub fn need(&self, now_ms: i64) -> Need {
        let mut state = self.state();
        let is_valid = now_ms < state.expiry_ms;
        if !state.is_fetching && now_ms >= state.next_fetch_ms {
            state.is_fetching = true;
            return if is_valid { Need::Soon } else { Need::Now };
        }
        if is_valid {
            Need::Nothing
        } else {
            state.failure.clone().filter(|_| !state.is_fetching).map_or(Need::Wait, Need::Failed)
        }
    }

    /// Stores the outcome of a fetch. After an error the old token stays. For a login that never had a token the error
    /// is not retriable, as in Kafka's client at its startup.
    pub fn take(&self, fetched: Result<Vec<u8>, Failure>, now_ms: i64) -> Result<(), Failure> {
        // A token file may be empty while it is replaced.
        let unreadable = |reason: &str| Failure { reason: reason.to_owned(), is_retriable: true };
        match fetched.and_then(|response| self.read(&response).map_err(unreadable)) {
            Ok((token, expiry_ms)) => {
                let next_fetch_ms = expiry_ms.saturating_sub(expiry_ms.saturating_sub(now_ms) / 5);
                *self.state() = State { token, expiry_ms, next_fetch_ms, ..State::default() };
                Ok(())
            }
            Err(Failure { reason, is_retriable }) => {
                let mut state = self.state();
                (state.is_fetching, state.next_fetch_ms) = (false, now_ms + RETRY_MS);
                let reason = format!("cannot get a token from {}: {reason}", self.endpoint.setting);
                let is_retriable = is_retriable && !state.token.expose().is_empty();
                Err(state.failure.insert(Failure { reason, is_retriable }).clone())
            }
        }
    }

    /// The client's first message.
    pub(crate) fn message(&self) -> String {
        let extensions = self.extensions.iter().map(|(name, value)| format!("{name}={}", value.expose()));
        let parts: Vec<String> = std::iter::once(self.state().token.expose().to_owned()).chain(extensions).collect();
        super::message(&parts.join("\x01"))
    }

    /// The token in a response or a file, and its expiry.
    fn read(&self, response: &[u8]) -> Result<(Secret, i64), &'static str> {
        let json: Value = serde_json::from_slice(response).unwrap_or_default();
        let token = match self.request {
            Some(_) => json["access_token"].as_str().or(json["id_token"].as_str()),
            None => str::from_utf8(response).ok(),
        };
        let token = token.ok_or("the response has no access_token")?.trim();
        let expiry_ms = Jwt::parse(token).and_then(|jwt| jwt.time_ms("exp")).map_err(|rejection| rejection.reason)?;
        Ok((Secret::new(token), expiry_ms.ok_or("the token has no expiry")?))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The value of an `Authorization` header.
pub(super) fn basic(id: &str, secret: &str) -> Secret {
    Secret::new(&format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}"))))
}

pub(super) fn url_encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
