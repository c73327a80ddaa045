//! Fetches keys and tokens from an identity provider over HTTP, or from a file in its place.
//!
//! Only the configured address is read: no redirect is followed, and no address inside a token.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use milena_sasl::oauth::{Endpoint, Failure};
use ureq::tls::{Certificate, TlsConfig};

const ANSWER_BYTES_MAX: u64 = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(20);

/// Reads the file or sends a GET. With `request` (an `Authorization` header and a body) it sends a POST. Blocks.
pub fn fetch(endpoint: &Endpoint, request: Option<(&str, &str)>) -> Result<Vec<u8>, Box<dyn Error>> {
    if let Some(path) = endpoint.path() {
        return Ok(std::fs::read(path)?);
    }
    let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0).proxy(None);
    let config = if endpoint.url.starts_with("http:") { config } else { config.tls_config(tls(endpoint)?) };
    let agent = config.http_status_as_error(false).build().new_agent();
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
        _ => Ok(body?),
    }
}

/// The wall clock, by which tokens expire.
pub(crate) fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but all other TLS of this broker runs on it")]
fn tls(endpoint: &Endpoint) -> Result<TlsConfig, milena_tls::Error> {
    let trusted = milena_tls::Settings::read(&endpoint.ssl_options())?.trusted_certificates()?;
    let roots = trusted.iter().map(|der| Certificate::from_der(der).to_owned());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(TlsConfig::builder().root_certs(roots.into()).unversioned_rustls_crypto_provider(provider).build())
}
