//! Controller addresses at which an Apache Kafka listens, for example because this broker lacks `adoption.join`.
//!
//! Kafka logs an error with a stack trace for each of Milena's greetings. So after a controller has closed the connection at a
//! greeting, this node asks in Kafka's protocol which program it is. It greets again only when that is not Kafka.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use milena_net::Connector;
use tokio::{sync::Mutex, time::Instant};

use crate::adoption::kafka;

/// How long an address counts as Kafka's without another request.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// When a Kafka has last answered at an address. It is locked while a request is under way.
type LastAnswer = Arc<Mutex<Option<Instant>>>;

/// The addresses that have closed a connection at a greeting.
#[derive(Debug, Default)]
pub(super) struct KafkaAddresses(parking_lot::Mutex<BTreeMap<(String, u16), LastAnswer>>);

impl KafkaAddresses {
    pub(super) fn suspect(&self, host: &str, port: u16) {
        self.0.lock().entry((host.to_owned(), port)).or_default();
    }

    /// Whether the address is suspected, and a Kafka answers there. Cancel-safe.
    pub(super) async fn is_kafka(&self, connector: &Connector, host: &str, port: u16) -> bool {
        let address = (host.to_owned(), port);
        let Some(last_answer) = self.0.lock().get(&address).cloned() else { return false };
        let mut answered_at = last_answer.lock().await;
        if answered_at.is_some_and(|at| at.elapsed() < ASK_AGAIN) {
            return true;
        }

        *answered_at = kafka::connect(connector, host, port).await.map(|_| Instant::now());
        if answered_at.is_none() {
            self.0.lock().remove(&address);
        }
        answered_at.is_some()
    }
}
