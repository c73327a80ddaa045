//! Keeps the keys of an identity provider current.

use std::error::Error;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use milena_net::identity_provider::{fetch, now_ms};
use milena_replica::env::{self, FewTasks};
use milena_sasl::ConfigError;
use milena_sasl::oauth::Jwks;

/// How often to check whether a fetch is due.
const TICK: Duration = Duration::from_millis(500);

const NO_KEY: &str = "the identity provider's key set has no signing key (RSA with 2048 bits or more, P-256, P-384 or \
     Ed25519), so every token is rejected. Strimzi's handler takes no Ed25519, and only keys with \"use\": \"sig\" unless \
     oauth.jwks.ignore.key.use is true";

/// Fetches the keys, and starts a thread that refreshes them. The thread ends when the listener is dropped.
pub(super) fn follow(jwks: &Arc<Jwks>) -> Result<(), ConfigError> {
    let setting = jwks.endpoint.setting;
    let failed = |error: &dyn Error| ConfigError(format!("cannot use {setting}: {error}"));
    let (mut pause, mut failure) = (jwks.backoff, None);
    while let Err(error) = env::blocking(FewTasks::OfNode, || update(jwks)) {
        if !jwks.is_needed_at_start {
            tracing::warn!("Every token is rejected until the signing keys can be fetched from {setting}: {error}");
            failure = Some(error.to_string());
            break;
        }
        if jwks.endpoint.path().is_some() || pause > jwks.backoff_max {
            return Err(failed(&*error));
        }
        env::blocking(FewTasks::OfNode, || thread::sleep(pause));
        pause *= 2;
    }
    let jwks = Arc::downgrade(jwks);
    thread::Builder::new()
        .name("jwks".to_owned())
        .spawn(move || refresh(&jwks, failure))
        .map(drop)
        .map_err(|error| failed(&error))
}

/// `failure` is the error of the last fetch.
fn refresh(jwks: &Weak<Jwks>, mut failure: Option<String>) {
    let mut age = Duration::ZERO;
    while let Some(jwks) = jwks.upgrade() {
        thread::sleep(TICK);
        age += TICK;
        // Any client can name an unknown key, so that must not cause many requests to the provider.
        let is_wanted = failure.is_some() || !jwks.has_fetched(jwks.wanted_fetch());
        let is_due = age >= jwks.refresh || age >= jwks.backoff_max && is_wanted;
        if is_due || jwks.endpoint.path().is_some() {
            let outcome = jwks.count_fetch(|| update(&jwks)).err().map(|error| error.to_string());
            if let Some(error) = outcome.as_ref().filter(|_| outcome != failure) {
                tracing::warn!("Cannot refresh the token signing keys from {}: {error}", jwks.endpoint.setting);
            }
            (age, failure) = (Duration::ZERO, outcome);
        }
    }
}

fn update(jwks: &Jwks) -> Result<(), Box<dyn Error>> {
    match jwks.replace(&fetch(&jwks.endpoint, None)?, now_ms())? {
        0 => Err(NO_KEY.into()),
        _ => Ok(()),
    }
}
