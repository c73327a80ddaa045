//! Where the znodes are: in ZooKeeper, or in the local roster if no server listens on this machine.

use std::{io, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    ensemble::{Address, Ensemble},
    error::Error,
    local::{LocalRosters, LocalSession},
    session::{Session, is_connection_refused},
    wire::{Lifetime, Znode},
};

pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// How long a killed process may take to release the locks of its files.
const LOCAL_EXPIRY: Duration = Duration::from_secs(1);
/// Upper bound of the requests with which a member restores its roster.
const RESTORE_REQUESTS: u32 = 20;

/// The deadlines for connecting to an ensemble. Each server is tried at least once.
#[derive(Debug, Clone, Copy)]
pub struct Deadlines {
    /// The final deadline.
    pub silent: Instant,
    /// An earlier deadline, which applies while all servers are loopback addresses that refuse connections.
    pub refusing: Instant,
}

/// A session with either store. [`Session`] documents the requests.
#[derive(Debug)]
pub(crate) enum Store {
    ZooKeeper {
        session: Session,
        /// The duration of the pass over the servers that opened the session, including its name look-ups.
        opening: Duration,
    },
    Local(LocalSession),
}

impl Store {
    pub(crate) async fn open(ensemble: &Ensemble, deadlines: Deadlines) -> Result<Self, Error> {
        loop {
            let (began, mut reasons, mut all_refuse) = (Instant::now(), Vec::new(), true);
            for server in &ensemble.servers {
                let error = match Session::open(server).await {
                    Ok(session) => return Ok(Self::ZooKeeper { session, opening: began.elapsed() }),
                    Err(error) => error,
                };
                all_refuse &= server.is_loopback() && is_connection_refused(&error);
                reasons.push(format!("{server} ({error})"));
            }

            if all_refuse {
                // Files may name the servers in different orders.
                let mut ports: Vec<u16> = ensemble.servers.iter().map(|server| server.port).collect();
                ports.sort_unstable();
                let rosters = LocalRosters::of_user();
                match ports.into_iter().find_map(|port| rosters.open(port).transpose()) {
                    Some(Ok(session)) => return Ok(Self::Local(session)),
                    Some(Err(error)) => reasons.push(format!(
                        "and the local roster (the file that replaces ZooKeeper) cannot be used ({error})"
                    )),
                    None => {}
                }
            }

            let now = Instant::now();
            if now >= deadlines.silent || all_refuse && now >= deadlines.refusing {
                return Err(Error::Unreachable(reasons.join(", ")));
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Local(_))
    }

    /// The server that responded, or the server that the local roster replaces.
    pub(crate) fn server(&self) -> Address {
        match self {
            Self::ZooKeeper { session, .. } => session.server.clone(),
            Self::Local(session) => Address { host: "127.0.0.1".to_owned(), port: session.port },
        }
    }

    pub(crate) fn session_id(&self) -> i64 {
        match self {
            Self::ZooKeeper { session, .. } => session.id,
            Self::Local(session) => session.id,
        }
    }

    /// How long the session of a killed process lasts.
    pub(crate) fn session_timeout(&self) -> Duration {
        match self {
            Self::ZooKeeper { session, .. } => session.timeout,
            Self::Local(_) => LOCAL_EXPIRY,
        }
    }

    /// How long a member on a network as slow as this node's may take to open a session and restore its roster.
    pub(crate) fn network_delay(&self) -> Duration {
        match self {
            // The member's current attempt may still fail.
            Self::ZooKeeper { session, opening } => 2 * *opening + RESTORE_REQUESTS * session.round_trip,
            Self::Local(_) => Duration::ZERO,
        }
    }

    /// Names a znode for an operator who is to delete it.
    pub(crate) fn describe(&self, path: &str) -> String {
        match self {
            Self::ZooKeeper { .. } => format!("the znode {path}"),
            Self::Local(session) => format!("the file {}", session.file(path).display()),
        }
    }

    pub(crate) async fn get(&mut self, path: &str) -> Result<Option<Znode>, Error> {
        match self {
            Self::ZooKeeper { session, .. } => session.get(path).await,
            Self::Local(session) => Ok(session.get(path).await?),
        }
    }

    pub(crate) async fn children(&mut self, path: &str) -> Result<Vec<String>, Error> {
        match self {
            Self::ZooKeeper { session, .. } => session.children(path).await,
            Self::Local(session) => Ok(session.children(path).await?),
        }
    }

    pub(crate) async fn create(&mut self, path: &str, data: &[u8], lifetime: Lifetime) -> Result<bool, Error> {
        match self {
            Self::ZooKeeper { session, .. } => session.create(path, data, lifetime).await,
            Self::Local(session) => session.write(path, None, data, lifetime).await.map_err(failed_write),
        }
    }

    pub(crate) async fn compare_and_set(
        &mut self,
        path: &str,
        version: Option<i32>,
        data: &[u8],
    ) -> Result<bool, Error> {
        match self {
            Self::ZooKeeper { session, .. } => session.compare_and_set(path, version, data).await,
            Self::Local(session) => {
                session.write(path, version, data, Lifetime::Persistent).await.map_err(failed_write)
            }
        }
    }

    pub(crate) async fn delete(&mut self, path: &str) -> Result<(), Error> {
        match self {
            Self::ZooKeeper { session, .. } => session.delete(path).await,
            Self::Local(session) => Ok(session.delete(path).await?),
        }
    }

    pub(crate) async fn close(self) {
        if let Self::ZooKeeper { session, .. } = self {
            session.close().await;
        }
    }
}

/// A stopped or locked roster is retried like a broken connection. A full disk is not.
fn failed_write(error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::WouldBlock => Error::Broken(error),
        _ => Error::Local(error),
    }
}
