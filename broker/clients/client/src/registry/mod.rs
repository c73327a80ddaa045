//! A client of any schema registry that has Confluent's REST API.
//!
//! Requests go only to the configured addresses: no redirect is followed. If one address fails, the next is tried.
//! Requests and parsing run on blocking threads, and continue if the caller stops waiting.
//!
//! Absent: proxies, and tokens from an identity provider.

mod cache;
mod error;
mod lookup;
mod settings;

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use milena_jvm::JvmOptions;
use milena_net::rest::{self, Rest};
use milena_sasl::oauth::openid::Bearer;
use milena_schema::{Json, Schema};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

pub use error::RegistryError;
pub use lookup::{Lookup, escaped, referred, topic_of};
pub use settings::URL;

use crate::{client::Error, properties::config_error};
use cache::Cache;
use settings::{Login, Settings};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";
const REQUESTS_AT_ONCE: usize = 8;
/// Maximum size of a response, which may be a list.
const RESPONSE_BYTES_MAX: u64 = 32 << 20;
/// Maximum size of a response with one schema.
const SCHEMA_BYTES_MAX: u64 = 4 << 20;
/// Maximum characters of a registry's text in an error.
const MESSAGE_CHARS_MAX: usize = 2_000;
/// After this time a lookup requests no further reference.
const LOOKUP_TIME: Duration = Duration::from_mins(1);

/// The outcome of a lookup.
pub type Found = Result<Arc<Schema>, RegistryError>;

/// A registry and a login. Clones share the connections and the cache.
#[derive(Clone)]
pub struct Registry {
    servers: Arc<Servers>,
    login: Option<Login>,
    /// If set, it is used instead of `login`.
    token: Option<Bearer>,
    cache: Arc<Mutex<Cache>>,
}

struct Servers {
    rest: Rest,
    urls: Vec<String>,
    /// The index of the address that is tried first.
    first: AtomicUsize,
    turns: Arc<Semaphore>,
}

impl Registry {
    /// Reads `schema.registry.url`, `basic.auth.user.info`, `bearer.auth.token` and `schema.registry.ssl.*`. Returns
    /// `None` if there is no URL. Sends no request.
    ///
    /// # Errors
    /// A value is malformed, or a store cannot be read.
    pub fn new(properties: &BTreeMap<String, String>) -> Result<Option<Self>, Error> {
        if !properties.contains_key(URL) {
            return Ok(None);
        }
        Self::under(properties, &JvmOptions::of_tool().map_err(|error| config_error(error.to_string()))?)
    }

    /// Like [`Self::new`], with other JVM options than those of a tool.
    pub fn under(properties: &BTreeMap<String, String>, jvm: &JvmOptions) -> Result<Option<Self>, Error> {
        let Some(Settings { urls, login }) = Settings::read(properties).map_err(config_error)? else {
            return Ok(None);
        };
        let rest =
            Rest::configured(&urls, (properties, "schema.registry."), jvm, CONTENT_TYPE).map_err(config_error)?;

        let turns = Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
        let servers = Servers { rest, urls, first: AtomicUsize::new(0), turns };
        Ok(Some(Self { servers: Arc::new(servers), login, token: None, cache: Arc::default() }))
    }

    /// The same registry with another login and its own cache.
    #[must_use]
    pub fn of_user(&self, user: &str, password: &str) -> Self {
        let login = Some(Login::basic(&format!("{user}:{password}")));
        Self { servers: Arc::clone(&self.servers), login, token: None, cache: Arc::default() }
    }

    /// The same registry with a person's token and its own cache.
    #[must_use]
    pub fn of_bearer(&self, token: Bearer) -> Self {
        Self { servers: Arc::clone(&self.servers), login: None, token: Some(token), cache: Arc::default() }
    }

    /// Whether both clients have an address in common.
    pub fn shares_address(&self, other: &Self) -> bool {
        let plain = |url: &str| url.to_lowercase().replace("://localhost:", "://127.0.0.1:");
        self.servers.urls.iter().any(|url| other.servers.urls.iter().any(|it| plain(it) == plain(url)))
    }

    /// Whether every address has TLS or is a loopback address.
    pub fn is_private(&self) -> bool {
        self.servers.urls.iter().all(|url| rest::is_private(url))
    }

    /// Sends a request. A subject in `path_and_query` must be [`escaped`]. A response without a body is `null`.
    ///
    /// # Errors
    /// No address responds, the status is not 2xx, or the response is not JSON of at most 32 MiB.
    pub async fn call(&self, method: &str, path_and_query: &str, body: Option<&Json>) -> Result<Json, RegistryError> {
        let (method, path, body) = (method.to_owned(), path_and_query.to_owned(), body.map(Json::to_string));
        self.on_a_thread(move |registry| registry.send(&method, &path, body.as_deref(), RESPONSE_BYTES_MAX)).await
    }

