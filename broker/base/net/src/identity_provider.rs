//! Fetches keys and tokens from an identity provider over HTTP, or from a file in its place.
//!
//! Only the configured address is read: no redirect is followed, and no address inside a token.

use std::error::Error;
use std::time::{Duration, SystemTime};

use milena_sasl::oauth::{Endpoint, Failure};
use milena_tls::{Configs, Role, Settings};
use ureq::Body;
use ureq::http::Response;

use crate::https;

const ANSWER_BYTES_MAX: u64 = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Reads the file or sends a GET. With `request` (an `Authorization` header and a body) it sends a POST. Blocks.
pub fn fetch(endpoint: &Endpoint, request: Option<(&str, &str)>) -> Result<Vec<u8>, Box<dyn Error>> {
    if let Some(path) = endpoint.path() {
        return Ok(std::fs::read(path)?);
    }
    let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0).proxy(proxy(endpoint)?);
    let configs = if endpoint.url.starts_with("http:") { None } else { Some(tls(endpoint)?) };
    let agent = https::agent(config.http_status_as_error(false).build(), configs);
    let mut response = match request {
        None => agent.get(&endpoint.url).call()?,
        Some((authorization, form)) => agent
            .post(&endpoint.url)
            .header("Authorization", authorization)
            .header("Accept", "application/json")
            .content_type("application/x-www-form-urlencoded")
            .send(form)?,
    };
    let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec();
    match response.status().as_u16() {
        status @ 400.. => Err(Failure::of_answer(status, &body.unwrap_or_default()).into()),
        300..400 => Err(Failure { reason: redirect(&response), is_retriable: false }.into()),
        _ => Ok(body?),
    }
}

/// The proxy of the JVM options, which is for HTTPS only.
fn proxy(endpoint: &Endpoint) -> Result<Option<ureq::Proxy>, Box<dyn Error>> {
    let url: ureq::http::Uri = endpoint.url.parse()?;
    let host = url.host().filter(|_| url.scheme_str() == Some("https"));
    let proxy = host.and_then(|host| endpoint.jvm.https_proxy(host));
    Ok(proxy.map(|(host, port)| ureq::Proxy::new(&format!("http://{host}:{port}"))).transpose()?)
}

/// The wall clock, by which tokens expire.
pub(crate) fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// The stores that the options of the login module name. As in Kafka, these options cannot turn off the verification of
/// the host, and do not choose protocols or cipher suites.
fn tls(endpoint: &Endpoint) -> Result<Configs, milena_tls::Error> {
    let mut options = endpoint.ssl_options();
    options.retain(|key, _| key.starts_with("ssl.key") || key.starts_with("ssl.trust"));
    Configs::load(&Settings::read_under(&options, &endpoint.jvm, Role::Https)?)
}

/// Names the target of a redirect without its query, which may contain a secret.
fn redirect(response: &Response<Body>) -> String {
    let location = response.headers().get("Location").and_then(|location| location.to_str().ok());
    let target = location.and_then(|location| location.split('?').next()).unwrap_or("another address");
    format!(
        "it redirects to {target} ({}), and redirects are not followed; configure the final address",
        response.status()
    )
}
