//! Fetches the keys of an identity provider from a file or over HTTP, and keeps them current.
//!
//! Only the configured address is read: no redirect is followed, and no address inside a token.

use std::error::Error;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use milena_sasl::ConfigError;
use milena_sasl::oauth::Jwks;
use ureq::tls::{Certificate, TlsConfig};

const DOCUMENT_BYTES_MAX: u64 = 1024 * 1024;
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check whether a fetch is due.
const TICK: Duration = Duration::from_millis(500);

/// Fetches the keys, and starts a thread that refreshes them. The thread ends when the listener is dropped.
pub(super) fn follow(jwks: &Arc<Jwks>) -> Result<(), ConfigError> {
    let failed = |error: &dyn Error| ConfigError(format!("cannot use sasl.oauthbearer.jwks.endpoint.url: {error}"));
    let mut pause = jwks.backoff;
    while let Err(error) = crate::env::blocking(|| update(jwks)) {
        if path(jwks).is_some() || pause > jwks.backoff_max {
            return Err(failed(&*error));
        }
        crate::env::blocking(|| thread::sleep(pause));
        pause *= 2;
    }
    let jwks = Arc::downgrade(jwks);
    thread::Builder::new()
        .name("jwks".to_owned())
        .spawn(move || refresh(&jwks))
        .map(drop)
        .map_err(|error| failed(&error))
}

fn refresh(jwks: &Weak<Jwks>) {
    let (mut age, mut has_failed) = (Duration::ZERO, false);
    while let Some(jwks) = jwks.upgrade() {
        thread::sleep(TICK);
        age += TICK;
        // Anybody can name an unknown key, so that must not cause many requests to the provider.
        let is_due = age >= jwks.refresh || age >= jwks.backoff_max && (has_failed || jwks.take_miss());
        if is_due || path(&jwks).is_some() {
            let outcome = update(&jwks);
            if let (Err(error), false) = (&outcome, has_failed) {
                tracing::warn!("Cannot refresh the keys of sasl.oauthbearer.jwks.endpoint.url: {error}");
            }
            (age, has_failed) = (Duration::ZERO, outcome.is_err());
        }
    }
}

fn path(jwks: &Jwks) -> Option<&str> {
    jwks.url.strip_prefix("file:")
}

fn update(jwks: &Jwks) -> Result<(), Box<dyn Error>> {
    let document = match path(jwks) {
        Some(path) => std::fs::read(path)?,
        None => download(jwks)?,
    };
    match jwks.replace(&document)? {
        0 => Err("it has no key for signatures".into()),
        _ => Ok(()),
    }
}

fn download(jwks: &Jwks) -> Result<Vec<u8>, Box<dyn Error>> {
    let config = ureq::Agent::config_builder().timeout_global(Some(FETCH_TIMEOUT)).max_redirects(0).proxy(None);
    let config = if jwks.url.starts_with("http:") { config } else { config.tls_config(tls(jwks)?) };
    let mut response = config.build().new_agent().get(&jwks.url).call()?;
    Ok(response.body_mut().with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec()?)
}

#[expect(deprecated, reason = "ring has no post-quantum key exchange, but all other TLS of this broker runs on it")]
fn tls(jwks: &Jwks) -> Result<TlsConfig, milena_tls::Error> {
    let trusted = milena_tls::Settings::read(&jwks.ssl_options())?.trusted_certificates()?;
    let roots = trusted.iter().map(|der| Certificate::from_der(der).to_owned());
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(TlsConfig::builder().root_certs(roots.into()).unversioned_rustls_crypto_provider(provider).build())
}