    /// Returns a schema with its references. Schemas are cached, and failures are cached for a short time. Exceeding
    /// `time` counts as an outage until the response arrives.
    pub async fn schema_within(&self, lookup: &Lookup, time: Duration) -> Found {
        timeout(time, self.look_up(lookup.clone())).await.unwrap_or_else(|_| {
            self.cached(lookup).unwrap_or_else(|| {
                let error = RegistryError::new(None, "the registry did not respond in time");
                self.cache.lock().add_failure(lookup.clone(), error.clone(), Instant::now());
                Err(error)
            })
        })
    }

    /// The outcome of a lookup, if it needs no request.
    pub fn cached(&self, lookup: &Lookup) -> Option<Found> {
        self.cache.lock().get(lookup, Instant::now())
    }

    async fn look_up(&self, lookup: Lookup) -> Found {
        match self.cached(&lookup) {
            Some(found) => found,
            None => self.on_a_thread(move |registry| registry.fetch(lookup)).await,
        }
    }

    async fn on_a_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let turn = Arc::clone(&self.servers.turns).acquire_owned().await;
        let registry = self.clone();
        let done = spawn_blocking(move || {
            let outcome = work(&registry);
            drop(turn);
            outcome
        });
        done.await.unwrap_or_else(|_| Err(RegistryError::new(None, "the request to the schema registry was cancelled")))
    }

    /// Runs a lookup, and caches its outcome. Blocks.
    fn fetch(&self, lookup: Lookup) -> Found {
        let began = Instant::now();
        let get = |path: &str| {
            if began.elapsed() > LOOKUP_TIME {
                return Err(RegistryError::new(None, "the registry is too slow"));
            }
            self.send("GET", path, None, SCHEMA_BYTES_MAX)
        };
        match lookup.run(&get) {
            Ok((schema, text_bytes)) => {
                self.cache.lock().add(lookup, Arc::clone(&schema), text_bytes);
                Ok(schema)
            }
            Err(error) => {
                self.cache.lock().add_failure(lookup, error.clone(), Instant::now());
                Err(error)
            }
        }
    }

    /// Tries each address once, until one responds with a status below 500. Blocks.
    fn send(&self, method: &str, path: &str, body: Option<&str>, bytes_max: u64) -> Result<Json, RegistryError> {
        let Servers { rest, urls, first, .. } = &*self.servers;
        let login = self.token.as_ref().map(|token| Login::bearer(&token.expose())).or_else(|| self.login.clone());
        let authorization = login.as_ref().map(|login| login.authorization.as_str());
        let (start, mut outcome) = (first.load(Ordering::Relaxed), Ok(Json::Null));
        for index in (start..urls.len()).chain(0..start) {
            // The slash keeps a path from naming another host.
            let url = format!("{}/{}", urls[index], path.trim_start_matches('/'));
            outcome = match rest.send(method, &url, authorization, body, bytes_max) {
                Ok(response) => Self::read(response.status().as_u16(), response.body(), login.as_ref()),
                Err(reason) => Err(RegistryError::new(None, format!("no response from {}: {reason}", urls[index]))),
            };
            if !outcome.as_ref().is_err_and(|error| error.status.is_none_or(|status| status >= 500)) {
                break;
            }
            first.store((index + 1) % urls.len(), Ordering::Relaxed);
        }
        outcome
    }

    fn read(status: u16, response: &[u8], login: Option<&Login>) -> Result<Json, RegistryError> {
        let failure = |message: &str| RegistryError::new(Some(status), message);
        let json = if response.is_empty() { Ok(Json::Null) } else { Json::from_bytes(response) };
        match status {
            200..300 => json.map_err(|_| failure("the response is not JSON, so this may not be a schema registry")),
            300..400 => Err(failure(
                "the registry redirects to another URL, but redirects are not followed; configure that URL instead",
            )),
            _ => {
                let json = json.unwrap_or(Json::Null);
                let message = match (json.get("message").and_then(Json::as_str), login) {
                    (Some(message), Some(login)) => login.hide_in(message),
                    (Some(message), None) => message.to_owned(),
                    (None, _) if status == 401 => "the credentials for the registry are missing or wrong".to_owned(),
                    (None, _) => format!("the registry returned HTTP status {status}"),
                };
                let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
                let error_code = json.get("error_code").and_then(Json::as_number);
                Err(RegistryError { error_code, ..failure(&message.replace(char::is_control, " ")) })
            }
        }
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Registry").field("urls", &self.servers.urls).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_the_loopback_address() {
        let at = |url: &str| {
            Registry::under(&[(URL.to_owned(), url.to_owned())].into(), &JvmOptions::default()).unwrap().unwrap()
        };
        assert!(at("http://localhost:8081").shares_address(&at("http://127.0.0.1:8081/")));
        assert!(!at("http://localhost:8081").shares_address(&at("http://127.0.0.1:8082")));
    }
}
