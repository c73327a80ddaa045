//! Keeps the keys of an identity provider current.

use std::error::Error;
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use milena_net::identity_provider::fetch;
use milena_sasl::ConfigError;
use milena_sasl::oauth::Jwks;

/// How often to check whether a fetch is due.
const TICK: Duration = Duration::from_millis(500);

/// Fetches the keys, and starts a thread that refreshes them. The thread ends when the listener is dropped.
pub(super) fn follow(jwks: &Arc<Jwks>) -> Result<(), ConfigError> {
    let failed = |error: &dyn Error| ConfigError(format!("cannot use sasl.oauthbearer.jwks.endpoint.url: {error}"));
    let mut pause = jwks.backoff;
    while let Err(error) = crate::env::blocking(|| update(jwks)) {
        if jwks.endpoint.path().is_some() || pause > jwks.backoff_max {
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
        if is_due || jwks.endpoint.path().is_some() {
            let outcome = update(&jwks);
            if let (Err(error), false) = (&outcome, has_failed) {
                tracing::warn!("Cannot refresh the keys of sasl.oauthbearer.jwks.endpoint.url: {error}");
            }
            (age, has_failed) = (Duration::ZERO, outcome.is_err());
        }
    }
}

fn update(jwks: &Jwks) -> Result<(), Box<dyn Error>> {
    match jwks.replace(&fetch(&jwks.endpoint, None)?)? {
        0 => Err("it has no key for signatures".into()),
        _ => Ok(()),
    }
}
