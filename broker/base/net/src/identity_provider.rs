//! Fetches keys and tokens from an identity provider over HTTP, or from a file in its place.
//!
//! Only the configured address is read: no redirect is followed, and no address inside a token.

use std::error::Error;
use std::time::{Duration, SystemTime};

use milena_sasl::Server;
use milena_sasl::oauth::{Endpoint, Failure};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use ureq::http::Response;

use crate::rest::Rest;

const RESPONSE_BYTES_MAX: u64 = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long a login waits for a fetch. It is longer than the default pause between two fetches.
const WAIT_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum logins that wait at once. Any client can send an unknown key id, so further logins are rejected immediately.
static WAITING: Semaphore = Semaphore::const_new(256);

/// Reads the file or sends a GET. With `request` (an `Authorization` header and a body) it sends a POST. Blocks.
pub fn fetch(endpoint: &Endpoint, request: Option<(&str, &str)>) -> Result<Vec<u8>, Box<dyn Error>> {
    if let Some(path) = endpoint.path() {
        return Ok(std::fs::read(path)?);
    }
    // As in Kafka, the options cannot turn off the verification of the host, and do not choose protocols or cipher suites.
    let mut stores = endpoint.ssl_options();
    stores.retain(|key, _| key.starts_with("ssl.key") || key.starts_with("ssl.trust"));
    let client = Rest::for_provider(&endpoint.url, (&stores, ""), &endpoint.jvm)?.within(TIMEOUT);

    let (method, (authorization, form)) = (if request.is_some() { "POST" } else { "GET" }, request.unzip());
    let read_bearer = |path: &String| {
        let token =
            std::fs::read_to_string(path).map_err(|error| format!("cannot read the token in {path}: {error}"))?;
        Ok::<_, String>(format!("Bearer {}", token.trim()))
    };
    let bearer = endpoint.bearer_file.as_ref().map(read_bearer).transpose()?;
    let authorization = authorization.or(bearer.as_deref()).or(endpoint.authorization());
    let sent = client.send(method, &endpoint.url, authorization, form, RESPONSE_BYTES_MAX);
    let prefix = if endpoint.setting.starts_with("oauth.") { "oauth." } else { "" };
    let response =
        sent.map_err(|reason| with_truststore(reason, &format!("the JAAS option {prefix}ssl.truststore.location")))?;
    match response.status().as_u16() {
        status @ 400.. => Err(Failure::from_response(status, response.body()).into()),
        300..400 => Err(Failure { reason: redirect(&response), is_retriable: false }.into()),
        _ => Ok(response.into_body()),
    }
}

/// Waits for one fetch of the listener's keys, after a token with an unknown key id. Cancel-safe.
pub async fn await_keys(server: &Server) {
    let (Some(jwks), Ok(_turn)) = (server.jwks(), WAITING.try_acquire()) else { return };
    let wanted = jwks.wanted_fetch();
    let fetched = async {
        while !jwks.has_fetched(wanted) {
            sleep(POLL_INTERVAL).await;
        }
    };
    // After the timeout the token is checked with the old keys.
    _ = timeout(WAIT_MAX, fetched).await;
}

/// Adds the name of the truststore setting to a reason that concerns the truststore.
pub fn with_truststore(reason: String, setting: &str) -> String {
    if reason.contains("truststore") { format!("{reason}; set {setting}") } else { reason }
}

/// The wall clock, by which tokens expire.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// Names the target of a redirect without its query, which may contain a secret.
fn redirect(response: &Response<Vec<u8>>) -> String {
    let location = response.headers().get("Location").and_then(|location| location.to_str().ok());
    let target = location.and_then(|location| location.split('?').next()).unwrap_or("another address");
    format!(
        "the identity provider redirects to {target} ({}), and redirects are not followed; configure the final address",
        response.status()
    )
}
