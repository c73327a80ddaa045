//! The request that makes the leader of a partition compare its replicas.

use std::time::Duration;

pub use milena_metrics::verification::*;

use crate::client::{Client, Error, OwnRequest, To, decode_json};

/// A broker responds after ten seconds at the latest.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

impl Client {
    /// Starts the comparison, or waits for it. Returns `None` while it is running. The comparison stops unless the
    /// caller calls again.
    ///
    /// # Errors
    /// The broker rejects the request, or does not lead the partition. `UnsupportedVersionException` if it runs Apache
    /// Kafka.
    pub async fn verify(&mut self, leader: i32, request: &Request) -> Result<Option<Verification>, Error> {
        let request = OwnRequest::json(KEY, request, RESPONSE_TIMEOUT)?;
        let Some(response) = self.call_own(To::Node(leader), &request).await? else {
            let message = format!("Broker {leader} cannot compare replicas: it runs Apache Kafka or an older Milena.");
            return Err(Error::local("UnsupportedVersionException", message));
        };
        decode_json(&response)
    }
}
