//! Opens connections to other controllers.
//!
//! Raft gives up on a heartbeat or a vote sooner than TLS and SASL may take between distant or busy nodes. Such an opening
//! therefore goes on when its caller has given up, and the next caller gets it.

use std::{collections::BTreeMap, io, time::Duration};

use milena_net::{Connector, PeerStream};
use parking_lot::Mutex;
use tokio::{task::JoinSet, time::Instant};

/// Time that a node has to accept a secured connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an opening is kept: less than the other node waits for a greeting.
const KEEP: Duration = Duration::from_secs(5);

type Address = (String, u16);

#[derive(Debug)]
pub(super) struct Dialing {
    connector: Connector,
    abandoned: Mutex<BTreeMap<Address, Opening>>,
}

#[derive(Debug)]
struct Opening {
    began: Instant,
    /// One task, which ends when this is dropped.
    task: JoinSet<io::Result<PeerStream>>,
}

/// Leaves an unfinished opening to the next caller when it is dropped.
struct Waiting<'a> {
    dialing: &'a Dialing,
    address: &'a Address,
    opening: Opening,
}

impl Dialing {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector, abandoned: Mutex::default() }
    }

    /// A connection on which nothing has been said yet. Cancel-safe.
    pub(super) async fn connect(&self, host: &str, port: u16, timeout: Duration) -> io::Result<PeerStream> {
        if self.connector.is_plain() {
            return self.connector.connect(host, port, timeout).await;
        }
        let address = &(host.to_owned(), port);
        if let Some(opening) = self.take_abandoned(address)
            && let Ok(mut stream) = self.finish(address, opening).await
            && stream.is_idle()
        {
            return Ok(stream);
        }
        let (connector, host, mut task) = (self.connector.clone(), host.to_owned(), JoinSet::new());
        task.spawn(async move { connector.connect(&host, port, ACCEPT_TIMEOUT).await });
        self.finish(address, Opening { began: Instant::now(), task }).await
    }

    fn take_abandoned(&self, address: &Address) -> Option<Opening> {
        let mut abandoned = self.abandoned.lock();
        abandoned.retain(|_, opening| opening.began.elapsed() < KEEP);
        abandoned.remove(address)
    }

    async fn finish(&self, address: &Address, opening: Opening) -> io::Result<PeerStream> {
        let mut waiting = Waiting { dialing: self, address, opening };
        waiting.opening.task.join_next().await.expect("only unfinished openings are kept")?
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let opening = Opening { began: self.opening.began, task: std::mem::take(&mut self.opening.task) };
        if opening.task.is_empty() {
            return;
        }
        let mut abandoned = self.dialing.abandoned.lock();
        // The older one is closer to its end.
        if abandoned.get(self.address).is_none_or(|other| other.began > opening.began) {
            abandoned.insert(self.address.clone(), opening);
        }
    }
}
