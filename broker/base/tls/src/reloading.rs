//! Keeps [`Configs`] in step with their settings and files. Each new connection looks at the files' times and sizes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{Configs, Error, Settings};

const LOGGER: &str = "org.apache.kafka.common.security.ssl.SslFactory";

/// The TLS of one listener or client.
#[derive(Debug)]
pub struct Tls(Mutex<State>);

#[derive(Debug)]
struct State {
    settings: Settings,
    /// The files before they were last read; `None` if the settings have changed since.
    read_at: Option<Vec<Stamp>>,
    configs: Option<Arc<Configs>>,
}

/// Inode, size and the time of the last change, which a `chmod` sets too; `None` for a missing file.
type Stamp = Option<(u64, u64, i64, i64)>;

impl Tls {
    /// Reads no file yet.
    pub fn new(settings: Settings) -> Self {
        Self(Mutex::new(State { settings, read_at: None, configs: None }))
    }

    /// The settings in force.
    pub fn settings(&self) -> Settings {
        self.0.lock().settings.clone()
    }

    /// Takes other settings for the next connections.
    pub fn reconfigure(&self, settings: Settings) {
        let mut state = self.0.lock();
        if state.settings != settings {
            (state.settings, state.read_at) = (settings, None);
        }
    }

    /// The configurations for a new connection. The earlier keystore stays in force if the changed one cannot be used, or
    /// lacks a name of the old one. A changed truststore counts even then, unless it cannot be read.
    ///
    /// # Errors
    /// The stores could never be used.
    pub fn configs(&self) -> Result<Arc<Configs>, Error> {
        let mut state = self.0.lock();
        let stamp =
            |path| fs::metadata(path).ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
        let stamps = Some(state.settings.files().map(stamp).collect());
        let earlier = match &state.configs {
            Some(configs) if state.read_at == stamps => return Ok(Arc::clone(configs)),
            earlier => earlier.clone(),
        };
        let loaded = Configs::load(&state.settings).and_then(|loaded| match &earlier {
            // The broker has checked changed settings before it stored them. Nothing has checked a replaced file.
            Some(earlier) if state.read_at.is_some() => earlier.check_names_are_kept(&loaded).map(|()| loaded),
            _ => Ok(loaded),
        });
        let configs = match (loaded, earlier) {
            (loaded, None) => Arc::new(loaded?),
            (Ok(loaded), Some(_)) => {
                tracing::info!(target: LOGGER, "New connections use the changed keystore and truststore");
                Arc::new(loaded)
            }
            (Err(error), Some(earlier)) => {
                let in_part = earlier.with_truststore_of(&state.settings).map(Arc::new);
                let stays = if in_part.is_ok() { "keystore stays" } else { "keystore and truststore stay" };
                tracing::error!(
                    target: LOGGER,
                    "Reloading the TLS files failed, so the previous {stays} in use: {error}"
                );
                in_part.unwrap_or(earlier)
            }
        };
        (state.read_at, state.configs) = (stamps, Some(Arc::clone(&configs)));
        Ok(configs)
    }
}
