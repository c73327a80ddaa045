//! Requests to servers other than Kafka: an identity provider, and the workers of Kafka Connect.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_net::rest::Rest;
use serde_json::Value;
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

const REQUESTS_AT_ONCE: usize = 4;
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// The keys of the console, without `console.`.
pub(crate) type Properties = BTreeMap<String, String>;

/// A client of one service. Clones share its connections.
#[derive(Clone)]
pub(crate) struct Service {
    rest: Rest,
    turns: Arc<Semaphore>,
    /// The value of the header `Authorization`.
    pub(crate) authorization: Option<String>,
}

impl Service {
    pub(crate) fn new(rest: Rest) -> Self {
        Self { rest, turns: Arc::new(Semaphore::new(REQUESTS_AT_ONCE)), authorization: None }
    }

    /// Returns the same client with a login of the form `USER:PASSWORD`.
    pub(crate) fn with_login(self, user_info: &str) -> Self {
        Self { authorization: Some(format!("Basic {}", STANDARD.encode(user_info))), ..self }
    }

    /// Sends a request on a blocking thread, and returns the status and the JSON of the response. A body that is not
    /// JSON counts as `null`.
    pub(crate) async fn send(
        &self,
        method: &'static str,
        url: &str,
        body: Option<String>,
        time: Duration,
    ) -> Result<(u16, Value), String> {
        let (authorization, url, deadline) = (self.authorization.clone(), url.to_owned(), Instant::now() + time);
        let request = async {
            let turn = Arc::clone(&self.turns).acquire_owned().await;
            // The thread must end when the request times out, or a hanging server would hold all permits.
            let rest = self.rest.within(deadline.saturating_duration_since(Instant::now()));
            let sent = spawn_blocking(move || {
                let _turn = turn;
                let response =
                    rest.send(method, &url, authorization.as_deref(), body.as_deref(), RESPONSE_BYTES_MAX)?;
                Ok((response.status().as_u16(), serde_json::from_slice(response.body()).unwrap_or_default()))
            });
            sent.await.map_err(|error| error.to_string())?
        };
        timeout_at(deadline, request).await.unwrap_or_else(|_| Err("the request timed out".to_owned()))
    }
}

impl fmt::Debug for Service {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Service").finish_non_exhaustive()
    }
}

/// Returns the trimmed value of a key, unless it is empty.
pub(crate) fn value<'a>(properties: &'a Properties, key: &str) -> Option<&'a str> {
    properties.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// Rejects a key with this prefix that is neither known nor one of `ssl.*`. A mistyped key could disable a protection.
pub(crate) fn check_keys(properties: &Properties, prefix: &str, known: &[&str]) -> Result<(), String> {
    let mut names = properties.keys().filter_map(|key| key.strip_prefix(prefix));
    let unknown = names.find(|name| !known.contains(name) && !name.starts_with("ssl."));
    unknown.map_or(Ok(()), |name| {
        Err(format!("{prefix}{name} is unknown. The valid {prefix}* settings are {} and ssl.*", known.join(", ")))
    })
}
