//! How long a server may take to accept a connection: `socket.connection.setup.timeout.ms` and `.max.ms` (KIP-601).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::PeerStream;
use crate::names::{Names, look_up};

/// The first step of a connection: the look-up of the host, and TCP. Clones share what they learn about servers.
///
/// The timeout for a server doubles after each attempt that timed out, up to a maximum, and is reset after a success.
#[derive(Debug, Clone)]
pub struct ConnectionSetup {
    /// `socket.connection.setup.timeout.ms`
    pub timeout: Duration,
    /// `socket.connection.setup.timeout.max.ms`
    pub timeout_max: Duration,
    /// The socket's receive buffer; `None` lets the system choose.
    pub receive_buffer_bytes: Option<u32>,
    /// The timeout of the next attempt, for each server that has timed out since it last accepted a connection.
    longer: Arc<Mutex<BTreeMap<(String, u16), Duration>>>,
    names: Names,
}

impl Default for ConnectionSetup {
    /// Kafka's defaults.
    fn default() -> Self {
        Self::new(Duration::from_secs(10), Duration::from_secs(30))
    }
}

impl ConnectionSetup {
    /// Takes the values of the two keys. As in Kafka, the maximum also limits the first attempt.
    pub fn new(timeout: Duration, timeout_max: Duration) -> Self {
        Self {
            timeout: timeout.min(timeout_max),
            timeout_max,
            receive_buffer_bytes: None,
            longer: Arc::default(),
            names: Names::default(),
        }
    }

    /// Connects to the first address of `host` that accepts. The timeout does not include the look-up.
    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<PeerStream> {
        let addresses = self.names.addresses(host, look_up).await?;
        self.attempt((host.to_owned(), port), |time| {
            PeerStream::connect_to((host, port), addresses, time, self.receive_buffer_bytes)
        })
        .await
    }

    async fn attempt<T, F>(&self, server: (String, u16), connect: impl FnOnce(Duration) -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let time = self.longer.lock().get(&server).copied().unwrap_or(self.timeout);
        let outcome = connect(time).await;
        match &outcome {
            Ok(_) => _ = self.longer.lock().remove(&server),
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                self.longer.lock().insert(server, time.saturating_mul(2).min(self.timeout_max));
            }
            Err(_) => {}
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_time_for_a_server_doubles_until_it_accepts() {
        let setup = ConnectionSetup::default();
        let late = Err(io::ErrorKind::TimedOut);
        let refused = Err(io::ErrorKind::ConnectionRefused);
        let attempts = [(1, late, 10), (2, refused, 10), (1, late, 20), (1, late, 30), (1, Ok(()), 30), (1, late, 10)];
        for (port, outcome, seconds) in attempts.into_iter().chain([(2, Ok(()), 10)]) {
            let connect = |time| {
                assert_eq!(time, Duration::from_secs(seconds));
                std::future::ready(outcome.map_err(io::Error::from))
            };
            assert_eq!(setup.attempt(("kafka1".to_owned(), port), connect).await.is_ok(), outcome.is_ok());
        }
    }
}
