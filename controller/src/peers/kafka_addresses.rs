//! Controller addresses at which an Apache Kafka listens, for example because this broker lacks `adoption.join`.
//!
//! Kafka logs an error with a stack trace for each of Milena's greetings. So after a controller has closed the connection at a
//! greeting, this node asks in Kafka's protocol which program it is. It greets again only when that is not Kafka.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use milena_net::{
    Connector,
    kafka::{Connection, SOFTWARE_NAME},
};
use tokio::{sync::Mutex, time::Instant};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long an address counts as Kafka's without another request.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

/// When Kafka last responded at an address. It is locked while a request is in flight.
type LastResponse = Arc<Mutex<Option<Instant>>>;

/// The addresses that have closed a connection at a greeting.
#[derive(Debug, Default)]
pub(super) struct KafkaAddresses(parking_lot::Mutex<BTreeMap<(String, u16), LastResponse>>);

impl KafkaAddresses {
    pub(super) fn suspect(&self, host: &str, port: u16) {
        self.0.lock().entry((host.to_owned(), port)).or_default();
    }

    /// Whether the address is suspected, and Kafka responds there. Cancel-safe.
    pub(super) async fn is_kafka(&self, connector: &Connector, host: &str, port: u16) -> bool {
        let address = (host.to_owned(), port);
        let Some(last_response) = self.0.lock().get(&address).cloned() else { return false };
        let mut responded_at = last_response.lock().await;
        if responded_at.is_some_and(|at| at.elapsed() < RECHECK_INTERVAL) {
            return true;
        }

        *responded_at = connect(connector, host, port).await.map(|_| Instant::now());
        if responded_at.is_none() {
            self.0.lock().remove(&address);
        }
        responded_at.is_some()
    }
}

/// Returns a connection if Apache Kafka responds at the address.
pub(crate) async fn connect(connector: &Connector, host: &str, port: u16) -> Option<Connection> {
    let stream = connector.open(host, port).await.ok()?;
    let connection = Connection::start(stream, SOFTWARE_NAME, TIMEOUT).await.ok()?;
    (connection.milena_version() == 0).then_some(connection)
}
