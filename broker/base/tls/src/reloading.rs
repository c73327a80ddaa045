//! Reloads [`Configs`] when their settings or files change. Each new connection checks the files' times and sizes.
//!
//! The volume of the files may hang. So a connection checks them on another thread, and only one thread checks at a
//! time.

use std::fmt::Debug;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fs, io, thread};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::{Configs, Error, Settings};

const LOGGER: &str = "org.apache.kafka.common.security.ssl.SslFactory";
/// How long a connection waits for the files before it uses the stores that were last loaded.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a connection waits if no stores were loaded for the current settings. It is refused after that.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The TLS of one listener or client.
#[derive(Debug)]
pub struct Tls {
    /// Never held during a file system call.
    state: Mutex<State>,
    /// Held during file system calls. Locked before `state`.
    reading: Mutex<()>,
    /// Admits one thread that checks the files for connections.
    checking: Arc<Semaphore>,
    /// Whether a connection has stopped waiting since the last check ended.
    has_timed_out: AtomicBool,
    files: OnceLock<Box<dyn Files>>,
}

/// Stands in for the file system of the stores, so that a test can let it hang.
pub trait Files: Debug + Send + Sync {
    /// As [`fs::metadata`].
    ///
    /// # Errors
    /// Those of the file system.
    fn metadata(&self, path: &Path) -> io::Result<fs::Metadata>;
}

#[derive(Debug, Clone)]
struct State {
    settings: Settings,
    /// The stamps of the files just before they were last read; `None` if the settings have changed since.
    read_at: Option<Vec<Stamp>>,
    configs: Option<Arc<Configs>>,
}

/// Inode, size and the time of the last change, which a `chmod` sets too; `None` for a missing file.
type Stamp = Option<(u64, u64, i64, i64)>;

impl Tls {
    /// Reads no file yet.
    pub fn new(settings: Settings) -> Self {
        Self {
            state: Mutex::new(State { settings, read_at: None, configs: None }),
            reading: Mutex::default(),
            checking: Arc::new(Semaphore::new(1)),
            has_timed_out: AtomicBool::new(false),
            files: OnceLock::new(),
        }
    }

    /// Uses `files` from now on to check whether the stores have changed. Only the first call has an effect.
    pub fn use_files(&self, files: impl Files + 'static) {
        self.files.get_or_init(|| Box::new(files));
    }

    /// The settings in force.
    pub fn settings(&self) -> Settings {
        self.state.lock().settings.clone()
    }

    /// Replaces the settings for new connections.
    pub fn reconfigure(&self, settings: Settings) {
        let mut state = self.state.lock();
        if state.settings != settings {
            (state.settings, state.read_at) = (settings, None);
        }
    }

    /// As [`Tls::configs`], for a thread that serves connections. While the files' volume hangs, it returns the stores that were
    /// last loaded. Cancel-safe.
    ///
    /// # Errors
    /// Also if the volume hangs and the settings have changed: the earlier ones may admit more clients.
    pub async fn current(self: &Arc<Self>) -> Result<Arc<Configs>, Error> {
        let loaded = self.loaded();
        let is_stuck = self.has_timed_out.load(Ordering::Relaxed) && self.checking.available_permits() == 0;
        if let Some(loaded) = &loaded
            && (is_stuck || self.state.lock().settings.files().next().is_none())
        {
            return Ok(Arc::clone(loaded));
        }

        match timeout(if loaded.is_some() { CHECK_TIMEOUT } else { LOAD_TIMEOUT }, self.check()).await {
            Ok(Some(checked)) => return checked,
            Ok(None) => {}
            Err(_) if self.has_timed_out.swap(true, Ordering::Relaxed) => {}
            Err(_) => tracing::warn!(
                target: LOGGER,
                "The volume of the keystore or truststore is not responding. Changes of these files take effect when \
                 it responds again. Check the mount"
            ),
        }
        self.loaded().ok_or_else(|| "the volume of the keystore or truststore is not responding".into())
    }

    /// The configurations that were last loaded, unless the settings have changed since.
    fn loaded(&self) -> Option<Arc<Configs>> {
        let state = self.state.lock();
        state.read_at.as_ref().and(state.configs.clone())
    }

    /// Runs [`Tls::configs`] on a new thread. `None` if the system has no thread for it.
    async fn check(self: &Arc<Self>) -> Option<Result<Arc<Configs>, Error>> {
        let turn = Arc::clone(&self.checking).acquire_owned().await.ok()?;
        let (this, (done, checked)) = (Arc::clone(self), oneshot::channel());
        let check = move || {
            let configs = this.configs();
            this.has_timed_out.store(false, Ordering::Relaxed);
            drop(turn);
            // The connection may have stopped waiting.
            _ = done.send(configs);
        };
        // Not `spawn_blocking`: a runtime that shuts down would wait for the volume.
        thread::Builder::new().name("tls-files".to_owned()).spawn(check).ok()?;
        checked.await.ok()
    }

    /// The configurations for a new connection. The earlier keystore stays in force if the changed one cannot be used, or
    /// lacks a name of the old one. A changed truststore counts even then, unless it cannot be read. Blocks for the files.
    ///
    /// # Errors
    /// The stores could never be used.
    pub fn configs(&self) -> Result<Arc<Configs>, Error> {
        let _reading = self.reading.lock();
        let state = self.state.lock().clone();
        let stamps = Some(state.settings.files().map(|path| self.stamp(path)).collect());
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
                    "Reloading the TLS files failed, so the previous {stays} in use: {error}. Correct the file or its \
                     password, because a restart would fail too"
                );
                in_part.unwrap_or(earlier)
            }
        };

        let mut newest = self.state.lock();
        newest.configs = Some(Arc::clone(&configs));
        newest.read_at = if newest.settings == state.settings { stamps } else { None };
        Ok(configs)
    }

    fn stamp(&self, path: &Path) -> Stamp {
        let file = self.files.get().map_or_else(|| fs::metadata(path), |files| files.metadata(path)).ok()?;
        Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
    }
}
